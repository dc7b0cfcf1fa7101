//! Golden tests for loading Compose files, in `testdata/config`.
//!
//! Each file holds several cases. A case has a title, command-line options, `compose.yaml`, further files,
//! and the expected output or error of `config`:
//!
//! ```text
//! === title
//! $ TAG=1 -f compose.yaml -f other.yaml
//! services: {a: {image: 'x:${TAG}'}}
//! --- other.yaml
//! services: {a: {command: [y]}}
//! >>>
//! services:
//!   a: …
//! ```
//!
//! Lines with `$` are optional; `--- -` is standard input. Defaults that every project has (the name `demo`,
//! the default network) are omitted from the output unless `--whole` is given. `BLESS=1` regenerates the
//! files; review the diff.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::words;

use super::support::PROJECT_DIR;
use crate::load::files::MemoryFiles;
use crate::load::reader::Reader;
use crate::load::{LoadOptions, load_from};
use crate::output::render::{Format, render};
use crate::spec::root::ROOT;
use crate::spec::{Shape, find};

/// Attributes that are in no schema table, because `short::external` and `short::ulimit` parse them.
const PARSED_OUTSIDE_TABLES: [&str; 3] = [".external.name", ".ulimits.*.soft", ".ulimits.*.hard"];

/// One case of a golden file.
struct Case {
    /// The title, options and files, verbatim.
    head: String,
    title: String,
    options: LoadOptions,
    format: Format,
    show_defaults: bool,
    files: BTreeMap<PathBuf, String>,
    expected: String,
}

impl Case {
    fn parse(text: &str) -> Self {
        let (head, expected) = text.split_once("\n>>>").expect("case has no >>> separator");
        let (title, rest) = head.split_once('\n').expect("case has no title line");
        let mut case = Self {
            head: head.to_owned(),
            title: title.to_owned(),
            options: LoadOptions {
                working_dir: PROJECT_DIR.into(),
                ..LoadOptions::default()
            },
            format: Format::Yaml,
            show_defaults: false,
            files: BTreeMap::new(),
            expected: expected.trim_start().to_owned(),
        };
        let mut name = "compose.yaml".to_owned();
        let mut file = String::new();
        for line in rest.lines() {
            if let (Some(words), true) = (line.strip_prefix("$ "), case.files.is_empty()) {
                case.read_options(words);
            } else if let Some(next) = line.strip_prefix("--- ") {
                case.add_file(&name, std::mem::take(&mut file));
                next.clone_into(&mut name);
            } else {
                file.push_str(line);
                file.push('\n');
            }
        }
        case.add_file(&name, file);
        case
    }

    /// Adds a file unless `text` is empty. The text `(empty)` stands for an empty file.
    fn add_file(&mut self, name: &str, text: String) {
        match (name, text.as_str()) {
            (_, "") => {}
            ("-", _) => self.options.stdin = Some(text),
            (name, "(empty)\n") => {
                self.files
                    .insert(Path::new(PROJECT_DIR).join(name), String::new());
            }
            (name, _) => {
                self.files.insert(Path::new(PROJECT_DIR).join(name), text);
            }
        }
    }

