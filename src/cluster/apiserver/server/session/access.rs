//! Checks a route's permission before its body is read.
//!
//! Only the body tells the names and kinds of the objects, and how each is written. So this refuses the users who
//! could not succeed with any body, and the session authorizes each object later.

use orc_base::route::Access;
use orc_kube::Result;

use crate::auth::decision::Attributes;
use crate::auth::rbac::Policy;
use crate::server::session::objects::{Session, unavailable};

const WRITES: &[&str] = &["create", "update", "patch", "delete"];
/// What a service becomes, depending on its mode.
const WORKLOADS: &[&str] = &["deployments.apps", "daemonsets.apps", "jobs.batch"];

impl Session {
    /// Like [`Self::require`], for the permission of a route.
    pub async fn require_access(&self, access: Access) -> Result<()> {
        let (verb, resource) = match access {
            Access::Admin | Access::Node | Access::Signed => return Err(unavailable()),
            Access::Session => return Ok(()),
            Access::Can(verb, resource) => (verb, resource),
        };
        let declared = self.permission(verb, resource);
        let Err(denial) = self.check(&declared).await else {
            return Ok(());
        };
        let rules = Policy::local(self.state.objects())
            .rules(&self.user, &self.namespace)
            .await?;
        for verb in alternatives(verb, WRITES) {
            for resource in alternatives(resource, WORKLOADS) {
                let any = self.permission(verb, resource);
                let named = rules.iter().find_map(|rule| {
                    let name = rule.resource_names.first()?.clone();
                    let named = Attributes {
                        name,
                        ..any.clone()
                    };
                    rule.allows(&named).then_some(named)
                });
                if self.check(&named.unwrap_or(any)).await.is_ok() {
                    return Ok(());
                }
            }
        }
        self.audit(&declared, Some(&denial), false);
        Err(denial)
    }

    fn permission(&self, verb: &str, resource: &str) -> Attributes {
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        Attributes {
            verb: verb.to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            namespace: self.namespace.clone(),
            ..Attributes::default()
        }
    }
}

fn alternatives(word: &'static str, family: &[&'static str]) -> Vec<&'static str> {
    if family.contains(&word) {
        family.to_vec()
    } else {
        vec![word]
    }
}
