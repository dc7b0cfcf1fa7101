//! The merge rules of the API's lists and maps, which `k8s_openapi`'s schemas do not carry.
//!
//! The published OpenAPI has them as `x-kubernetes-list-type`, `-list-map-keys`, `-map-type`,
//! `-patch-strategy` and `-patch-merge-key`. A list without a rule is replaced as a whole; a map without a
//! rule is merged by key.
//!
//! `tools/kube-tables` generates `lists.txt`, with the fields of one [`MergeRule`] per line and `-` for an
//! empty field.

use std::sync::OnceLock;

/// The merge rule of one field or type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MergeRule {
    /// The name of the OpenAPI definition.
    pub definition: &'static str,
    /// The field's name; empty if the rule is for the definition itself.
    pub field: &'static str,
    /// For server-side apply: `atomic`, `set`, or the comma-separated key fields of an item.
    pub apply: &'static str,
    /// For strategic merge patches: empty to replace, `set`, or the merge key.
    pub patch: &'static str,
    /// Whether the field has the `retainKeys` patch strategy.
    pub retain_keys: bool,
}

/// The default value of a list item's key field.
pub(crate) fn key_default(field: &str) -> Option<serde_json::Value> {
    (field == "protocol").then(|| "TCP".into())
}

/// All rules, including those of kinds that are not served.
pub fn merge_rules() -> &'static [MergeRule] {
    static RULES: OnceLock<Vec<MergeRule>> = OnceLock::new();
    let parse = |line: &'static str| {
        let mut words = line.split(' ').map(|word| word.trim_matches('-'));
        let mut word = || words.next().unwrap_or_default();
        MergeRule {
            definition: word(),
            field: word(),
            apply: word(),
            patch: word(),
            retain_keys: !word().is_empty(),
        }
    };
    RULES.get_or_init(|| include_str!("lists.txt").lines().map(parse).collect())
}

/// The rule for a field, or for the definition itself if `field` is empty.
pub(crate) fn rule(definition: &str, field: &str) -> Option<&'static MergeRule> {
    merge_rules()
        .iter()
        .find(|rule| rule.definition == definition && rule.field == field)
}
