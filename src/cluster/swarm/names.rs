//! Maps between Docker names and Kubernetes namespaces and names.
//!
//! `web` becomes `default/web`, and `shop_web` in the stack `shop` becomes `shop/web`. Kubernetes allows
//! fewer names than Docker, so the exact name is stored on the object. If two names of a project map to the same one,
//! the second gets a [`hashed`] name. Those of two projects are rejected.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub use orc_base::name::{dns_label, rfc1035_label as label};
use orc_base::{Error, Result};
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::swarm::STACK;
use orc_kube::Object;

use crate::keys::{NAME, SERVICE};

const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// The namespace of objects that belong to no stack.
pub const DEFAULT_NAMESPACE: &str = "default";
/// The number of characters of a long name that survive when a suffix is added.
const MAX_STEM_LEN: usize = 40;
/// Leaves room for a hash in the 63 characters of a label value.
const MAX_LABEL_STEM_LEN: usize = 52;
/// The longest volume name, which is a file name. Other names have lower limits.
pub(crate) const MAX_NAME_LEN: usize = 255;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamespacedName {
    pub namespace: String,
    pub name: String,
}

impl NamespacedName {
    /// Maps a Docker name and its labels to a Kubernetes name. Fails with `Invalid` if there is no valid one,
    /// or the namespace is reserved.
    pub fn from_docker_name(name: &str, labels: &BTreeMap<String, String>) -> Result<Self> {
        if name.is_empty() {
            return Err(Error::invalid("name must not be empty"));
        }
        let Some(stack) = labels.get(STACK).filter(|stack| !stack.is_empty()) else {
            return Self::with_namespace(DEFAULT_NAMESPACE, name);
        };
        let short = short_name(name, stack);
        let namespace = label(stack);
        if namespace.starts_with("kube-") {
            return Err(Error::invalid(format!(
                "invalid stack name {stack}: namespace {namespace} is reserved for the cluster"
            )));
        }
        if label(short).is_empty() {
            return Self::with_namespace(&namespace, &hashed(short));
        }
        Self::with_namespace(&namespace, short)
    }

    fn with_namespace(namespace: &str, name: &str) -> Result<Self> {
        let key = Self {
            namespace: namespace.to_owned(),
            name: label(name),
        };
        match key.namespace.is_empty() || key.name.is_empty() {
            true => Err(Error::invalid(format!(
                "cannot convert {name} to a valid Kubernetes name: use letters and digits"
            ))),
            false => Ok(key),
        }
    }
}

/// A name without the prefix of its stack.
pub fn short_name<'a>(name: &'a str, stack: &str) -> &'a str {
    let rest = name
        .strip_prefix(stack)
        .and_then(|rest| rest.strip_prefix('_'));
    rest.unwrap_or(name)
}

/// The object name for a short name whose nearest label is taken. No suffix cuts off the hash.
pub fn hashed(short: &str) -> String {
    label(&with_hash(&label(short), MAX_STEM_LEN - 1, short))
}

/// The value of the label [`SERVICE`]: the name itself, if Kubernetes allows that.
pub fn service_label(name: &str) -> String {
    if orc_kube::names::label_value(name).is_empty() {
        name.to_owned()
    } else {
        with_hash(name, MAX_LABEL_STEM_LEN, name)
    }
}

fn with_hash(stem: &str, max_len: usize, name: &str) -> String {
    format!(
        "{stem:.max_len$}-{:010}",
        crate::id::hash(name) % 10_000_000_000
    )
}

/// The inverse of [`service_label`], given the object's annotation [`NAME`].
fn exact_name<'a>(label: Option<&'a str>, annotation: Option<&'a str>) -> Option<&'a str> {
    annotation
        .filter(|name| label == Some(service_label(name).as_str()))
        .or(label)
}

fn labelled_name(object: &Object) -> Option<&str> {
    exact_name(object.label(SERVICE), object.annotation(NAME))
}

/// The Docker service that a pod or a Service is labelled with.
pub fn service_of(metadata: &ObjectMeta) -> Option<&str> {
    let [label, annotation] = [(&metadata.labels, SERVICE), (&metadata.annotations, NAME)]
        .map(|(map, key)| Some(map.as_ref()?.get(key)?.as_str()));
    exact_name(label, annotation)
}

/// Fails if two stacks would store their services, networks, secrets or configs of these names as one object.
pub fn check_distinct(
    (name, labels): (&str, &BTreeMap<String, String>),
    (other, other_labels): (&str, &BTreeMap<String, String>),
) -> Result<()> {
    let key = |name, labels| NamespacedName::from_docker_name(name, labels).ok();
    if let Some((stack, other_stack)) = labels.get(STACK).zip(other_labels.get(STACK))
        && stack != other_stack
        && name != other
        && key(name, labels) == key(other, other_labels)
    {
        return Err(Error::conflict(format!(
            "projects {stack} and {other_stack} share the cluster's namespace {}, where {name} collides with {other}: choose another project name with `-p`",
            label(stack)
        )));
    }
    Ok(())
}

/// The namespaces of the stacks that could be a prefix of `name`, shortest first.
pub fn prefix_namespaces(name: &str) -> impl Iterator<Item = String> {
    name.match_indices('_')
        .take_while(|(end, _)| *end < MAX_NAME_LEN)
        .map(|(end, _)| label(&name[..end]))
}

