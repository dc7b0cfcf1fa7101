//! Merges `env_file` and `label_file` contents into `environment` and `labels`, at lower precedence.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::Result;

use crate::load::dotenv::Grammar;
use crate::load::files::PathKind;
use crate::load::reader::{Reader, not_found_as_invalid};
use crate::yaml::node::{FieldPath, Map, Node, Span, Value};

/// The name of a file type in error messages, and the hint shown if the file is missing.
struct FileKind {
    name: &'static str,
    hint: &'static str,
}

const ENV_FILE: FileKind = FileKind {
    name: "env file",
    hint: "create it or set `required: false`",
};
const LABEL_FILE: FileKind = FileKind {
    name: "label file",
    hint: "create it",
};

/// Reads the files of one service.
pub(crate) fn resolve(
    service: &mut Node,
    field_path: &FieldPath<'_>,
    outer: &BTreeMap<String, String>,
    reader: &mut Reader<'_>,
) -> Result<()> {
    let span = service.span.clone();
    let Some(map) = service.map_mut() else {
        return Ok(());
    };
    if let Some(entry) = map.remove("env_file") {
        let field_path = field_path.key("env_file");
        // Values in the files may refer to the service's own `environment`.
        let own = map.get("environment").and_then(Node::map);
        let own = own.into_iter().flat_map(Map::iter);
        let mut variables: BTreeMap<_, _> = own
            .filter_map(|(name, entry)| Some((name.clone(), entry.node.scalar()?)))
            .collect();
        variables.extend(outer.clone());
        let found = read_all(&entry.node, &ENV_FILE, &field_path, &variables, reader)?;
        insert_defaults(map, "environment", found, &span);
    }
    if let Some(entry) = map.remove("label_file") {
        let field_path = field_path.key("label_file");
        let found = read_all(&entry.node, &LABEL_FILE, &field_path, outer, reader)?;
        insert_defaults(map, "labels", found, &span);
    }
    Ok(())
}

/// Puts `replacements` in the place of `file` in the `env_file` of each service.
pub(crate) fn replace_file(tree: &mut Node, file: &Path, replacements: &[(PathBuf, Span)]) {
    let services = tree
        .map_mut()
        .and_then(|top| top.get_mut("services")?.map_mut());
    for (_, service) in services.into_iter().flat_map(Map::iter_mut) {
        let map = service.node.map_mut();
        let Some(list) = map.and_then(|map| map.get_mut("env_file")) else {
            continue;
        };
        let mut items = Vec::new();
        for item in list.list().unwrap_or_default() {
            if item.get("path").unwrap_or(item).text().map(Path::new) != Some(file) {
                items.push(item.clone());
                continue;
            }
            for (path, span) in replacements {
                let (mut item, path) = (item.clone(), path.to_string_lossy());
                match item.map_mut() {
                    Some(map) => map.set("path", Node::new(&*path, span)),
                    None => item = Node::new(&*path, span),
                }
                items.push(item);
            }
        }
        list.value = items.into();
    }
}

/// Reads the listed files. Later files override earlier ones.
fn read_all(
    list: &Node,
    kind: &FileKind,
    field_path: &FieldPath<'_>,
    outer: &BTreeMap<String, String>,
    reader: &mut Reader<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    let mut visible = outer.clone();
    if !reader.remote_sources.is_empty() {
        // Consent covers using the keys, not reading them.
        visible.retain(|name, _| !name.starts_with("SOPS_"));
    }
    for (index, item) in list.list().unwrap_or_default().iter().enumerate() {
        let field_path = field_path.index(index);
        let path = item.get("path").unwrap_or(item).text().unwrap_or_default();
        let required = item
            .get("required")
            .is_none_or(|node| node.value != Value::Bool(false));
        let grammar = match item.get("format").is_some() {
            true => Grammar::Raw,
            false => Grammar::Compose,
        };
        let path = Path::new(path);
        if reader.files.stat(path) == PathKind::Missing {
            if required {
                let (file, hint) = (path.display(), kind.hint);
                let text = format!("{} {file} not found: {hint}", kind.name);
                return Err(field_path.error(&item.span, text));
            }
            continue;
        }
        let found = reader
            .files
            .read(path)
            .and_then(|text| {
                reader.parse_variables(
                    (path, &item.get("path").unwrap_or(item).span),
                    &text,
                    grammar,
                    &visible,
                )
            })
            .map_err(|error| {
                field_path.wrap_error(&item.span, kind.name, &not_found_as_invalid(error))
            })?;
        for (name, value) in found {
            visible.entry(name.clone()).or_insert_with(|| value.clone());
            variables.insert(name, value);
        }
    }
    Ok(variables)
}

/// Existing entries take precedence.
fn insert_defaults(
    map: &mut Map,
    key: &str,
    found: BTreeMap<String, String>,
    span: &crate::yaml::node::Span,
) {
    if found.is_empty() {
        return;
    }
    map.set_default(key, || Node::new(Map::default(), span));
    if let Some(inner) = map.get_mut(key).and_then(Node::map_mut) {
        for (name, value) in found {
            inner.set_default(&name, || Node::new(value, span));
        }
    }
}
