//! Reconciles the state derived from the membership records: a Node object per node, raft membership for
//! managers only, and the endpoints of the `kubernetes` Service.
//!
//! The leader runs this after every change and periodically. Each step is idempotent, so a new leader
//! completes what its predecessor left unfinished.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_store::RaftStore;
use serde_json::{Value, json};

use crate::local::LocalObjects;
use crate::membership::Membership;
use crate::membership::cloud::{DeletedNodes, PROVIDED_NODE_IP, UNINITIALIZED};
use crate::membership::records::{ClusterRecord, NodeRecord};
use crate::membership::rotation_status::RotationStatus;
use crate::server::kubeconfig;
use orc_kube::Object;
use orc_kube::Reason;
use orc_kube::kinds::{CONFIG_MAP, ENDPOINT_SLICE, ENDPOINTS, NODE};
use orc_kube::node_keys;
use orc_kube::pki::identity::Role;
use orc_kube::pki::rotation::Roots;
use orc_kube::{DeleteOptions, ListOptions, Objects, Patch, Scope, Target, WriteOptions};

const FIELD_MANAGER: &str = "orc-members";

/// Runs one reconciliation. `local_port` is this manager's listen port, if its own pods cannot reach it at
/// its advertised address.
pub async fn reconcile(
    objects: &LocalObjects,
    store: &RaftStore,
    members: &Membership,
    local_port: Option<u16>,
    deleted: &mut DeletedNodes,
) -> Result<()> {
    let cluster = members.cluster().await?;
    let roots = members.roots().await?;
    let desired = RotationStatus::desired(&roots)?.to_string();
    let nodes = members.nodes().await?;
    let found = objects
        .list(&Scope::all(&NODE), &ListOptions::default())
        .await?;
    let mut failures = Vec::new();
    let mut orphans = BTreeMap::from_iter(found.items.iter().map(|node| (node.name(), node)));
    let mut missing = BTreeSet::new();
    for (name, record) in &nodes {
        let node = orphans.remove(name.as_str());
        if node.is_none()
            && objects.context.settings.config.has_cloud_provider
            && record.member != Some(store.status().node)
        {
            missing.insert(name.as_str());
            continue;
        }
        let result = sync_node(objects, &cluster, name, record, &desired, node).await;
        failures.extend(result.err());
    }
    for name in deleted.expired(missing, tokio::time::Instant::now()) {
        tracing::info!(node = name, "removing a member whose Node was deleted");
        failures.extend(members.remove(name).await.err());
    }
    for node in orphans.into_values() {
        if node.annotations().contains_key(node_keys::POD_SUBNET_INDEX) {
            let deleted = objects
                .delete(&Target::for_object(&NODE, node), &DeleteOptions::default())
                .await;
            failures.extend(deleted.err().map(Error::from));
        }
    }
    let manager_ids: BTreeSet<_> = nodes.iter().filter_map(|(_, node)| node.member).collect();
    for member in store.status().members {
        if !manager_ids.contains(&member.peer.node) {
            tracing::info!(member = %member.peer.address, "removing member from the raft group");
            failures.extend(store.remove(member.peer.node).await.err());
        }
    }
    let progress = found.items.iter().filter_map(|node| {
        let text = node
            .annotations()
            .get(node_keys::CURRENT_CA_STATE)
            .copied()?;
        let status: RotationStatus = text.parse().ok()?;
        Some(status.progress(node.name()))
    });
    let advanced = members
        .advance_root_rotation(&progress.collect::<Vec<_>>())
        .await;
    failures.extend(advanced.err());
    failures.extend(members.extend_root().await.err());
    let managers = nodes.iter().filter(|(_, node)| node.role == Role::Manager);
    let api = managers.map(|(_, node)| match local_port {
        Some(port) if nodes.len() == 1 => {
            (cluster.networks.gateway_of(node.subnet_index), port).into()
        }
        _ => node.address,
    });
    failures.extend(publish_api_endpoints(objects, api.collect()).await.err());
    failures.extend(publish_cluster_info(objects, &roots, &nodes).await.err());
    Error::all(failures)
}

/// Creates or updates the Node object for a record.
pub async fn ensure_node(
    objects: &LocalObjects,
    members: &Membership,
    name: &str,
    record: &NodeRecord,
) -> Result<()> {
    let found = match objects.get(&Target::new(&NODE, "", name), "").await {
        Ok(node) => Some(node),
        Err(status) if status.reason() == Reason::NotFound => None,
        Err(status) => return Err(status.into()),
    };
    let cluster = members.cluster().await?;
    let desired = RotationStatus::desired(&members.roots().await?)?.to_string();
    sync_node(objects, &cluster, name, record, &desired, found.as_ref()).await
}