    fn read_options(&mut self, line: &str) {
        let options = &mut self.options;
        let mut words = words::split(line)
            .expect("split the options line")
            .into_iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().expect("option is missing its value");
            match word.as_str() {
                "-f" => options.files.push(value().into()),
                "-p" => options.project_name = Some(value()),
                "--profile" => options.active_profiles.push(value()),
                "--env-file" => options.env_files.push(value().into()),
                "--project-directory" => options.project_directory = Some(value().into()),
                "--cd" => options.working_dir = Path::new(PROJECT_DIR).join(value()),
                "--no-interpolate" => options.no_interpolate = true,
                "--no-normalize" => options.no_normalize = true,
                "--no-consistency" => options.no_consistency = true,
                "--no-path-resolution" => options.no_path_resolution = true,
                "--no-env-resolution" => options.no_env_resolution = true,
                "--json" => self.format = Format::Json,
                "--whole" => self.show_defaults = true,
                option if option.starts_with('-') => panic!("unknown option {option}"),
                word => match word.split_once('=') {
                    Some((name, value)) => {
                        options.environment.insert(name.into(), value.into());
                    }
                    None => options.services.push(word.into()),
                },
            }
        }
    }

    fn result(&self) -> String {
        let files = MemoryFiles(self.files.clone());
        match load_from(&self.options, &files) {
            Ok(loaded) => {
                let warnings = loaded.warnings.iter();
                let mut text: String = warnings.map(|line| format!("warning: {line}\n")).collect();
                let services = &self.options.services;
                let tree = render(&loaded.project, self.format, services, true);
                let tree = tree.expect("render the loaded project");
                text.push_str(&match self.show_defaults {
                    true => tree,
                    false => without_defaults(&tree),
                });
                text
            }
            Err(error) => format!("{error}\n"),
        }
    }

    fn is_rejected(&self) -> bool {
        load_from(&self.options, &MemoryFiles(self.files.clone())).is_err()
    }
}

/// Removes the defaults that every project has.
fn without_defaults(tree: &str) -> String {
    let mut text = format!("\n{tree}");
    let mut remove = |pattern: &str, child_indent: &str| {
        let mut from = 0;
        while let Some(at) = text[from..].find(pattern).map(|at| from + at) {
            let end = at + pattern.len() - 1;
            match text[end + 1..].starts_with(child_indent) {
                true => from = end,
                false => text.replace_range(at..end, ""),
            }
        }
    };
    remove("\nname: demo\n", "  ");
    remove("\n    networks:\n      default: null\n", "      ");
    remove("\nnetworks:\n  default:\n    name: demo_default\n", "  ");
    text.split_off(1)
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/config")
}

#[expect(
    clippy::disallowed_methods,
    reason = "the test reads golden files from the repository"
)]
fn golden_files() -> Vec<(PathBuf, Vec<Case>)> {
    let entries = std::fs::read_dir(directory()).expect("list the golden files");
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.expect("read the directory entry").path())
        .collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    let cases = |path: &PathBuf| -> Vec<Case> {
        let text = std::fs::read_to_string(path).expect("read the golden file");
        let text = text.strip_prefix("=== ").unwrap_or_else(|| {
            panic!("{} does not begin with a case", path.display());
        });
        text.split("\n=== ").map(Case::parse).collect()
    };
    paths
        .into_iter()
        .map(|path| {
            let cases = cases(&path);
            (path, cases)
        })
        .collect()
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test reads golden files from the repository"
)]
fn output_matches_golden_files() {
    let bless = std::env::var_os("BLESS").is_some();
    let mut mismatches = Vec::new();
    for (path, cases) in golden_files() {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut blessed = Vec::new();
        for case in &cases {
            let found = case.result();
            if found.trim_end() != case.expected.trim_end() {
                mismatches.push(format!(
                    "{name}: {}\n--- wanted\n{}\n--- got\n{found}",
                    case.title, case.expected
                ));
            }
            if name.starts_with("mistakes") != case.is_rejected() {
                mismatches.push(format!("{name}: {}: is refused, or is not", case.title));
            }
            blessed.push(format!("=== {}\n>>>\n{found}", case.head));
        }
        if bless {
            std::fs::write(&path, blessed.join("\n")).expect("write a golden file");
        }
    }
    assert!(bless || mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn every_error_has_position_and_excerpt() {
    let mut count = 0;
    for (path, cases) in golden_files() {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        for case in cases.iter().filter(|_| name.starts_with("mistakes")) {
            count += 1;
            let found = case.result();
            let without_position = case.title.ends_with("(no place)");
            let first = found.lines().next().unwrap_or_default();
            let has_position = first.split(": ").any(|part| {
                let mut parts = part.rsplitn(3, ':');
                let mut number = || parts.next().is_some_and(|part| part.parse::<u32>().is_ok());
                number() && number()
            });
            let has_excerpt = found.contains("\n     | ") && found.contains('^');
            assert_eq!(
                has_position && has_excerpt,
                !without_position,
                "{}:\n{found}",
                case.title
            );
        }
    }
    assert!(count >= 60, "only {count} error cases found");
}

#[test]
fn every_attribute_has_a_golden_case() {
    let mut all = BTreeSet::new();
    collect_schema_paths(&ROOT, "", &mut all);
    assert!(all.len() > 330, "only {} attributes found", all.len());
    let mut seen = BTreeSet::new();
    for (path, cases) in golden_files() {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        for case in cases.iter().filter(|_| !name.starts_with("mistakes")) {
            collect_case_attributes(case, &mut seen);
        }
    }
    let missing: Vec<_> = all.difference(&seen).collect();
    assert!(missing.is_empty(), "no golden case has {missing:#?}");
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test reads the list from the repository"
)]
fn every_attribute_of_the_schema_is_known() {
    let mut known = BTreeSet::new();
    collect_schema_paths(&ROOT, "", &mut known);
    let list = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/schema.txt");
    let list = std::fs::read_to_string(list).expect("read the list of schema attributes");
    let missing: Vec<&str> = list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .filter(|path| {
            !known.contains(*path) && !PARSED_OUTSIDE_TABLES.iter().any(|end| path.ends_with(end))
        })
        .collect();
    assert!(missing.is_empty(), "not in the tables: {missing:#?}");
}

/// Collects every attribute in the schema tables, as `services.*.ports[].target`.
fn collect_schema_paths(shape: &'static Shape, path: &str, out: &mut BTreeSet<String>) {
    match shape {
        Shape::Object(fields) => {
            for field in *fields {
                let path = child_path(path, field.key);
                collect_schema_paths(&field.shape, &path, out);
                out.insert(path);
            }
        }
        Shape::Dict(shape) | Shape::Named(shape) => {
            collect_schema_paths(shape, &child_path(path, "*"), out);
        }
        Shape::List(shape) | Shape::Expand(_, shape) => {
            collect_schema_paths(shape, &format!("{path}[]"), out);
        }
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            collect_schema_paths(shape, path, out);
        }
        _ => {}
    }
}

