"""Compares real connections with the table "Who reaches what" in SECURITY.md. `reach.txt` starts the workloads.

Usage: reach.py MARK, where each workload's command line ends in MARK and its name.
"""

import contextlib
import json
import subprocess
import sys
import time
from collections import defaultdict
from ipaddress import ip_address
from pathlib import Path

import packets

# The workload that is the client of each row. Tasks and pods run on both nodes.
CLIENTS = {
    "A container on the same network": "neighbour",
    "A container on another network": "stranger",
    "A task on the same network": "app",
    "A task on the same network, if all its networks are `internal`": "worker",
    "A task of the same project on another network": "web",
    "A task of another project": "blog",
    "A pod of the same namespace": "own-pod",
    "A pod of another namespace": "guest-pod",
    "A host on the LAN, even with a route through a node": "lan",
}
SERVERS = ["vault", "db", "tool", "web"]
INTERNAL_ROUTE_PORT = 81
ON_FIRST_NODE = ("neighbour", "stranger", "vault", "lan")
# The first node's address there.
LAN_ADDRESS = "fd00:77::1"


def promised():
    """The expected answer by row and column."""
    section = (Path(__file__).parents[3] / "SECURITY.md").read_text().split("## Who reaches what")[1].split("\n## ")[0]
    head, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in section.splitlines() if line.startswith("|"))
    return {row[0]: {column: {"yes": True, "no": False}[cell] for column, cell in zip(head[1:], row[1:])} for row in rows}


def workloads(mark):
    pids = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            words = path.read_text(errors="replace").split("\0")
            if words[0] == "sh" and words[-3:-2] == [mark]:
                pids[words[-2]].append(path.parent.name)
    return pids


def output(command):
    return json.loads(subprocess.check_output(command.split()))


def addresses(pids):
    links = [link for pid in pids for link in output(f"nsenter -t {pid} -n ip -j address show dev eth0 scope global")]
    found = [entry["local"] for link in links for entry in link["addr_info"] if entry]
    assert len(found) == 2 * len(pids), f"each workload needs both address families: {found}"
    return found


def targets(pids, nodes):
    """The addresses and ports of each column."""
    services = {item["metadata"]["name"]: item for item in output("kubectl -n bank get services -o json")["items"]}

    def cluster_ips(name):
        return [(address, services[name]["spec"]["ports"][0]["port"]) for address in services[name]["spec"]["clusterIPs"]]

    def direct(name, *more):
        return [(address, 80) for address in [*addresses(pids[name]), *more]]

    return {
        "container": direct("vault"),
        "task": direct("db", services["db"]["metadata"]["annotations"]["orc.dev/virtual-ip"]),
        "task, by a cluster IP": cluster_ips("side") + cluster_ips("db-published") + cluster_ips("routed"),
        "pod": direct("tool"),
        "pod, by a cluster IP": cluster_ips("tool"),
        "published port or route": [(node, port) for node in nodes for port in (80, 8080)] + [(nodes[0], 8081), (LAN_ADDRESS, 8081)],
    }


def has_route(client, address, second_node):
    """Only the first node is on the LAN, and it is no router."""
    if client == "lan":
        return address != second_node
    return address != LAN_ADDRESS or client in ON_FIRST_NODE


def main(mark):
    table, pids = promised(), workloads(mark)
    counts = {name: len(pids[name]) for name in [*CLIENTS.values(), *SERVERS]}
    assert all(count == (1 if name in ON_FIRST_NODE else 2) for name, count in counts.items()), counts
    nodes = [item["status"]["addresses"][0]["address"] for item in output("kubectl get nodes -o json")["items"]]
    columns = targets(pids, nodes)
    assert table.keys() == CLIENTS.keys() and all(row.keys() == columns.keys() for row in table.values()), table
    for name in SERVERS:
        for pid in pids[name]:
            for port in 80, INTERNAL_ROUTE_PORT:
                packets.serve(pid, name, port)
    deadline = time.monotonic() + 45
    # Rules take effect asynchronously, so this waits for one round in which the whole table is right.
    while True:
        probes = {
            pid: [
                packets.Probe(f"{row} -> {column}", ip_address(address[0]).version, "TCP", address, "web.test", "yes" if is_open else "dropped")
                for column, is_open in table[row].items()
                for address in columns[column]
                if has_route(client, address[0], nodes[1])
            ]
            for row, client in CLIENTS.items()
            for pid in pids[client]
        }
        # Only a server's own answer has several words.
        wrong = [probe for probe in packets.run(probes) if (" " in probe.outcome) != (probe.expected == "yes")]
        if not wrong:
            return print(f"{sum(map(len, probes.values()))} connections")
        if time.monotonic() > deadline:
            sys.exit("\n".join(f"{probe.title}, {probe.address}: {probe.outcome}" for probe in wrong))


main(*sys.argv[1:])
