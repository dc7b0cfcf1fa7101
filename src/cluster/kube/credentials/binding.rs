//! The role bindings `orc:USER:ROLE`. All credentials with the same user and role are subjects of one binding, so
//! deleting that ends the access of all.

use orc_base::{Error, Result};
use serde_json::json;

use crate::credentials::record::{Credential, FIELD_MANAGER, Role, empty_object};
use crate::kinds::{CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE_BINDING};
use crate::objects::{DeleteOptions, ListOptions, Objects, Scope, Target, WriteOptions};
use crate::status::Reason;
use crate::user::User;

/// How often a change is attempted while other commands change the same binding.
const MAX_ATTEMPTS: usize = 100;

fn target(user: &str, role: &Role) -> Target {
    let kind = if role.namespace.is_empty() {
        &CLUSTER_ROLE_BINDING
    } else {
        &ROLE_BINDING
    };
    Target::new(kind, &role.namespace, &format!("orc:{user}:{}", role.name))
}

/// The users in all role bindings, each with its role if the binding is such a one.
pub(super) async fn subjects(objects: &dyn Objects) -> Result<Vec<(String, Option<Role>)>> {
    let mut found = Vec::new();
    for kind in [&CLUSTER_ROLE_BINDING, &ROLE_BINDING] {
        let bindings = objects
            .list(&Scope::all(kind), &ListOptions::default())
            .await?;
        for binding in &bindings.items {
            let role = Role {
                name: binding.text(&["roleRef", "name"]).to_owned(),
                namespace: binding.namespace().to_owned(),
            };
            for subject in binding.list(&["subjects"]) {
                let name = subject["name"].as_str().unwrap_or_default();
                let user = User::split_credential(name).map_or(name, |(user, _)| user);
                if subject["kind"] == "User" {
                    let is_own = binding.name() == target(user, &role).name;
                    found.push((name.to_owned(), is_own.then(|| role.clone())));
                }
            }
        }
    }
    Ok(found)
}

/// Whether any other binding names `user`.
pub async fn is_bound_by_hand(objects: &dyn Objects, user: &str) -> Result<bool> {
    let all = subjects(objects).await?;
    Ok(all
        .iter()
        .any(|(name, role)| name == user && role.is_none()))
}

/// Adds the credential to the binding of `role`, or removes it. A binding without subjects is deleted.
pub(super) async fn set(
    objects: &dyn Objects,
    credential: &Credential,
    role: &Role,
    is_bound: bool,
) -> Result<()> {
    let (target, options) = (
        target(&credential.user, role),
        WriteOptions::by(FIELD_MANAGER),
    );
    let (kind, subject) = (target.kind, credential.subject());
    for _ in 0..MAX_ATTEMPTS {
        let mut binding = match objects.get(&target, "").await {
            Ok(binding) => binding,
            Err(status) if status.reason() != Reason::NotFound => return Err(status.into()),
            Err(_) if is_bound => empty_object(&target),
            Err(_) => return Ok(()),
        };
        let mut subjects = binding.list(&["subjects"]).to_vec();
        subjects.retain(|other| other["kind"] != "User" || other["name"] != subject);
        if is_bound {
            subjects.push(json!({ "apiGroup": kind.group, "kind": "User", "name": subject }));
            // The server refuses this if a binding of that name has another role.
            binding.set(
                &["roleRef"],
                json!({ "apiGroup": kind.group, "kind": CLUSTER_ROLE.kind, "name": role.name }),
            );
        }
        binding.set(&["subjects"], subjects);
        let written = if binding.list(&["subjects"]).is_empty() {
            let unchanged = DeleteOptions {
                version: Some(binding.resource_version().to_owned()),
                ..DeleteOptions::default()
            };
            objects.delete(&target, &unchanged).await.map(drop)
        } else if binding.uid().is_empty() {
            let scope = Scope::namespaced(kind, &role.namespace);
            objects.create(&scope, binding, &options).await.map(drop)
        } else {
            objects.update(&target, binding, &options).await.map(drop)
        };
        match written {
            Err(status) if matches!(status.reason(), Reason::Conflict | Reason::AlreadyExists) => {}
            result => return result.map_err(Error::from),
        }
    }
    Err(Error::conflict(format!(
        "{} {} keeps changing: run the command again",
        kind.singular, target.name
    )))
}