async fn sync_node(
    objects: &LocalObjects,
    cluster: &ClusterRecord,
    name: &str,
    record: &NodeRecord,
    roots: &str,
    found: Option<&Object>,
) -> Result<()> {
    let is_manager = record.role == Role::Manager;
    let options = WriteOptions::by(FIELD_MANAGER);
    let mut annotations = json!({
        node_keys::POD_SUBNET_INDEX: record.subnet_index.to_string(),
        node_keys::ADDRESS: record.address.to_string(),
        node_keys::HEARTBEAT: cluster.heartbeat.as_millis().to_string(),
        node_keys::CERTIFICATES: record.certificates.join(","),
        node_keys::DESIRED_CA_STATE: roots,
    });
    let networks = &cluster.networks;
    let has_cloud_provider = objects.context.settings.config.has_cloud_provider;
    if has_cloud_provider {
        annotations[PROVIDED_NODE_IP] = json!(record.address.ip());
    }
    let optional = [
        (
            node_keys::CLOUD_PROVIDER,
            has_cloud_provider.then(|| "external".to_owned()),
        ),
        (
            node_keys::ENCRYPTED,
            networks.encrypted.then(|| "true".to_owned()),
        ),
        (node_keys::VIP.name, networks.vip.map(|vip| vip.to_string())),
    ];
    for (key, value) in optional {
        // In a patch, null removes the annotation.
        if value.is_some() || found.is_some() {
            annotations[key] = json!(value);
        }
    }
    let Some(found) = found else {
        let pods = cluster.networks.node_subnet(record.subnet_index);
        let mut node = json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {
                "name": name,
                "annotations": annotations,
                "labels": { "kubernetes.io/hostname": name, "kubernetes.io/os": "linux" },
            },
            "spec": { "podCIDR": pods, "podCIDRs": networks.pod_cidrs(record.subnet_index) },
        });
        if has_cloud_provider {
            node["spec"]["taints"] =
                json!([{ "key": UNINITIALIZED, "value": "true", "effect": "NoSchedule" }]);
        }
        if is_manager {
            node["metadata"]["labels"][node_keys::MANAGER] = "".into();
        }
        let result = objects
            .create(&Scope::all(&NODE), Object::from_value(node)?, &options)
            .await;
        return match result {
            Err(status) if status.reason() != Reason::AlreadyExists => Err(status.into()),
            _ => Ok(()),
        };
    };
    let mut desired = annotations.as_object().into_iter().flatten();
    if found.label(node_keys::MANAGER) == is_manager.then_some("")
        && desired.all(|(key, value)| found.annotation(key) == value.as_str())
    {
        return Ok(());
    }
    let label = if is_manager { json!("") } else { Value::Null };
    let patch = Patch::Merge(json!({
        "metadata": { "annotations": annotations, "labels": { node_keys::MANAGER: label } },
    }));
    objects
        .patch(&Target::for_object(&NODE, found), &patch, &options)
        .await?;
    Ok(())
}

/// Publishes the world-readable `cluster-info` ConfigMap, with the server address and root CAs.
async fn publish_cluster_info(
    objects: &dyn Objects,
    roots: &Roots,
    nodes: &[(String, NodeRecord)],
) -> Result<()> {
    let mut managers = nodes.iter().filter(|(_, node)| node.role == Role::Manager);
    let Some((_, manager)) = managers.next() else {
        return Ok(());
    };
    let server = format!("https://{}", manager.address);
    let cluster_config = kubeconfig::cluster("", &server, &roots.trusted_roots().concat());
    let info = Patch::Apply(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": "cluster-info", "namespace": "kube-public" },
        "data": { "kubeconfig": cluster_config.to_string() },
    }));
    let options = WriteOptions {
        force: true,
        ..WriteOptions::by(FIELD_MANAGER)
    };
    let target = Target::new(&CONFIG_MAP, "kube-public", "cluster-info");
    objects.patch(&target, &info, &options).await?;
    Ok(())
}

/// Publishes every manager as an endpoint of the `kubernetes` Service, grouped by port.
async fn publish_api_endpoints(
    objects: &dyn Objects,
    managers: Vec<std::net::SocketAddr>,
) -> Result<()> {
    let mut by_port: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    // A loopback address would send a pod to itself.
    for address in managers
        .iter()
        .filter(|address| !address.ip().is_loopback())
    {
        by_port
            .entry(address.port())
            .or_default()
            .push(address.ip().to_string());
    }
    let options = WriteOptions {
        force: true,
        ..WriteOptions::by(FIELD_MANAGER)
    };
    let subsets: Vec<Value> = by_port
        .iter()
        .map(|(port, addresses)| {
            let addresses: Vec<_> = addresses.iter().map(|ip| json!({ "ip": ip })).collect();
            json!({ "addresses": addresses, "ports": [{ "name": "https", "port": port, "protocol": "TCP" }] })
        })
        .collect();
    let endpoints = Patch::Apply(json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" },
        },
        "subsets": subsets,
    }));
    let target = Target::new(&ENDPOINTS, "default", "kubernetes");
    objects.patch(&target, &endpoints, &options).await?;
    for (index, (port, addresses)) in by_port.iter().enumerate() {
        let name = match index {
            0 => "kubernetes".to_owned(),
            _ => format!("kubernetes-{port}"),
        };
        let ready = json!({ "ready": true, "serving": true, "terminating": false });
        let endpoints: Vec<_> = addresses
            .iter()
            .map(|ip| json!({ "addresses": [ip], "conditions": ready }))
            .collect();
        let slice = Patch::Apply(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {
                "name": name, "namespace": "default",
                "labels": { "kubernetes.io/service-name": "kubernetes" },
            },
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [{ "name": "https", "port": port, "protocol": "TCP" }],
        }));
        let target = Target::new(&ENDPOINT_SLICE, "default", &name);
        objects.patch(&target, &slice, &options).await?;
    }
    Ok(())
}
