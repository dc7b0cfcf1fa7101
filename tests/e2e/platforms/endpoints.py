"""Walks the route tables, as docs/reference/endpoints.md lists them, against the project `shop` of the test's daemon."""

import hmac
import json
import os
import socket
import ssl
import sys
from collections import namedtuple
from contextlib import contextmanager
from functools import cache
from http.client import HTTPResponse
from pathlib import Path
from urllib.parse import urlsplit

API = urlsplit(os.environ["API"])
RUN_ROOT = Path(os.environ["ORC_RUN_ROOT"])
MEMORY_CAP_KIB = 512 << 10
TIMEOUT = 50
# What the role `view` grants.
READING = {"list pods", "watch pods", "list services", "list deployments.apps"}

Route = namedtuple("Route", "table method path permission body objects values")


def read_routes():
    for line in Path(os.environ["SOURCE"], "docs/reference/endpoints.md").read_text().splitlines():
        if line.startswith("## "):
            table = line[3:]
        elif "| `/" in line:
            route = Route(table, *(cell.strip(" `") for cell in line.split("|")[1:-1]))
            prefix = "/orc/v1/namespaces/shop" if table.endswith(("Marathon", "Mesos")) else ""
            # No registry is asked about an invalid image name.
            name = "Not:An:Image" if table.endswith("Docker") else "project/shop"
            yield route._replace(path=prefix + route.path.replace("{..}", name).replace("{}", "shop"))


ROUTES = list(read_routes())
SOCKET = [route for route in ROUTES if route.table.startswith("Socket")]
assert len({route.table for route in ROUTES}) == 6


@cache
def tls(caller):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("ca.crt")
    context.set_alpn_protocols(["http/1.1"])
    if caller != "anonymous":
        context.load_cert_chain(f"{caller}.pem")
    return context


def connect(caller):
    stream = socket.create_connection((API.hostname, API.port), TIMEOUT)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return tls(caller).wrap_socket(stream, server_hostname=API.hostname)


def session(caller, namespace="shop"):
    stream = connect(caller)
    head = f"GET /orc/v1/namespaces/{namespace}/session HTTP/1.1\r\nHost: orc\r\n"
    stream.sendall(f"{head}Connection: Upgrade\r\nUpgrade: tcp\r\n\r\n".encode())
    with HTTPResponse(stream) as response:
        response.begin()
        assert response.status == 101, (caller, response.status)
    return stream


def entitled(route):
    """A connection of the least privileged caller that may write to the route."""
    if route.permission == "socket only":
        stream = socket.socket(socket.AF_UNIX)
        stream.settimeout(TIMEOUT)
        stream.connect(str(RUN_ROOT / "orc.sock"))
        return stream
    if route in SOCKET:
        return session("editor")
    return connect("node" if route.permission == "nodes only" else "editor")


def expect(codes, stream, route, body=None, headers=""):
    """Returns the text of an error. Without `body`, one is announced and never sent, so reading it fails the test."""
    length = len(body) if body is not None else int(route.body != "none")
    media_type = "application/vnd.orc.build" if route.path == "/orc/build" else "application/json"
    head = f"{route.method} {route.path}?version=1&reference=- HTTP/1.1\r\nHost: orc\r\n{headers}"
    with stream, HTTPResponse(stream, method=route.method) as response:
        stream.sendall(f"{head}Content-Type: {media_type}\r\nContent-Length: {length}\r\n\r\n".encode())
        if body:
            stream.sendall(body)
        response.begin()
        text = response.read().decode() if response.status >= 400 else ""
    assert response.status in codes, (route, response.status, text[:300])
    return text


def cluster_port():
    for route in ROUTES:
        if route.table in ("Socket: Docker", "Webhook port"):
            continue
        expect({401, 403}, connect("anonymous"), route)
        expect({401, 403}, connect("revoked"), route)
        expect({403}, connect("stranger"), route)
        if route.permission != "nodes only":
            expect({403}, connect("node"), route)
        may_read = route not in SOCKET and route.method in ("GET", "HEAD")
        expect({200, 400, 404} if may_read else {403}, connect("reader"), route)


def webhook_port():
    """It serves only its own row, and no other listener serves that. The secret of the source `shop` is `secret`."""

    def port():
        return socket.create_connection(("127.0.0.1", 9324), TIMEOUT)

    def signed(body, key=b"secret"):
        return f"X-Hub-Signature-256: sha256={hmac.digest(key, body, 'sha256').hex()}\r\n"

    for route in ROUTES:
        if route.table != "Webhook port":
            expect({404}, port(), route, b"", signed(b""))
            continue
        expect({401}, port(), route)
        expect({401}, port(), route, b"{}", signed(b"{}", b""))
        expect({401}, port(), route, b"{}", signed(b"[]"))
        expect({401, 403}, connect("anonymous"), route, b"{}", signed(b"{}"))
        expect({404}, session("editor"), route, b"{}", signed(b"{}") + "User-Agent: forge\r\n")
        for size, status in ((25 << 20, 202), ((25 << 20) + 1, 413)):
            body = b"[" * size
            with memory_cap(route):
                expect({status}, port(), route, body, signed(body))


