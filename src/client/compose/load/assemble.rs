//! Merges a project's files into one tree. Each file is converted to long syntax and has `extends` and
//! `include` resolved; later files override earlier ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Kind, Result};

use crate::load::diagnostics::Diagnostics;
use crate::load::extends;
use crate::load::extensions::ENVIRONMENTS;
use crate::load::files::PathKind;
use crate::load::merge::{finalize, merge};
use crate::load::reader::{Reader, is_reset_or_invalid, not_found_as_invalid};
use crate::model::protection::BACKUP;
use crate::spec::root::ROOT;
use crate::yaml::node::{FieldPath, Map, Node, Span, Value};

const MAX_INCLUDE_DEPTH: usize = 50;

/// The top-level sections that `include` imports and checks for conflicts.
const RESOURCES: [&str; 6] = [
    "services", "networks", "volumes", "secrets", "configs", "models",
];

/// Files that are loaded together: those of the project, or of one `include` entry.
pub(crate) struct FileSet<'a> {
    pub(crate) files: &'a [PathBuf],
    /// Base directory for relative paths.
    pub(crate) base: &'a Path,
    pub(crate) variables: &'a BTreeMap<String, String>,
}

/// Returns the merged tree of a project's files, with `!reset` applied.
pub(crate) fn assemble(
    reader: &mut Reader<'_>,
    file_set: &FileSet<'_>,
    parsed: Vec<Vec<Node>>,
) -> Result<Node> {
    let mut tree = finalize(
        merge_files(reader, file_set, parsed, &mut Vec::new())?,
        &ROOT,
    );
    services_mut(&mut tree).for_each(apply_service_defaults);
    if let Some(span) = reader.context.included_backup.take()
        && !reader.context.was_deployed
        && tree.get(BACKUP).is_none()
    {
        let text = format!("misplaced key `{BACKUP}`: it belongs in the including file");
        let errors = &mut reader.context.diagnostics;
        errors.report(&FieldPath::ROOT, &span, text)?;
    }
    Ok(tree)
}

/// `parsed` holds the documents of each file, in order.
fn merge_files(
    reader: &mut Reader<'_>,
    file_set: &FileSet<'_>,
    parsed: Vec<Vec<Node>>,
    include_stack: &mut Vec<PathBuf>,
) -> Result<Node> {
    let mut tree = Node::new(Map::default(), &Span::default());
    for (file, documents) in file_set.files.iter().zip(parsed) {
        for document in documents {
            let document = reader.canonicalize(document, file_set.base, file_set.variables)?;
            let document =
                extends::apply(reader, document, file, file_set.base, file_set.variables)?;
            include_stack.push(file.clone());
            let document = apply_includes(reader, document, file_set, include_stack)?;
            include_stack.pop();
            tree = merge(tree, document, &ROOT);
        }
    }
    if !reader.keep_unset {
        resolve_environment(&mut tree, file_set.variables);
    }
    set_default_build_contexts(&mut tree, file_set.base);
    Ok(tree)
}

/// Merges a document on top of everything it includes.
fn apply_includes(
    reader: &mut Reader<'_>,
    mut document: Node,
    file_set: &FileSet<'_>,
    include_stack: &mut Vec<PathBuf>,
) -> Result<Node> {
    let Some(entry) = document.map_mut().and_then(|map| map.remove("include")) else {
        return Ok(document);
    };
    if is_reset_or_invalid(&entry.node) {
        return Ok(document);
    }
    let mut imported = Node::new(Map::default(), &Span::default());
    let field_path = FieldPath::ROOT.key("include");
    let items = entry.node.list().unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        let already_reported = reader.context.diagnostics.count() > 0 && item.get("path").is_none();
        if is_reset_or_invalid(item) || already_reported {
            continue;
        }
        let field_path = field_path.index(index);
        let depth = include_stack.len();
        match load_include(reader, item, file_set, include_stack, &field_path) {
            Ok(tree) => {
                if let Some(node) = tree.get(BACKUP) {
                    reader.context.included_backup = Some(node.span.clone());
                }
                for key in [BACKUP, ENVIRONMENTS] {
                    let Some(node) = tree.get(key) else { continue };
                    reader.warnings.insert(FieldPath::ROOT.message(
                        &node.span,
                        format!("`{key}` is ignored in an included file"),
                    ));
                }
                import_resources(&mut imported, tree, &mut reader.context.diagnostics)?;
            }
            Err(error) => {
                include_stack.truncate(depth);
                reader.context.is_incomplete = true;
                reader.context.diagnostics.add(&item.span, error)?;
            }
        }
    }
    Ok(merge(finalize(imported, &ROOT), document, &ROOT))
}

