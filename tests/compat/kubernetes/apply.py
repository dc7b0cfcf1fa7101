"""Generates sequences of writes by several field managers, and prints what a real kube-apiserver makes of each.

Usage: record.sh apply.py FIRST_SEED SEEDS. apply.yaml has the objects, and ../README.md describes the output.
"""

import copy
import random
import re
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from server import Json, dump, escape, send

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
PATCHES = {"APPLY": "apply-patch+yaml", "MERGE": "merge-patch+json", "STRATEGIC": "strategic-merge-patch+json", "JSON": "json-patch+json"}
# The test checks these in other ways, or they are generated.
UNCOMPARED = ["creationTimestamp", "managedFields", "name", "namespace", "resourceVersion", "uid"]
# These are never dropped, and the second ones are never null.
KEYS = {"apiVersion", "containerPort", "name", "port", "type", "uid", "unknown"}
DEFAULTED_KEYS = {"protocol", "zone"}


@dataclass
class Choice:
    """One of the alternatives, each of which is drawn from unless it is literal."""

    alternatives: list[Json]
    is_literal: bool = False


def construct_choice(loader: Any, node: Any) -> Choice:
    if node.tag == "!all":
        return Choice([loader.construct_mapping(node, deep=True)], is_literal=True)
    return Choice(loader.construct_sequence(node, deep=True))


def draw(rng: random.Random, space: Json, density: float, is_complete: bool) -> Json:
    if isinstance(space, Choice):
        chosen = rng.choice(space.alternatives)
        return copy.deepcopy(chosen) if space.is_literal else draw(rng, chosen, density, is_complete)
    if isinstance(space, list):
        items = [item for item in space if rng.random() < density] or space[:1]
        if rng.random() < 0.4:
            rng.shuffle(items)
        return [draw(rng, item, density, is_complete) for item in items]
    if isinstance(space, dict):
        chance = {"!": 1, "+": 1 if is_complete else 0.7}
        taken = [key for key in space if rng.random() < chance.get(key[-1], density)]
        return {key.rstrip("!+"): draw(rng, space[key], density, is_complete) for key in taken}
    return space


def places(value: Json, pointer: str = "") -> Iterator[tuple[Json, Any, str]]:
    """The parent, key and pointer of everything in a value, except for the keys of list items."""
    for key, child in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else []:
        if key not in KEYS:
            yield value, key, f"{pointer}/{escape(key)}"
            yield from places(child, f"{pointer}/{escape(key)}")


def is_repeatable(item: Json) -> bool:
    """An item with a key, or a finalizer."""
    return isinstance(item, dict) or str(item).startswith("x.io/")


def disturb(rng: random.Random, value: Json, may_repeat: bool = True) -> Json:
    """Drops one part, or makes it empty or null. Rarely, it repeats an item or adds an unknown field."""
    value = copy.deepcopy(value)
    if found := list(places(value)):
        parent, key, _ = rng.choice(found)
        old, roll = parent[key], rng.random()
        if roll < 0.2 and isinstance(old, dict | list) and isinstance(parent, dict):
            parent[key] = type(old)()
        elif roll < 0.35 and isinstance(parent, dict) and key not in DEFAULTED_KEYS:
            parent[key] = None
        elif roll < 0.15 and isinstance(parent, list) and may_repeat and is_repeatable(old):
            parent.append(old)
        elif roll > 0.97 and isinstance(old, dict):
            old["unknown"] = "x"
        else:
            del parent[key]
    return value


def merge(value: Json, patch: Json) -> Json:
    """RFC 7396."""
    if not isinstance(patch, dict):
        return patch
    value = value if isinstance(value, dict) else {}
    merged = value | {key: merge(value.get(key), item) for key, item in patch.items()}
    return {key: item for key, item in merged.items() if patch.get(key, True) is not None}


