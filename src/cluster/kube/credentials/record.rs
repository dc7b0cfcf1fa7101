//! A credential, its stored form, and whether that admits a certificate.

use std::fmt;
use std::time::Duration;

use orc_base::id::{hex, random_bytes};
use orc_base::{Error, Result, Time};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::annotation::Key;
use crate::kinds::CLUSTER_ROLE;
use crate::object::Object;
use crate::objects::{Objects, Target};
use crate::status::Reason;
use crate::user::{CREDENTIAL_ID_BYTES, User};

/// Also the default for an administrator.
pub const MAX_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
pub const ADMIN_USER: &str = "orc-admin";
/// The administrator's certificate that orc's commands get from the socket. No record applies to it.
pub const SOCKET_SUBJECT: &str = "orc-admin#000000000000";
pub const FIELD_MANAGER: &str = "orc-credentials";
pub(super) const NAME_PREFIX: &str = "orc:credential:";
pub(super) const CREDENTIAL: Key<Credential> = Key::json("orc.dev/credential");
// These are separate keys, so that applying an earlier export of the record does not remove them.
pub(super) const REVOKED: Key<Time> = Key::text("orc.dev/revoked");
pub(super) const SUSPENDED: Key<Time> = Key::text("orc.dev/suspended");

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub id: String,
    pub user: String,
    /// Only a legacy credential has more than one. An administrator's has none: its certificate names a group.
    pub roles: Vec<Role>,
    /// `None` for a legacy credential, and if the record is unreadable.
    pub expires: Option<Time>,
    /// The name of the root CA that signed it, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
}

/// A ClusterRole, and where it applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub name: String,
    /// Empty for the whole cluster.
    pub namespace: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Active,
    /// It has lost the role that it was issued with, but another binding names it.
    OtherRoles,
    /// A revoked legacy credential with a binding `orc:USER:ROLE`. Only files that were issued later work.
    Rebound,
    /// Its record is damaged, which does not stop the file from working.
    Unreadable,
    /// No role binding names it.
    Unbound,
    /// It comes from a backup, and may have been revoked since.
    Suspended,
    /// Its root CA was rotated.
    Untrusted,
    Expired,
    Revoked,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::OtherRoles => "other-roles",
            Self::Rebound => "rebound",
            Self::Unreadable => "unreadable",
            Self::Unbound => "unbound",
            Self::Suspended => "suspended",
            Self::Untrusted => "untrusted",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        })
    }
}

impl Credential {
    pub fn new(user: &str, role: Option<Role>, expires: Time) -> Self {
        Self {
            id: hex(&random_bytes::<CREDENTIAL_ID_BYTES>()),
            user: user.to_owned(),
            roles: Vec::from_iter(role),
            expires: Some(expires),
            issuer: None,
        }
    }

    /// Stands for all certificates with the plain name.
    pub fn legacy(user: &str) -> Self {
        Self {
            id: legacy_id(user),
            user: user.to_owned(),
            roles: Vec::new(),
            expires: None,
            issuer: None,
        }
    }

    pub fn is_admin(&self) -> bool {
        self.roles.is_empty() && self.user == ADMIN_USER
    }

    pub fn is_legacy(&self) -> bool {
        self.expires.is_none() && self.id == legacy_id(&self.user)
    }

    /// The certificate's common name, and the user in role bindings.
    pub fn subject(&self) -> String {
        if self.is_legacy() {
            self.user.clone()
        } else {
            format!("{}#{}", self.user, self.id)
        }
    }
}

/// The ID of the credential that a certificate's common name belongs to.
pub fn id_of(subject: &str) -> String {
    User::split_credential(subject).map_or_else(|| legacy_id(subject), |(_, id)| id.to_owned())
}

fn legacy_id(user: &str) -> String {
    hex(&digest(&SHA256, user.as_bytes()).as_ref()[..CREDENTIAL_ID_BYTES])
}

pub(super) fn target(id: &str) -> Target {
    Target::new(&CLUSTER_ROLE, "", &format!("{NAME_PREFIX}{id}"))
}

/// Fails with `Denied` if the certificate that was `issued` for `subject` is revoked or suspended. Reads this
/// manager's replica, as RBAC does.
pub async fn check(objects: &dyn Objects, subject: &str, issued: Time) -> Result<()> {
    let own_id = User::split_credential(subject).map(|(_, id)| id);
    let id = id_of(subject);
    let deny = |state: State| {
        Err(Error::denied(format!(
            "credential {id} of {subject:?} is {state}"
        )))
    };
    let mut found = objects.get(&target(&id), "0").await;
    // Another manager may have issued it a moment ago.
    if own_id.is_some() && found.is_err() {
        found = objects.get(&target(&id), "").await;
    }
    let record = match found {
        Ok(record) => record,
        Err(status) if status.reason() != Reason::NotFound => return Err(status.into()),
        Err(_) if own_id.is_some() => return deny(State::Revoked),
        Err(_) => return Ok(()),
    };
    for (key, state) in [(REVOKED, State::Revoked), (SUSPENDED, State::Suspended)] {
        match key.get(&record) {
            Ok(None) => {}
            // A plain name can be given a new certificate.
            Ok(Some(time)) if own_id.is_none() && time < issued => {}
            _ => return deny(state),
        }
    }
    Ok(())
}

/// An object with only its kind and name.
pub(super) fn empty_object(target: &Target) -> Object {
    let kind = target.kind;
    Object::new(
        &kind.api_version(),
        kind.kind,
        &target.namespace,
        &target.name,
    )
}
