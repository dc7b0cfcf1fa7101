"""Compares real packets with the model, from every client to every pod over every path.

    matrix.py create         the pods with their Services and routes, in a dual-stack cluster
    matrix.py apply CASE     replace the policies with those of a seed or a named case, and check them
    matrix.py check CASE     only check them
    matrix.py detours        with the case `public`, reconfigure the network of a refused pod
"""

import contextlib
import json
import os
import resource
import socket
import subprocess
import sys
import time
from ipaddress import ip_network
from itertools import product
from pathlib import Path
from random import Random

import model
import packets

ROOTLESS = os.getuid() != 0
HTTP_PORT = 8080 if ROOTLESS else 80
PORTS = list(product(["TCP", "UDP"], [80, 81]))
INTERNAL_PORT = 82
PODS = [
    model.End(name, name[0], labels, named_ports={"stream": ("TCP", 80 + index % 3), "datagram": ("UDP", 80 + index % 2)})
    for index, (name, labels) in enumerate({"xa": {"role": "web"}, "xb": {"role": "db"}, "xc": {}, "ya": {"role": "web"}, "yb": {"role": "db"}}.items())
]
SERVICE_OPTIONS = {"xb": {"ipFamilies": ["IPv6", "IPv4"]}, "ya": {"externalTrafficPolicy": "Local"}}
NEIGHBOURS = {"podSelector": {}}
CASES = {
    "none": [],
    "closed": [("x", {"podSelector": {}, "ingress": [{"from": [NEIGHBOURS]}]})],
    "public": [("x", {"podSelector": {}, "ingress": [{"from": [NEIGHBOURS, model.PROXY_PEER]}], "egress": [{"to": [NEIGHBOURS]}]})],
}


