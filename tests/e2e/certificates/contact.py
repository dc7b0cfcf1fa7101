"""Prints the contact that the ACME server has for the account in a file (RFC 8555, 7.3)."""

import base64
import json
import re
import ssl
import subprocess
import sys
from pathlib import Path
from urllib.request import Request, urlopen


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(arguments, data):
    return subprocess.check_output(["openssl", *arguments.split()], input=data)


account = json.loads(Path(sys.argv[1]).read_text())
Path("account.der").write_bytes(base64.urlsafe_b64decode(account["key_pkcs8"] + "=="))
trust = ssl.create_default_context(cafile="acme.crt")
directory = json.load(urlopen(account["directory"], context=trust))
nonce = urlopen(directory["newNonce"], context=trust).headers["Replay-Nonce"]
header = encode(json.dumps({"alg": "ES256", "kid": account["id"], "url": account["id"], "nonce": nonce}).encode())
der = openssl("dgst -sha256 -keyform DER -sign account.der", f"{header}.".encode())
numbers = re.findall(r"INTEGER +:(\w+)", openssl("asn1parse -inform DER", der).decode())
signature = b"".join(int(number, 16).to_bytes(32, "big") for number in numbers)
body = json.dumps({"protected": header, "payload": "", "signature": encode(signature)}).encode()
request = Request(account["id"], body, {"Content-Type": "application/jose+json"})
print(*json.load(urlopen(request, context=trust))["contact"])
