"""A home router's name server on 10.99.0.2, which also has a name without a dot."""

import socket

ADDRESSES = {b"nas": "10.99.0.7", b"nas.lan": "10.99.0.8", b"printer.lan": "10.99.0.9"}

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("10.99.0.2", 53))
print("ready", flush=True)
while True:
    query, client = server.recvfrom(512)
    labels, at = [], 12
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]])
        at += 1 + query[at]
    address = ADDRESSES.get(b".".join(labels).lower())
    record = b""
    if address and query[at + 1 : at + 3] == b"\0\1":
        record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4" + socket.inet_aton(address)
    header = query[:2] + bytes([0x81, 0x80 if address else 0x83, 0, 1, 0, bool(record), 0, 0, 0, 0])
    server.sendto(header + query[12 : at + 5] + record, client)
