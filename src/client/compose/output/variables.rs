//! Lists the variables that a project's files reference, for `config --variables`.
//!
//! Works on a project loaded without interpolation, so unset variables are listed too.

use std::collections::BTreeMap;

use orc_base::Result;
use serde::Serialize;

use crate::load::interpolate::{closing_brace, leading_name};
use crate::model::Project;
use crate::output::encode::Encoded;
use crate::output::render::yaml;
use crate::yaml::node::{Node, Value};

/// Maximum nesting depth at which default values are scanned.
const MAX_DEPTH: usize = 64;

/// A variable reference, with the same fields as in docker compose.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Variable {
    pub name: String,
    /// The default in `${NAME:-default}`, or empty.
    pub default_value: String,
    /// The alternate value in `${NAME:+alternate}`, or empty.
    pub presence_value: String,
    /// Whether it is referenced as `${NAME:?}`, so that loading fails without it.
    pub required: bool,
}

/// Returns the variables of `project` by name. Multiple references to a variable are combined; the last
/// default and the last alternate value win.
pub fn variables(project: &Project) -> BTreeMap<String, Variable> {
    referenced_in(&project.tree)
}

/// The variables as YAML, in which Compose's member names are in lower case.
pub fn to_yaml(variables: &BTreeMap<String, Variable>) -> Result<String> {
    let members = variables.iter().map(|(name, variable)| {
        let members = [
            ("name", name.as_str().into()),
            ("defaultvalue", variable.default_value.as_str().into()),
            ("presencevalue", variable.presence_value.as_str().into()),
            ("required", variable.required.into()),
        ];
        let members = members.map(|(key, value)| (key.to_owned(), Encoded::Json(value)));
        (name.clone(), Encoded::Map(members.into()))
    });
    yaml(&Encoded::Map(members.collect()), 4)
}

/// Returns the variables referenced in an uninterpolated tree.
pub(crate) fn referenced_in(tree: &Node) -> BTreeMap<String, Variable> {
    let mut found = BTreeMap::new();
    walk(tree, &mut found);
    found
}

fn walk(node: &Node, found: &mut BTreeMap<String, Variable>) {
    match &node.value {
        Value::Text(text) => scan(text, found, 0),
        Value::List(items) => items.iter().for_each(|item| walk(item, found)),
        Value::Map(map) => map.iter().for_each(|(_, entry)| walk(&entry.node, found)),
        _ => {}
    }
}

/// Uses the grammar of [`crate::load::interpolate`], but skips malformed expressions.
fn scan(text: &str, found: &mut BTreeMap<String, Variable>, depth: usize) {
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            rest = after;
        } else if let Some(inner) = rest.strip_prefix('{') {
            let Some(end) = closing_brace(inner) else {
                return;
            };
            scan_braced(&inner[..end], found, depth);
            rest = &inner[end + 1..];
        } else {
            let name = leading_name(rest);
            entry(name, found);
            rest = &rest[name.len()..];
        }
    }
}

fn scan_braced(inner: &str, found: &mut BTreeMap<String, Variable>, depth: usize) {
    let name = leading_name(inner);
    let rest = &inner[name.len()..];
    let operator = rest.strip_prefix(':').unwrap_or(rest);
    let word = operator.get(1..).unwrap_or_default();
    let Some(variable) = entry(name, found) else {
        return;
    };
    match operator.as_bytes().first() {
        Some(b'-') => variable.default_value = word.to_owned(),
        Some(b'+') => variable.presence_value = word.to_owned(),
        Some(b'?') => variable.required = true,
        _ => {}
    }
    if depth < MAX_DEPTH {
        scan(word, found, depth + 1);
    }
}

fn entry<'a>(name: &str, found: &'a mut BTreeMap<String, Variable>) -> Option<&'a mut Variable> {
    if name.is_empty() {
        return None;
    }
    let variable = found.entry(name.to_owned()).or_insert_with(|| Variable {
        name: name.to_owned(),
        ..Variable::default()
    });
    Some(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_every_interpolation_form() {
        let mut found = BTreeMap::new();
        let text = "$A ${B} ${C:-c$D} ${E-} ${F:?say it} ${G:+g} $$NOT $${NOT} ${H:-${I:-i}} 5$ ${J:?${K}}";
        scan(text, &mut found, 0);
        let lines: Vec<String> = found
            .values()
            .map(|variable| {
                let Variable {
                    name,
                    default_value,
                    presence_value,
                    required,
                } = variable;
                format!("{name}|{required}|{default_value}|{presence_value}")
            })
            .collect();
        assert_eq!(
            lines,
            [
                "A|false||",
                "B|false||",
                "C|false|c$D|",
                "D|false||",
                "E|false||",
                "F|true||",
                "G|false||g",
                "H|false|${I:-i}|",
                "I|false|i|",
                "J|true||",
                "K|false||",
            ]
        );
    }

    #[test]
    fn malformed_input_terminates() {
        let mut found = BTreeMap::new();
        for text in ["${", "${A", "$", "${}", "${:-x}", "${A:"] {
            scan(text, &mut found, 0);
        }
        scan(&"${A:-".repeat(100_000), &mut found, 0);
        assert!(found.len() <= 1, "{found:?}");
    }
}
