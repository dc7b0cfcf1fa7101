//! Registers, lists, revokes and suspends credentials. The record always changes before the binding, so an
//! interrupted command leaves no access that the records do not show.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Context as _, Error, Kind, Result, Time};
use serde_json::{Value, json};

use crate::annotation::{Key, or_warn};
use crate::credentials::record::{
    ADMIN_USER, CREDENTIAL, Credential, FIELD_MANAGER, NAME_PREFIX, REVOKED, Role, SUSPENDED,
    State, empty_object, target,
};
use crate::credentials::{binding, issuer};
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

/// The credentials whose user name is `USER#ID`, unless they are revoked.
pub async fn issued(objects: &dyn Objects) -> Result<Vec<Credential>> {
    let records = records(objects).await?.into_values();
    Ok(records
        .filter(|record| !REVOKED.is_set(record))
        .filter_map(|record| or_warn(CREDENTIAL.get(&record)))
        .filter(|credential| !credential.is_legacy() && !credential.is_admin())
        .collect())
}

/// All credentials, by user and expiry. A legacy one is listed if it has a record or a binding `orc:USER:ROLE`.
pub async fn list(objects: &dyn Objects, now: Time) -> Result<Vec<(Credential, State)>> {
    let records = records(objects).await?;
    let bound = binding::subjects(objects).await?;
    let roots = issuer::trusted(objects).await;
    let mut all = legacy(&bound);
    // The name in another binding may be that of a token.
    all.retain(|id, credential| !credential.roles.is_empty() || records.contains_key(id));
    for (id, record) in &records {
        if let Some(credential) = or_warn(CREDENTIAL.get(record)).filter(|found| found.id == *id) {
            all.entry(id.clone()).or_insert(credential);
        } else if !REVOKED.is_set(record) {
            all.entry(id.clone())
                .or_insert_with(|| from_bindings(id, &bound));
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(|credential| (credential.user.clone(), credential.expires));
    let with_state = |credential: Credential| {
        let (record, subject) = (records.get(&credential.id), credential.subject());
        let has = |key: &Key<Time>| record.is_some_and(|record| key.is_set(record));
        let admits_new_files = credential.is_legacy() && !credential.roles.is_empty();
        let holds = |role: &Role| {
            bound
                .iter()
                .any(|(name, own)| *name == subject && own.as_ref() == Some(role))
        };
        let state = if has(&REVOKED) && !admits_new_files {
            State::Revoked
        } else if credential.expires.is_some_and(|end| end <= now) {
            State::Expired
        } else if let (Some(roots), Some(issuer)) = (&roots, &credential.issuer)
            && !roots.contains(issuer)
        {
            State::Untrusted
        } else if has(&SUSPENDED) {
            State::Suspended
        } else if has(&REVOKED) {
            State::Rebound
        } else if credential.expires.is_none() && !credential.is_legacy() {
            State::Unreadable
        } else if !credential.is_admin() && !bound.iter().any(|(name, _)| *name == subject) {
            State::Unbound
        } else if credential.roles.iter().all(holds) {
            State::Active
        } else {
            State::OtherRoles
        };
        (credential, state)
    };
    Ok(all.into_iter().map(with_state).collect())
}

/// Idempotent. The subject also leaves its binding.
pub async fn revoke(objects: &dyn Objects, credential: &Credential, now: Time) -> Result<()> {
    mark(objects, credential, &REVOKED, now).await?;
    unbind(objects, credential)
        .await
        .context(|| "it is revoked, but still in its role binding")
}

/// Revokes the credential that `objects` uses. A manager that honours this refuses the unbinding.
pub async fn revoke_own(objects: &dyn Objects, credential: &Credential, now: Time) -> Result<()> {
    mark(objects, credential, &REVOKED, now).await?;
    match unbind(objects, credential).await {
        Err(error) if error.kind() == Kind::Denied => Ok(()),
        result => result,
    }
}

/// For a store that comes from a backup, which cannot know what was revoked later.
pub async fn suspend_all(objects: &dyn Objects, now: Time) -> Result<()> {
    for id in records(objects).await?.into_keys() {
        annotate(objects, &id, SUSPENDED.name, now.to_string().into()).await?;
    }
    for credential in legacy(&binding::subjects(objects).await?).into_values() {
        mark(objects, &credential, &SUSPENDED, now).await?;
    }
    mark(objects, &Credential::legacy(ADMIN_USER), &SUSPENDED, now).await
}

/// Ends a suspension. `state` is from [`list`].
pub async fn resume(objects: &dyn Objects, credential: &Credential, state: State) -> Result<()> {
    match state {
        State::Active | State::OtherRoles | State::Rebound | State::Unreadable => Ok(()),
        State::Suspended => annotate(objects, &credential.id, SUSPENDED.name, Value::Null).await,
        State::Unbound | State::Untrusted | State::Expired | State::Revoked => {
            Err(Error::conflict(format!(
                "it is {state}: issue a new one with `orc kube config`"
            )))
        }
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

/// One for each plain name that a certificate can have, by ID.
fn legacy(bound: &[(String, Option<Role>)]) -> BTreeMap<String, Credential> {
    let mut all = BTreeMap::<String, Credential>::new();
    for (subject, role) in bound {
        if User::split_credential(subject).is_none() && !subject.starts_with("system:") {
            let new = Credential::legacy(subject);
            let credential = all.entry(new.id.clone()).or_insert(new);
            credential.roles.extend(role.clone());
        }
    }
    all
}

/// Stands in for an unreadable record, so that it can be revoked.
fn from_bindings(id: &str, bound: &[(String, Option<Role>)]) -> Credential {
    let mut credential = Credential {
        id: id.to_owned(),
        ..Credential::legacy("")
    };
    for (subject, role) in bound {
        if let Some((user, _)) = User::split_credential(subject).filter(|(_, own)| *own == id)
            && role.is_some()
        {
            credential.user = user.to_owned();
            credential.roles.extend(role.clone());
        }
    }
    credential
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

/// Sets `key` to the current time, in a new record if necessary. Only the last write sets it, because that may
/// end the caller's own access.
async fn mark(
    objects: &dyn Objects,
    credential: &Credential,
    key: &Key<Time>,
    now: Time,
) -> Result<()> {
    let id = &credential.id;
    let record = match objects.get(&target(id), "").await {
        Err(status) if status.reason() == Reason::NotFound => {
            let mut record = empty_object(&target(id));
            if credential.is_legacy() {
                CREDENTIAL.set(&mut record, &Credential::legacy(&credential.user));
            }
            create(objects, record).await?
        }
        found => found?,
    };
    // The client's clock may be behind the one that dated the certificate.
    let time = now.max(record.creation_time().unwrap_or(now));
    let time = time.max(or_warn(key.get(&record)).unwrap_or(time));
    annotate(objects, id, key.name, time.to_string().into()).await
}

async fn annotate(objects: &dyn Objects, id: &str, key: &str, value: Value) -> Result<()> {
    let annotations = Value::from_iter([(key, value)]);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    objects
        .patch(&target(id), &patch, &WriteOptions::by(FIELD_MANAGER))
        .await?;
    Ok(())
}
