//! A manager that is restored from a backup may be a new machine under an old name.

use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::Result;
use orc_kube::Objects;
use serde_json::json;

use crate::control::is_active;
use crate::informer;
use crate::object::Facts;
use crate::operation::{Action, Dependents, Guard};
use crate::reference::Ref;
use crate::swarm::commit::commit;
use crate::volume::record::{NODE_UID, Record};
use crate::volume::remote::TASKS;
use crate::volume::{inventory, mounts};

/// Makes a node's volumes count as lost until it reports them again, and unschedules the tasks that
/// mount them. Must run before the node's agent starts, which would create the volumes empty.
pub async fn distrust_node(objects: &dyn Objects, name: &str) -> Result<()> {
    let cache = informer::read(objects, TASKS).await?;
    let Some(node) = cache.nodes.get("", name) else {
        return Ok(());
    };
    let forget = json!({ "metadata": { "annotations": { inventory::ANNOTATION: null } } });
    let mut actions = vec![Action::patch(Ref::to::<Node>("", name), &**node, forget)];
    let records = Record::all(&cache).filter(|record| record.node == name);
    actions.extend(records.map(|record| record.patch(record.state(), &[(NODE_UID, "")])));
    let tasks = cache
        .pods_on(name)
        .filter(|pod| is_active(pod) && !mounts::of_pod(&cache, pod).is_empty());
    actions.extend(tasks.map(|pod| Action::Delete {
        target: Ref::to::<Pod>(pod.namespace(), pod.name()),
        guard: Guard::same(&**pod),
        grace_s: Some(0),
        dependents: Dependents::Background,
        disruption: None,
        gone: Vec::new(),
    }));
    for action in actions {
        commit(objects, &[action]).await?;
    }
    Ok(())
}
