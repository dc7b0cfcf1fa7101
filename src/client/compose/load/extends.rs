//! Resolves `extends`: merges a service on top of a base service from the same or another file.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use orc_base::{Error, Kind, Result, spelling};

use crate::load::merge::merge;
use crate::load::reader::{Reader, is_reset_or_invalid, not_found_as_invalid};
use crate::spec::root::ROOT;
use crate::spec::service::SERVICE;
use crate::yaml::node::{Entry, FieldPath, Map, Node, Span};

/// Maximum length of an `extends` chain.
const MAX_CHAIN_LENGTH: usize = 100;

/// A file in which services are looked up.
struct ExtendedFile<'a> {
    /// Used to detect cycles.
    file: &'a Path,
    /// Base directory for the file's relative paths.
    base: &'a Path,
    document: &'a Node,
}

/// Resolves `extends` for every service in `document`.
///
/// # Errors
///
/// If loading must stop. An error in a single service is recorded as a diagnostic instead.
pub(crate) fn apply(
    reader: &mut Reader<'_>,
    mut document: Node,
    file: &Path,
    base: &Path,
    variables: &BTreeMap<String, String>,
) -> Result<Node> {
    let uses_extends = |service: &Node| service.get("extends").is_some();
    let names: Vec<(String, Span)> = match document.get("services").and_then(Node::map) {
        Some(services) => services
            .iter()
            .filter(|(_, entry)| uses_extends(&entry.node))
            .map(|(name, entry)| (name.clone(), entry.key.clone()))
            .collect(),
        None => return Ok(document),
    };
    let mut extended = Vec::with_capacity(names.len());
    let mut resolver = Resolver {
        reader,
        variables,
        documents: HashMap::new(),
        chain: Vec::new(),
    };
    // Services on a chain that already failed. The error is reported only once.
    let mut reported = BTreeSet::new();
    for (name, span) in names {
        if reported.contains(&name) {
            continue;
        }
        let source = ExtendedFile {
            file,
            base,
            document: &document,
        };
        match resolver.resolve_service(&source, &name) {
            Ok(service) => extended.push((name, service)),
            Err(error) => {
                let chain = resolver.chain.drain(..);
                reported.extend(chain.filter(|(at, _)| at == file).map(|(_, name)| name));
                resolver.reader.context.is_incomplete = true;
                resolver.reader.context.diagnostics.add(&span, error)?;
            }
        }
    }
    if let Some(services) = document
        .map_mut()
        .and_then(|map| map.get_mut("services")?.map_mut())
    {
        for (name, service) in extended {
            if let Some(node) = services.get_mut(&name) {
                *node = service;
            }
        }
    }
    Ok(document)
}

/// Follows `extends` chains.
struct Resolver<'a, 'r> {
    reader: &'a mut Reader<'r>,
    variables: &'a BTreeMap<String, String>,
    /// Cache of other files in long syntax, since many services often extend from the same file.
    documents: HashMap<PathBuf, Rc<Node>>,
    /// The file and name of each service on the current chain, outermost first.
    chain: Vec<(PathBuf, String)>,
}

impl Resolver<'_, '_> {
    /// Returns a service merged on top of its base.
    fn resolve_service(&mut self, source: &ExtendedFile<'_>, name: &str) -> Result<Node> {
        let services = FieldPath::ROOT.key("services");
        let field_path = services.key(name);
        let Some(node) = source.document.at(&["services", name]) else {
            return Err(self.not_found(source, name));
        };
        let counted = self.reader.context.budget.add_tree(node);
        counted.map_err(|error| {
            field_path
                .error(&node.span, error)
                .with_kind(Kind::Exhausted)
        })?;
        let mut node = node.clone();
        let Some(extends) = node.map_mut().and_then(|map| map.remove("extends")) else {
            return Ok(node);
        };
        if is_reset_or_invalid(&extends.node) {
            return Ok(node);
        }
        self.enter(source, name, &extends, &field_path)?;
        let base = self
            .resolve_base(source, &extends, &field_path)
            .map_err(|error| match error.kind() {
                Kind::Exhausted => error,
                _ => field_path.wrap_error(&extends.key, "extends", &not_found_as_invalid(error)),
            })?;
        self.chain.pop();
        Ok(merge(base, node, &SERVICE))
    }

    /// Pushes a service onto the chain. Fails on a cycle or if the chain is too long.
    fn enter(
        &mut self,
        source: &ExtendedFile<'_>,
        name: &str,
        extends: &Entry,
        field_path: &FieldPath<'_>,
    ) -> Result<()> {
        let link = (source.file.to_path_buf(), name.to_owned());
        if self.chain.contains(&link) {
            let names: Vec<_> = self.chain.iter().map(|(_, name)| name.as_str()).collect();
            let names = names.join(" -> ");
            let text = format!("circular reference in extends: {names} -> {name}");
            return Err(field_path.error(&extends.key, text));
        }
        if self.chain.len() == MAX_CHAIN_LENGTH {
            let text = format!("extends chain is longer than {MAX_CHAIN_LENGTH} services");
            let error = field_path.error(&extends.key, text);
            return Err(error.with_kind(Kind::Exhausted));
        }
        self.chain.push(link);
        Ok(())
    }

    /// Returns the fully resolved service that `extends` refers to.
    fn resolve_base(
        &mut self,
        source: &ExtendedFile<'_>,
        extends: &Entry,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        let text = |key: &str| extends.node.get(key).and_then(Node::text);
        let Some(name) = text("service") else {
            return Err(field_path.error(&extends.node.span, "extends.service is required"));
        };
        let Some(file) = text("file") else {
            return self.resolve_service(source, name);
        };
        let file = self.reader.locate(source.base, file, &extends.node.span)?;
        let document = self.load_document(&file)?;
        let source = ExtendedFile {
            base: file.parent().unwrap_or(Path::new("/")),
            file: &file,
            document: &document,
        };
        self.resolve_service(&source, name)
    }

    /// Loads another file in long syntax. Its relative paths are resolved against its own directory.
    fn load_document(&mut self, file: &Path) -> Result<Rc<Node>> {
        if let Some(document) = self.documents.get(file) {
            return Ok(Rc::clone(document));
        }
        let base = file.parent().unwrap_or(Path::new("/"));
        let mut document = Node::new(Map::default(), &Span::default());
        for part in self.reader.parse(file)? {
            let part = self.reader.canonicalize(part, base, self.variables)?;
            document = merge(document, part, &ROOT);
        }
        let document = Rc::new(document);
        self.documents
            .insert(file.to_path_buf(), Rc::clone(&document));
        Ok(document)
    }

    fn not_found(&self, source: &ExtendedFile<'_>, name: &str) -> Error {
        let services = source.document.get("services").and_then(Node::map);
        let known = services.into_iter().flat_map(Map::keys);
        let hint = match spelling::nearest(name, known.map(String::as_str)) {
            Some(suggestion) => format!(": did you mean `{suggestion}`?"),
            None => String::new(),
        };
        let file = self.reader.display(source.file);
        Error::invalid(format!("service \"{name}\" not found in {file}{hint}"))
    }
}
