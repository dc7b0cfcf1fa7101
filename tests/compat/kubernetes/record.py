"""Varies each field of the objects in seeds.yaml, and prints what a real kube-apiserver does with each variant.

record.sh starts the server. ../README.md describes the output.
"""

import copy
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from server import Json, dump, escape, send

STRINGS = ["", "a", "A b", "a.b", "A_b", "x.io/a", "/a", "../a", "10.0.0.1"]
SCALARS: dict[str, list[Json]] = {
    "boolean": [False, True],
    "int32": [-1, 0, 1, 101, 200000],
    "int64": [-1, 0, 1, 101, 1 << 33],
    "IntOrString": [-1, 0, 1, 70000, "", "a", "A b", "0%", "50%", "150%"],
    "Quantity": ["-1", "0", "0.5", "1024Mi", "x"],
    "byte": ["", "YQ==", "a"],
    "Time": [],
}
# Generated values.
VOLATILE = re.compile(r"controller-uid$|/(nodePort|healthCheckNodePort|clusterIP|clusterIPs/0)$")

schemas: dict[str, Json] = {}


def call(path: str, body: Json = None, method: str = "") -> Json:
    """Returns None if the server refuses the request."""
    code, answer = send(method or ("POST" if body else "GET"), path, body, "json" + "-patch+json" * (method == "PATCH"))
    return answer if code < 300 else None


def resolve(schema: Json) -> tuple[str, Json]:
    name = schema.get("allOf", [schema])[0].get("$ref", "").split("/")[-1]
    return (name.split(".")[-1], schemas[name]) if name else (schema.get("format", schema["type"]), schema)


def samples(schema: Json, current: Json = None) -> list[Json]:
    name, schema = resolve(schema)
    if name in SCALARS:
        return SCALARS[name]
    if "items" in schema:
        return [[], current[:1] * 4] if current else [[], *([item] for item in samples(schema["items"]))]
    if "additionalProperties" in schema:
        return [{}, {"a": "1"}, {"A b": "1"}, {"x.io/a": "1"}, {"a": "A b"}]
    if "enum" in schema:
        return ["", "a", *schema["enum"][:8]]
    return STRINGS if schema["type"] == "string" else [{}]


def variants(pointer: str, schema: Json, value: Json) -> Iterator[tuple[str, list[Json]]]:
    """None stands for an absent field."""
    absent = [] if value is None else [None]
    yield pointer, [sample for sample in absent + samples(schema, value) if sample != value]
    name, schema = resolve(schema)
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from variants(f"{pointer}/{index}", schema["items"], item)
    elif isinstance(value, dict):
        fields = schema.get("properties") or dict.fromkeys(value, schema.get("additionalProperties"))
        if name == "Volume":
            fields = {key: fields[key] for key in [*value, "emptyDir"]}
        if name == "ObjectMeta":
            fields = {key: fields[key] for key in ["annotations", "labels"]}
        for key, field in fields.items():
            yield from variants(f"{pointer}/{escape(key)}", field, value.get(key))


def mutate(seed: Json, pointer: str, value: Json) -> Json:
    parent = result = copy.deepcopy(seed)
    *keys, last = [int(key) if key.isdigit() else key.replace("~1", "/") for key in pointer.split("/")[1:]]
    for key in keys:
        parent = parent[key]
    parent[last] = value
    if value is None:
        del parent[last]
    return result


def leaves(pointer: str, value: Json) -> Iterator[tuple[str, Json]]:
    if isinstance(value, dict) or (isinstance(value, list) and value):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(f"{pointer}/{escape(key)}", item)
    elif value is not None:
        yield pointer, "*" if VOLATILE.search(pointer) else value


def content(fields: dict[str, Json]) -> dict[str, Json]:
    return {key: value for key, value in fields.items() if key not in ("apiVersion", "kind", "metadata", "status")}


def patch(pointer: str, value: Json) -> Json:
    """For a list's item, `add` would insert."""
    operation = "remove" if value is None else "replace" if pointer.split("/")[-1].isdigit() else "add"
    return [{"op": operation, "path": pointer, "value": value}]


def record(seed: Json) -> None:
    vary, values = seed.pop("vary", ""), seed.pop("values", None)
    seed = json.loads(json.dumps({"apiVersion": "v1", "metadata": {"name": "a"}, **seed}))
    base = "/api/v1" if seed["apiVersion"] == "v1" else f"/apis/{seed['apiVersion']}"
    resource = next(found for found in call(base)["resources"] if found["kind"] == seed["kind"])
    url = f"{base}{'/namespaces/default' * resource['namespaced']}/{resource['name']}"
    definitions = call(f"/openapi/v3{base}")["components"]["schemas"]
    schemas.update(definitions)
    schema = next(found for name, found in definitions.items() if name.endswith("." + seed["kind"]))

    def changes(sent: Json) -> dict[str, Json] | None:
        """The leaves that the server added, changed or removed."""
        stored = call(f"{url}?dryRun=All", sent)
        if not stored:
            return None
        before, after = (dict(leaves("", content(found))) for found in (sent, stored))
        return {key: after.get(key) for key in before | after if before.get(key) != after.get(key)}

    defaults = changes(seed)
    if defaults is None:
        sys.exit(f"the server refuses the seed {dump(seed)}")
    print("===", dump([seed, defaults]))
    fields = [(vary, values)] if values else [
        (pointer, tried)
        for key, field in content(schema["properties"]).items()
        for pointer, tried in variants(f"/{key}", field, seed.get(key))
        if (re.search(vary, pointer) if vary else "/template/spec/" not in pointer)
    ]
    created = {pointer: [(value, changes(mutate(seed, pointer, value))) for value in tried] for pointer, tried in fields}
    stored = f"{url}/{call(url, seed)['metadata']['name']}"
    for pointer, results in created.items():
        answers: dict[str, list[Json]] = {}
        for value, found in results:
            answer = "refused"
            if found is not None:
                added = {key: new for key, new in found.items() if (key, new) not in defaults.items()}
                answer = dump([added, sorted(defaults.keys() - found.keys())])
                if not call(f"{stored}?dryRun=All", patch(pointer, value), "PATCH"):
                    answer += " immutable"
            answers.setdefault(answer.replace(f'"{pointer}', '"@'), []).append(value)
        print(pointer, *(f"{dump(group)}\t{answer}" for answer, group in answers.items()), sep="\t")
    call(stored, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}, "DELETE")


call("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}, "automountServiceAccountToken": False})
for entry in yaml.safe_load(Path(__file__).with_name("seeds.yaml").read_text()):
    if "container" in entry or "pod" in entry:
        container = {"name": "c", "image": "i:1", **entry.pop("container", {})}
        entry |= {"kind": "Pod", "spec": {"containers": [container], **entry.pop("pod", {})}}
    record(entry)
