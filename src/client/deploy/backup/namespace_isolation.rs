//! Cuts the ways from a namespace's clone to its original. Does no I/O.

use orc_compose::document::{items_mut, members_mut, remove};
use serde_json::Value;

use crate::backup::objects::{pod_spec, text};

/// A pod's other volumes may hold the original's data.
const PRIVATE_VOLUMES: [&str; 8] = [
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// Any other path may hold a socket of the original or the daemon, and a read-only mount does not stop `connect`.
const HARMLESS_PATHS: [&str; 5] = [
    "/etc/localtime",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/lib/modules",
    "/usr/share/zoneinfo",
];

/// Keeps a clone from taking over ports and host names, running jobs, or writing to the original's data.
/// Returns the access to the host that it has removed.
pub(super) fn isolate(kind: &str, object: &mut Value) -> Vec<String> {
    if let Some(annotations) = object.pointer_mut("/metadata/annotations") {
        remove(
            annotations,
            &[
                orc_host::ingress::settings::ROUTE,
                "kubectl.kubernetes.io/last-applied-configuration",
            ],
        );
    }
    match kind {
        "CronJob" | "Job" => object["spec"]["suspend"] = true.into(),
        "Service" if object["spec"]["type"] != "ExternalName" => {
            let external = [
                "type",
                "externalIPs",
                "externalTrafficPolicy",
                "healthCheckNodePort",
                "allocateLoadBalancerNodePorts",
                "loadBalancerClass",
                "loadBalancerIP",
                "loadBalancerSourceRanges",
            ];
            remove(&mut object["spec"], &external);
            items_mut(object, "/spec/ports").for_each(|port| _ = remove(port, &["nodePort"]));
        }
        _ => {}
    }
    let Some(pod) = pod_spec(object).and_then(|pointer| object.pointer_mut(pointer)) else {
        return Vec::new();
    };
    let (mut removed, mut unmounted) = (Vec::new(), Vec::new());
    for key in ["hostNetwork", "hostPID", "hostIPC"] {
        if pod[key] == true {
            remove(pod, &[key]);
            removed.push(key.to_owned());
        }
    }
    if let Some(Value::Array(volumes)) = pod.get_mut("volumes") {
        volumes.retain(|volume| {
            let path = text(volume, "/hostPath/path");
            let stays = path.is_empty() || HARMLESS_PATHS.contains(&path);
            if !stays {
                removed.push(format!("hostPath {path}"));
                unmounted.push(volume["name"].clone());
            }
            stays
        });
    }
    let shared = items_mut(pod, "/volumes").filter(|volume| {
        PRIVATE_VOLUMES
            .iter()
            .all(|kind| volume.get(kind).is_none())
    });
    let shared = Vec::from_iter(shared.map(|volume| volume["name"].clone()));
    for (_, list) in members_mut(pod, "")
        .filter(|(key, _)| matches!(key.as_str(), "containers" | "initContainers"))
    {
        for container in items_mut(list, "") {
            if container["securityContext"]["privileged"] == true {
                remove(&mut container["securityContext"], &["privileged"]);
                removed.push("privileged".to_owned());
            }
            if let Some(Value::Array(mounts)) = container.get_mut("volumeMounts") {
                mounts.retain(|mount| !unmounted.contains(&mount["name"]));
            }
            items_mut(container, "/ports")
                .for_each(|port| _ = remove(port, &["hostPort", "hostIP"]));
            items_mut(container, "/volumeMounts")
                .filter(|mount| shared.contains(&mount["name"]))
                .for_each(|mount| mount["readOnly"] = true.into());
        }
    }
    removed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_clone_has_no_way_through_the_host() {
        let time = json!({ "name": "time", "hostPath": { "path": "/etc/localtime" } });
        let mut pod = json!({ "spec": {
            "hostPID": true,
            "hostIPC": true,
            "volumes": [{ "name": "db", "hostPath": { "path": "/srv/sockets" } }, time],
            "containers": [{ "securityContext": { "privileged": true }, "volumeMounts": [{ "name": "db", "readOnly": true }, { "name": "time" }] }],
        } });
        assert_eq!(
            isolate("Pod", &mut pod),
            ["hostPID", "hostIPC", "hostPath /srv/sockets", "privileged"]
        );
        let containers = json!([{ "securityContext": {}, "volumeMounts": [{ "name": "time", "readOnly": true }] }]);
        assert_eq!(
            pod["spec"],
            json!({ "volumes": [time], "containers": containers })
        );
    }
}
