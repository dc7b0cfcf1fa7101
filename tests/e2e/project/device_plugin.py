"""A device plugin with two healthy devices and a broken one. It registers again when its socket disappears."""

import os
import re
import time
from concurrent.futures import ThreadPoolExecutor

import grpc


def message(*fields):
    return b"".join(bytes([number << 3 | 2, len(data)]) + data for number, data in enumerate(fields, 1) if data)


def list_and_watch(_request, context):
    devices = {b"card0": b"Healthy", b"card1": b"Unhealthy", b"card2": b"Healthy"}
    yield b"".join(message(message(*device)) for device in devices.items())
    while context.is_active():
        time.sleep(1)


def allocate(request, _context):
    variable = message(b"CARDS", b",".join(re.findall(rb"card\d", request)))
    return message(message(variable, b"", message(b"/dev/card", b"/dev/zero", b"r")))


METHODS = {
    "GetDevicePluginOptions": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
    "ListAndWatch": grpc.unary_stream_rpc_method_handler(list_and_watch),
    "Allocate": grpc.unary_unary_rpc_method_handler(allocate),
}
for _ in range(10):
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", METHODS)])
    server.add_insecure_port("unix:/plugins/card.sock")
    server.start()
    with grpc.insecure_channel("unix:/plugins/kubelet.sock", [("grpc.default_authority", "localhost")]) as channel:
        register = channel.unary_unary("/v1beta1.Registration/Register")
        register(message(b"v1beta1", b"card.sock", b"example.com/card"), timeout=60, wait_for_ready=True)
    while os.path.exists("/plugins/card.sock"):
        time.sleep(0.2)
    server.stop(0).wait()
