//! The lock and the revision history of a Compose project, which all managers share.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::ByteString;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::{Clock, Error, Result};
use orc_host::stream::Stream;
use orc_kube::kinds::{LEASE, SECRET};
use orc_kube::{
    DeleteOptions, ListOptions, Object, ObjectKind, Objects, Patch, Reason, Scope, Target,
    WriteOptions, format_micro_time,
};
use orc_swarm::id;
use orc_swarm::keys::{HISTORY_TYPE, NAME};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::read::ignore_reasons;

/// Not the project's own namespace, because `down` removes that.
const NAMESPACE: &str = "kube-system";
const HISTORY_KEY: &str = "history.json";
const FIELD_MANAGER: &str = "orc";
/// A lock that is not renewed for this long is assumed to belong to a failed manager.
const LEASE_DURATION: Duration = Duration::from_secs(20);
const RENEW_INTERVAL: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub fn name(project: &str) -> String {
    format!("compose-{}", id::from_uid(project))
}

/// The name under which [`history`] has a project's journal. No project has a dot in its name.
pub fn journal_name(project: &str) -> String {
    format!("{project}.handover")
}

fn target(kind: &'static ObjectKind, project: &str) -> Target {
    Target::new(kind, NAMESPACE, &name(project))
}

fn metadata(project: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name(project)),
        namespace: Some(NAMESPACE.to_owned()),
        annotations: Some([(NAME.to_owned(), project.to_owned())].into()),
        ..ObjectMeta::default()
    }
}

/// The names of the projects that have a stored history.
pub async fn histories(objects: &dyn Objects) -> Result<Vec<String>> {
    let scope = Scope::namespaced(&SECRET, NAMESPACE);
    let secrets = objects.list(&scope, &ListOptions::default()).await?.items;
    let projects = secrets.iter().filter_map(|secret| {
        secret
            .annotation(NAME)
            .filter(|project| name(project) == secret.name())
    });
    Ok(projects.map(str::to_owned).collect())
}

pub async fn history(objects: &dyn Objects, project: &str) -> Result<Value> {
    history_at(objects, project, "").await
}

/// With the `version` 0, this manager's own store answers, also without a quorum.
pub async fn history_at(objects: &dyn Objects, project: &str, version: &str) -> Result<Value> {
    let Some(found) = ignore_reasons(
        &[Reason::NotFound],
        objects.get(&target(&SECRET, project), version).await,
    )?
    else {
        return Ok(Value::Null);
    };
    let secret: Secret = found.to()?;
    match secret.data.unwrap_or_default().get(HISTORY_KEY) {
        Some(json) if secret.type_.as_deref() == Some(HISTORY_TYPE) => {
            Ok(serde_json::from_slice(&json.0)?)
        }
        _ => Err(Error::invalid(format!(
            "secret {NAMESPACE}/{} has an unknown format: upgrade orc",
            name(project)
        ))),
    }
}

pub async fn set_history(objects: &dyn Objects, project: &str, history: &Value) -> Result<()> {
    let (target, options) = (target(&SECRET, project), WriteOptions::by(FIELD_MANAGER));
    if history.is_null() {
        return ignore_reasons(
            &[Reason::NotFound],
            objects.delete(&target, &DeleteOptions::default()).await,
        )
        .map(drop);
    }
    let secret = Object::from_typed(&Secret {
        metadata: metadata(project),
        type_: Some(HISTORY_TYPE.to_owned()),
        data: Some(
            [(
                HISTORY_KEY.to_owned(),
                ByteString(serde_json::to_vec(history)?),
            )]
            .into(),
        ),
        ..Secret::default()
    })?;
    if ignore_reasons(
        &[Reason::NotFound],
        objects.update(&target, secret.clone(), &options).await,
    )?
    .is_none()
    {
        objects
            .create(&Scope::namespaced(&SECRET, NAMESPACE), secret, &options)
            .await?;
    }
    Ok(())
}

/// Locks a project across all managers until the stream is dropped. Yields `false` if it has to wait, and `true` once
/// the lock is held.
pub async fn lock(
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    project: &str,
    holder: &str,
) -> Result<Stream<bool>> {
    let (project, holder) = (project.to_owned(), holder.to_owned());
    let mut guard = try_lock(&objects, &project, &holder).await?;
    if guard.is_none() {
        // The previous command's lock is released shortly after that command exits.
        tokio::time::sleep(RETRY_INTERVAL).await;
        guard = try_lock(&objects, &project, &holder).await?;
    }
    let busy = guard.is_none().then_some(Ok(false));
    let acquired = stream::once(async move {
        let guard = match guard {
            Some(guard) => guard,
            None => wait_for_lock(&objects, &project, &holder).await?,
        };
        Ok::<_, Error>(
            stream::iter([Ok(true)])
                .chain(stream::once(async move { Err(guard.renew(&*clock).await) })),
        )
    });
    Ok(stream::iter(busy).chain(acquired.try_flatten()).boxed())
}

