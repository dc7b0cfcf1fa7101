"""Serves the downloads of Git LFS's batch API: lfs_server.py ADDRESS PORT DIRECTORY."""

import json
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

ADDRESS, PORT, DIRECTORY = sys.argv[1:]


class Handler(SimpleHTTPRequestHandler):
    def do_POST(self):
        objects = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["objects"]
        for found in objects:
            found["actions"] = {"download": {"href": f"http://{ADDRESS}:{PORT}/{found['oid']}"}}
        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.git-lfs+json")
        self.end_headers()
        self.wfile.write(json.dumps({"objects": objects}).encode())


ThreadingHTTPServer((ADDRESS, int(PORT)), partial(Handler, directory=DIRECTORY)).serve_forever()
