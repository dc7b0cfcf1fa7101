"""The TCP clients of forward.txt, and the TLS proxy that a tcp:// context needs in front of the daemon's socket."""

import asyncio
import os
import socket
import ssl
import sys


def connect(port):
    return socket.create_connection(("127.0.0.1", int(port)), timeout=40)


def read(connection):
    return connection.makefile("rb").read()


def upload(port):
    """The server answers only after the client's end of file."""
    connection = connect(port)
    connection.sendall(os.urandom(3_000_000))
    connection.shutdown(socket.SHUT_WR)
    print(read(connection).decode().strip())


def reply(port, text):
    """The client sends only after the server's end of file."""
    connection = connect(port)
    print(read(connection).decode().strip())
    connection.sendall(text.encode() + b"\n")
    connection.close()


def many(port):
    """All connections are open before the last one sends the first request."""
    connections = [connect(port) for _ in range(50)]
    bodies = []
    for connection in reversed(connections):
        connection.sendall(b"GET /v HTTP/1.0\r\n\r\n")
        bodies.append(read(connection).split(b"\r\n\r\n")[-1].decode().strip())
    print(len(bodies), *set(bodies))


def tls(path):
    """Python's TLS sockets have no half-close, so this drives the session by hand."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca.pem")
    context.load_cert_chain("cert.pem", "key.pem")
    context.verify_mode = ssl.CERT_REQUIRED

    async def serve(from_client, to_client):
        from_daemon, to_daemon = await asyncio.open_unix_connection(path)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        session = context.wrap_bio(incoming, outgoing, server_side=True)

        async def requests():
            while data := await from_client.read(65536):
                incoming.write(data)
                try:
                    while plain := session.read(65536):
                        to_daemon.write(plain)
                    break
                except ssl.SSLZeroReturnError:
                    break
                except ssl.SSLWantReadError:
                    to_client.write(outgoing.read())
            to_daemon.write_eof()

        async def responses():
            while data := await from_daemon.read(65536):
                session.write(data)
                to_client.write(outgoing.read())
            try:
                session.unwrap()
            except ssl.SSLWantReadError:
                pass
            to_client.write(outgoing.read())

        await asyncio.gather(requests(), responses(), return_exceptions=True)
        to_client.close()
        to_daemon.close()

    async def main():
        await (await asyncio.start_server(serve, "127.0.0.1", 2376)).serve_forever()

    asyncio.run(main())


globals()[sys.argv[1]](*sys.argv[2:])
