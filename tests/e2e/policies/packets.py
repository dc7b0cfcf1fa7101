"""Servers and clients in the network namespaces of pods, all driven by one thread."""

import contextlib
import ctypes
import os
import selectors
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}
FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}
# Seconds: between datagrams, for the expected answers, and after them for unexpected ones.
RESEND, TIMEOUT, GRACE = 0.5, 4, 0.3

events = selectors.DefaultSelector()


def enter(pid, kind):
    with open(f"/proc/{pid}/ns/{kind}") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def sockets(pid, kinds):
    """A socket for each IP version and protocol, in the network namespace of a process or in this one."""

    def create():
        if pid:
            enter(pid, "net")
        return [socket.socket(FAMILIES[version], KINDS[protocol] | socket.SOCK_NONBLOCK) for version, protocol in kinds]

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(create).result()


def serve(pid, name, port):
    """Responds over TCP and UDP with its name, the port and the client's address."""

    def response(request, peer):
        headers = dict(line.split(": ", 1) for line in request.decode().lower().splitlines() if ": " in line)
        body = f"{name} {port} {headers.get('x-forwarded-for', peer[0]).removeprefix('::ffff:')}"
        return f"HTTP/1.0 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def stream(connection):
        events.unregister(connection)
        with connection:
            connection.send(response(connection.recv(4096), connection.getpeername()))

    def datagram(server):
        for _ in range(100):
            request, peer = server.recvfrom(4096)
            server.sendto(response(request, peer), peer)

    tcp, udp = sockets(pid, [(6, "TCP"), (6, "UDP")])
    for server in tcp, udp:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind(("::", port))
    tcp.listen(1024)
    events.register(tcp, selectors.EVENT_READ, lambda _: events.register(tcp.accept()[0], selectors.EVENT_READ, stream))
    events.register(udp, selectors.EVENT_READ, datagram)


@dataclass
class Probe:
    """One connection. The outcome is a response's body, a status other than 200, or `dropped`."""

    title: str
    version: int
    protocol: str
    address: tuple
    host: str
    expected: str
    outcome: str = "dropped"
    received: str = ""

    def send(self, client):
        events.modify(client, selectors.EVENT_READ, self.receive)
        client.send(f"GET / HTTP/1.0\r\nHost: {self.host}\r\n\r\n".encode())

    def receive(self, client):
        try:
            data = client.recv(4096)
        except ConnectionError:
            data = b""
        self.received += data.decode()
        if not data or self.protocol == "UDP":
            events.unregister(client)
            status = self.received[9:12] or "refused"
            self.outcome = self.received.partition("\r\n\r\n")[2] if status == "200" else status


def run(probes_by_pid):
    """Runs all probes at once, and returns those with an unexpected outcome."""
    pairs = []
    for pid, probes in probes_by_pid.items():
        pairs += zip(probes, sockets(pid, [(probe.version, probe.protocol) for probe in probes]))
    for probe, client in pairs:
        client.connect_ex(probe.address)
        events.register(client, selectors.EVENT_WRITE, probe.send)
    for _ in range(int(TIMEOUT / RESEND)):
        poll(RESEND)
        silent = [(probe, client) for probe, client in pairs if probe.outcome == "dropped"]
        if all(probe.expected == "dropped" for probe, _ in silent):
            break
        for probe, client in silent:
            if probe.protocol == "UDP":
                events.modify(client, selectors.EVENT_WRITE, probe.send)
    poll(GRACE)
    for probe, client in pairs:
        if probe.outcome == "dropped":
            events.unregister(client)
        client.close()
    return [probe for probe, _ in pairs if probe.outcome != probe.expected]


def poll(seconds):
    """Handles events for some time, and then those that are still ready."""
    end = time.monotonic() + seconds
    while (ready := events.select(end - time.monotonic())) and time.monotonic() < end + TIMEOUT:
        for key, _ in ready:
            with contextlib.suppress(OSError):
                key.data(key.fileobj)
