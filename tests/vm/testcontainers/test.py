"""Starts a web server, prints its page, and leaves the container to the reaper."""

import urllib.request

from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import HttpWaitStrategy

web = DockerContainer("example/busybox:1").with_command("sh -c 'echo hello >/tmp/index.html; exec httpd -f -h /tmp'")
web.with_exposed_ports(80).waiting_for(HttpWaitStrategy(80)).start()
url = f"http://{web.get_container_host_ip()}:{web.get_exposed_port(80)}"
print(urllib.request.urlopen(url).read().decode(), end="")
