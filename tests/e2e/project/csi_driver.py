"""A CSI driver for storage that all nodes reach, the directory /storage. It refuses calls that are out of order.

`csi_driver.py node` is the node plugin with its registrar. `csi_driver.py controller` stands for the provisioner, the
attacher and the resizer. Calls are logged in /storage/log.
"""

import json
import os
import shutil
import ssl
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

NAME, NODE, STORAGE = "csi.example.com", os.environ["NODE"], Path("/storage")
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


def log(*words):
    with open(STORAGE / "log", "a") as file:
        print(*words, file=file)


def field(number, value):
    data = value.encode() if isinstance(value, str) else value
    return bytes([number << 3 | 2, len(data)]) + data


class Message:
    def __init__(self, data):
        self.data, self.fields = bytearray(data), []
        while self.data:
            key, value = self.varint(), self.varint()
            if key & 7 == 2:
                value, self.data = bytes(self.data[:value]), self.data[value:]
            self.fields.append((key >> 3, value))

    def varint(self):
        byte = self.data.pop(0)
        return byte if byte < 128 else byte & 127 | self.varint() << 7

    def __getitem__(self, number):
        return dict(self.fields).get(number, b"")

    def text(self, number):
        return self[number].decode()

    def map(self, number):
        entries = [Message(value) for key, value in self.fields if key == number]
        return {entry.text(1): entry.text(2) for entry in entries}


def mount(call, source, target, *details):
    if not os.path.ismount(target):
        subprocess.run(["/bin/mount", "--bind", source, target], check=True)
        log(call, NODE, *details)


def unmount(call, target):
    if os.path.ismount(target):
        subprocess.run(["/bin/umount", target], check=True)
        log(call, NODE)


def serve(method, request):
    if method == "GetInfo":
        return field(1, "CSIPlugin") + field(2, NAME) + field(4, "1.0.0")
    if method == "NodeGetInfo":
        return field(1, f"id-{NODE}") + field(3, field(1, field(1, "topology.example.com/rack") + field(2, "a")))
    if method == "NodeGetCapabilities":
        return b"".join(field(1, field(1, bytes([8, capability]))) for capability in (1, 3))
    if method == "NodeStageVolume":
        disk = STORAGE / request.text(1)
        assert [path.name for path in disk.glob("on-*")] == [f"on-{NODE}"], "not attached only here"
        assert (request.map(2), request.map(5)) == ({"lun": NODE}, {"key": "stage"})
        mount("stage", disk / "data", request.text(3))
    if method == "NodePublishVolume":
        source, target, context = request.text(3), Path(request.text(4)), request.map(8)
        assert json.loads(context["csi.storage.k8s.io/serviceAccount.tokens"])["vault"]["token"]
        if context["csi.storage.k8s.io/ephemeral"] == "true":
            target.mkdir(exist_ok=True)
            (target / "info").write_text(f"{context['csi.storage.k8s.io/pod.name']} {request.map(7)['key']}\n")
        elif 1 in dict(Message(request[5]).fields):
            target.touch()
            mount("publish", "/dev/zero", target, "block")
        else:
            assert os.path.ismount(source), "not staged"
            target.mkdir(exist_ok=True)
            options = Message(Message(request[5])[2])
            mount("publish", source, target, options.text(1), options.text(2))
    if method == "NodeUnpublishVolume":
        unmount("unpublish", request.text(2))
        subprocess.run(["/bin/rm", "-rf", request.text(2)], check=True)
    if method == "NodeUnstageVolume":
        unmount("unstage", request.text(2))
    if method == "NodeExpandVolume":
        log("expand", NODE, Message(request[3])[1])
    return b""


class Handler(grpc.GenericRpcHandler):
    def service(self, call):
        return grpc.unary_unary_rpc_method_handler(lambda data, _: serve(call.method.split("/")[-1], Message(data)))


def api(path, method="GET", body=None):
    headers = {
        "Authorization": "Bearer " + Path(ACCOUNT, "token").read_text(),
        "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
    }
    url = f"https://{os.environ['KUBERNETES_SERVICE_HOST']}{path}"
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    return json.load(urllib.request.urlopen(request, context=ssl.create_default_context(cafile=f"{ACCOUNT}/ca.crt"), timeout=10))


def reconcile():
    volumes = {volume["metadata"]["name"]: volume for volume in api("/api/v1/persistentvolumes")["items"]}
    for claim in api("/api/v1/persistentvolumeclaims")["items"]:
        meta, spec = claim["metadata"], claim["spec"]
        name, size = f"pvc-{meta['uid']}", spec["resources"]["requests"]
        if NAME not in meta.get("annotations", {}).values():
            continue
        if name not in volumes:
            (STORAGE / name / "data/lost+found").mkdir(parents=True, exist_ok=True)
            secret = {"namespace": "kube-system", "name": "stage"}
            volume = {key: spec[key] for key in ("accessModes", "storageClassName", "volumeMode")} | {
                "capacity": size,
                "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
                "csi": {"driver": NAME, "volumeHandle": name, "fsType": "ext4", "nodeStageSecretRef": secret},
                "mountOptions": ["noatime"],
            }
            api("/api/v1/persistentvolumes", "POST", {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume})
        elif volumes[name]["spec"]["capacity"] != size:
            status = {"status": {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}}
            api(f"/api/v1/namespaces/{meta['namespace']}/persistentvolumeclaims/{meta['name']}/status", "PATCH", status)
            api(f"/api/v1/persistentvolumes/{name}", "PATCH", {"spec": {"capacity": size}})
    for attachment in api("/apis/storage.k8s.io/v1/volumeattachments")["items"]:
        meta, node = attachment["metadata"], attachment["spec"]["nodeName"]
        path = f"/apis/storage.k8s.io/v1/volumeattachments/{meta['name']}"
        marker = STORAGE / attachment["spec"]["source"]["persistentVolumeName"] / f"on-{node}"
        if "deletionTimestamp" in meta:
            marker.unlink(missing_ok=True)
            log("detach", node)
            api(path, "PATCH", {"metadata": {"finalizers": None}})
        elif not attachment["status"]["attached"]:
            api(path, "PATCH", {"metadata": {"finalizers": [f"{NAME}/attacher"]}})
            marker.touch()
            log("attach", node)
            api(f"{path}/status", "PATCH", {"status": {"attached": True, "attachmentMetadata": {"lun": node}}})
    for name, volume in volumes.items():
        if volume["status"]["phase"] == "Released" and volume["spec"]["csi"]["driver"] == NAME:
            shutil.rmtree(STORAGE / name, ignore_errors=True)
            api(f"/api/v1/persistentvolumes/{name}", "DELETE")


if sys.argv[1] == "node":
    server = grpc.server(ThreadPoolExecutor(), [Handler()])
    server.add_insecure_port("unix:/registry/example.sock")
    server.start()
    server.wait_for_termination()
for _ in range(7200):
    try:
        reconcile()
    except OSError as error:
        print(error, flush=True)
    time.sleep(0.5)