def notation(fields: Json) -> str:
    """`fieldsV1` without quotes, `f:`, `k:` and empty braces."""
    names = {key.removeprefix("f:").removeprefix("k:").replace('"', ""): child for key, child in fields.items()}
    return " ".join(f"{name}({notation(child)})" if child else name for name, child in names.items())


def state(found: Json) -> Json:
    """What is compared of an object. The order of `managedFields` depends on the clock."""
    found = copy.deepcopy(found)
    for entry in found["metadata"].get("managedFields", []):
        parts = [entry["manager"], entry["operation"], entry["apiVersion"], entry.get("subresource"), "time" not in entry and "untimed"]
        found["@" + " ".join(filter(None, parts))] = notation(dict(sorted(entry["fieldsV1"].items())))
    for key in UNCOMPARED:
        found["metadata"].pop(key, None)
    if found.pop("kind") == "Service":
        del found["spec"]["clusterIP"], found["spec"]["clusterIPs"]
    del found["apiVersion"]
    return found


def changes(old: Json, new: Json, pointer: str = "") -> Iterator[list[Json]]:
    """A pointer with its new value, or alone if it was removed."""
    if isinstance(old, dict) and isinstance(new, dict):
        yield from ([f"{pointer}/{escape(key)}"] for key in old if key not in new)
        for key, child in new.items():
            inner = f"{pointer}/{escape(key)}"
            yield from changes(old[key], child, inner) if key in old else [[inner, child]]
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new) and all(isinstance(item, dict) for item in old + new):
        for index, pair in enumerate(zip(old, new, strict=True)):
            yield from changes(*pair, f"{pointer}/{index}")
    elif dump(old) != dump(new):
        yield [pointer, new]