def sessions():
    for route in SOCKET:
        is_own = route.table == "Socket: orc"
        if route.permission not in READING:
            expect({403}, session("reader"), route)
        elif route.path != "/auth":
            assert route.method == "GET", route
            expect({200} if is_own else {200, 400, 403, 404}, session("reader"), route)
        if route.permission == "socket only":
            expect({403}, session("stranger", "bank"), route)
        elif route.path.endswith("/jobs"):
            # The job itself limits the request to the session's namespace.
            expect({400}, session("editor"), route, b"null")
        elif is_own and "/shop" in route.path:
            body = b"null" if route.objects else b""
            expect({403}, session("stranger", "bank"), route, body)
            expect({200, 204}, session("editor"), route, body)
    # These requests look like those of orc 0.4.0, which sends no version.
    assert "upgrade the client" in expect({400}, session("editor"), SOCKET[0]._replace(path="/orc/v1/undeclared"))
    expect({404}, session("editor"), SOCKET[0]._replace(path="/undeclared"))


def custom_roles():
    """Besides reading, `jobs` may write only Jobs, and `named` only the Deployment `web`."""
    routes = {route.path.removeprefix("/orc/v1/namespaces/shop"): route for route in ROUTES if route.method == "POST"}
    for caller in ("jobs", "named"):
        expect({400}, session(caller), routes["/services/create"], b"!")
        expect({400}, connect(caller), routes["/v2/apps"], b"!")
        expect({403}, session(caller), routes["/secrets/create"])
        # The objects themselves are still authorized.
        app = {"id": "other", "instances": 0, "container": {"type": "DOCKER", "docker": {"image": "example/busybox:1"}}}
        expect({403}, connect(caller), routes["/v2/apps"], json.dumps(app).encode())


@contextmanager
def memory_cap(route):
    """Bounds the growth of the daemon's peak. An rlimit would count the address space that mimalloc reserves."""
    process = Path("/proc", (RUN_ROOT / "orc.lock").read_text().strip())

    def peak():
        return int((process / "status").read_text().split("VmHWM:")[1].split()[0])

    # Resets the peak; see proc_pid_clear_refs(5).
    (process / "clear_refs").write_text("5")
    before = peak()
    yield
    assert peak() - before < MEMORY_CAP_KIB, (route, before, peak())


def bodies(route):
    limit, most = int(route.body.split()[0]) << 20, int(route.objects)
    end = b"\n" if "line" in route.body else b""

    def objects(count):
        # The syntax error at the end keeps the request from having an effect.
        return b'{"services":[' + b'{"a":0},' * (count - 1) + b"!"

    with memory_cap(route):
        text = expect({400}, entitled(route), route, objects(most).ljust(limit) + end)
        assert "too many items" not in text and str(limit) not in text, (route, text)
        text = expect({400}, entitled(route), route, objects(most + 1) + end)
        assert "too many items" in text, (route, text)
        text = expect({500} if end else {400, 413}, entitled(route), route, b" " * (limit + 1))
        assert str(limit) in text, (route, text)


def user_bodies():
    for route in ROUTES:
        if route.objects and route.permission != "socket only":
            bodies(route)
    # Valid lists, whose items expand.
    app = {"id": "large", "instances": 0, "container": {"type": "DOCKER", "docker": {"image": "example/busybox:1"}}}
    for path, body in [
        ("/volumes/prepare", {"services": [{}] * 49_999}),
        ("/v2/apps", app | {"constraints": [["rack", "LIKE", "[0-9]{3}"]] * 90_000}),
        ("/v2/apps", app | {"env": {f"V{n}": "" for n in range(180_000)}}),
        ("/v2/groups", {"id": "many", "apps": [app | {"id": f"a{n}"} for n in range(16_000)]}),
    ]:
        route = next(route for route in ROUTES if route.method == "POST" and route.path.endswith(path))
        with memory_cap(route):
            expect({400, 413, 422}, entitled(route), route, json.dumps(body).encode())


def admin_bodies():
    for route in ROUTES:
        if route.objects and route.permission == "socket only" and route.table == "Socket: orc":
            bodies(route)


globals()[sys.argv[1]]()
