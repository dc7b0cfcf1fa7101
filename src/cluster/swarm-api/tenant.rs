//! Access to a project's lock and history for a user who is restricted to one namespace.
//!
//! Both are stored in `kube-system`, so the manager writes them on behalf of a user who has the same
//! permission in the project's namespace. It marks every revision from such a user with its author, and
//! clients do not trust marked revisions.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Error, Result};
use orc_host::stream::Stream;
use orc_kube::kinds::{LEASE, SECRET};
use orc_kube::{ObjectKind, Objects, Target};
use orc_swarm::names::label;
use serde_json::{Value, json};

use crate::projects;

/// Checks that the user may perform a verb on a target.
pub type Authorize =
    Box<dyn Fn(&'static str, Target) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A user who is restricted to one namespace.
pub struct Tenant {
    pub user: String,
    pub namespace: String,
    pub authorize: Authorize,
    /// An API client with the manager's own permissions.
    pub cluster: Arc<dyn Objects>,
}

impl Tenant {
    async fn check(
        &self,
        verb: &'static str,
        kind: &'static ObjectKind,
        project: &str,
    ) -> Result<()> {
        // `shop.handover` is not a project of the namespace `shop-handover`, and `shop_`, `shop__`, … could
        // be used to fill the store.
        let is_plain = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        if label(project) != self.namespace
            || project.len() > self.namespace.len()
            || !project.chars().all(is_plain)
        {
            return Err(Error::denied(format!(
                "project {project} is not in namespace {}",
                self.namespace
            )));
        }
        (self.authorize)(
            verb,
            Target::new(kind, &self.namespace, &projects::name(project)),
        )
        .await
    }

    pub async fn history(&self, project: &str) -> Result<Value> {
        self.check("get", &SECRET, project).await?;
        projects::history(&*self.cluster, project).await
    }

    pub(super) async fn set_history(&self, project: &str, history: &Value) -> Result<()> {
        self.check("update", &SECRET, project).await?;
        let stored = projects::history(&*self.cluster, project).await?;
        projects::set_history(
            &*self.cluster,
            project,
            &set_author(history, &stored, &self.user)?,
        )
        .await
    }

    pub async fn lock(&self, clock: Arc<dyn Clock>, project: &str) -> Result<Stream<bool>> {
        self.check("create", &LEASE, project).await?;
        if !projects::history(&*self.cluster, &format!("{project}.handover"))
            .await?
            .is_null()
        {
            return Err(Error::conflict(format!(
                "project {project} is moving between a host and the cluster: an administrator must finish that with `orc up --cluster`"
            )));
        }
        projects::lock(self.cluster.clone(), clock, project).await
    }
}

/// Each is compared with all stored ones.
const MAX_REVISIONS: usize = 1000;
/// Release 0.4.0 stores some revisions in the second.
const LISTS: [&str; 2] = ["revisions", "attempts"];

/// Makes `user` the author of each revision that is not already stored. The inventory and the group member stay as
/// they are, because they decide which paths and files an administrator's next command deploys.
fn set_author(history: &Value, stored: &Value, user: &str) -> Result<Value> {
    if history.is_null() && stored["data"].is_null() {
        return Ok(Value::Null);
    }
    let mut record = stored.as_object().cloned().unwrap_or_default();
    for key in LISTS {
        if history.is_null() || key == "attempts" && history[key].is_null() {
            record.remove(key);
            continue;
        }
        // Serde would also deserialize a revision from an array, which cannot carry an author.
        let revisions = history[key]
            .as_array()
            .filter(|all| all.len() <= MAX_REVISIONS && all.iter().all(Value::is_object));
        let mut revisions = revisions.cloned().ok_or_else(|| {
            Error::invalid(format!(
                "`{key}` must be a list of objects, at most {MAX_REVISIONS}"
            ))
        })?;
        for revision in &mut revisions {
            let mut known = LISTS.iter().filter_map(|key| stored[key].as_array());
            if !known.any(|all| all.contains(revision)) {
                revision["author"] = user.into();
            }
        }
        record.insert(key.into(), revisions.into());
    }
    record.entry("revisions").or_insert(json!([]));
    for key in ["updated", "retained"] {
        record.remove(key);
        record.extend(
            history
                .get(key)
                .map(|value| (key.to_owned(), value.clone())),
        );
    }
    if let Some(id) = history["id"].as_str() {
        record.entry("id").or_insert(id.into());
        record.insert("location".into(), "cluster".into());
    }
    Ok(record.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_writes_only_revisions() {
        let stored = json!({ "id": "1", "data": "own", "member": "eu", "revisions": [] });
        let forged = json!({ "id": "2", "data": "/etc", "member": "us", "location": "host", "revisions": [], "attempts": [{}] });
        let expected = json!({ "id": "1", "data": "own", "member": "eu", "location": "cluster", "revisions": [], "attempts": [{ "author": "ci" }] });
        assert_eq!(set_author(&forged, &stored, "ci").unwrap(), expected);
        assert_eq!(set_author(&Value::Null, &stored, "ci").unwrap(), stored);
    }

    #[test]
    fn only_unchanged_revisions_keep_their_author() {
        let stored = json!({ "revisions": [{ "text": "a" }, { "text": "b", "author": "ann" }] });
        assert_eq!(set_author(&stored, &stored, "ci").unwrap(), stored);
        for revision in [
            json!({ "text": "b" }),
            json!({ "text": "c", "author": null }),
            json!({ "text": "a", "author": "ann" }),
        ] {
            let marked = set_author(&json!({ "revisions": [revision] }), &stored, "ci").unwrap();
            assert_eq!(marked["revisions"][0]["author"], "ci");
        }
        for history in [json!([[]]), json!({ "revisions": [[1]] })] {
            assert!(set_author(&history, &stored, "ci").is_err());
        }
    }
}