/// Loads one `include` entry, with its own project directory and variables.
fn load_include(
    reader: &mut Reader<'_>,
    item: &Node,
    file_set: &FileSet<'_>,
    include_stack: &mut Vec<PathBuf>,
    field_path: &FieldPath<'_>,
) -> Result<Node> {
    let texts = |key: &str| -> Vec<String> {
        let items = item.get(key).and_then(Node::list).unwrap_or_default();
        items.iter().filter_map(Node::scalar).collect()
    };
    let files = texts("path")
        .iter()
        .map(|path| reader.locate(file_set.base, path, &item.span))
        .collect::<Result<Vec<_>>>()
        .map_err(|error| include_error(error, item, "include", field_path))?;
    let Some(first) = files.first() else {
        return Err(field_path.error(&item.span, "missing property 'path'"));
    };
    if let Some(file) = files.iter().find(|file| include_stack.contains(file)) {
        let chain: Vec<_> = include_stack
            .iter()
            .chain([file])
            .map(|file| reader.display(file))
            .collect();
        return Err(field_path.error(
            &item.span,
            format!("include cycle detected: {}", chain.join(" includes ")),
        ));
    }
    if include_stack.len() > MAX_INCLUDE_DEPTH {
        let text = format!("includes are nested more than {MAX_INCLUDE_DEPTH} levels deep");
        return Err(field_path
            .error(&item.span, text)
            .with_kind(Kind::Exhausted));
    }
    let directory = match item.get("project_directory").and_then(Node::text) {
        Some(directory) => reader
            .resolve_path(file_set.base, directory, &item.span)
            .map_err(|error| include_error(error, item, "project_directory", field_path))?,
        None => first.parent().unwrap_or(Path::new("/")).to_path_buf(),
    };
    let env_files = texts("env_file");
    let variables = included_variables(reader, file_set, &directory, &env_files, &item.span)
        .map_err(|error| include_error(error, item, "env_file", field_path))?;
    let inner = FileSet {
        files: &files,
        base: &directory,
        variables: &variables,
    };
    let parsed = files
        .iter()
        .map(|file| reader.parse(file))
        .collect::<Result<Vec<_>>>()
        .map_err(|error| include_error(error, item, "include", field_path))?;
    let tree = merge_files(reader, &inner, parsed, include_stack)?;
    for section in ["secrets", "configs"] {
        for (key, entry) in tree
            .get(section)
            .and_then(Node::map)
            .into_iter()
            .flat_map(Map::iter)
        {
            let name = entry.node.get("environment").and_then(Node::text);
            if let Some((name, value)) = name.and_then(|name| variables.get_key_value(name)) {
                let slot = reader
                    .included_values
                    .entry((section, key.clone(), name.clone()));
                slot.or_insert_with(|| value.clone());
            }
        }
    }
    Ok(tree)
}

/// Adds the location of the `include` entry to an error from the included file.
fn include_error(error: Error, item: &Node, key: &str, field_path: &FieldPath<'_>) -> Error {
    match error.kind() {
        Kind::Exhausted => error,
        _ => field_path.wrap_error(&item.span, key, &not_found_as_invalid(error)),
    }
}

/// Returns the variables of an included file. Those of the including file take precedence over its own
/// `.env`.
fn included_variables(
    reader: &mut Reader<'_>,
    file_set: &FileSet<'_>,
    directory: &Path,
    env_files: &[String],
    referenced_at: &Span,
) -> Result<BTreeMap<String, String>> {
    let files: Vec<PathBuf> = match env_files {
        [] => {
            let default = directory.join(".env");
            match reader.files.stat(&default) {
                PathKind::File => vec![default],
                _ => Vec::new(),
            }
        }
        names => names
            .iter()
            .filter(|name| *name != "/dev/null")
            .map(|name| reader.resolve_path(file_set.base, name, referenced_at))
            .collect::<Result<_>>()?,
    };
    let mut variables = file_set.variables.clone();
    let mut from_files = BTreeMap::new();
    for file in files {
        let mut visible = from_files.clone();
        visible.extend(file_set.variables.clone());
        let found = reader.read_env_file(&file, referenced_at, &visible)?;
        from_files.extend(found);
    }
    for (name, value) in from_files {
        variables.entry(name).or_insert(value);
    }
    Ok(variables)
}