/// Whether an object is where orc would create one with this Docker name and stack. A copy in another
/// namespace is not, and must not be mistaken for the original.
pub fn is_original(namespace: &str, object: &str, name: &str, stack: Option<&str>) -> bool {
    // The stack label can be edited later, and the objects of jobs and published ports add a suffix.
    let stem: String = label(name).chars().take(MAX_STEM_LEN).collect();
    stack.map_or(DEFAULT_NAMESPACE.to_owned(), label) == namespace
        || prefix_namespaces(name).any(|prefix| prefix == namespace)
        || namespace == DEFAULT_NAMESPACE && object.starts_with(&stem)
}

fn name_if_original<'a>(object: &Object, name: Option<&'a str>) -> Option<&'a str> {
    name.filter(|name| is_original(object.namespace(), object.name(), name, object.label(STACK)))
}

/// Whether the workload's service name label belongs to another namespace.
pub(crate) fn is_copy(workload: &Object) -> bool {
    name_if_original(workload, labelled_name(workload)) != labelled_name(workload)
}

/// A stack or project label counts only in that stack's namespace.
fn stack_label<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object
        .label(key)
        .filter(|stack| label(stack) == object.namespace())
}

/// The Docker service name of a workload, whether or not orc created it.
pub fn service_name(object: &Object) -> String {
    if let Some(name) = name_if_original(object, labelled_name(object)) {
        return name.to_owned();
    }
    match (
        stack_label(object, COMPOSE_PROJECT),
        object.label(COMPOSE_SERVICE),
    ) {
        (Some(project), Some(service)) => format!("{project}_{service}"),
        _ => default_docker_name(object),
    }
}

/// The Docker name of a secret, config or network.
pub fn source_name(object: &Object) -> String {
    let exact = name_if_original(object, object.annotation(NAME)).map(str::to_owned);
    exact.unwrap_or_else(|| match stack_label(object, COMPOSE_PROJECT) {
        Some(project) => format!("{project}_{}", object.name()),
        None => default_docker_name(object),
    })
}

/// The object's stack: from its label, or else its namespace unless that is the default one.
pub fn stack_of(object: &Object) -> Option<String> {
    let labelled = stack_label(object, STACK).or_else(|| stack_label(object, COMPOSE_PROJECT));
    let stack = labelled.map(str::to_owned);
    stack.or_else(|| {
        (object.namespace() != DEFAULT_NAMESPACE).then(|| object.namespace().to_owned())
    })
}

fn default_docker_name(object: &Object) -> String {
    docker_name(object.namespace(), object.name())
}

/// The Docker name of an object that has no name label or annotation.
pub fn docker_name(namespace: &str, name: &str) -> String {
    match namespace {
        DEFAULT_NAMESPACE => name.to_owned(),
        namespace => format!("{namespace}_{name}"),
    }
}

/// Applies Docker's rule for service names, which must be valid DNS labels. Compose also allows dots, longer
/// names and any last character.
pub fn check_name(spec: &orc_host::swarm::ServiceSpec) -> Result<()> {
    let name = &spec.name;
    let is_allowed = |c: char| {
        c.is_ascii_alphanumeric() || matches!(c, '-' | '_') || c == '.' && spec.is_compose()
    };
    if spec.is_compose()
        && name.len() <= MAX_NAME_LEN
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
    {
        return Ok(());
    }
    let ends = [name.chars().next(), name.chars().last()];
    let is_valid = name.len() <= 63
        && name.chars().all(is_allowed)
        && ends
            .iter()
            .all(|end| end.is_some_and(|c| c.is_ascii_alphanumeric()));
    match is_valid {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "name must be valid as a DNS name component, and `{name}` is not: use up to 63 letters, digits, `-` and `_`, starting and ending with a letter or digit"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_name(name: &str, stack: &str) -> Result<String> {
        let labels = BTreeMap::from([(STACK.to_owned(), stack.to_owned())]);
        NamespacedName::from_docker_name(name, &labels)
            .map(|key| format!("{}/{}", key.namespace, key.name))
    }

    #[test]
    fn puts_stacks_into_namespaces() {
        for (name, stack, expected) in [
            ("web", "", "default/web"),
            ("my_DB", "", "default/my-db"),
            ("shop_web", "shop", "shop/web"),
            ("shop_my_db", "shop", "shop/my-db"),
            ("other", "shop", "shop/other"),
            ("My_Shop_web", "My_Shop", "my-shop/web"),
            ("1web", "", "default/n1web"),
        ] {
            assert_eq!(map_name(name, stack).unwrap(), expected);
        }
        for (name, stack) in [("", ""), ("___", ""), ("kube-system_web", "kube-system")] {
            assert!(map_name(name, stack).is_err(), "{name}");
        }
    }

    #[test]
    fn derives_service_names_from_labels_or_namespace() {
        let mut object = Object::new("apps/v1", "Deployment", "default", "web");
        assert_eq!(service_name(&object), "web");
        object.set(&["metadata", "namespace"], "shop");
        assert_eq!(service_name(&object), "shop_web");
        object.set(&["metadata", "labels", COMPOSE_PROJECT], "shop");
        object.set(&["metadata", "labels", COMPOSE_SERVICE], "my_web");
        assert_eq!(service_name(&object), "shop_my_web");
        object.set(&["metadata", "labels", SERVICE], "Shop_Web");
        assert_eq!(service_name(&object), "Shop_Web");
        object.set(&["metadata", "labels", STACK], "Shop");
        for (namespace, name) in [("copy", "copy_web"), ("default", "web")] {
            object.set(&["metadata", "namespace"], namespace);
            assert_eq!(service_name(&object), name);
        }
        // `service create --name Shop_Web`, with the stack label added later.
        object.set(&["metadata", "name"], "shop-web");
        assert_eq!(service_name(&object), "Shop_Web");
    }
}
