"""load.py ADDRESS HOST METHOD...: sends requests until SIGTERM, then prints the distinct results."""

import http.client
import itertools
import pathlib
import signal
import sys
import threading

address, host, *methods = sys.argv[1:]
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())
results = set()
# One connection: the proxy must not drop it.
connection = http.client.HTTPConnection(address, timeout=50)
connection.connect()
connection.auto_open = 0
for count, method in enumerate(itertools.cycle(methods)):
    is_last = stop.wait(0.01)
    connection.request(method, "/", headers={"Host": host})
    response = connection.getresponse()
    results.add(f"{response.status} {response.read().decode().strip()}")
    if count == 8:
        pathlib.Path("loading").touch()
    if is_last:
        break
print("\n".join(sorted(results)))
