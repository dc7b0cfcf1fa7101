//! Makes a `TaskTemplate` read back exactly as the client sent it.
//!
//! Docker stores the request itself, and clients such as Terraform and Ansible compare it with their desired
//! state. orc stores a normalized spec, so it also records where the request differs from the JSON generated
//! for that spec.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::swarm::{TaskSpec, Verbatim};
use serde_json::{Value, from_str, from_value, to_value};

use crate::convert::task_spec;
use crate::wire::service as wire;

/// Returns the differences between a request and the JSON generated for its spec.
pub(crate) fn record(requested: &wire::TaskSpec, spec: &TaskSpec) -> Result<Vec<Verbatim>> {
    let generated = task_spec::to_wire(spec)?;
    let mut requested = requested.clone();
    if requested.networks.is_empty() {
        // Old clients list the networks in the service spec.
        requested.networks.clone_from(&generated.networks);
    }
    let mut differences = Vec::new();
    compare(
        &to_value(generated)?,
        &to_value(requested)?,
        &[],
        &mut differences,
    );
    Ok(differences)
}

fn compare(generated: &Value, requested: &Value, path: &[String], differences: &mut Vec<Verbatim>) {
    if let (Value::Object(ours), Value::Object(theirs)) = (generated, requested) {
        for key in ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>() {
            let path = [path, std::slice::from_ref(key)].concat();
            compare(&generated[key], &requested[key], &path, differences);
        }
    } else if generated != requested {
        differences.push(Verbatim {
            path: path.to_vec(),
            generated: generated.to_string(),
            sent: requested.to_string(),
        });
    }
}

/// The `TaskTemplate` that clients see, with the members that Docker always fills in.
pub(crate) fn inspect_view(spec: &TaskSpec) -> Result<wire::TaskSpec> {
    let mut view = to_value(task_spec::to_wire(spec)?)?;
    for entry in &spec.verbatim {
        restore(&mut view, entry);
    }
    let mut task: wire::TaskSpec = from_value(view)?;
    task.runtime = "container".into();
    if let Some(container) = &mut task.container_spec {
        container.other.insert("Isolation".into(), "default".into());
    }
    if let Some(policy) = &mut task.restart_policy {
        policy.max_attempts.get_or_insert(0);
        if policy.condition.is_empty() {
            policy.condition = "any".into();
        }
    }
    Ok(task)
}

/// Applies one recorded difference. Returns `None` if it is obsolete because the spec has changed.
fn restore(view: &mut Value, entry: &Verbatim) -> Option<()> {
    let (member, parents) = entry.path.split_last()?;
    let parent = parents
        .iter()
        .try_fold(view, |value, key| value.get_mut(key))?;
    if parent[member] != from_str::<Value>(&entry.generated).ok()? {
        return None;
    }
    let members = parent.as_object_mut()?;
    match from_str(&entry.sent).ok()? {
        Value::Null => members.remove(member),
        requested => members.insert(member.clone(), requested),
    };
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn request_reads_back_until_the_spec_changes() {
        let mut request = json!({
            "ContainerSpec": {"Image": "a", "Hosts": ["192.0.2.1 db store"], "Isolation": "default"},
            "ForceUpdate": 0,
            "Runtime": "container",
        });
        let requested = from_value(request.clone()).unwrap();
        let mut spec = task_spec::from_wire(&requested, &mut Vec::new()).unwrap();
        spec.verbatim = record(&requested, &spec).unwrap();
        assert_eq!(to_value(inspect_view(&spec).unwrap()).unwrap(), request);
        spec.container.extra_hosts.pop();
        spec.container.init = true;
        request["ContainerSpec"]["Hosts"] = json!(["192.0.2.1 db"]);
        request["ContainerSpec"]["Init"] = true.into();
        assert_eq!(to_value(inspect_view(&spec).unwrap()).unwrap(), request);
    }
}
