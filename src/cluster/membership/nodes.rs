//! Swarm's node operations (`orc node`), implemented on the cluster's Node objects.

use std::collections::BTreeMap;

use orc_apiserver::join::new_member_id;
use orc_base::duty::Duty;
use orc_base::{Error, Kind, Result};
use orc_host::swarm::{self, Availability, ManagerStatus, Node, NodeSpec, NodeState};
use orc_kube::kinds::NODE;
use orc_kube::node_keys;
use orc_kube::pki::identity::Role;
use orc_kube::{
    DeleteOptions, ListOptions, Object, Objects, Patch, Quantity, Scope, Target, WriteOptions,
};
use orc_store::Status;
use orc_swarm::keys::DRAINED;
use orc_swarm::node_labels;
use serde_json::{Value, json};

use crate::adapters::address;
use crate::manager::Manager;

/// Labels under these domains are reserved.
const SYSTEM_DOMAINS: [&str; 2] = ["kubernetes.io", "orc.dev"];

/// A node's ID is derived from its name, so managers, workers and tasks agree on it without a lookup.
pub(crate) fn id(name: &str) -> String {
    orc_swarm::id::from_uid(name)
}

/// Returns 0 if the Nodes cannot be listed.
pub(crate) async fn count(objects: &dyn Objects) -> usize {
    let options = ListOptions {
        version: "0".to_owned(),
        ..ListOptions::default()
    };
    let list = objects.list(&Scope::all(&NODE), &options).await;
    list.map_or(0, |list| list.items.len())
}

/// All nodes, sorted by name.
pub(crate) async fn list(manager: &Manager) -> Result<Vec<Node>> {
    let list = manager
        .objects
        .list(&Scope::all(&NODE), &ListOptions::default())
        .await?;
    let records = BTreeMap::from_iter(manager.members.nodes().await?);
    let status = manager.store.status();
    let nodes = list.items.iter().map(|object| {
        let raft_id = records.get(object.name()).and_then(|record| record.member);
        to_swarm_node(object, raft_id, &status)
    });
    Ok(nodes.collect())
}

/// Publishes the cluster's changes as events of this daemon.
pub(crate) async fn emit_events(manager: Manager, engine: std::sync::Arc<orc_engine::Engine>) {
    let mut duty = Duty::new("swarm-events", std::time::Duration::from_millis(200));
    loop {
        let status = manager.store.status();
        let watch = orc_swarm_api::events::watch(
            &*manager.objects,
            |node| to_swarm_node(node, None, &status),
            |subject, action, id, attributes| {
                engine.emit_cluster_event(subject, action, id, attributes);
            },
        );
        duty.tick(watch).await;
    }
}

fn to_swarm_node(object: &Object, raft_id: Option<u64>, status: &Status) -> Node {
    let labels = node_labels::read(object).into_iter();
    let user_labels = labels.filter(|(key, _)| !is_system(key));
    let ready = object.list(&["status", "conditions"]).iter();
    let ready = ready.clone().find(|condition| condition["type"] == "Ready");
    let state = match ready.map(|ready| &ready["status"]) {
        Some(Value::String(text)) if text == "True" => NodeState::Ready,
        Some(_) => NodeState::Down,
        None => NodeState::Unknown,
    };
    let address = address(object);
    let info = |field| object.text(&["status", "nodeInfo", field]).to_owned();
    let capacity = |resource| {
        let text = object.text(&["status", "capacity", resource]);
        text.parse::<Quantity>().ok()
    };
    let display_name = object.annotation(node_keys::DISPLAY_NAME);
    let spec = NodeSpec {
        name: display_name.unwrap_or_default().to_owned(),
        labels: user_labels.collect(),
        is_manager: object.labels().contains_key(node_keys::MANAGER),
        availability: availability(object),
    };
    Node {
        id: id(object.name()),
        name: object.name().to_owned(),
        version: version(&spec),
        created: object
            .text(&["metadata", "creationTimestamp"])
            .parse()
            .unwrap_or_default(),
        spec,
        state,
        message: match state {
            NodeState::Down => ready
                .and_then(|ready| ready["message"].as_str())
                .unwrap_or_default()
                .to_owned(),
            _ => {
                let problems = orc_swarm::node::problems(object);
                let lines = problems
                    .map(|(kind, message)| format!("{kind}: {}", message.replace('\n', " ")));
                Vec::from_iter(lines).join("\n")
            }
        },
        address: address.map(|address| address.ip()),
        manager: raft_id
            .zip(address)
            .map(|(raft_id, address)| ManagerStatus {
                is_leader: status.leader == Some(raft_id),
                is_reachable: state == NodeState::Ready || status.node == raft_id,
                address,
            }),
        architecture: info("architecture"),
        engine_version: info("containerRuntimeVersion").replacen("orc://", "", 1),
        nano_cpus: capacity("cpu").map_or(0, |cpu| cpu.millis().unsigned_abs() * 1_000_000),
        memory_bytes: capacity("memory").map_or(0, |memory| memory.value().unsigned_abs()),
    }
}

