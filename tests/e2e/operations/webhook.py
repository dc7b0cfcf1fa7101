"""Listens on the given address, and appends each POST to the file that its path names. Fails while `broken` exists."""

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


TCPServer((sys.argv[1], 9099), Handler).serve_forever()
