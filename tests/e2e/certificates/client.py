"""Calls the service `api` with mutual TLS each second. Prints the name and serial that each side saw of the other."""

import socket
import ssl
import time


def call():
    context = ssl.create_default_context(cafile="/run/identity/ca.crt")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain("/run/identity/tls-combined.pem")
    with context.wrap_socket(socket.create_connection(("api", 8443), 5), server_hostname="api.shop.svc") as stream:
        peer = stream.getpeercert()
        stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return dict(peer["subjectAltName"])["URI"], peer["serialNumber"], stream.makefile().read().split("\n\n")[-1].strip()


for _ in range(3600):
    try:
        print(*call(), flush=True)
    except OSError as error:
        print("failed:", error, flush=True)
    time.sleep(1)
