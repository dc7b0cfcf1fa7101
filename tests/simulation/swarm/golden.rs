//! Golden test of the objects that services are lowered to.
//!
//! Each case in `testdata/services.txt` is a title after `===`, followed by the generated objects with one
//! line per field. `BLESS=1` rewrites the file; review the diff.

use std::fmt::Write as _;
use std::path::Path;

use orc_host::container::{ContainerSpec, Mount, NamespaceMode, NetworkMode};
use orc_host::network::Protocol;
use orc_host::swarm::{ServiceMode, ServicePort, ServiceSpec, Sidecar, TaskSpec};
use serde_json::Value;

use super::harness::service;
use orc_swarm::identity::Identity;
use orc_swarm::lower::lower;
use orc_swarm::references::References;

fn cases() -> Vec<(&'static str, ServiceSpec)> {
    let port = |target, published| ServicePort {
        protocol: Protocol::Tcp,
        target,
        published: Some(published),
        ..ServicePort::default()
    };
    let mut published = service("web", "nginx:1");
    published.mode = ServiceMode::Replicated(2);
    published.ports = vec![
        port(80, 8080),
        ServicePort {
            loopback: true,
            ..port(81, 8081)
        },
        ServicePort {
            on_host: true,
            ..port(82, 8082)
        },
        ServicePort {
            on_host: true,
            loopback: true,
            ..port(83, 8083)
        },
    ];
    let mut with_sidecar = service("app", "nginx:1");
    let volume = |target: &str| Mount::Tmpfs {
        target: target.into(),
        size_bytes: None,
        mode: None,
        options: Vec::new(),
    };
    with_sidecar.task.container.mounts = vec![volume("/cache")];
    with_sidecar.task.sidecars = vec![Sidecar {
        name: "vpn".into(),
        after: [("app".into(), true)].into(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "vpn:2".into(),
                network_mode: NetworkMode::Container("app".into()),
                pid: NamespaceMode::Container("app".into()),
                mounts: vec![volume("/tmp")],
                init: true,
                ..with_sidecar.task.container.clone()
            },
            ..TaskSpec::default()
        },
    }];
    vec![
        (
            "ports for the world, for the nodes, and of one node",
            published,
        ),
        ("two containers in each task", with_sidecar),
    ]
}

/// Writes one line per leaf value, prefixed with its path.
fn flatten(value: &Value, path: &str, text: &mut String) {
    let mut descend = |key: &str, value| flatten(value, &format!("{path}.{key}"), text);
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().for_each(|(key, value)| descend(key, value));
        }
        Value::Array(items) if !items.is_empty() => {
            let items = items.iter().enumerate();
            items.for_each(|(index, value)| descend(&index.to_string(), value));
        }
        _ => writeln!(text, "  {}: {value}", path.trim_start_matches('.')).unwrap(),
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "reads and writes golden files")]
fn lowered_objects_match_golden_file() {
    let mut text = String::new();
    for (title, spec) in cases() {
        writeln!(text, "=== {title}").unwrap();
        let identity = Identity::new(&spec, "id".into()).unwrap();
        let lowered = lower(&spec, &identity, &References::default()).unwrap();
        for warning in &lowered.warnings {
            writeln!(text, "warning: {warning}").unwrap();
        }
        for object in lowered.objects {
            writeln!(text, "{} {}", object.kind(), object.name()).unwrap();
            flatten(&object.into_value(), "", &mut text);
        }
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/services.txt");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(golden, text).unwrap();
    } else {
        let expected = std::fs::read_to_string(golden).unwrap();
        assert!(
            text == expected,
            "output differs from the golden file:\n{text}"
        );
    }
}
