"""Refuses every request on 127.0.0.1:9098, as a registry, an S3 server or a web server would."""

from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    def handle(self):
        # A TLS handshake has no line end to wait for.
        if self.rfile.peek(1).startswith(b"\x16"):
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def refuse(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(403 if "Authorization" in self.headers else 401)
        self.send_header("WWW-Authenticate", 'Basic realm="test"')
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_HEAD = do_POST = do_PUT = refuse


ThreadingTCPServer(("127.0.0.1", 9098), Handler).serve_forever()
