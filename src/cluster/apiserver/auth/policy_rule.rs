//! RBAC policy rules and how they match requests.

use orc_kube::Object;
use serde::de::value::MapDeserializer;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::auth::decision::Attributes;

/// An RBAC `PolicyRule`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rule {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) urls: Vec<String>,
    pub(crate) verbs: Vec<String>,
}

impl Rule {
    /// The rules of a role. A `null` list counts as empty.
    pub(crate) fn from_role(role: &Object) -> Vec<Self> {
        role.list(&["rules"])
            .iter()
            .filter_map(Self::parse)
            .collect()
    }

    fn parse(rule: &Value) -> Option<Self> {
        let members = rule.as_object()?.iter().filter(|(_, list)| !list.is_null());
        let members = members.map(|(name, list)| (name.as_str(), list));
        Self::deserialize(MapDeserializer::<_, serde_json::Error>::new(members)).ok()
    }

    /// A `*` in `attributes` matches only a `*` in the rule, as the escalation check requires.
    pub(crate) fn allows(&self, attributes: &Attributes) -> bool {
        let has =
            |list: &[String], value: &str| list.iter().any(|item| item == "*" || item == value);
        if !has(&self.verbs, &attributes.verb) {
            return false;
        }
        if attributes.resource.is_empty() {
            return self.urls.iter().any(|url| match url.strip_suffix('*') {
                Some(prefix) => attributes.path.starts_with(prefix),
                None => *url == attributes.path,
            });
        }
        let resource = match attributes.subresource.split('/').next().unwrap_or_default() {
            "" => has(&self.resources, &attributes.resource),
            subresource => [attributes.resource.as_str(), "*"]
                .iter()
                .any(|parent| has(&self.resources, &format!("{parent}/{subresource}"))),
        };
        let selected = attributes
            .fields
            .iter()
            .find(|(field, _)| field == "metadata.name");
        let name = match selected {
            Some((_, name))
                if attributes.name.is_empty()
                    && matches!(attributes.verb.as_str(), "list" | "watch") =>
            {
                name
            }
            _ => &attributes.name,
        };
        resource
            && has(&self.api_groups, &attributes.group)
            && (self.resource_names.is_empty() || self.resource_names.contains(name))
    }

    /// Expands the rule into its individual permissions.
    pub(crate) fn permissions(&self) -> impl Iterator<Item = Attributes> {
        self.verbs.iter().flat_map(move |verb| {
            let verb = move || Attributes {
                verb: verb.clone(),
                ..Attributes::default()
            };
            let paths = self.urls.iter().map(move |path| Attributes {
                path: path.clone(),
                ..verb()
            });
            let kinds = self.api_groups.iter().flat_map(move |group| {
                self.resources.iter().map(move |resource| (group, resource))
            });
            paths.chain(kinds.flat_map(move |(group, resource)| {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                let any_name = self.resource_names.is_empty().then(String::new);
                self.resource_names
                    .iter()
                    .cloned()
                    .chain(any_name)
                    .map(move |name| Attributes {
                        group: group.clone(),
                        resource: resource.to_owned(),
                        subresource: subresource.to_owned(),
                        name,
                        ..verb()
                    })
            }))
        })
    }
}
