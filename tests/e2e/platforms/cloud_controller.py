"""A cloud-controller-manager for a cloud whose instances are the files in the directory `instances`."""

import os
import time

from kubernetes import client, config

UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
config.load_kube_config()
api = client.CoreV1Api()


def sync_node(node):
    name, taints = node.metadata.name, node.spec.taints or []
    is_ready = any(c.type == "Ready" and c.status == "True" for c in node.status.conditions or [])
    if not os.path.exists(f"instances/{name}"):
        if not is_ready:
            api.delete_node(name)
    elif is_ready and any(taint.key == UNINITIALIZED for taint in taints):
        own = node.metadata.annotations["alpha.kubernetes.io/provided-node-ip"]
        addresses = {"InternalIP": own, "ExternalIP": f"203.0.113.{name[1:]}", "Hostname": f"{name}.cloud.example"}
        node.status.addresses = [client.V1NodeAddress(type=kind, address=value) for kind, value in addresses.items()]
        node = api.replace_node_status(name, node)
        node.spec.provider_id = f"test://{name}"
        node.spec.taints = [taint for taint in taints if taint.key != UNINITIALIZED]
        node.metadata.labels["topology.kubernetes.io/zone"] = f"zone-{name}"
        api.replace_node(name, node)


def sync_service(number, service):
    if service.spec.type == "LoadBalancer" and not service.status.load_balancer.ingress:
        status = {"loadBalancer": {"ingress": [{"ip": f"198.51.100.{number}", "ipMode": "Proxy"}]}}
        api.patch_namespaced_service_status(service.metadata.name, "default", {"status": status})


for _ in range(1000):
    try:
        for node in api.list_node().items:
            sync_node(node)
        for number, service in enumerate(api.list_namespaced_service("default").items, 1):
            sync_service(number, service)
    except client.ApiException as error:
        if error.status not in (404, 409):
            raise
    time.sleep(0.5)
