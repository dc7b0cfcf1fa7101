//! Seeded round trips of a `ServiceSpec` through Kubernetes objects.

use orc_base::Kind;
use orc_host::container::ContainerSpec;
use orc_host::fake::arbitrary::service_spec;
use orc_host::swarm::ServiceSpec;
use orc_kube::Object;
use orc_swarm::identity::Identity;
use orc_swarm::keys::APPLIED;
use orc_swarm::lift::lift;
use orc_swarm::lower::lower;
use orc_swarm::references::References;
use orc_swarm_api::applied::Applied;
use serde_json::{Value, from_value, to_value};

/// Fields with values that a task does not support.
const REJECTED: [&str; 8] = [
    "auto_remove",
    "cgroup_parent",
    "last_words",
    "network_mode",
    "sandbox",
    "uts",
    "volume_driver",
    "volumes_from",
];
/// Fields that the pod stores in another form, or that have no effect on a task. Only the annotation
/// preserves them exactly.
const NOT_LIFTED: [&str; 7] = [
    "exposed_ports",
    "healthcheck",
    "networks",
    "ports",
    "publish_all",
    "restart",
    "shm_bytes",
];

/// A service is read from this annotation unless its workload has been edited.
#[test]
fn applied_annotation_round_trips() {
    for seed in 0..200 {
        let at = "2026-01-01T00:00:00Z".parse().unwrap();
        let applied = Applied::new(0, at, &service_spec(seed), &[]);
        let mut workload = Object::new("apps/v1", "Deployment", "default", "web");
        workload.set(
            &["metadata", "annotations", APPLIED],
            applied.to_text().unwrap(),
        );
        assert_eq!(
            Applied::from_annotation(&workload, APPLIED).unwrap(),
            Some(applied),
            "seed {seed}"
        );
    }
}

fn fields(mut container: ContainerSpec) -> Value {
    container.mounts.sort_by(|a, b| a.target().cmp(b.target()));
    to_value(container).unwrap()
}

#[test]
fn each_container_field_is_lifted_back_or_rejected() {
    let minimal = fields(ContainerSpec {
        image: "busybox".into(),
        ..ContainerSpec::default()
    });
    for seed in 0..30 {
        let random = fields(service_spec(seed).task.container);
        for (field, value) in random.as_object().unwrap() {
            if *value == minimal[field] || NOT_LIFTED.contains(&field.as_str()) {
                continue;
            }
            let mut container = minimal.clone();
            container[field] = value.clone();
            let mut spec = ServiceSpec {
                name: "web".into(),
                ..ServiceSpec::default()
            };
            spec.task.container = from_value(container).unwrap();
            let identity = Identity::new(&spec, "id".into()).unwrap();
            match lower(&spec, &identity, &References::default()) {
                Ok(lowered) => {
                    let lifted = fields(lift(&lowered.objects[0], &[]).task.container);
                    assert_eq!(lifted[field], *value, "{field}, seed {seed}");
                }
                Err(error) => assert!(
                    error.kind() == Kind::Unsupported && REJECTED.contains(&field.as_str()),
                    "{field}, seed {seed}: {error}"
                ),
            }
        }
    }
}
