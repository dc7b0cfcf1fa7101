//! Tests of the translation of whole containers and volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::Result;
use orc_host::container::Mount;
use orc_host::image::{Image, ImageConfig};
use serde_json::{Value, json};

use crate::desired::DesiredPod;
use crate::translate::container::{ContainerContext, TranslatedContainer, container_spec};
use crate::translate::inputs::{Allocatable, PodInputs, SourceData, SourceKind};
use crate::translate::volumes::{self, Backing, Claims};
use crate::translate::{content, resources};

/// A node with the ConfigMap `conf`, the Secret `key` and the env file `env` in the volume `v`.
fn inputs() -> PodInputs {
    let data = |entries: &[(&str, &str)], binary: &[&str]| {
        Some(SourceData {
            entries: entries
                .iter()
                .map(|(key, value)| ((*key).into(), value.as_bytes().into()))
                .collect(),
            binary_keys: binary.iter().map(|key| (*key).into()).collect(),
        })
    };
    PodInputs {
        node: "n1".into(),
        address: [192, 0, 2, 1].into(),
        allocatable: Allocatable {
            cpu_milli: 1500,
            memory_bytes: 900 << 20,
            disk_bytes: 5 << 30,
        },
        memory_bytes: 1000 << 20,
        addresses: vec!["10.0.0.2".into(), "fd00::2".into()],
        service_links: [("DB_PORT".into(), "link".into())].into(),
        sources: [
            (
                (SourceKind::ConfigMap, "conf".into()),
                data(&[("1.a", "$(B)"), ("B", "map"), ("bin", "x")], &["bin"]),
            ),
            (
                (SourceKind::Secret, "key".into()),
                data(&[("B", "secret")], &[]),
            ),
        ]
        .into(),
        env_files: [(
            ("v".into(), "env".into()),
            "K='$(B)'\nEMPTY=''\nbroken".into(),
        )]
        .into(),
        seccomp_profile: None,
        volume_groups: BTreeSet::new(),
    }
}

/// A Burstable pod whose first main container is `container`.
fn pod(mut spec: Value, mut container: Value) -> DesiredPod {
    container["name"] = "c".into();
    let others = spec["containers"].as_array().cloned().unwrap_or_default();
    spec["containers"] = std::iter::once(container).chain(others).collect();
    let metadata = json!({ "name": "p", "namespace": "n", "uid": "u", "labels": { "app": "web" } });
    DesiredPod::from_object(
        json!({ "metadata": metadata, "spec": spec, "status": { "qosClass": "Burstable" } }),
    )
    .unwrap()
}

fn translate(desired: &DesiredPod, inputs: &PodInputs) -> Result<TranslatedContainer> {
    let image = Image {
        id: "sha256:00".into(),
        tags: Vec::new(),
        digests: Vec::new(),
        created: None,
        pulled: None,
        size_bytes: 0,
        architecture: "amd64".into(),
        variant: String::new(),
        os: "linux".into(),
        config: ImageConfig::default(),
        layers: Vec::new(),
        layer_sizes: Vec::new(),
        author: String::new(),
        history: Vec::new(),
    };
    let context = ContainerContext {
        sandbox: "s",
        image: &image,
        pid_container: None,
        claims: &Claims::new(),
        restart_count: 0,
        backoff: Duration::ZERO,
    };
    let container = desired
        .containers
        .iter()
        .find(|container| container.name() == "c");
    container_spec(desired, container.unwrap(), inputs, context)
}

fn memory(list: &str, amount: &str) -> Value {
    json!({ list: { "memory": amount } })
}