class Sequence:
    """The writes to one object."""

    def __init__(self, seed: int, kinds: list[Json]) -> None:
        self.rng, self.name, entry = random.Random(seed), f"s{seed}", kinds[seed % len(kinds)]
        self.kind, self.spaces, self.subresources = entry["kind"], entry["versions"], entry.get("subresources", [])
        self.plural = self.kind.lower().replace("policy", "policie") + "s"
        self.versions = list(self.spaces)
        self.density = self.rng.choice([0.2, 0.35, 0.5])
        self.managers = self.rng.choice([["a"], ["a", "b"], ["a", "b"], ["a", "b", "c"]])
        self.configs: dict[tuple[str, str], tuple[str, Json]] = {}
        self.live: Json = None
        self.state: Json = {}
        self.has_ended = False

    def url(self, version: str) -> str:
        return f"/api{'s' * ('/' in version)}/{version}/namespaces/default/{self.plural}"

    def identified(self, version: str, subresource: str, content: Json) -> Json:
        version, kind = ("autoscaling/v1", "Scale") if subresource == "scale" else (version, self.kind)
        return content | {"apiVersion": version, "kind": kind, "metadata": (content.get("metadata") or {}) | {"name": self.name}}

    def content(self, version: str, subresource: str, is_complete: bool) -> Json:
        space = self.spaces[version]
        if subresource == "scale":
            return {"spec": {"replicas": self.rng.randrange(4)}}
        if subresource == "status":
            # What it has besides the status must have no effect.
            return draw(self.rng, {"status!": space["status"], "spec": space["spec+"]}, 0.5, False)
        return draw(self.rng, space, self.density, is_complete)

    def splits_an_entry(self, verb: str, scale: Json) -> bool:
        """If a Scale does not change the count, Kubernetes lists the update that owns it twice. orc does not."""
        is_updated = any(" Update " in key and re.search(r"spec\(.*replicas", fields) for key, fields in self.state.items())
        absent = None if verb == "APPLY" or scale in ({}, {"spec": {}}) else 0
        return is_updated and (scale.get("spec") or {}).get("replicas", absent) in (None, self.live["spec"]["replicas"])

    def is_spurious(self, old: Json) -> bool:
        """Whether Kubernetes changed the generation or gave a manager a time, for a value that it did not store."""
        if not old or old.get("spec") != self.state.get("spec"):
            return False
        if self.kind == "Typed" and old["metadata"]["generation"] != self.state["metadata"]["generation"]:
            return True
        return old != self.state and {key.removesuffix(" untimed"): value for key, value in old.items()} == {
            key.removesuffix(" untimed"): value for key, value in self.state.items()
        }

    def write(self, verb: str, version: str, subresource: str, manager: str, body: Json, force: bool = False) -> None:
        """The body of a PUT is a merge patch for what a GET returns. Other bodies lack the kind and the name."""
        path = self.url(version) + f"/{self.name}" * (verb != "POST") + f"/{subresource}" * bool(subresource)
        if self.kind == "Typed" and isinstance(body, dict) and any(key[0] == "@" and version not in key for key in self.state):
            # Kubernetes ignores the other part of a custom object only for the managers of the same version.
            body.pop("spec" if subresource == "status" else "status", None)
        sent = self.identified(version, subresource, body) if verb in ("APPLY", "POST") else body
        if verb == "PUT":
            sent = merge(send("GET", path)[1], body)
        if subresource == "scale" and self.splits_an_entry(verb, body):
            return
        query = f"?fieldManager={manager}" + "&force=true" * force
        code, answer = send("PATCH" if verb in PATCHES else verb, path + query, sent, PATCHES.get(verb, "json"))
        message = answer["message"] if code >= 300 else ""
        # orc accepts these, as docs/reference/kubernetes.md says. Without a refused request, a sequence is still valid.
        if ': "null"' in message or "request to convert CR to an invalid group/version" in message:
            return
        if code == 422 and subresource == "status" and not version.startswith("x.io"):
            return
        if message.startswith(("failed to create typed patch object", "failed to convert new object")):
            code = 400
        result: Json = message if code == 409 else None
        if code < 300:
            self.live = send("GET", f"{self.url(self.versions[-1])}/{self.name}")[1]
            old, self.state = self.state, state(self.live)
            result = list(changes(old, self.state))
            if self.is_spurious(old):
                self.has_ended = True
                return
        request = " ".join([verb, version, manager, *filter(None, [subresource and f"/{subresource}", force and "force"])])
        print(request, dump(body), code, dump(result), sep="\t")

    def apply(self, manager: str, version: str, subresource: str) -> None:
        rng, roll = self.rng, self.rng.random()
        last_version, last = self.configs.get((manager, subresource), (version, None))
        if last is None or not self.live or roll < 0.35:
            config = self.content(version, subresource, not self.live or manager == self.managers[0] or rng.random() < 0.2)
            config = disturb(rng, config) if self.live and rng.random() < 0.25 else config
        elif roll < 0.45:
            config = {}
        else:
            version, config = last_version, last if roll < 0.55 else disturb(rng, last)
        self.configs[manager, subresource] = version, config
        self.write("APPLY", version, subresource, manager, config, force=rng.random() < 0.35)

    def update(self, manager: str, version: str, subresource: str) -> None:
        # Kubernetes drops all managedFields of an object with repeated keys when it has to convert it.
        rng, may_repeat = self.rng, len(self.versions) == 1
        verb = rng.choice(["PUT", "MERGE", "JSON"] + ["STRATEGIC"] * 2 * (not version.startswith("x.io")))
        if verb != "JSON":
            body = self.content(version, subresource, verb != "STRATEGIC")
            self.write(verb, version, subresource, manager, disturb(rng, body, may_repeat) if rng.random() < 0.4 else body)
            return
        drawn = {pointer for _, _, pointer in places(draw(rng, self.spaces[self.versions[-1]], 1, True))}
        found = [place for place in places(self.state) if place[2] in drawn and place[2].count("/") > 1 and place[0][place[1]]]
        if found:
            parent, key, pointer = rng.choice(found)
            operation = {"op": "remove", "path": pointer}
            if isinstance(parent, list) and rng.random() < 0.5:
                name = rng.choice(["move", "copy"]) if may_repeat and is_repeatable(parent[key]) else "move"
                operation = {"op": name, "from": pointer, "path": pointer.removesuffix(str(key)) + "0"}
            self.write(verb, self.versions[-1], "status" * (pointer.startswith("/status/") and bool(self.subresources)), manager, [operation])

    def edit_managed_fields(self, version: str) -> None:
        """Clears them, omits them, breaks them, or turns an update into an apply, as kubectl does after a client-side apply."""
        entries = [entry | {"time": "2020-01-01T00:00:00Z"} for entry in self.live["metadata"].get("managedFields", [])]
        entries.sort(key=dump)
        renamed = [entry | {"manager": "kubectl", "operation": "Apply"} for entry in entries[:1] if "kubectl" not in dump(entries[1:])]
        broken = [entry | {"fieldsType": "A"} for entry in entries[:1]]
        value = self.rng.choice([[{}], [], None, renamed + entries[1:], broken])
        self.write(self.rng.choice(["PUT", "MERGE"]), version, "", "u", {"metadata": {"managedFields": value}})

    def start(self, version: str) -> None:
        roll, content = self.rng.random(), self.content(version, "", True)
        if roll < 0.15:
            self.write("POST", version, "", "u", content)
        elif roll < 0.35:
            annotation = {LAST_APPLIED: dump(self.identified(version, "", content)) + "\n"}
            self.write("POST", version, "", "kubectl-client-side-apply", merge(content, {"metadata": {"annotations": annotation}}))
            self.managers = ["kubectl", *self.managers[1:]]
            self.configs["kubectl", ""] = version, content

    def run(self) -> None:
        rng = self.rng
        print("===", self.name, self.kind, self.plural, self.versions[-1])
        self.start(rng.choice(self.versions))
        for _ in range(rng.randrange(5, 11)):
            if self.has_ended:
                return
            roll, version = rng.random(), rng.choice(self.versions)
            subresource = rng.choice(["", "", "", *self.subresources]) if self.live else ""
            if subresource == "scale" and "replicas" not in (self.live.get("spec") or {}):
                continue
            # 1.34 gives a custom object's metadata to `before-first-apply` through its status, and 1.36 does not.
            if subresource == "status" and self.kind == "Typed" and "managedFields" not in self.live["metadata"]:
                continue
            if not self.live or roll < 0.72:
                self.apply(rng.choice(self.managers) if self.live else self.managers[0], version, subresource)
            elif roll < 0.95:
                self.update(rng.choice(["u", "v", self.managers[0]]), version, subresource)
            elif roll < 0.993:
                self.edit_managed_fields(version)
            elif all(entry["operation"] == "Apply" for entry in self.live["metadata"].get("managedFields", [])):
                # The oldest are merged. Their names are in the order of their times, which may be equal.
                for index in range(12):
                    self.write("MERGE", version, "", f"m{index:02}", {"metadata": {"labels": {f"m{index}": "x"}}})
                return


def define(kind: str, versions: Json) -> None:
    plural = kind.lower() + "s"
    spec = {"group": "x.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    definition = {"metadata": {"name": f"{plural}.x.io"}, "spec": spec}
    print("DEFINE", dump(definition))
    answer = send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    for _ in range(60):
        time.sleep(0.5)
        if dump(send("GET", f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{plural}.x.io")).count('"True"') == 2:
            return
    sys.exit(f"the server does not establish {plural}: {answer}")


for tag in ("!any", "!all"):
    yaml.SafeLoader.add_constructor(tag, construct_choice)
objects = yaml.safe_load(Path(__file__).with_name("apply.yaml").read_text())
for custom in objects["definitions"].items():
    define(*custom)
first, count = map(int, sys.argv[2:])
for number in range(first, first + count):
    Sequence(number, objects["kinds"]).run()
