//! The `Impersonate-*` headers of `kubectl --as`.

use hyper::HeaderMap;
use orc_kube::user::{SERVICE_ACCOUNTS, User};
use orc_kube::{Result, Status};

use crate::auth::decision::Attributes;
use crate::local::LocalObjects;
use crate::server::authorize;

/// The identity that a request asks for, as it was given.
pub(super) struct Impersonation(User);

impl Impersonation {
    /// `None` if the request acts as its sender.
    pub(super) fn read(headers: &HeaderMap) -> Result<Option<Self>> {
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

    /// The impersonated user. 403 unless `sender` may impersonate each of its parts.
    pub(super) async fn assume(&self, objects: &LocalObjects, sender: &User) -> Result<User> {
        let asked = &self.0;
        let part = |group: &str, resource: &str, name: &str| Attributes {
            verb: "impersonate".to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        };
        let mut groups = asked.groups.clone();
        let mut parts = vec![part("", "users", &asked.name)];
        if let Some((namespace, name)) = User::split_service_account(&asked.name) {
            parts[0] = Attributes {
                namespace: namespace.to_owned(),
                ..part("", "serviceaccounts", name)
            };
            if groups.is_empty() {
                groups = vec![
                    SERVICE_ACCOUNTS.to_owned(),
                    format!("{SERVICE_ACCOUNTS}:{namespace}"),
                ];
            }
        }
        parts.extend(asked.groups.iter().map(|group| part("", "groups", group)));
        parts.extend(
            (!asked.uid.is_empty()).then(|| part("authentication.k8s.io", "uids", &asked.uid)),
        );
        for (key, values) in &asked.extra {
            let extra = |value: &String| Attributes {
                subresource: key.clone(),
                ..part("authentication.k8s.io", "userextras", value)
            };
            parts.extend(values.iter().map(extra));
        }
        for part in &parts {
            authorize::check(objects, sender, part).await?;
        }
        let anonymous = User::anonymous();
        let known = if asked.name == anonymous.name {
            anonymous
        } else {
            User::new(&asked.name, &groups)
        };
        Ok(User {
            groups: known.groups,
            ..asked.clone()
        })
    }
}