/// The value of a variable from `source`, or `unset`, or the error.
fn value_from(spec: Value, mut container: Value, source: &Value) -> String {
    container["env"] = json!([{ "name": "X", "valueFrom": source }]);
    match translate(&pod(spec, container), &inputs()) {
        Ok(translated) => {
            let mut all = translated.spec.env.iter();
            all.find_map(|entry| entry.strip_prefix("X="))
                .unwrap_or("unset")
                .to_owned()
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn variables_override_and_expand_in_order() {
    let container = json!({
        "envFrom": [
            { "configMapRef": { "name": "conf" } },
            { "secretRef": { "name": "key" } },
            { "secretRef": { "name": "key" }, "prefix": "P_" },
            { "configMapRef": { "name": "absent", "optional": true } },
        ],
        "env": [
            { "name": "C", "value": "$(B) $(DB_PORT) $(D)" },
            { "name": "D", "value": "first" },
            { "name": "D", "value": "second" },
            { "name": "DB_PORT" },
        ],
        "command": ["$(D)"],
        "args": ["$$(D)", "$(NO)"],
    });
    let spec = translate(&pod(json!({}), container), &inputs())
        .unwrap()
        .spec;
    assert_eq!(
        spec.env,
        [
            "1.a=$(B)",
            "B=secret",
            "C=secret link $(D)",
            "D=second",
            "DB_PORT=",
            "P_B=secret"
        ]
    );
    assert_eq!(spec.entrypoint.unwrap(), ["second"]);
    assert_eq!(spec.command.unwrap(), ["$(D)", "$(NO)"]);
}

#[test]
fn resolves_keys_and_fields() {
    let field = |path: &str| json!({ "fieldRef": { "fieldPath": path } });
    let map = |name: &str, key: &str, optional: bool| json!({ "configMapKeyRef": { "name": name, "key": key, "optional": optional } });
    let file = |key: &str, optional: bool| json!({ "fileKeyRef": { "volumeName": "v", "path": "env", "key": key, "optional": optional } });
    for (source, expected) in [
        (field("metadata.namespace"), "n"),
        (field("metadata.uid"), "u"),
        (field("metadata.labels['app']"), "web"),
        (field("metadata.annotations['absent']"), ""),
        (field("spec.nodeName"), "n1"),
        (field("spec.host"), "n1"),
        (field("status.hostIP"), "192.0.2.1"),
        (field("status.podIP"), "10.0.0.2"),
        (field("status.podIPs"), "10.0.0.2,fd00::2"),
        (map("conf", "1.a", false), "$(B)"),
        (map("conf", "no", true), "unset"),
        (map("absent", "B", true), "unset"),
        (map("absent", "B", false), "configmap \"absent\" not found"),
        (
            map("conf", "bin", false),
            "couldn't find key bin in ConfigMap n/conf",
        ),
        (file("K", false), "$(B)"),
        (file("EMPTY", true), "unset"),
        (
            file("EMPTY", false),
            "environment variable key \"EMPTY\" not found in file \"env\"",
        ),
        (
            file("LATER", true),
            "couldn't parse env file: line 3: expected KEY='value'",
        ),
    ] {
        assert_eq!(
            value_from(json!({}), json!({}), &source),
            expected,
            "{source}"
        );
    }
}

#[test]
fn resource_fields_default_to_the_pod_and_the_node() {
    let (none, pod_level) = (
        json!({}),
        json!({ "limits": { "memory": "64Mi", "cpu": "250m" }, "requests": { "memory": "8Mi" } }),
    );
    for (pod, own, resource, divisor, expected) in [
        (&none, &none, "limits.memory", "1Mi", "900"),
        (&none, &none, "limits.cpu", "1m", "1500"),
        (&none, &none, "limits.cpu", "0", "2"),
        (&none, &none, "limits.ephemeral-storage", "1Gi", "5"),
        (&none, &none, "limits.hugepages-2Mi", "1", "0"),
        (&none, &memory("limits", "0"), "limits.memory", "1Mi", "900"),
        (&pod_level, &none, "limits.memory", "1Mi", "64"),
        (&pod_level, &none, "limits.cpu", "1m", "250"),
        (&pod_level, &none, "requests.memory", "1", "0"),
        (
            &pod_level,
            &memory("limits", "32Mi"),
            "limits.memory",
            "1M",
            "34",
        ),
    ] {
        let source = json!({ "resourceFieldRef": { "resource": resource, "divisor": divisor } });
        let found = value_from(
            json!({ "resources": pod }),
            json!({ "resources": own }),
            &source,
        );
        assert_eq!(found, expected, "{pod} {own} {source}");
    }
    let other =
        json!({ "containers": [{ "name": "other", "resources": memory("requests", "7") }] });
    let source =
        json!({ "resourceFieldRef": { "containerName": "other", "resource": "requests.memory" } });
    assert_eq!(value_from(other, json!({}), &source), "7");
}

#[test]
fn oom_score_follows_requests_and_priority() {
    let requests = |amount| json!({ "name": "other", "resources": memory("requests", amount) });
    let mut sidecar = requests("10Mi");
    sidecar["restartPolicy"] = "Always".into();
    // The score is that of the pod's first container.
    for (spec, container, expected) in [
        (json!({}), requests("100Mi"), 900),
        (json!({}), requests("1"), 999),
        (json!({}), requests("2Gi"), 3),
        (
            json!({ "priorityClassName": "system-node-critical" }),
            json!({}),
            -997,
        ),
        (
            json!({ "resources": memory("requests", "500Mi"), "containers": [requests("200Mi")] }),
            requests("100Mi"),
            800,
        ),
        (
            json!({ "initContainers": [sidecar], "containers": [requests("200Mi")] }),
            requests("300Mi"),
            800,
        ),
    ] {
        let desired = pod(spec.clone(), container);
        let score = resources::oom_score(&desired, &desired.containers[0], 1000 << 20);
        assert_eq!(score.unwrap(), expected, "{spec}");
    }
}

#[test]
fn only_tasks_keep_dockers_limits() {
    let mut desired = pod(json!({}), json!({ "resources": memory("limits", "4Mi") }));
    let limits = |desired: &DesiredPod| {
        let resources = translate(desired, &inputs()).unwrap().spec.resources;
        (
            resources.memory_bytes,
            resources.memory_swap_bytes,
            resources.pids,
        )
    };
    assert_eq!(limits(&desired), (Some(6 << 20), Some(6 << 20), None));
    desired.pod.metadata.labels = Some([(orc_swarm::keys::SERVICE.into(), "web".into())].into());
    assert_eq!(limits(&desired), (Some(4 << 20), None, None));
}

#[test]
fn applies_volume_groups_and_localhost_seccomp() {
    let profile = json!({ "type": "Localhost", "localhostProfile": "p.json" });
    let desired = pod(
        json!({ "securityContext": { "fsGroup": 7, "seccompProfile": profile } }),
        json!({}),
    );
    let inputs = PodInputs {
        volume_groups: [7, 9].into(),
        seccomp_profile: Some("{}".into()),
        ..inputs()
    };
    let spec = translate(&desired, &inputs).unwrap().spec;
    assert_eq!(spec.groups, ["7", "9"]);
    assert_eq!(
        (spec.seccomp_profile.as_deref(), spec.seccomp_unconfined),
        (Some("{}"), false)
    );
}

/// Mounts the volume `v` and the `emptyDir` `e`, and summarises the result. The defaults are `v` and `/v`.
fn describe_mounts(mut volume: Value, mut mounts: Value) -> String {
    volume["name"] = "v".into();
    for mount in mounts.as_array_mut().unwrap() {
        let mount = mount.as_object_mut().unwrap();
        mount.entry("name").or_insert("v".into());
        mount.entry("mountPath").or_insert("/v".into());
    }
    let spec = json!({ "securityContext": { "fsGroup": 7 }, "volumes": [volume, { "name": "e", "emptyDir": {} }] });
    let env = json!([{ "name": "POD", "value": "p-1" }, { "name": "EMPTY" }, { "name": "UP", "value": ".." }]);
    let translated = match translate(
        &pod(spec, json!({ "env": env, "volumeMounts": mounts })),
        &inputs(),
    ) {
        Ok(translated) => translated,
        Err(error) => return error.to_string(),
    };
    let mounts = translated.spec.mounts.iter().map(|mount| match mount {
        Mount::Bind {
            source,
            target,
            create_source,
            propagation,
            submounts,
            ..
        } => {
            format!(
                "{}:{target} {create_source} {propagation:?} {submounts:?}",
                source.display()
            )
        }
        Mount::Volume {
            name,
            target,
            read_only,
            subpath,
            options,
            ..
        } => {
            let (subpath, mode) = (
                subpath.as_deref().unwrap_or_default(),
                if *read_only { "ro" } else { "rw" },
            );
            format!(
                "{name}/{subpath}:{target} {mode} {}",
                options.get("o").map_or("disk", String::as_str)
            )
        }
        other => format!("{other:?}"),
    });
    let directories = translated
        .directories
        .iter()
        .map(|(volume, path)| format!("mkdir {}/{path}", volume.name));
    let all = Vec::from_iter(mounts.chain(directories).chain(translated.warnings.clone()));
    all.join("; ")
        .replace("k8s_u_", "")
        .replace("mode=755,gid=0,x-orc.stays", "files")
}

#[test]
fn translates_each_volume_type() {
    for (volume, mount, expected) in [
        (json!({ "emptyDir": {} }), json!({}), "v/:/v rw disk"),
        (
            json!({ "emptyDir": { "medium": "Memory", "sizeLimit": "1Mi" } }),
            json!({ "subPathExpr": "x/$(POD)" }),
            "v/x/p-1:/v rw mode=3777,gid=7,x-orc.stays,size=1048576; mkdir v/x/p-1",
        ),
        (
            json!({ "secret": { "secretName": "s" } }),
            json!({ "subPath": "key", "readOnly": false }),
            "v/key:/v ro files; mkdir v/key",
        ),
        (
            json!({ "hostPath": { "path": "/srv", "type": "Directory" } }),
            json!({ "mountPropagation": "HostToContainer" }),
            "/srv:/v false Some(\"rslave\") Follow",
        ),
        (
            json!({ "hostPath": { "path": "/srv" } }),
            json!({ "subPath": "a" }),
            "v/a:/v rw bind; mkdir v/a",
        ),
        (
            json!({ "nfs": { "server": "s", "path": "/" } }),
            json!({ "subPath": "a" }),
            "v/a:/v rw x-orc.stays; mkdir v/a",
        ),
        (
            json!({ "image": { "reference": "i" } }),
            json!({ "subPath": "a" }),
            "Image { image: \"i\", target: \"/v\", subpath: Some(\"a\") }",
        ),
    ] {
        assert_eq!(
            describe_mounts(volume.clone(), json!([mount])),
            expected,
            "{volume}"
        );
    }
}

#[test]
fn normalizes_and_checks_paths() {
    for (mounts, expected) in [
        (json!([{ "mountPath": "data" }]), "v/:/data rw disk"),
        (json!([{ "mountPath": "./a//b/../c/" }]), "v/:/a/c rw disk"),
        (
            json!([{}, { "name": "e", "mountPath": "/v/" }]),
            "e/:/v rw disk",
        ),
        (json!([{ "subPath": "." }]), "v/:/v rw disk"),
        (
            json!([{ "subPath": "./a//b/" }]),
            "v/a/b:/v rw disk; mkdir v/a/b",
        ),
        (
            json!([{ "subPathExpr": "$$(POD)" }]),
            "v/$(POD):/v rw disk; mkdir v/$(POD)",
        ),
        (
            json!([{ "subPathExpr": "$(NO)/$(EMPTY)/$(POD)" }]),
            "missing value for EMPTY, NO",
        ),
        (
            json!([{ "subPathExpr": "a/$(UP)" }]),
            "subPath \"a/..\" of volume \"v\" must be relative, and must not contain '..'",
        ),
    ] {
        assert_eq!(
            describe_mounts(json!({ "emptyDir": {} }), mounts.clone()),
            expected,
            "{mounts}"
        );
    }
    let desired = pod(json!({}), json!({ "terminationMessagePath": "tmp/end" }));
    assert_eq!(
        translate(&desired, &inputs())
            .unwrap()
            .spec
            .last_words
            .unwrap(),
        "/tmp/end"
    );
}

#[test]
fn creates_mount_points_inside_projected_volumes() {
    for (outer, inner, expected) in [
        (
            json!({}),
            json!({ "mountPath": "v/a/b" }),
            "v/:/v ro files; e/:/v/a/b rw disk; mkdir v/a/b",
        ),
        (
            json!({}),
            json!({ "mountPath": "/v/run", "subPath": "s" }),
            "v/:/v ro files; e/s:/v/run rw disk; mkdir v/run; mkdir e/s",
        ),
        (
            json!({ "subPath": "d" }),
            json!({ "mountPath": "/v/run" }),
            "v/d:/v ro files; e/:/v/run rw disk; mkdir v/d; mkdir v/d/run",
        ),
        (
            json!({}),
            json!({ "mountPath": "/var" }),
            "v/:/v ro files; e/:/var rw disk",
        ),
    ] {
        let mut mounts = json!([outer, inner]);
        mounts[1]["name"] = "e".into();
        assert_eq!(
            describe_mounts(json!({ "configMap": { "name": "conf" } }), mounts),
            expected
        );
    }
}

#[test]
fn applies_submount_options_or_warns() {
    for (mode, expected) in [
        ("Enabled", "ReadOnly"),
        ("IfPossible", "Follow"),
        ("Disabled", "Writable"),
    ] {
        let mounts = json!([{ "readOnly": true, "recursiveReadOnly": mode }]);
        let found = describe_mounts(json!({ "hostPath": { "path": "/srv" } }), mounts);
        assert_eq!(found, format!("/srv:/v true None {expected}"));
    }
    let found = describe_mounts(
        json!({ "emptyDir": {} }),
        json!([{ "mountPropagation": "Bidirectional" }]),
    );
    assert!(found.contains("mounts do not propagate at /v"), "{found}");
}

#[test]
fn memory_volume_has_the_smallest_limit() {
    let limited = |amount| json!({ "name": "other", "resources": memory("limits", amount) });
    for (spec, container, size_limit, expected) in [
        (json!({}), json!({}), "0", 900),
        (json!({}), json!({}), "1Ti", 900),
        (
            json!({ "resources": memory("limits", "64Mi") }),
            json!({}),
            "0",
            64,
        ),
        (
            json!({ "resources": memory("limits", "64Mi") }),
            json!({}),
            "8Mi",
            8,
        ),
        (
            json!({ "containers": [limited("10Mi")] }),
            limited("20Mi"),
            "1Gi",
            30,
        ),
        (
            json!({ "initContainers": [limited("50Mi")] }),
            limited("20Mi"),
            "0",
            50,
        ),
        (
            json!({ "containers": [limited("10Mi")] }),
            json!({}),
            "0",
            900,
        ),
    ] {
        let source =
            serde_json::from_value(json!({ "medium": "Memory", "sizeLimit": size_limit })).unwrap();
        let Ok(Backing::Empty(options)) =
            volumes::empty_dir(&pod(spec.clone(), container), &source, Some(900 << 20))
        else {
            panic!("{spec}");
        };
        assert!(
            options["o"].ends_with(&format!("size={}", expected << 20)),
            "{spec}: {options:?}"
        );
    }
}

/// The path, owner, mode and content of each file of a volume, or the error.
fn describe_files(mut spec: Value, mut volume: Value) -> String {
    volume["name"] = "v".into();
    let volume = serde_json::from_value(volume).unwrap();
    spec["resources"] = memory("limits", "64Mi");
    let tokens = BTreeMap::from([((String::new(), 3600), b"jwt".to_vec())]);
    match content::files(&pod(spec, json!({})), &volume, &inputs(), &tokens) {
        Ok(files) => Vec::from_iter(files.iter().map(|file| {
            let (access, text) = (file.access, String::from_utf8_lossy(&file.content.0));
            format!(
                "{} {}:{} {:o} {text}",
                file.path, access.uid, access.gid, access.mode
            )
        }))
        .join("; "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn builds_projected_files() {
    let item = |key: &str| json!([{ "key": key, "path": "d/f", "mode": 0o400 }]);
    let limit = json!({ "containerName": "c", "resource": "limits.memory", "divisor": "1Mi" });
    for (volume, expected) in [
        (
            json!({ "configMap": { "name": "conf", "items": [] } }),
            "1.a 0:0 644 $(B); B 0:0 644 map; bin 0:0 644 x",
        ),
        (
            json!({ "configMap": { "name": "conf", "items": item("bin") } }),
            "d/f 0:0 400 x",
        ),
        (
            json!({ "configMap": { "name": "conf", "items": item("no"), "optional": true } }),
            "",
        ),
        (
            json!({ "configMap": { "name": "absent", "optional": true } }),
            "",
        ),
        (
            json!({ "configMap": { "name": "conf", "items": item("no") } }),
            "configmap references non-existent config key: no",
        ),
        (
            json!({ "secret": { "secretName": "key", "items": item("no") } }),
            "references non-existent secret key: no",
        ),
        (
            json!({ "secret": { "secretName": "absent" } }),
            "secret \"absent\" not found",
        ),
        (
            json!({ "secret": { "secretName": "key", "defaultMode": 0o600 } }),
            "B 0:0 600 secret",
        ),
        (
            json!({ "downwardAPI": { "items": [{ "path": "m", "resourceFieldRef": limit }] } }),
            "m 0:0 644 900",
        ),
    ] {
        assert_eq!(
            describe_files(json!({}), volume.clone()),
            expected,
            "{volume}"
        );
    }
    let resources = json!({ "name": "v", "downwardAPI": { "items": [{ "path": "m", "resourceFieldRef": limit }] } });
    assert!(content::needs_refresh(
        &serde_json::from_value(resources).unwrap()
    ));
}

#[test]
fn token_belongs_to_the_common_user_and_fs_group() {
    let other = json!([{ "name": "other", "securityContext": { "runAsUser": 5 } }]);
    for (spec, expected) in [
        (json!({}), "0:0 444"),
        (
            json!({ "securityContext": { "runAsUser": 1000 } }),
            "1000:0 600",
        ),
        (json!({ "securityContext": { "fsGroup": 7 } }), "0:7 640"),
        (
            json!({ "securityContext": { "runAsUser": 1000, "fsGroup": 7 } }),
            "1000:7 640",
        ),
        (
            json!({ "securityContext": { "runAsUser": 1000 }, "initContainers": other }),
            "0:0 444",
        ),
    ] {
        let volume = json!({ "projected": { "defaultMode": 0o444, "sources": [{ "serviceAccountToken": { "path": "t" } }] } });
        assert_eq!(
            describe_files(spec.clone(), volume),
            format!("t {expected} jwt"),
            "{spec}"
        );
    }
}
