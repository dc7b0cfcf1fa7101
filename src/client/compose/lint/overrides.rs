//! Lints override files that repeat values from earlier files, and the obsolete `version` key.

use std::path::PathBuf;
use std::sync::Arc;

use crate::lint::warning::{Report, Rule};
use crate::load::context::LoadContext;
use crate::load::files::Files;
use crate::load::reader::Reader;
use crate::model::Project;
use crate::output::render::json;
use crate::yaml;
use crate::yaml::node::{Entry, Map, Node, Span};
use crate::yaml::source::Source;

/// Reports each top-level `version` key. `files` holds pairs of name and text.
pub(crate) fn check_version_key(report: &mut Report, files: &[(&str, &str)]) {
    for (name, text) in files {
        let source = Arc::new(Source::new(*name, *text));
        let documents = yaml::parse(&source, &mut LoadContext::default());
        for document in documents.unwrap_or_default() {
            if let Some(version) = document.map().and_then(|map| map.entry("version")) {
                report.add(
                    Rule::ObsoleteVersion,
                    &version.key,
                    "version",
                    "the attribute is obsolete",
                    "remove the line",
                );
            }
        }
    }
}

/// The settings with which [`check_repeated_values`] reads the project's files again.
pub(crate) struct ReloadOptions<'a> {
    pub(crate) files: &'a dyn Files,
    pub(crate) working_dir: &'a std::path::Path,
    pub(crate) home: Option<&'a str>,
}

/// Compares each file with the earlier ones, in long syntax and without resolving `extends` or `include`.
pub(crate) fn check_repeated_values(
    report: &mut Report,
    project: &Project,
    options: &ReloadOptions<'_>,
) {
    if project.files.len() < 2 {
        return;
    }
    let mut reader = Reader::new(options.files, options.working_dir);
    reader.home = options.home;
    let mut read = |file: &PathBuf| -> Vec<Node> {
        let documents = reader.parse(file).unwrap_or_default();
        documents
            .into_iter()
            .filter_map(|document| {
                let base = &project.working_dir;
                reader
                    .canonicalize(document, base, &project.environment)
                    .ok()
            })
            .collect()
    };
    let mut earlier: Vec<Node> = Vec::new();
    for file in project.files.iter().filter(|file| file.as_os_str() != "-") {
        let documents = read(file);
        for document in &documents {
            for (section, entry) in document.map().into_iter().flat_map(Map::iter) {
                if section == "name" || section.starts_with("x-") {
                    continue;
                }
                for (name, entry) in entry.node.map().into_iter().flat_map(Map::iter) {
                    report.service = (section == "services").then(|| name.clone());
                    compare(report, &earlier, &mut vec![section, name], entry);
                }
            }
        }
        report.service = None;
        earlier.extend(documents);
    }
}

/// Reports the outermost keys under `entry` whose value equals that of an earlier document.
fn compare<'t>(report: &mut Report, earlier: &[Node], path: &mut Vec<&'t str>, entry: &'t Entry) {
    for (key, entry) in entry.node.map().into_iter().flat_map(Map::iter) {
        path.push(key);
        let previous = earlier.iter().rev().find_map(|tree| tree.at(path));
        match previous {
            Some(previous) if has_content(&entry.node) && json(previous) == json(&entry.node) => {
                report_repeated(report, path, &entry.key, previous);
            }
            Some(_) => compare(report, earlier, path, entry),
            None => {}
        }
        path.pop();
    }
}

fn report_repeated(report: &mut Report, path: &[&str], span: &Span, previous: &Node) {
    report.add(
        Rule::RepeatedOverride,
        span,
        path.join("."),
        format!("same value as in {}", previous.span),
        "remove it from this file",
    );
}

fn has_content(node: &Node) -> bool {
    let empty = node.map().is_some_and(Map::is_empty) || node.list().is_some_and(<[_]>::is_empty);
    !(node.is_null() || empty)
}