/// Adds the resources of one included tree to `imported`, and reports conflicting definitions.
fn import_resources(imported: &mut Node, tree: Node, diagnostics: &mut Diagnostics) -> Result<()> {
    let Value::Map(tree) = finalize(tree, &ROOT).value else {
        return Ok(());
    };
    let Some(imported) = imported.map_mut() else {
        return Ok(());
    };
    for (section, entry) in tree {
        if !RESOURCES.contains(&section.as_str()) {
            continue;
        }
        let span = entry.node.span.clone();
        imported.set_default(&section, || Node::new(Map::default(), &span));
        let Some(target) = imported.get_mut(&section).and_then(Node::map_mut) else {
            continue;
        };
        let Value::Map(resources) = entry.node.value else {
            continue;
        };
        for (name, entry) in resources {
            match target.get(&name) {
                Some(other) if !same_value(other, &entry.node) => {
                    let section = FieldPath::ROOT.key(&section);
                    let text = format!("conflicts with imported resource at {}", other.span);
                    diagnostics.report(&section.key(&name), &entry.key, text)?;
                }
                Some(_) => {}
                None => {
                    target.put(name, entry);
                }
            }
        }
    }
    Ok(())
}

/// Compares two values, ignoring their spans.
fn same_value(a: &Node, b: &Node) -> bool {
    match (&a.value, &b.value) {
        (Value::List(a), Value::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_value(a, b))
        }
        (Value::Map(a), Value::Map(b)) => {
            a.keys().eq(b.keys())
                && a.iter()
                    .zip(b.iter())
                    .all(|((_, a), (_, b))| same_value(&a.node, &b.node))
        }
        (a, b) => a == b,
    }
}

fn services_mut(tree: &mut Node) -> impl Iterator<Item = &mut Map> {
    tree.map_mut()
        .and_then(|map| map.get_mut("services")?.map_mut())
        .into_iter()
        .flat_map(Map::iter_mut)
        .filter_map(|(_, entry)| entry.node.map_mut())
}

/// Fills in `environment` entries that have no value from the file set's variables.
fn resolve_environment(tree: &mut Node, variables: &BTreeMap<String, String>) {
    for service in services_mut(tree) {
        let environment = service.get_mut("environment").and_then(Node::map_mut);
        for (name, entry) in environment.into_iter().flat_map(Map::iter_mut) {
            if let (Value::Null, false) = (&entry.node.value, is_reset_or_invalid(&entry.node))
                && let Some(value) = variables.get(name)
            {
                entry.node.value = value.as_str().into();
            }
        }
    }
}

/// The build context defaults to the base directory of the file set.
fn set_default_build_contexts(tree: &mut Node, base: &Path) {
    for service in services_mut(tree) {
        if let Some(build) = service
            .get_mut("build")
            .filter(|build| !is_reset_or_invalid(build))
        {
            let span = build.span.clone();
            if let Some(build) = build.map_mut() {
                build.set_default("context", || {
                    Node::new(base.to_string_lossy().as_ref(), &span)
                });
            }
        }
    }
}

/// Drops empty `dns` entries and sets default secret targets, as Compose does even without normalizing.
fn apply_service_defaults(service: &mut Map) {
    if let Some(Value::List(servers)) = service.get_mut("dns").map(|node| &mut node.value) {
        servers.retain(|server| server.text() != Some(""));
    }
    if let Some(Value::List(secrets)) = service.get_mut("secrets").map(|node| &mut node.value) {
        for secret in secrets.iter_mut().filter_map(Node::map_mut) {
            if let Some(source) = secret.get("source").and_then(Node::scalar) {
                let target = format!("/run/secrets/{source}");
                secret.set_default("target", || Node::new(target, &Span::default()));
            }
        }
    }
}
