//! The steps of creation and removal that secrets, configs and networks share.

use orc_base::{Error, Result};
use orc_host::swarm::ServiceSpec;
use orc_kube::{Object, Objects, Scope, WriteOptions};
use orc_reconcile::commit::FIELD_MANAGER;
use orc_swarm::names::prefix_namespaces;

use crate::namespace;
use crate::view::ServiceGroup;

pub(super) async fn create_object(objects: &dyn Objects, object: Object) -> Result<String> {
    namespace::ensure_exists(objects, object.namespace()).await?;
    let object_kind = orc_kube::kinds::by_kind(object.api_version(), object.kind());
    let object_kind = object_kind.ok_or_else(|| Error::internal("unknown resource kind"))?;
    let scope = Scope::namespaced(object_kind, object.namespace());
    let result = objects
        .create(&scope, object, &WriteOptions::by(FIELD_MANAGER))
        .await;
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