/// Empty if a manager of release 0.4.0 has the lock.
pub async fn lock_holder(objects: &dyn Objects, project: &str) -> Result<Option<String>> {
    let lease = ignore_reasons(
        &[Reason::NotFound],
        objects.get(&target(&LEASE, project), "").await,
    )?;
    Ok(lease.map(|lease| lease.text(&["spec", "holderIdentity"]).to_owned()))
}

/// The holder finds that it is no longer named when it next renews the lock, and gives that up.
pub async fn revoke_lock(objects: &dyn Objects, project: &str) -> Result<()> {
    let patch = Patch::Merge(json!({ "spec": { "holderIdentity": null } }));
    let revoked = objects
        .patch(
            &target(&LEASE, project),
            &patch,
            &WriteOptions::by(FIELD_MANAGER),
        )
        .await;
    ignore_reasons(&[Reason::NotFound], revoked).map(drop)
}

async fn try_lock(
    objects: &Arc<dyn Objects>,
    project: &str,
    holder: &str,
) -> Result<Option<LeaseGuard>> {
    let lease = Object::from_typed(&Lease {
        metadata: metadata(project),
        spec: Some(LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: LEASE_DURATION.as_secs().try_into().ok(),
            ..LeaseSpec::default()
        }),
    })?;
    let created = objects
        .create(
            &Scope::namespaced(&LEASE, NAMESPACE),
            lease,
            &WriteOptions::by(FIELD_MANAGER),
        )
        .await;
    Ok(
        ignore_reasons(&[Reason::AlreadyExists], created)?.map(|written| LeaseGuard {
            objects: Arc::clone(objects),
            target: target(&LEASE, project),
            uid: written.object.uid().to_owned(),
        }),
    )
}

/// Expiry is measured on this node, so the clocks of the managers need not agree.
async fn wait_for_lock(
    objects: &Arc<dyn Objects>,
    project: &str,
    holder: &str,
) -> Result<LeaseGuard> {
    let target = target(&LEASE, project);
    let (mut version, mut since) = (String::new(), Instant::now());
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        match ignore_reasons(&[Reason::NotFound], objects.get(&target, "").await)? {
            None => {
                if let Some(guard) = try_lock(objects, project, holder).await? {
                    return Ok(guard);
                }
            }
            Some(lease) if lease.resource_version() != version => {
                (version, since) = (lease.resource_version().to_owned(), Instant::now());
            }
            Some(_) if since.elapsed() > LEASE_DURATION => {
                let options = DeleteOptions {
                    version: Some(version.clone()),
                    ..DeleteOptions::default()
                };
                ignore_reasons(
                    &[Reason::NotFound, Reason::Conflict],
                    objects.delete(&target, &options).await,
                )?;
            }
            Some(_) => {}
        }
    }
}

/// A Lease that is deleted when this is dropped.
struct LeaseGuard {
    objects: Arc<dyn Objects>,
    target: Target,
    uid: String,
}

impl LeaseGuard {
    /// Returns only if another manager has taken or revoked the lock.
    async fn renew(&self, clock: &dyn Clock) -> Error {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            let patch = Patch::Merge(
                json!({ "metadata": { "uid": self.uid }, "spec": { "renewTime": format_micro_time(clock.now()) } }),
            );
            let renewed = self
                .objects
                .patch(&self.target, &patch, &WriteOptions::by(FIELD_MANAGER))
                .await;
            if let Ok(lease) = ignore_reasons(
                &[Reason::NotFound, Reason::Conflict, Reason::Invalid],
                renewed,
            ) && lease
                .is_none_or(|written| written.object.text(&["spec", "holderIdentity"]).is_empty())
            {
                return Error::conflict("the project's lock has expired");
            }
        }
    }
}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        let (objects, target) = (Arc::clone(&self.objects), self.target.clone());
        let options = DeleteOptions {
            uid: Some(std::mem::take(&mut self.uid)),
            ..DeleteOptions::default()
        };
        // If this fails, the Lease expires.
        tokio::spawn(async move { objects.delete(&target, &options).await.map(drop) });
    }
}
