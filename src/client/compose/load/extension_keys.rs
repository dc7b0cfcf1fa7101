//! Rejects a misspelled or misplaced `x-orc-*` key. The prefix is orc's own, and an ignored key may be a missing backup.

use orc_base::Result;

use crate::load::diagnostics::Diagnostics;
use crate::load::extensions::suggestion;
use crate::spec::extensions::{EXTENSIONS, Place};
use crate::spec::is_extension;
use crate::yaml::node::{FieldPath, Node, Value};

/// Checks a document at all levels.
pub(crate) fn check(document: &Node, errors: &mut Diagnostics) -> Result<()> {
    visit(document, &FieldPath::ROOT, (0, ""), errors)
}

/// `section` is the top-level key. The parser limits the `depth`.
fn visit(
    node: &Node,
    field_path: &FieldPath<'_>,
    (depth, section): (usize, &str),
    errors: &mut Diagnostics,
) -> Result<()> {
    if let Value::List(items) = &node.value {
        for (index, item) in items.iter().enumerate() {
            visit(item, &field_path.index(index), (depth + 1, section), errors)?;
        }
    }
    let place = match (depth, section) {
        (0, _) => Some(Place::Top),
        (2, "services") => Some(Place::Service),
        (2, "volumes") => Some(Place::Volume),
        (2, "secrets" | "configs") => Some(Place::SecretOrConfig),
        _ => None,
    };
    for (key, entry) in node.map().into_iter().flat_map(|map| map.iter()) {
        if let Some(text) = mistake(key, place) {
            errors.report(field_path, &entry.key, text)?;
        } else if !is_extension(key) || depth == 1 {
            // The values of orc's keys have their own checks. Those of other extensions are checked where an alias uses them.
            let section = if depth == 0 { key } else { section };
            visit(
                &entry.node,
                &field_path.key(key),
                (depth + 1, section),
                errors,
            )?;
        }
    }
    Ok(())
}

/// What is wrong with `key`, if it is meant for orc and has no effect at `place`.
pub(crate) fn mistake(key: &str, place: Option<Place>) -> Option<String> {
    let meant = intended(key)?;
    let forms = EXTENSIONS.iter().filter(|(_, known)| known.name == key);
    let places = Vec::from_iter(forms.map(|(place, _)| *place));
    if places.is_empty() {
        let mut names = Vec::from_iter(EXTENSIONS.iter().map(|(_, known)| known.name));
        names.dedup();
        return Some(format!(
            "unknown key `{key}`: {}",
            suggestion(&meant, &names)
        ));
    }
    if place.is_some_and(|place| places.contains(&place)) {
        return None;
    }
    let homes = Vec::from_iter(places.iter().map(|place| match place {
        Place::Top => "at the top level",
        Place::Service => "directly under a service",
        Place::Volume => "under an entry of the top-level `volumes`",
        Place::SecretOrConfig => "under an entry of the top-level `secrets` or `configs`",
    }));
    Some(format!(
        "misplaced key `{key}`: it belongs {}",
        homes.join(", or ")
    ))
}

/// The key with the prefix as orc spells it, unless it belongs to another tool, as `x-orchestrator` does.
fn intended(key: &str) -> Option<String> {
    let key = key.strip_prefix("x-")?.to_ascii_lowercase();
    let (owner, rest) = key.split_at_checked(3)?;
    let name = rest.trim_start_matches(['-', '_', '.']);
    let meant = format!("x-orc-{name}");
    let is_known = EXTENSIONS.iter().any(|(_, known)| known.name == meant);
    let is_own = owner == "orc" && name.len() < rest.len();
    (is_own || is_known && matches!(owner, "orc" | "ocr" | "roc")).then_some(meant)
}
