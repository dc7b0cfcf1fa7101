//! Service updates from Docker clients, as a three-way merge.
//!
//! A client reads a service, edits it and sends all of it back, but the Docker API cannot express every field of a
//! [`ServiceSpec`]. Only the difference between the view that was served and the one received is applied, so the
//! fields that the client could not see keep their values.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::swarm::ServiceSpec;
use serde_json::{Value, from_value, to_value};

use orc_notation::reference::familiar;

/// Applies to `current` what changed between `served`, its Docker view, and `received`.
pub(crate) fn apply(
    current: &ServiceSpec,
    served: &ServiceSpec,
    received: &ServiceSpec,
) -> Result<ServiceSpec> {
    let merged = merge(
        &to_value(current)?,
        &to_value(served)?,
        &to_value(received)?,
    );
    let mut spec: ServiceSpec = from_value(merged)?;
    // Each of these pairs is a single setting in the Docker API, so a change replaces both fields.
    let (old, new) = (&served.task.container, &received.task.container);
    let container = &mut spec.task.container;
    if old.restart != new.restart || old.restart_pace != new.restart_pace {
        container.restart = new.restart;
        container.restart_pace = new.restart_pace;
    }
    if old.seccomp_profile != new.seccomp_profile
        || old.seccomp_unconfined != new.seccomp_unconfined
    {
        container.seccomp_profile.clone_from(&new.seccomp_profile);
        container.seccomp_unconfined = new.seccomp_unconfined;
    }
    if old.platform != new.platform || served.task.platforms != received.task.platforms {
        container.platform.clone_from(&new.platform);
        spec.task.platforms.clone_from(&received.task.platforms);
    }
    // The docker client normalizes the image reference in every update, which must not replace the tasks.
    if short_name(&old.image) == short_name(&new.image) {
        container.image.clone_from(&old.image);
    }
    Ok(spec)
}

/// An image reference without the default registry and tag.
fn short_name(image: &str) -> &str {
    let name = familiar(image);
    name.strip_suffix(":latest").unwrap_or(name)
}

/// Objects merge by key; `null` stands for an absent key.
fn merge(current: &Value, served: &Value, received: &Value) -> Value {
    match (current, served, received) {
        _ if served == received => current.clone(),
        _ if served == current => received.clone(),
        (Value::Object(ours), Value::Object(_), Value::Object(theirs)) => {
            let keys: BTreeSet<&String> = ours.keys().chain(theirs.keys()).collect();
            keys.into_iter()
                .map(|key| {
                    (
                        key.clone(),
                        merge(&current[key], &served[key], &received[key]),
                    )
                })
                .filter(|(_, value)| !value.is_null())
                .collect()
        }
        // An item that comes back unchanged, at any position, keeps its hidden fields.
        (Value::Array(current), Value::Array(served), Value::Array(received))
            if current.len() == served.len() =>
        {
            let mut unmatched: Vec<_> = served.iter().zip(current).collect();
            let restore = |item: &Value| match unmatched.iter().position(|(view, _)| *view == item)
            {
                Some(index) => unmatched.remove(index).1.clone(),
                None => item.clone(),
            };
            received.iter().map(restore).collect()
        }
        _ => received.clone(),
    }
}

#[cfg(test)]
mod tests {
    use orc_host::container::RestartPolicy;
    use orc_host::fake::arbitrary::service_spec;
    use orc_host::swarm::{ServiceMode, ServicePort};
    use serde_json::json;

    use super::*;
    use crate::convert::service;

    const SEEDS: u64 = 200;

    fn view(spec: &ServiceSpec) -> Value {
        to_value(service::spec_to_wire(spec).unwrap()).unwrap()
    }

    fn parse(view: Value) -> ServiceSpec {
        service::spec_from_wire(&from_value(view).unwrap())
            .unwrap()
            .0
    }

    /// The result of a client's read, edit and update.
    fn update(current: &ServiceSpec, edit: impl FnOnce(&mut Value)) -> ServiceSpec {
        let mut edited = view(current);
        edit(&mut edited);
        apply(current, &parse(view(current)), &parse(edited)).unwrap()
    }

    #[test]
    fn unedited_spec_is_unchanged() {
        for seed in 0..SEEDS {
            let spec = service_spec(seed);
            assert_eq!(update(&spec, |_| {}), spec, "seed {seed}");
        }
    }

    #[test]
    fn scaling_changes_only_the_replica_count() {
        for seed in 0..SEEDS {
            let mut spec = service_spec(seed);
            spec.mode = ServiceMode::Replicated(1);
            let scaled = update(&spec, |view| {
                view["Mode"]["Replicated"]["Replicas"] = json!(7);
            });
            spec.mode = ServiceMode::Replicated(7);
            assert_eq!(scaled, spec, "seed {seed}");
        }
    }

    #[test]
    fn edit_preserves_hidden_sibling_fields() {
        for seed in 0..SEEDS {
            let mut spec = service_spec(seed);
            let updated = update(&spec, |view| {
                let task = &mut view["TaskTemplate"];
                task["Resources"]["Limits"]["NanoCPUs"] = json!(7);
                task["ContainerSpec"]["Labels"] = Value::Null;
                let old = view["EndpointSpec"]["Ports"].as_array().cloned();
                let ports = std::iter::once(json!({ "TargetPort": 7 }));
                view["EndpointSpec"]["Ports"] = ports.chain(old.unwrap_or_default()).collect();
            });
            spec.task.container.resources.nano_cpus = Some(7);
            spec.task.container.labels.clear();
            spec.ports.insert(
                0,
                ServicePort {
                    target: 7,
                    ..ServicePort::default()
                },
            );
            assert_eq!(updated, spec, "seed {seed}");
        }
    }

    #[test]
    fn every_edit_takes_effect() {
        for seed in 0..SEEDS {
            let mut spec = service_spec(seed);
            if view(&spec)["TaskTemplate"]["Networks"][0]["Target"] == "host" {
                // The host network excludes all others.
                spec.task.container.networks.clear();
            }
            let other = view(&service_spec(SEEDS + seed));
            let updated = update(&spec, |view| view.clone_from(&other));
            assert_eq!(parse(view(&updated)), parse(other), "seed {seed}");
        }
    }

    #[test]
    fn retry_limit_can_be_removed() {
        let mut spec = ServiceSpec::default();
        spec.task.container.restart = RestartPolicy::OnFailure {
            max_retries: Some(3),
        };
        let updated = update(&spec, |view| {
            view["TaskTemplate"]["RestartPolicy"]["MaxAttempts"] = json!(0);
        });
        spec.task.container.restart = RestartPolicy::OnFailure { max_retries: None };
        assert_eq!(updated, spec);
    }
}
