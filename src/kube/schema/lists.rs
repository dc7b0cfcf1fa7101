//! How lists and maps of the API are merged: facts of the API that `k8s_openapi`'s schemas do not carry.
//!
//! The published OpenAPI says them as `x-kubernetes-list-type`, `-list-map-keys`, `-map-type`,
//! `-patch-strategy` and `-patch-merge-key`. A list without a row is replaced as a whole, a map without a
//! row is merged key by key.
//!
//! `tools/kube-tables` writes `lists.txt`: the fields of one [`ListRule`] per line, with `-` for an empty one.

use std::sync::OnceLock;

/// One fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListRule {
    /// Of which definition.
    pub definition: &'static str,
    /// Of which field; empty for the definition itself.
    pub field: &'static str,
    /// How server-side apply sees it: `atomic`, `set`, or the fields that are the key of an item.
    pub apply: &'static str,
    /// How a strategic merge patch sees it: empty for replaced, `set`, or the one field that is the key.
    pub patch: &'static str,
    /// Whether a strategic merge patch may say which keys stay (`retainKeys`).
    pub retain_keys: bool,
}

/// What the key of an item has where the field is left out.
pub fn key_default(field: &str) -> Option<&'static str> {
    (field == "protocol").then_some("TCP")
}

/// All rules, including those of kinds that are not served.
pub fn list_rules() -> &'static [ListRule] {
    static RULES: OnceLock<Vec<ListRule>> = OnceLock::new();
    let parse = |line: &'static str| {
        let mut words = line.split(' ').map(|word| word.trim_matches('-'));
        let mut word = || words.next().unwrap_or_default();
        ListRule {
            definition: word(),
            field: word(),
            apply: word(),
            patch: word(),
            retain_keys: !word().is_empty(),
        }
    };
    RULES.get_or_init(|| include_str!("lists.txt").lines().map(parse).collect())
}

/// The fact about a field, or about a definition when `field` is empty.
pub(crate) fn rule(definition: &str, field: &str) -> Option<&'static ListRule> {
    list_rules()
        .iter()
        .find(|rule| rule.definition == definition && rule.field == field)
}
