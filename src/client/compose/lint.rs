//! The `lint` command: static checks of a project's Compose files.
//!
//! It reads the same files as the loader and never contacts a host. A lint warning is not an error: the
//! project loads, and `up` would apply it as written. Each rule is one function under `lint/`. Rules are
//! disabled with `x-orc-lint: {ignore: [rule, …]}` at the top level of a file or in a service.

pub(crate) mod anchors;
pub(crate) mod overrides;
pub(crate) mod ports;
pub(crate) mod services;
pub(crate) mod sources;
pub(crate) mod variables;
pub mod warning;

use std::path::PathBuf;

use orc_base::Result;
use serde_json::{Value as Json, json};

use crate::lint::sources::{RecordingFiles, Sources};
use crate::lint::variables::ProjectEnv;
use crate::lint::warning::{Report, Rule, Warning};
use crate::load::files::{self, Files, LocalFiles};
use crate::load::{LoadOptions, load_from};
use crate::model::Project;
use crate::yaml::node::Node;

/// The extension key that lists ignored rules.
const SETTINGS_KEY: &str = "x-orc-lint";

/// Lints a project. Warnings are sorted by file and line, and deduplicated per rule and location. Returns an
/// error if the project does not load.
pub fn lint(options: &LoadOptions) -> Result<Vec<Warning>> {
    lint_from(options, &LocalFiles)
}

/// Like [`lint`], but reads through `files`.
pub fn lint_from(options: &LoadOptions, files: &dyn Files) -> Result<Vec<Warning>> {
    let recorded = RecordingFiles::new(files);
    let project = load_from(options, &recorded)?.project;
    // Load again without resolving `env_file`, because the checks need the spans of its entries.
    let with_env_files = LoadOptions {
        no_env_resolution: true,
        ..options.clone()
    };
    let tree = load_from(&with_env_files, &recorded)?.project.tree;
    let sources = Sources::new(
        recorded.into_texts(),
        options.stdin.as_deref(),
        &options.working_dir,
    );
    let mut report = Report::default();
    let compose_files = sources.compose_files(&tree, &project.files);
    for (name, text) in &compose_files {
        anchors::check(&mut report, name, text);
    }
    overrides::check_version_key(&mut report, &compose_files);
    let reload = overrides::ReloadOptions {
        files,
        working_dir: &options.working_dir,
        home: options.environment.get("HOME").map(String::as_str),
    };
    overrides::check_repeated_values(&mut report, &project, &reload);
    let project_env = ProjectEnv {
        env_files: env_files(options, &project),
        environment: &options.environment,
    };
    variables::check_shadowed(&mut report, &tree, &project, &sources, &project_env);
    variables::check_plaintext_secrets(&mut report, &tree, &sources);
    ports::check(&mut report, &tree, &project);
    services::check(&mut report, &tree, &project, files);
    let ignored = IgnoredRules::read(&mut report, &tree);
    Ok(finalize(report, &ignored))
}

/// Formats the warnings as a JSON array.
pub fn to_json(warnings: &[Warning]) -> String {
    let items: Vec<Json> = warnings
        .iter()
        .map(|warning| {
            json!({
                "rule": warning.rule.as_str(), "file": warning.file, "line": warning.line,
                "column": warning.column, "path": warning.path, "what": warning.message,
                "why": warning.rule.rationale(), "fix": warning.fix,
            })
        })
        .collect();
    format!("{:#}\n", Json::from(items))
}

/// Drops ignored warnings, sorts the rest and removes duplicates with the same rule, location and message.
fn finalize(report: Report, ignored: &IgnoredRules) -> Vec<Warning> {
    let mut warnings = report.warnings;
    warnings.retain(|warning| !ignored.covers(warning));
    warnings.sort_by(|a, b| {
        let location = |warning: &Warning| (warning.file.clone(), warning.line, warning.column);
        (location(a), a.rule, &a.path, &a.message).cmp(&(location(b), b.rule, &b.path, &b.message))
    });
    warnings.dedup_by(|b, a| {
        (a.rule, &a.file, a.line, a.column, &a.message)
            == (b.rule, &b.file, b.line, b.column, &b.message)
    });
    warnings
}

/// Returns the env files that the loader looks for. Those it did not read are skipped later.
fn env_files(options: &LoadOptions, project: &Project) -> Vec<PathBuf> {
    let named: Vec<PathBuf> = match options.env_files.is_empty() {
        false => options.env_files.clone(),
        true => options
            .environment
            .get("COMPOSE_ENV_FILES")
            .map(|list| {
                list.split(',')
                    .filter(|file| !file.is_empty())
                    .map(PathBuf::from)
            })
            .into_iter()
            .flatten()
            .collect(),
    };
    match named.is_empty() {
        true => vec![project.working_dir.join(".env")],
        false => named
            .iter()
            .map(|file| files::join(&options.working_dir, &file.to_string_lossy()))
            .collect(),
    }
}

/// The rules ignored globally and per service.
struct IgnoredRules {
    global: Vec<Rule>,
    services: Vec<(String, Vec<Rule>)>,
}

impl IgnoredRules {
    fn read(report: &mut Report, tree: &Node) -> Self {
        let global = ignored_rules(report, tree, SETTINGS_KEY);
        let mut per_service = Vec::new();
        for (name, service) in sources::services(tree) {
            let path = format!("services.{name}.{SETTINGS_KEY}");
            let rules = ignored_rules(report, service, &path);
            if !rules.is_empty() {
                per_service.push((name.clone(), rules));
            }
        }
        Self {
            global,
            services: per_service,
        }
    }

    fn covers(&self, warning: &Warning) -> bool {
        let by_service = warning.service.as_ref().is_some_and(|service| {
            let mut all = self.services.iter();
            all.any(|(name, rules)| name == service && rules.contains(&warning.rule))
        });
        by_service || self.global.contains(&warning.rule)
    }
}

/// Returns the rules that `x-orc-lint` in `node` ignores, and reports unknown rule names.
fn ignored_rules(report: &mut Report, node: &Node, path: &str) -> Vec<Rule> {
    let Some(settings) = node.get(SETTINGS_KEY) else {
        return Vec::new();
    };
    let Some(list) = settings.get("ignore").and_then(Node::list) else {
        report.add(
            Rule::UnknownRule,
            &settings.span,
            path,
            "expected a list of rules",
            format!("use `{SETTINGS_KEY}: {{ignore: [rule, …]}}`"),
        );
        return Vec::new();
    };
    let mut rules = Vec::new();
    for (index, item) in list.iter().enumerate() {
        let name = item.scalar().unwrap_or_default();
        match Rule::parse(&name) {
            Some(rule) => rules.push(rule),
            None => {
                let known = || Rule::ALL.map(Rule::as_str).join(", ");
                let fix = match Rule::nearest(&name) {
                    Some(suggestion) => format!("did you mean `{suggestion}`?"),
                    None => format!("use one of {}", known()),
                };
                let path = format!("{path}.ignore[{index}]");
                report.add(
                    Rule::UnknownRule,
                    &item.span,
                    path,
                    format!("unknown rule `{name}`"),
                    fix,
                );
            }
        }
    }
    rules
}
