//! Prevents users from granting permissions that they do not hold, unless they have the `escalate` or `bind`
//! verb.

use async_trait::async_trait;
use orc_kube::kinds::{CLUSTER_ROLE, ROLE};
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::{Object, Result, Status};

use crate::auth::decision::Attributes;
use crate::auth::default_roles::{self, OWN_NAMESPACE};
use crate::auth::policy_rule::Rule;
use crate::auth::rbac::Policy;
use crate::local::admission::request::{Plugin, Request};

/// The product of a rule's lists can be huge, so only this many permissions of a role are compared.
const MAX_PERMISSIONS: usize = 100_000;

pub(super) struct RoleEscalation;

#[async_trait]
impl Plugin for RoleEscalation {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind.group == ROLE.group
            && request
                .user
                .is_some_and(|user| !user.is_in_group(ADMIN_GROUP))
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let Some(user) = request
            .user
            .filter(|_| request.old.is_none_or(|old| grants_differ(object, old)))
        else {
            return Ok(());
        };
        let policy = Policy::latest(request.objects);
        let held = policy.rules(user, object.namespace()).await?;
        let holds = |permission: &Attributes| held.iter().any(|rule| rule.allows(permission));
        let is_binding = object.at(&["roleRef"]).is_some();
        let (verb, kind, name) = match object.text(&["roleRef", "kind"]) {
            "" => ("escalate", request.kind, object.name()),
            "Role" => ("bind", &ROLE, object.text(&["roleRef", "name"])),
            _ => ("bind", &CLUSTER_ROLE, object.text(&["roleRef", "name"])),
        };
        if holds(&Attributes {
            verb: verb.to_owned(),
            group: kind.group.to_owned(),
            resource: kind.plural.to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        }) {
            return Ok(());
        }
        let granted = if is_binding {
            Rule::from_role(
                &policy
                    .role_of(object)
                    .await?
                    .ok_or_else(|| Status::not_found(kind, name))?,
            )
        } else if [Some(object), request.old]
            .into_iter()
            .flatten()
            .any(aggregates)
        {
            // An aggregation rule can select any role.
            Rule::from_role(&default_roles::cluster_admin())
        } else {
            Rule::from_role(object)
        };
        let mut permissions = granted.iter().flat_map(Rule::permissions);
        let missing = permissions
            .by_ref()
            .take(MAX_PERMISSIONS)
            .find(|permission| !holds(permission));
        let message = match missing {
            Some(permission) => format!(
                "user {:?} is attempting to grant RBAC permissions not currently held: {}",
                user.name,
                describe(&permission)
            ),
            None if permissions.next().is_some() => {
                format!(
                    "the role has more than {MAX_PERMISSIONS} permissions, which requires the verb {verb:?}"
                )
            }
            None => return Ok(()),
        };
        request.forbid(object, &message)
    }
}

/// Labels count, because they determine where a role is aggregated. Finalizers and owner references do not.
fn grants_differ(new: &Object, old: &Object) -> bool {
    let differs = |field: &&str| new.at(&[field]) != old.at(&[field]);
    ["rules", "aggregationRule", "subjects"].iter().any(differs)
        || new.labels() != old.labels()
        || new.annotation(OWN_NAMESPACE) != old.annotation(OWN_NAMESPACE)
}

fn aggregates(role: &Object) -> bool {
    !role
        .list(&["aggregationRule", "clusterRoleSelectors"])
        .is_empty()
}

fn describe(permission: &Attributes) -> String {
    let Attributes {
        verb,
        group,
        resource,
        subresource,
        path,
        ..
    } = permission;
    if resource.is_empty() {
        return format!("{verb} {path:?}");
    }
    let resource = format!("{resource}/{subresource}");
    format!(
        "{verb} {:?} in API group {group:?}",
        resource.trim_end_matches('/')
    )
}
