//! The Kubernetes user model: a name and groups.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::pki::identity::{NODE_PREFIX, NODES_GROUP};

/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of anonymous users.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group of all service accounts.
pub const SERVICE_ACCOUNTS: &str = "system:serviceaccounts";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
pub(crate) const CREDENTIAL_ID_BYTES: usize = 6;

/// The identity of an API caller.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    pub name: String,
    /// Empty if the user has no UID.
    pub uid: String,
    pub groups: Vec<String>,
    /// Additional attributes, such as the pod that a token is bound to.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// The node's name, if this user is a node.
    pub fn node(&self) -> Option<&str> {
        let name = self.name.strip_prefix(NODE_PREFIX);
        name.filter(|_| self.is_in_group(NODES_GROUP))
    }

    /// An authenticated user. Adds [`AUTHENTICATED`] to its groups.
    pub fn new(name: &str, groups: &[String]) -> Self {
        let mut groups = groups.to_vec();
        if !groups.iter().any(|group| group == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        Self {
            name: name.to_owned(),
            groups,
            ..Self::default()
        }
    }

    /// The `system:anonymous` user.
    pub fn anonymous() -> Self {
        Self {
            name: "system:anonymous".to_owned(),
            groups: vec![UNAUTHENTICATED.to_owned()],
            ..Self::default()
        }
    }

    /// The user of a service account.
    pub fn service_account(namespace: &str, name: &str, uid: &str) -> Self {
        let groups = [
            SERVICE_ACCOUNTS.to_owned(),
            format!("{SERVICE_ACCOUNTS}:{namespace}"),
        ];
        let name = format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}");
        Self {
            uid: uid.to_owned(),
            ..Self::new(&name, &groups)
        }
    }

    /// The namespace and name in `system:serviceaccount:NAMESPACE:NAME`.
    pub fn split_service_account(name: &str) -> Option<(&str, &str)> {
        name.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')
    }

    /// The user and the ID in `USER#ID`, the subject of an issued credential.
    pub fn split_credential(name: &str) -> Option<(&str, &str)> {
        name.rsplit_once('#').filter(|(_, id)| {
            id.len() == 2 * CREDENTIAL_ID_BYTES && id.bytes().all(|digit| digit.is_ascii_hexdigit())
        })
    }

    /// The name without the ID of a credential. Permissions belong to the full name.
    pub fn display_name(&self) -> &str {
        Self::split_credential(&self.name).map_or(self.name.as_str(), |(user, _)| user)
    }

    pub fn is_in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|member_of| member_of == group)
    }

    /// The namespace, if this user is a service account.
    pub fn service_account_namespace(&self) -> Option<&str> {
        if !self.is_in_group(SERVICE_ACCOUNTS) {
            return None;
        }
        Some(Self::split_service_account(&self.name)?.0)
    }

    /// `UserInfo` of `authentication.k8s.io/v1`.
    pub fn to_json(&self) -> Value {
        let mut info = json!({ "username": self.name, "groups": self.groups });
        if !self.uid.is_empty() {
            info["uid"] = self.uid.as_str().into();
        }
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }
}
