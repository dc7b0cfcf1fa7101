"""An operator that keeps a ConfigMap for each Greeting in the namespace that its argument names."""

import sys
from typing import Any

from kubernetes import client, config, watch  # type: ignore[import]

CONFLICT = 409


def reconcile(greeting: dict[str, Any]) -> None:
    metadata = greeting["metadata"]
    namespace, name = metadata["namespace"], metadata["name"]
    owner = {"apiVersion": "example.com/v1", "kind": "Greeting", "name": name, "uid": metadata["uid"]}
    wanted = {
        "metadata": {"name": name, "ownerReferences": [owner]},
        "data": {"text": f"Hello, {greeting['spec']['name']}!"},
    }
    try:
        client.CoreV1Api().create_namespaced_config_map(namespace, wanted)
    except client.ApiException as error:
        if error.status != CONFLICT:
            raise
        client.CoreV1Api().replace_namespaced_config_map(name, namespace, wanted)
    greeting["status"] = {"observedGeneration": metadata["generation"]}
    client.CustomObjectsApi().replace_namespaced_custom_object_status(
        "example.com", "v1", namespace, "greetings", name, greeting
    )


def main(namespace: str) -> None:
    config.load_config()
    greetings = client.CustomObjectsApi().list_namespaced_custom_object
    for event in watch.Watch().stream(greetings, "example.com", "v1", namespace, "greetings"):
        try:
            if event["type"] != "DELETED":
                reconcile(event["object"])
        except client.ApiException as error:
            # After a conflict, the newer version is the next event.
            if error.status != CONFLICT:
                raise


if __name__ == "__main__":
    main(sys.argv[1])
