//! Registers, lists, revokes and suspends credentials. The record always changes before the binding, so an
//! interrupted command leaves no access that the records do not show.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::{Context as _, Error, Result, Time};
use serde_json::{Value, json};

use crate::annotation::{Key, or_warn};
use crate::credentials::binding;
use crate::credentials::record::{
    CREDENTIAL, Credential, FIELD_MANAGER, NAME_PREFIX, REVOKED, Role, SUSPENDED, State,
    empty_object, legacy_id, target,
};
use crate::kinds::CLUSTER_ROLE;
use crate::object::Object;
use crate::objects::{DeleteOptions, ListOptions, Objects, Patch, Scope, WriteOptions};
use crate::status::Reason;
use crate::user::User;

/// How long a record outlives its certificate.
const RETENTION: Duration = Duration::from_secs(30 * 86_400);

/// Stores a new credential and binds its role.
pub async fn register(objects: &dyn Objects, credential: &Credential) -> Result<()> {
    let mut record = empty_object(&target(&credential.id));
    CREDENTIAL.set(&mut record, credential);
    create(objects, record)
        .await
        .context(|| "record the credential")?;
    for role in &credential.roles {
        binding::set(objects, credential, role, true)
            .await
            .context(|| "bind the role")?;
    }
    Ok(())
}

/// All credentials, by user and expiry. A legacy one is listed only while it has a binding.
pub async fn list(objects: &dyn Objects, now: Time) -> Result<Vec<(Credential, State)>> {
    let records = records(objects).await?;
    let bound = binding::subjects(objects).await?;
    let mut all = legacy(&bound);
    for record in records.values() {
        all.extend(CREDENTIAL.get(record)?);
    }
    all.sort_by_key(|credential| (credential.user.clone(), credential.expires));
    let with_state = |credential: Credential| {
        let (record, subject) = (records.get(&credential.id), credential.subject());
        let has = |key: &Key<Time>| record.is_some_and(|record| key.is_set(record));
        let state = if has(&REVOKED) && !credential.is_legacy() {
            State::Revoked
        } else if credential.expires.is_some_and(|end| end <= now) {
            State::Expired
        } else if has(&SUSPENDED) {
            State::Suspended
        } else if credential.is_admin() || bound.iter().any(|(name, _)| *name == subject) {
            State::Active
        } else {
            State::Unbound
        };
        (credential, state)
    };
    Ok(all.into_iter().map(with_state).collect())
}

/// Idempotent. Managers of earlier releases know only the binding, so the subject is removed there too.
pub async fn revoke(objects: &dyn Objects, credential: &Credential, now: Time) -> Result<()> {
    mark(objects, &credential.id, REVOKED.name, now).await?;
    unbind(objects, credential)
        .await
        .context(|| "it is revoked, but still in its role binding")
}

/// For a store that comes from a backup, which cannot know what was revoked later.
pub async fn suspend_all(objects: &dyn Objects, now: Time) -> Result<()> {
    let mut ids = BTreeSet::from_iter(records(objects).await?.into_keys());
    for credential in legacy(&binding::subjects(objects).await?) {
        ids.insert(credential.id);
    }
    for id in ids {
        mark(objects, &id, SUSPENDED.name, now).await?;
    }
    Ok(())
}

/// Ends a suspension. `state` is from [`list`].
pub async fn resume(objects: &dyn Objects, credential: &Credential, state: State) -> Result<()> {
    match state {
        State::Active => Ok(()),
        State::Suspended => annotate(objects, &credential.id, SUSPENDED.name, Value::Null).await,
        State::Unbound | State::Expired | State::Revoked => Err(Error::conflict(format!(
            "it is {state}: issue a new one with `orc kube config`"
        ))),
    }
}

/// Removes the credentials that expired long ago. `now` must be the cluster's time.
pub async fn prune(objects: &dyn Objects, now: Time) -> Result<()> {
    for (id, record) in records(objects).await? {
        if let Some(credential) = or_warn(CREDENTIAL.get(&record))
            && credential
                .expires
                .is_some_and(|end| end.plus(RETENTION) < now)
        {
            unbind(objects, &credential).await?;
            objects
                .delete(&target(&id), &DeleteOptions::default())
                .await?;
        }
    }
    Ok(())
}

fn legacy(bound: &[(String, Role)]) -> Vec<Credential> {
    let mut users = BTreeMap::<&str, Vec<Role>>::new();
    for (subject, role) in bound {
        if User::split_credential(subject).is_none() {
            users.entry(subject).or_default().push(role.clone());
        }
    }
    Vec::from_iter(users.into_iter().map(|(user, roles)| Credential {
        id: legacy_id(user),
        user: user.to_owned(),
        roles,
        expires: None,
    }))
}

async fn unbind(objects: &dyn Objects, credential: &Credential) -> Result<()> {
    for role in &credential.roles {
        binding::set(objects, credential, role, false).await?;
    }
    Ok(())
}

/// By ID.
async fn records(objects: &dyn Objects) -> Result<BTreeMap<String, Object>> {
    let roles = objects
        .list(&Scope::all(&CLUSTER_ROLE), &ListOptions::default())
        .await?;
    let with_id = |role: Object| Some((role.name().strip_prefix(NAME_PREFIX)?.to_owned(), role));
    Ok(roles.items.into_iter().filter_map(with_id).collect())
}

async fn create(objects: &dyn Objects, record: Object) -> Result<Object> {
    let (scope, options) = (Scope::all(&CLUSTER_ROLE), WriteOptions::by(FIELD_MANAGER));
    Ok(objects.create(&scope, record, &options).await?.object)
}

/// Sets `key` to the current time, in a new record if necessary.
async fn mark(objects: &dyn Objects, id: &str, key: &str, now: Time) -> Result<()> {
    let record = match objects.get(&target(id), "").await {
        Err(status) if status.reason() == Reason::NotFound => {
            create(objects, empty_object(&target(id))).await?
        }
        found => found?,
    };
    // The client's clock may be behind the one that dated the certificate.
    let time = now.max(record.creation_time().unwrap_or(now));
    annotate(objects, id, key, time.to_string().into()).await
}

async fn annotate(objects: &dyn Objects, id: &str, key: &str, value: Value) -> Result<()> {
    let annotations = Value::from_iter([(key, value)]);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    objects
        .patch(&target(id), &patch, &WriteOptions::by(FIELD_MANAGER))
        .await?;
    Ok(())
}
