"""Backends that respond with their name and the request, and a gRPC client.

    backend.py ADDRESS                  serves
    backend.py ADDRESS HOST METHOD...   calls each method over TLS
"""

import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc

ADDRESS = sys.argv[1]
NAMES = {8001: "blue", 8002: "green", 8003: "tls"}


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/hang":
            self.rfile.read(1)
            return
        words = [NAMES[self.server.server_address[1]], self.path, self.headers["X-User"]]
        words += [self.headers[name] for name in self.headers.get_all("Echo", [])]
        if isinstance(self.connection, ssl.SSLSocket) and self.connection.getpeercert():
            words.append("mutual")
        body = (" ".join(filter(None, words)) + "\n").encode()
        is_refused = self.path.endswith("/verify") and self.headers["Cookie"] != "session=1"
        self.send_response(401 if is_refused else 200)
        self.send_header("X-User", "ann")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.send_error(403)


class Streams(grpc.GenericRpcHandler):
    def service(self, details):
        return grpc.stream_stream_rpc_method_handler(lambda requests, _: (one.upper() for one in requests))


def serve():
    for port, name in NAMES.items():
        server = ThreadingHTTPServer((ADDRESS, port), Echo)
        if name == "tls":
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca.crt")
            context.load_cert_chain("backend.test.crt", "backend.test.key")
            context.verify_mode = ssl.CERT_OPTIONAL
            server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
    server = grpc.server(ThreadPoolExecutor(2), handlers=[Streams()])
    server.add_insecure_port(f"{ADDRESS}:8004")
    server.start()
    server.wait_for_termination()


def call(host, *methods):
    credentials = grpc.ssl_channel_credentials(Path("ca.crt").read_bytes())
    options = [("grpc.ssl_target_name_override", host), ("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(f"{ADDRESS}:443", credentials, options) as channel:
        for method in methods:
            try:
                print(b" ".join(channel.stream_stream(method)(iter([b"a", b"b"]), timeout=40)).decode())
            except grpc.RpcError as error:
                print(error.code().name)


if sys.argv[2:]:
    call(*sys.argv[2:])
else:
    serve()
