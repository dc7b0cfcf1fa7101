"""Random NetworkPolicies, and what they allow according to the API reference of networking.k8s.io/v1."""

from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

NAME = "kubernetes.io/metadata.name"
NAMESPACES = {"x": {NAME: "x", "team": "red"}, "y": {NAME: "y", "team": "blue"}, "kube-system": {NAME: "kube-system"}}


@dataclass(eq=False)
class End:
    """A pod or, without a namespace, an outside client."""

    name: str
    namespace: str = None
    labels: dict = field(default_factory=dict)
    addresses: dict = field(default_factory=dict)  # by IP version
    named_ports: dict = field(default_factory=dict)  # name: (protocol, number)


PROXY = End("proxy", "kube-system", {"app.kubernetes.io/name": "orc-proxy"})
PROXY_PEER = {"namespaceSelector": {"matchLabels": {NAME: PROXY.namespace}}, "podSelector": {"matchLabels": PROXY.labels}}


def selects(selector, labels):
    def holds(key, operator, values=()):
        listed = labels.get(key) in values
        return {"In": listed, "NotIn": not listed, "Exists": key in labels, "DoesNotExist": key not in labels}[operator]

    return selector.get("matchLabels", {}).items() <= labels.items() and all(holds(**one) for one in selector.get("matchExpressions", []))


def has_peer(peer, namespace, end, version):
    if block := peer.get("ipBlock"):
        def within(cidr):
            return version in end.addresses and ip_address(end.addresses[version]) in ip_network(cidr)

        return within(block["cidr"]) and not any(map(within, block.get("except", [])))
    scope = peer.get("namespaceSelector", {"matchLabels": {NAME: namespace}})
    return bool(end.namespace) and selects(scope, NAMESPACES[end.namespace]) and selects(peer.get("podSelector", {}), end.labels)


def has_port(entry, server, protocol, port):
    if entry.get("protocol", "TCP") != protocol:
        return False
    first = entry.get("port", port)
    if isinstance(first, str):
        return server.named_ports.get(first) == (protocol, port)
    return first <= port <= entry.get("endPort", first)


def allows(policies, client, server, version, protocol, port):
    """`policies` are pairs of a namespace and a spec."""

    def passes(pod, other, direction, peers):
        own = [
            spec for namespace, spec in policies
            if namespace == pod.namespace and selects(spec["podSelector"], pod.labels)
            and direction in spec.get("policyTypes", ["Ingress", "Egress"] if spec.get("egress") else ["Ingress"])
        ]
        return not own or any(
            (not rule.get(peers) or any(has_peer(peer, pod.namespace, other, version) for peer in rule[peers]))
            and (not rule.get("ports") or any(has_port(entry, server, protocol, port) for entry in rule["ports"]))
            for spec in own for rule in spec.get(direction.lower(), [])
        )

    return client is server or passes(client, server, "Egress", "to") and passes(server, client, "Ingress", "from")


def generate(random, ends):
    def some(make):
        return [make() for _ in range(random.choice([0, 1, 1, 2, 2, 3]))]

    def selector(key="role", values=("web", "db")):
        value = random.choice(values)
        return random.choice([
            {},
            {"matchLabels": {key: value}},
            {"matchExpressions": [{"key": key, "operator": random.choice(["In", "NotIn"]), "values": [value]}]},
            {"matchExpressions": [{"key": key, "operator": random.choice(["Exists", "DoesNotExist"])}]},
        ])

    def peer():
        host = ip_network(random.choice(list(random.choice(ends).addresses.values())))
        pods, namespaces = {"podSelector": selector()}, {"namespaceSelector": selector("team", ("red", "blue"))}
        others = {"cidr": str(host.supernet(new_prefix=0)), "except": [str(host)]}
        return random.choice([pods, pods, namespaces, pods | namespaces, PROXY_PEER, {"ipBlock": {"cidr": str(host)}}, {"ipBlock": others}])

    def rule(key):
        peers = some(peer)
        ports = [{}, {"port": 80}, {"port": 81}, {"port": 82}, {"port": 81, "endPort": 90}]
        # The manual lists a named egress port beside an ipBlock as a difference.
        if key == "from" or not any("ipBlock" in one for one in peers):
            ports += [{"port": "stream"}, {"port": "datagram"}]
        return {key: peers, "ports": some(lambda: random.choice(ports) | random.choice([{}, {"protocol": "TCP"}, {"protocol": "UDP"}]))}

    def spec():
        types = random.choice([{}] + [{"policyTypes": one} for one in (["Ingress"], ["Egress"], ["Ingress", "Egress"])])
        return {"podSelector": selector(), "ingress": some(lambda: rule("from")), "egress": some(lambda: rule("to"))} | types

    return [(random.choice("xy"), spec()) for _ in range(random.randint(2, 5))]