fn child_path(path: &str, key: &str) -> String {
    match path {
        "" => key.to_owned(),
        path => format!("{path}.{key}"),
    }
}

/// Collects the attributes that the files of a case use, after expanding short syntax.
fn collect_case_attributes(case: &Case, seen: &mut BTreeSet<String>) {
    let files = MemoryFiles(case.files.clone());
    let mut reader = Reader::new(&files, Path::new(PROJECT_DIR));
    for path in case.files.keys() {
        for document in reader.parse(path).unwrap_or_default() {
            // `version` is dropped while the document is canonicalized.
            seen.extend(document.get("version").map(|_| "version".to_owned()));
            let variables = &case.options.environment;
            if let Ok(document) = reader.canonicalize(document, Path::new(PROJECT_DIR), variables) {
                collect_node_attributes(&document, &ROOT, "", seen);
            }
        }
    }
}

fn collect_node_attributes(
    node: &crate::yaml::node::Node,
    shape: &'static Shape,
    path: &str,
    seen: &mut BTreeSet<String>,
) {
    match shape {
        Shape::Object(fields) => {
            for (key, entry) in node
                .map()
                .into_iter()
                .flat_map(crate::yaml::node::Map::iter)
            {
                if let Some(field) = find(fields, key) {
                    let path = child_path(path, key);
                    collect_node_attributes(&entry.node, &field.shape, &path, seen);
                    seen.insert(path);
                }
            }
        }
        Shape::Dict(shape) | Shape::Named(shape) => {
            for (_, entry) in node
                .map()
                .into_iter()
                .flat_map(crate::yaml::node::Map::iter)
            {
                collect_node_attributes(&entry.node, shape, &child_path(path, "*"), seen);
            }
        }
        Shape::List(shape) | Shape::Expand(_, shape) => {
            for item in node.list().unwrap_or_default() {
                collect_node_attributes(item, shape, &format!("{path}[]"), seen);
            }
        }
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            collect_node_attributes(node, shape, path, seen);
        }
        _ => {}
    }
}
