//! Apps, tasks and deployments as the API returns them. Performs no I/O.

use std::collections::BTreeMap;

use orc_kube::Object;
use orc_kube::json::text;
use orc_marathon::lower::VERSION;
use orc_marathon::ports::ports;
use serde_json::{Value, json};

use crate::marathon::state::{Step, StoredApp, timestamp};
use crate::pods;

pub(super) fn definition(stored: &StoredApp) -> Value {
    let mut app = stored.app.clone();
    let definitions = app
        .port_definitions
        .iter_mut()
        .flatten()
        .map(|definition| &mut definition.port);
    let mappings = app
        .container
        .port_mappings
        .iter_mut()
        .flatten()
        .map(|mapping| &mut mapping.service_port);
    let node_ports = stored.node_ports();
    for (index, port) in definitions.chain(mappings).enumerate() {
        // Marathon chooses a service port for an app that has none.
        if *port == 0 {
            *port = node_ports.get(&index).copied().unwrap_or_default();
        }
    }
    let (mut value, version) = (app.to_json(), stored.history.version.as_str());
    value["version"] = version.into();
    value["versionInfo"] = json!({ "lastScalingAt": version, "lastConfigChangeAt": stored.tasks_version().unwrap_or(version) });
    value
}

pub(super) fn app(stored: &StoredApp, with_tasks: bool) -> Value {
    let count = |is_counted: fn(&Object) -> bool| {
        stored
            .pods
            .iter()
            .filter(|pod| !pod.is_being_deleted() && is_counted(pod))
            .count()
            .into()
    };
    let mut value = definition(stored);
    value["tasksStaged"] = count(|pod| task_state(pod) == "TASK_STAGING");
    value["tasksRunning"] = count(|pod| task_state(pod) == "TASK_RUNNING");
    value["tasksHealthy"] = count(|pod| pods::health(pod) == Some(true));
    value["tasksUnhealthy"] = count(|pod| pods::health(pod) == Some(false));
    value["deployments"] = stored
        .active_step()
        .iter()
        .map(|step| json!({ "id": step.id }))
        .collect();
    value["lastTaskFailure"] = refusal(stored).or_else(|| last_failure(stored)).into();
    if with_tasks {
        value["tasks"] = stored.pods.iter().map(|pod| task(stored, pod)).collect();
    }
    value
}

pub(super) fn task_state(pod: &Object) -> &'static str {
    if pods::condition(pod, "Ready")["reason"] == "NodeNotReady" {
        "TASK_UNREACHABLE"
    } else if pod.is_being_deleted() {
        "TASK_KILLING"
    } else if pods::container_status(pod)["state"]["running"].is_object() {
        "TASK_RUNNING"
    } else {
        "TASK_STAGING"
    }
}

fn time(value: &Value) -> Option<String> {
    Some(timestamp(value.as_str()?.parse().ok()?))
}

/// The fields that tasks, task failures and events have in common.
pub(super) fn task_origin(stored: &StoredApp, pod: &Object) -> Value {
    let node = pod.get(&["spec", "nodeName"]);
    json!({
        "appId": stored.app.id,
        "host": pod.at(&["status", "hostIP"]).unwrap_or(node),
        "slaveId": node,
        "version": pod.annotation(VERSION).unwrap_or(&stored.history.version),
    })
}

pub(super) fn merged(mut value: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut value, more) {
        fields.extend(more);
    }
    value
}

pub(super) fn task(stored: &StoredApp, pod: &Object) -> Value {
    let id = stored.task_id(pod);
    let node_ports = stored.node_ports();
    let reachable = ports(&stored.app)
        .into_iter()
        .enumerate()
        .filter_map(|(index, port)| {
            let host = port.host.or(node_ports.get(&index).copied())?;
            Some((host, port.service.unwrap_or(host)))
        });
    let (host_ports, service_ports): (Vec<_>, Vec<_>) = reachable.unzip();
    let addresses = pod
        .list(&["status", "podIPs"])
        .iter()
        .map(|address| text(address, "ip"));
    let addresses = addresses.map(
        |ip| json!({ "ipAddress": ip, "protocol": if ip.contains(':') { "IPv6" } else { "IPv4" } }),
    );
    let health = pods::health(pod).map(|alive| {
        let (field, since) = (if alive { "firstSuccess" } else { "lastFailure" }, time(&pods::condition(pod, "Ready")["lastTransitionTime"]));
        json!({ "alive": alive, "consecutiveFailures": u8::from(!alive), "instanceId": id, field: since })
    });
    let fields = json!({
        "id": id,
        "state": task_state(pod),
        "ports": host_ports,
        "servicePorts": service_ports,
        "ipAddresses": Vec::from_iter(addresses),
        "stagedAt": pod.creation_time().map(timestamp),
        "startedAt": time(&pods::container_status(pod)["state"]["running"]["startedAt"]),
        "healthCheckResults": Vec::from_iter(health),
    });
    merged(task_origin(stored, pod), fields)
}

/// Why the app's pods cannot be created: Pod Security, a quota or a webhook.
fn refusal(stored: &StoredApp) -> Option<Value> {
    let condition = pods::condition(&stored.workload, "ReplicaFailure");
    (condition["status"] == "True").then(|| {
        json!({
            "appId": stored.app.id,
            "host": "",
            "taskId": "",
            "state": "TASK_ERROR",
            "message": condition["message"],
            "timestamp": time(&condition["lastTransitionTime"]),
            "version": stored.history.version,
        })
    })
}

fn last_failure(stored: &StoredApp) -> Option<Value> {
    let failures = stored.pods.iter().filter_map(|pod| {
        let status = pods::container_status(pod);
        let exit = &status["lastState"]["terminated"];
        Some(match exit["exitCode"].as_i64() {
            Some(code) => (
                time(&exit["finishedAt"]),
                format!("Container exited with status {code}"),
                pod,
            ),
            None => (
                pod.creation_time().map(timestamp),
                status["state"]["waiting"]["message"].as_str()?.into(),
                pod,
            ),
        })
    });
    let (at, message, pod) = failures.max_by_key(|(at, ..)| at.clone())?;
    let fields = json!({ "taskId": stored.task_id(pod), "state": "TASK_FAILED", "message": message, "timestamp": at });
    Some(merged(task_origin(stored, pod), fields))
}

/// By ID. Each has a step with the running actions, and one with those that wait for dependencies.
pub(super) fn deployments<'a>(
    parts: impl Iterator<Item = (&'a StoredApp, &'a Step)>,
) -> BTreeMap<String, Value> {
    let mut by_id = BTreeMap::<&str, Vec<_>>::new();
    parts.for_each(|part| by_id.entry(&part.1.id).or_default().push(part));
    let all = by_id.into_iter().map(|(id, parts)| {
        let actions = [false, true].map(|is_paused| {
            let parts = parts
                .iter()
                .filter(|(stored, _)| stored.workload.flag(&["spec", "paused"]) == is_paused);
            Vec::from_iter(parts.map(
                |(stored, _)| json!({ "action": stored.history.action, "app": stored.app.id }),
            ))
        });
        let steps = Vec::from_iter(
            actions
                .iter()
                .filter(|all| !all.is_empty())
                .map(|all| json!({ "actions": all })),
        );
        let deployment = json!({
            "id": id,
            "version": parts[0].0.history.version,
            "affectedApps": Vec::from_iter(parts.iter().map(|(stored, _)| &stored.app.id)),
            "affectedPods": [],
            "currentActions": steps[0]["actions"],
            "currentStep": 1,
            "totalSteps": steps.len(),
            "steps": steps,
        });
        (id.to_owned(), deployment)
    });
    all.collect()
}
