//! Chooses the object names of a new service. Performs no I/O.

use orc_base::Result;
use orc_host::swarm::ServiceSpec;
use orc_reconcile::operation::Action;
use orc_swarm::id;
use orc_swarm::identity::{Identity, JOB_STEM_LEN, short_name};
use orc_swarm::keys::NAME;
use orc_swarm::lower::check::check_namespace_is_free;
use orc_swarm::names::check_distinct;
use serde_json::json;

use crate::plan::patch;
use crate::view::ServiceGroup;

/// The identity of a new service, and the actions that free its DNS name.
///
/// `a_b` and `a-b` both map to `a-b`. Objects cannot be renamed, so the later one gets a hashed name.
pub(crate) fn new_identity(
    spec: &ServiceSpec,
    groups: &[ServiceGroup],
) -> Result<(Identity, Vec<Action>)> {
    let mut identity = Identity::new(spec, id::random())?;
    let (key, mut actions) = (identity.key.clone(), Vec::new());
    // Suffixes replace the end of a long name.
    let stem = key
        .name
        .get(..JOB_STEM_LEN)
        .filter(|_| identity.is_hashed(spec));
    let collides = |name: &str| name == key.name || stem.is_some_and(|stem| name.starts_with(stem));
    for group in groups
        .iter()
        .filter(|group| group.workload.namespace() == key.namespace)
    {
        let other = &group.service.spec;
        for object in group
            .service_objects
            .iter()
            .filter(|object| collides(object.name()))
        {
            check_distinct((&spec.name, &spec.labels), (&other.name, &other.labels))?;
            if spec.is_compose() && other.is_compose() {
                identity.use_hashed_name(spec);
                if short_name(spec).eq_ignore_ascii_case(object.name()) {
                    let exact = json!({ "metadata": { "annotations": { NAME: other.name } } });
                    actions.push(patch(object, exact)?);
                }
            }
        }
    }
    check_namespace_is_free(spec, groups.iter().map(|group| &group.service))?;
    Ok((identity, actions))
}
