"""Listens on the given address, and appends each POST to the file that its path names. Fails while `broken` exists.

With a second argument, a PEM file with a key and a certificate, it speaks HTTPS.
"""

import ssl
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        is_broken = Path("broken").exists()
        headers = [self.headers[name] for name in ("Authorization", "Priority") if name in self.headers]
        with open("refused" if is_broken else Path(self.path).name, "a") as file:
            print(*headers, body, file=file)
        self.send_response(503 if is_broken else 200)
        self.end_headers()


server = TCPServer((sys.argv[1], 9099), Handler)
if len(sys.argv) > 2:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[2])
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
