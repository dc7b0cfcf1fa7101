"""An HTTPS server for the tests: webhooks, an extension API and an OIDC provider. Run with its address."""

import base64
import http.server
import json
import pathlib
import ssl
import sys
import time


def admit(path, request):
    data = (request["object"] or request["oldObject"]).get("data", {})
    if path == "/mutate":
        seen = f"{request['operation']} {request['kind']['kind']}"
        patch = [{"op": "add", "path": "/data/seen", "value": seen}]
        encoded = base64.b64encode(json.dumps(patch).encode()).decode()
        return {"allowed": True, "patchType": "JSONPatch", "patch": encoded}
    if path == "/slow":
        time.sleep(25)
    if path == "/never" or data.get("deny") == request["operation"]:
        return {"allowed": False, "status": {"code": 403, "reason": "Forbidden", "message": "not this one"}}
    return {"allowed": True, "warnings": [f"saw {sorted(data)}"]}


def convert(request):
    for one in request["objects"]:
        one["apiVersion"] = request["desiredAPIVersion"]
        if "hostPort" in one:
            one["host"], one["port"] = one.pop("hostPort").split(":")
        elif "host" in one:
            one["hostPort"] = f"{one.pop('host')}:{one.pop('port')}"
    return {"convertedObjects": request["objects"], "result": {"status": "Success"}}


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if review["kind"] == "SubjectAccessReview":
            resource = review["spec"].get("resourceAttributes", {}).get("resource")
            return self.answer({**review, "status": {"allowed": review["spec"]["user"] == resource}})
        request, path = review.pop("request"), self.path.split("?")[0]
        response = convert(request) if path == "/convert" else admit(path, request)
        return self.answer({**review, "response": {"uid": request["uid"], **response}})

    def do_GET(self):
        if self.path == "/.well-known/openid-configuration":
            issuer = f"https://{self.headers['Host']}"
            return self.answer({"issuer": issuer, "jwks_uri": f"{issuer}/moved"})
        if self.path == "/moved":
            self.send_response(302)
            self.send_header("Location", "/keys")
            self.send_header("Content-Length", "0")
            return self.end_headers()
        if self.path == "/keys" and pathlib.Path("stall").exists():
            pathlib.Path("stalling").touch()
            self.rfile.read(1)
            return pathlib.Path("timed-out").touch()
        if self.path == "/keys":
            return self.answer(json.loads(pathlib.Path("keys.json").read_text()))
        if "metrics.k8s.io" in self.path:
            print(self.path, flush=True)
            return self.answer({"resources": [], "items": [{"value": "1500m"}, {"value": "1"}]})
        if self.path.split("?")[0].endswith("/v1"):
            resource = {"name": "callers", "singularName": "caller", "kind": "Caller", "namespaced": False}
            resources = [{**resource, "verbs": ["get"]}]
            return self.answer({"kind": "APIResourceList", "groupVersion": "ext.test/v1", "resources": resources})
        user, token = self.headers["X-Remote-User"], self.headers["Authorization"]
        caller = {"metadata": {"name": "me"}, "user": f"{user} {token}"}
        return self.answer({"apiVersion": "ext.test/v1", "kind": "Caller", **caller})


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("tls.crt", "tls.key")
server = http.server.ThreadingHTTPServer((sys.argv[1], 9443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