def kubectl(arguments, items=None):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return subprocess.run(["kubectl", *arguments.split()], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def manifest(kind, namespace, name, spec, **metadata):
    version = "networking.k8s.io/v1" if kind == "NetworkPolicy" else "v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"namespace": namespace, "name": name, **metadata}, "spec": spec}


def create():
    nodes = kubectl("get nodes -o jsonpath={.items[*].metadata.name}").split()
    items = [manifest("Namespace", "", name, {}, labels=model.NAMESPACES[name]) for name in "xy"]
    for index, pod in enumerate(PODS):
        named = [{"name": name, "protocol": protocol, "containerPort": port} for name, (protocol, port) in pod.named_ports.items()]
        # The duration identifies the process.
        container = {"name": "c", "image": "example/busybox:1", "command": ["sleep", str(Random().randrange(10**8, 10**9))], "ports": named}
        spec = {"nodeName": nodes[index % len(nodes)], "terminationGracePeriodSeconds": 0, "containers": [container]}
        own = {"selector": {"name": pod.name}}
        ports = [{"name": f"{protocol.lower()}{port}", "protocol": protocol, "port": 8000 + port, "targetPort": port} for protocol, port in PORTS]
        published = own | {"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "ports": ports} | SERVICE_OPTIONS.get(pod.name, {})
        public = {"orc.dev/route": f"{{host: {pod.name}.test, port: 8080}}", "orc.dev/client-address": "keep"}
        internal = {"orc.dev/route": f"{{internal: true, port: {INTERNAL_PORT}}}"}
        items += [
            manifest("Pod", pod.namespace, pod.name, spec, labels=pod.labels | own["selector"]),
            manifest("Service", pod.namespace, pod.name, published, annotations=public),
            manifest("Service", pod.namespace, pod.name + "-internal", own | {"ports": [{"port": INTERNAL_PORT}]}, annotations=internal),
        ]
    kubectl("create --validate=false -f -", items)
    kubectl("wait --for condition=Ready pods -A -l name --timeout 50s")


def by_version(addresses):
    return {6 if ":" in address else 4: address for address in addresses}


def discover():
    """Completes the pods. Returns the outside client, and the addresses of each node."""
    objects = {(one["kind"], one["metadata"]["name"]): one for one in json.loads(kubectl("get nodes,pods,services -A -o json"))["items"]}
    processes, nodes = {}, {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            processes[path.read_bytes()] = path.parent.name
    for pod in PODS:
        own = objects["Pod", pod.name]
        pod.addresses = by_version(one["ip"] for one in own["status"]["podIPs"])
        pod.pid = processes["\0".join(own["spec"]["containers"][0]["command"] + [""]).encode()]
        pod.node, pod.service = own["spec"]["nodeName"], objects["Service", pod.name]["spec"]
        pod.internal_ip = objects["Service", pod.name + "-internal"]["spec"]["clusterIP"]
        pod.gateways = by_version(str(ip_network(cidr)[1]) for cidr in objects["Node", pod.node]["spec"]["podCIDRs"])
        # A rootless node advertises 127.0.0.1; login.sh gives its host this address.
        nodes[pod.node] = {4: "192.0.2.10" if ROOTLESS else own["status"]["hostIP"], 6: pod.gateways[6]}
    with socket.socket(type=socket.SOCK_DGRAM) as route:
        route.connect((nodes[PODS[0].node][4], HTTP_PORT))
        outside = model.End("outside", addresses={4: route.getsockname()[0]})
    outside.pid = None
    return outside, nodes


def paths(client, server, version, nodes):
    """The name, protocol, server's port, and dialled address of each way."""
    for port in server.service["ports"]:
        target = port["protocol"], port["targetPort"]
        if client.namespace:
            yield "pod", *target, (server.addresses[version], port["targetPort"])
            yield "service", *target, (by_version(server.service["clusterIPs"])[version], port["port"])
        for name, node in nodes.items():
            if name == server.node or (client.namespace and name == client.node) or server.service["externalTrafficPolicy"] != "Local":
                yield "node port", *target, (node[version], port["nodePort"])
    if version == 4 or not ROOTLESS:
        for node in nodes.values():
            yield "route", "TCP", 80, (node[version], HTTP_PORT)
    if version == 4 and client.namespace:
        yield "internal route", "TCP", INTERNAL_PORT, (server.internal_ip, INTERNAL_PORT)
        if client is not server:
            yield "internal route", "TCP", INTERNAL_PORT, (server.addresses[4], INTERNAL_PORT)


def probes(policies, client, nodes):
    for server, version in product(PODS, client.addresses):
        for path, protocol, port, address in paths(client, server, version, nodes):
            identities, source, is_routed = [client], client.addresses[version], path.endswith("route")
            if client is server and path in ("service", "node port"):
                source = server.gateways[version]
            elif not client.namespace and is_routed:
                identities.append(model.PROXY)
            elif not client.namespace and ROOTLESS:
                identities, source = [model.End("relay", addresses={4: "127.0.0.1"})], server.gateways[4]
            if any(model.allows(policies, one, server, version, protocol, port) for one in identities):
                expected = f"{server.name} {port} {source}"
            else:
                expected = "403" if is_routed else "dropped"
            yield packets.Probe(f"{client.name} to {server.name}:{port} by {path}", version, protocol, address, f"{server.name}.test", expected)


def detours():
    server, friend, stranger = PODS[0], PODS[2], PODS[4]

    def ip(pod, arguments):
        return subprocess.check_output(["nsenter", "-t", pod.pid, "-n", "ip", *arguments.split()], text=True, stderr=subprocess.PIPE)

    def send(pod, address, source=""):
        (client,) = packets.sockets(pod.pid, [(6 if ":" in address[0] else 4, "UDP")])
        client.bind((source, 0))
        client.sendto(f"{pod.name} {source} {address}".encode(), address)

    (listener,) = packets.sockets(server.pid, [(6, "UDP")])
    listener.bind(("::", 90))
    link_local = ip(server, "-br -6 address show dev eth0 scope link").split()[2].split("/")[0]
    send(stranger, (link_local, 90, 0, int(ip(stranger, "link show eth0").split(":")[0])))
    ip(stranger, f"address add {friend.addresses[4]} dev lo")
    send(stranger, (server.addresses[4], 90), friend.addresses[4])
    ip(stranger, f"address delete {friend.addresses[4]}/32 dev lo")
    for address in server.addresses.values():
        ip(stranger, f"route add {address} dev eth0")
        send(stranger, (address, 90))
        ip(stranger, f"route delete {address} dev eth0")
    send(friend, (server.addresses[4], 90))
    listener.settimeout(30)
    first = listener.recv(200).decode()
    assert first.startswith(friend.name), first


def main(command, case=None):
    if command == "create":
        return create()
    deadline = time.monotonic() + 45
    outside, nodes = discover()
    if command == "detours":
        return detours()
    policies = CASES[case] if case in CASES else model.generate(Random(int(case)), PODS + [outside])
    if command == "apply":
        kubectl("delete networkpolicies -A --all --wait=false")
        if policies:
            kubectl("create --validate=false -f -", [manifest("NetworkPolicy", one, f"p{index}", spec) for index, (one, spec) in enumerate(policies)])
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if ROOTLESS:
        packets.enter(PODS[0].pid, "user")
    for pod, port in product(PODS, [80, 81, INTERNAL_PORT]):
        packets.serve(pod.pid, pod.name, port)
    # Policies take effect asynchronously, so this waits for one round in which the whole matrix is right.
    while wrong := packets.run({client.pid: list(probes(policies, client, nodes)) for client in PODS + [outside]}):
        if time.monotonic() > deadline:
            for probe in wrong[:40]:
                print(f"{probe.title}, {probe.protocol} {probe.address}: {probe.outcome!r} instead of {probe.expected!r}")
            sys.exit(f"case {case}: {len(wrong)} wrong outcomes with {json.dumps(policies)}")


main(*sys.argv[1:])
