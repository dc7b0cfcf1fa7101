//! Refuses a login in an image reference, before any message, plan or record can quote it.

use orc_base::{Error, Result, redact};
use orc_notation::reference::refuse_login;

use crate::load::diagnostics::Diagnostics;
use crate::yaml::node::{FieldPath, Node, Value};

/// The places of references in the long syntax. `*` is any key or item.
const PLACES: [&str; 8] = [
    "services.*.image",
    "services.*.pre_start.*.image",
    "services.*.volumes.*.source",
    "services.*.build.tags.*",
    "services.*.build.cache_from.*",
    "services.*.build.cache_to.*",
    "services.*.build.additional_contexts.*",
    "models.*.model",
];

/// Takes every login out of the tree, and reports each to `diagnostics`.
pub(crate) fn remove(tree: &mut Node, diagnostics: &mut Diagnostics) -> Result<()> {
    PLACES.iter().try_for_each(|place| {
        let keys = Vec::from_iter(place.split('.'));
        visit(tree, &keys, &FieldPath::ROOT, place, diagnostics)
    })
}

fn visit(
    node: &mut Node,
    keys: &[&str],
    field_path: &FieldPath<'_>,
    place: &str,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    if keys == ["source"] && node.get("type").and_then(Node::text) != Some("image") {
        return Ok(());
    }
    match (&mut node.value, keys) {
        (Value::Map(map), [wanted, rest @ ..]) => map
            .iter_mut()
            .filter(|(key, _)| *wanted == "*" || key == wanted)
            .try_for_each(|(key, entry)| {
                let field_path = field_path.key(key);
                visit(&mut entry.node, rest, &field_path, place, diagnostics)
            }),
        (Value::List(items), ["*", rest @ ..]) => {
            items.iter_mut().enumerate().try_for_each(|(index, item)| {
                visit(item, rest, &field_path.index(index), place, diagnostics)
            })
        }
        (Value::Text(text), []) => {
            let reference = reference_in(text, place);
            let Err(error) = refuse_login(reference) else {
                return Ok(());
            };
            *text = text.replace(reference, &redact::image(reference));
            // Without the source line, which has the login.
            let message = field_path.message(&node.span, error);
            diagnostics.add(&node.span, Error::invalid(message))
        }
        _ => Ok(()),
    }
}

/// The part of a value that is a reference. Empty if it names a directory or a URL.
fn reference_in<'a>(text: &'a str, place: &str) -> &'a str {
    if place.contains("additional_contexts") {
        text.strip_prefix("docker-image://").unwrap_or_default()
    } else if place.contains("cache_") && text.contains("type=") {
        let mut options = text.split(',');
        options
            .find_map(|option| option.trim().strip_prefix("ref="))
            .unwrap_or_default()
    } else {
        text
    }
}
