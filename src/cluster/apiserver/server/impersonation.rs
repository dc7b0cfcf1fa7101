//! The `Impersonate-*` headers of `kubectl --as`.

use hyper::HeaderMap;
use orc_kube::user::{SERVICE_ACCOUNTS, User};
use orc_kube::{Result, Status};

use crate::auth::decision::Attributes;
use crate::local::LocalObjects;
use crate::server::authorize;

/// The identity named in the headers, not yet authorized.
pub(super) struct Impersonation(User);

impl Impersonation {
    /// Returns `None` if the request has no impersonation headers.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>> {
        let mut user = User::default();
        for (name, value) in headers {
            let Some(part) = name.as_str().strip_prefix("impersonate-") else {
                continue;
            };
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            match (part, part.strip_prefix("extra-")) {
                ("user", _) => user.name = value,
                ("uid", _) => user.uid = value,
                ("group", _) => user.groups.push(value),
                (_, Some(key)) => user
                    .extra
                    .entry(key.replace("%2f", "/"))
                    .or_default()
                    .push(value),
                _ => return Err(Status::bad_request(format!("unknown header {name}"))),
            }
        }
        if user.name.is_empty() && user != User::default() {
            return Err(Status::bad_request(
                "impersonating a group, UID or extra field requires impersonating a user",
            ));
        }
        Ok((!user.name.is_empty()).then_some(Self(user)))
    }

    /// Returns the impersonated user, or 403 unless `sender` may impersonate the user and each group, UID and
    /// extra field.
    pub(super) async fn assume(&self, objects: &LocalObjects, sender: &User) -> Result<User> {
        let requested = &self.0;
        let attributes = |group: &str, resource: &str, name: &str| Attributes {
            verb: "impersonate".to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        };
        let mut groups = requested.groups.clone();
        let mut checks = vec![attributes("", "users", &requested.name)];
        if let Some((namespace, name)) = User::split_service_account(&requested.name) {
            checks[0] = Attributes {
                namespace: namespace.to_owned(),
                ..attributes("", "serviceaccounts", name)
            };
            if groups.is_empty() {
                groups = vec![
                    SERVICE_ACCOUNTS.to_owned(),
                    format!("{SERVICE_ACCOUNTS}:{namespace}"),
                ];
            }
        }
        checks.extend(
            requested
                .groups
                .iter()
                .map(|group| attributes("", "groups", group)),
        );
        checks.extend(
            (!requested.uid.is_empty())
                .then(|| attributes("authentication.k8s.io", "uids", &requested.uid)),
        );
        for (key, values) in &requested.extra {
            let extra = |value: &String| Attributes {
                subresource: key.clone(),
                ..attributes("authentication.k8s.io", "userextras", value)
            };
            checks.extend(values.iter().map(extra));
        }
        for attributes in &checks {
            authorize::check(objects, sender, attributes).await?;
        }
        let anonymous = User::anonymous();
        let effective = if requested.name == anonymous.name {
            anonymous
        } else {
            User::new(&requested.name, &groups)
        };
        Ok(User {
            groups: effective.groups,
            ..requested.clone()
        })
    }
}
