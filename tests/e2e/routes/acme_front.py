"""Two ACME directories in front of Pebble, with what Debian's version of it lacks.

/ari adds renewal information (RFC 9773): the certificate whose ID is in the file `revoked` is due.
/limited refuses new accounts for a day. Requests are logged to standard error.
"""

import json
import ssl
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import urlopen

URL = "https://127.0.0.1:14001"


class Handler(BaseHTTPRequestHandler):
    def reply(self, status, body):
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Retry-After", "86400")
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self):
        if self.path.startswith("/info/"):
            year = 2001 if self.path == "/info/" + Path("revoked").read_text().strip() else 2101
            window = {"start": f"{year}-01-01T00:00:00Z", "end": f"{year}-01-02T00:00:00Z"}
            self.reply(200, {"suggestedWindow": window})
            return
        trust = ssl.create_default_context(cafile="acme.crt")
        directory = json.load(urlopen("https://127.0.0.1:14000/dir", context=trust))
        changes = {"/ari": {"renewalInfo": URL + "/info"}, "/limited": {"newAccount": URL + "/account"}}
        self.reply(200, directory | changes[self.path])

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.reply(429, {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "slow down"})


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("acme.crt", "acme.key")
server = HTTPServer(("127.0.0.1", 14001), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