/// A digest of the spec, because the resource version also changes with each status report, which would reject
/// a client's read-modify-write. It is positive, and exact in JavaScript.
fn version(spec: &NodeSpec) -> u64 {
    (orc_swarm::id::hash(&json!(spec).to_string()) >> 16) + 1
}

fn is_system(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let mut system = SYSTEM_DOMAINS.iter();
    system.any(|reserved| domain == *reserved || domain.ends_with(&format!(".{reserved}")))
}

fn availability(node: &Object) -> Availability {
    let mut taints = node.list(&["spec", "taints"]).iter();
    match (
        taints.any(|taint| taint["key"] == DRAINED),
        node.flag(&["spec", "unschedulable"]),
    ) {
        (true, _) => Availability::Drain,
        (false, true) => Availability::Pause,
        (false, false) => Availability::Active,
    }
}

async fn find(manager: &Manager, name_or_id: &str) -> Result<Node> {
    let nodes = list(manager).await?;
    let found = swarm::find(&nodes, name_or_id, |node| (&node.id, &node.name));
    found
        .cloned()
        .ok_or_else(|| Error::not_found(format!("node {name_or_id} not found")))
}

pub(crate) async fn update(manager: &Manager, name_or_id: &str, spec: &NodeSpec) -> Result<()> {
    let node = find(manager, name_or_id).await?;
    if let Some(key) = spec.labels.keys().find(|key| is_system(key)) {
        return Err(Error::invalid(format!(
            "label {key} is reserved by the cluster: choose another name"
        )));
    }
    if spec.is_manager != node.spec.is_manager {
        let (role, member) = match spec.is_manager {
            true => (Role::Manager, Some(new_member_id())),
            false => (Role::Worker, None),
        };
        manager.members.set_role(&node.name, role, member).await?;
    }
    if spec.labels != node.spec.labels {
        let patch = node_labels::patch(&node.spec.labels, &spec.labels);
        patch_node(&*manager.objects, &node.name, patch).await?;
    }
    if spec.name != node.spec.name {
        let name = Some(&spec.name).filter(|name| !name.is_empty());
        let patch = json!({ "metadata": { "annotations": { node_keys::DISPLAY_NAME: name } } });
        patch_node(&*manager.objects, &node.name, patch).await?;
    }
    set_availability(&*manager.objects, &node.name, spec.availability).await
}

async fn patch_node(objects: &dyn Objects, node: &str, patch: Value) -> Result<()> {
    let target = Target::new(&NODE, "", node);
    let options = WriteOptions::by("orc-swarm");
    objects
        .patch(&target, &Patch::Merge(patch), &options)
        .await?;
    Ok(())
}

pub(crate) async fn set_availability(
    objects: &dyn Objects,
    name: &str,
    desired: Availability,
) -> Result<()> {
    let node = objects.get(&Target::new(&NODE, "", name), "").await?;
    if availability(&node) == desired {
        return Ok(());
    }
    let mut taints = node.list(&["spec", "taints"]).to_vec();
    taints.retain(|taint| taint["key"] != DRAINED);
    if desired == Availability::Drain {
        taints.push(json!({ "key": DRAINED, "effect": "NoExecute" }));
    }
    let patch = json!({ "spec": {
        "unschedulable": desired != Availability::Active,
        "taints": taints,
    } });
    patch_node(objects, name, patch).await
}

/// Removes a node from the cluster. Its certificate is rejected from then on.
pub(crate) async fn remove(manager: &Manager, name_or_id: &str, force: bool) -> Result<()> {
    let node = find(manager, name_or_id).await?;
    if node.spec.is_manager {
        return Err(Error::invalid(format!(
            "node {} is a manager and a member of the raft group: demote it first with `orc node demote {0}`",
            node.name
        )));
    }
    if node.state == NodeState::Ready && !force {
        return Err(Error::invalid(format!(
            "node {} is not down and can't be removed: run `orc swarm leave` on that node, or use `--force`",
            node.name
        )));
    }
    match manager.members.remove(&node.name).await {
        Err(error) if error.kind() != Kind::NotFound => return Err(error),
        _ => {}
    }
    let target = Target::new(&NODE, "", &node.name);
    match manager
        .objects
        .delete(&target, &DeleteOptions::default())
        .await
    {
        Err(status) if status.code() != 404 => Err(status.into()),
        _ => Ok(()),
    }
}
