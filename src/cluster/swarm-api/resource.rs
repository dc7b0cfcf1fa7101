//! The steps of creation and removal that secrets, configs and networks share.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::swarm::{STACK, ServiceSpec};
use orc_kube::{Object, Objects, Reason, Scope, Target, WriteOptions};
use orc_reconcile::commit::FIELD_MANAGER;
use orc_swarm::names::{check_distinct, hashed, prefix_namespaces, short_name, source_name};
use orc_swarm::{network, source};

use crate::namespace;
use crate::view::ServiceGroup;

/// If another name of the same stack maps to the same object, this one gets a hashed name.
pub(super) async fn create_object(
    objects: &dyn Objects,
    mut object: Object,
    labels: &BTreeMap<String, String>,
) -> Result<String> {
    namespace::ensure_exists(objects, object.namespace()).await?;
    let object_kind = orc_kube::kinds::by_kind(object.api_version(), object.kind());
    let object_kind = object_kind.ok_or_else(|| Error::internal("unknown resource kind"))?;
    let scope = Scope::namespaced(object_kind, object.namespace());
    let options = WriteOptions::by(FIELD_MANAGER);
    let mut result = objects.create(&scope, object.clone(), &options).await;
    if let Some(stack) = labels.get(STACK)
        && result
            .as_ref()
            .is_err_and(|status| status.reason() == Reason::AlreadyExists)
    {
        let holder = objects
            .get(&Target::for_object(object_kind, &object), "")
            .await?;
        let holder_labels = network::from_config_map(&holder)
            .map_or_else(|| source::labels_of(&holder), |found| found.spec.labels);
        let (name, other) = (source_name(&object), source_name(&holder));
        check_distinct((&name, labels), (&other, &holder_labels))?;
        if name != other && holder_labels.get(STACK) == Some(stack) {
            let suffix = object.name().trim_start_matches(|c| c != '.');
            let unique = hashed(short_name(&name, stack)) + suffix;
            object.set(&["metadata", "name"], unique);
            result = objects.create(&scope, object, &options).await;
        }
    }
    Ok(orc_swarm::id::from_uid(
        result.map_err(Error::from)?.object.uid(),
    ))
}

/// Fails with `Invalid`, naming the services, if any service uses the object.
pub(super) fn check_unused(
    kind_name: &str,
    name: &str,
    groups: &[ServiceGroup],
    uses: impl Fn(&ServiceSpec) -> bool,
) -> Result<()> {
    // A service of the same stack whose spec is unreadable may use it.
    for group in groups {
        if prefix_namespaces(name).any(|namespace| namespace == group.workload.namespace()) {
            group.applied()?;
        }
    }
    let users: Vec<&str> = groups
        .iter()
        .filter(|group| uses(&group.service.spec))
        .map(|group| group.service.spec.name.as_str())
        .collect();
    if users.is_empty() {
        return Ok(());
    }
    let services = match users.len() {
        1 => "service",
        _ => "services",
    };
    Err(Error::invalid(format!(
        "{kind_name} '{name}' is in use by the following {services}: {}",
        users.join(", ")
    )))
}
