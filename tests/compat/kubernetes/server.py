"""The connection to the kube-apiserver that record.sh has started. The first argument is the server's certificate."""

import http.client
import json
import ssl
import sys
from typing import Any

Json = Any

connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=ssl.create_default_context(cafile=sys.argv[1]))


def dump(value: Json) -> str:
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


def escape(key: str | int) -> str:
    return str(key).replace("/", "~1")


def send(method: str, path: str, body: Json = None, media_type: str = "json") -> tuple[int, Json]:
    headers = {"Authorization": "Bearer test", "Content-Type": f"application/{media_type}"}
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    return response.status, json.loads(response.read())
