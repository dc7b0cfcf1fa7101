//! Attribute-based access control: a file with one JSON policy per line.

use std::str::FromStr;

use orc_base::{Error, Result};
use orc_kube::user::{AUTHENTICATED, User};
use serde::Deserialize;

use crate::auth::decision::Attributes;

#[derive(Default)]
pub(crate) struct Abac(Vec<Policy>);

#[derive(Deserialize)]
struct Line {
    spec: Policy,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Policy {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    namespace: String,
    resource: String,
    non_resource_path: String,
}

impl FromStr for Abac {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let lines = text
            .lines()
            .map(str::trim)
            .enumerate()
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let policies = lines.map(|(index, line)| match serde_json::from_str::<Line>(line) {
            Ok(line) => Ok(line.spec),
            Err(error) => Err(Error::invalid(format!(
                "line {}: {}",
                index + 1,
                error.to_string().replace("line 1 ", "")
            ))),
        });
        policies.collect::<Result<_>>().map(Self)
    }
}

impl Abac {
    pub(crate) fn allows(&self, user: &User, attributes: &Attributes) -> bool {
        self.0
            .iter()
            .any(|policy| policy.matches_user(user) && policy.covers(attributes))
    }
}

impl Policy {
    fn matches_user(&self, user: &User) -> bool {
        match (self.user.as_str(), self.group.as_str()) {
            ("", "") => false,
            ("*", _) | (_, "*") => user.is_in_group(AUTHENTICATED),
            (name, group) => {
                (name.is_empty() || name == user.name)
                    && (group.is_empty() || user.is_in_group(group))
            }
        }
    }

    fn covers(&self, attributes: &Attributes) -> bool {
        let matches = |pattern: &str, value: &str| pattern == "*" || pattern == value;
        if self.readonly && !matches!(attributes.verb.as_str(), "get" | "list" | "watch") {
            return false;
        }
        if attributes.resource.is_empty() {
            let prefix = self.non_resource_path.strip_suffix('*');
            return prefix.map_or(self.non_resource_path == attributes.path, |prefix| {
                attributes.path.starts_with(prefix)
            });
        }
        matches(&self.namespace, &attributes.namespace)
            && matches(&self.resource, &attributes.resource)
            && matches(&self.api_group, &attributes.group)
    }
}
