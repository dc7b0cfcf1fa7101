//! Lints variables that are set twice, and plaintext secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::lint::sources::{Sources, services, variable_lines};
use crate::lint::warning::{Report, Rule};
use crate::load::budget::Budget;
use crate::load::dotenv::{self, Grammar};
use crate::model::Project;
use crate::yaml::node::{FieldPath, Map, Node, Span};
use crate::yaml::source::Source;

type Variables = BTreeMap<String, String>;

/// The project-level env files and the process environment.
pub(crate) struct ProjectEnv<'a> {
    pub(crate) env_files: Vec<PathBuf>,
    pub(crate) environment: &'a Variables,
}

/// Reports variables that are set in two places.
pub(crate) fn check_shadowed(
    report: &mut Report,
    tree: &Node,
    project: &Project,
    sources: &Sources,
    project_env: &ProjectEnv<'_>,
) {
    let mut project_variables: BTreeMap<String, (String, String, u32)> = BTreeMap::new();
    for path in &project_env.env_files {
        let file = sources.display(path);
        let Some(text) = sources.text(&file) else {
            continue;
        };
        let variables = parse_env_file(text, Grammar::Compose, project_env.environment);
        let lines = variable_lines(text);
        for (name, value) in variables {
            let line = lines.get(name.as_str()).copied().unwrap_or(1);
            if project_env
                .environment
                .get(&name)
                .is_some_and(|shell_value| *shell_value != value)
            {
                report.add(
                    Rule::ShadowedVariable,
                    &line_span(&file, line),
                    &name,
                    "overridden by a different value in the shell",
                    format!("unset {name} in the shell, or remove the line"),
                );
            }
            project_variables.insert(name, (value, file.clone(), line));
        }
    }
    let section = FieldPath::ROOT.key("services");
    for (name, service) in services(tree) {
        report.service = Some(name.clone());
        let field_path = section.key(name);
        let from_files = check_env_files(report, service, &field_path, project, sources);
        let field_path = field_path.key("environment");
        let environment = service.get("environment").and_then(Node::map);
        for (name, entry) in environment.into_iter().flat_map(Map::iter) {
            let Some(value) = entry.node.text() else {
                continue;
            };
            if let Some((file, line)) = from_files.get(name) {
                report.add(
                    Rule::ShadowedVariable,
                    &entry.key,
                    field_path.key(name),
                    format!("also set in {file}:{line}; `environment` takes precedence"),
                    "remove one of the two definitions",
                );
            } else if let Some((other, file, line)) = project_variables.get(name)
                && other != value
                && sources.is_literal(&entry.node.span, name, value)
            {
                report.add(
                    Rule::ShadowedVariable,
                    &entry.key,
                    field_path.key(name),
                    format!("{file}:{line} sets a different value, which only applies here through `${{{name}}}`"),
                    format!("use `{name}: ${{{name}}}`, or remove one of the two definitions"),
                );
            }
        }
    }
    report.service = None;
}

/// Returns the file and line of each variable that a service's `env_file`s set, and reports those set in two
/// files.
fn check_env_files(
    report: &mut Report,
    service: &Node,
    field_path: &FieldPath<'_>,
    project: &Project,
    sources: &Sources,
) -> BTreeMap<String, (String, u32)> {
    let mut all: BTreeMap<String, (String, u32)> = BTreeMap::new();
    let field_path = field_path.key("env_file");
    let items = service.get("env_file").and_then(Node::list);
    for (index, item) in items.unwrap_or_default().iter().enumerate() {
        let path = item.get("path").and_then(Node::text).unwrap_or_default();
        let file = sources.display(Path::new(path));
        let Some(text) = sources.text(&file) else {
            continue;
        };
        let grammar = match item.get("format").is_some() {
            true => Grammar::Raw,
            false => Grammar::Compose,
        };
        let variables = parse_env_file(text, grammar, &project.environment);
        let lines = variable_lines(text);
        for name in variables.into_keys() {
            let line = lines.get(name.as_str()).copied().unwrap_or(1);
            let location = (file.clone(), line);
            if let Some((other, other_line)) = all.insert(name.clone(), location)
                && other != file
            {
                report.add(
                    Rule::ShadowedVariable,
                    &line_span(&file, line),
                    format!("{}: {name}", field_path.index(index)),
                    format!("also set in {other}:{other_line}; the later file takes precedence"),
                    "remove one of the two definitions",
                );
            }
        }
    }
    all
}

/// Ignores syntax errors, because the loader has already parsed the file.
fn parse_env_file(text: &str, grammar: Grammar, outer: &Variables) -> Variables {
    let source = Source::new("", text);
    let mut variables =
        dotenv::parse(&source, grammar, outer, &mut Budget::default()).unwrap_or_default();
    // Every encrypted file has this metadata.
    variables.retain(|name, _| !name.starts_with("sops_"));
    variables
}

fn line_span(file: &str, line: u32) -> Span {
    Span {
        file: Some(Arc::new(Source::new(file, ""))),
        line,
        column: 1,
    }
}

/// Reports secrets written literally in a Compose file. The values are never printed.
pub(crate) fn check_plaintext_secrets(report: &mut Report, tree: &Node, sources: &Sources) {
    let section = FieldPath::ROOT.key("services");
    for (name, service) in services(tree) {
        report.service = Some(name.clone());
        let field_path = section.key(name);
        let build = field_path.key("build");
        for (pairs, field_path, fix) in [
            (
                service.get("environment"),
                field_path.key("environment"),
                "use a secret (`secrets:`, read from /run/secrets), or `${…}` with a file that is not committed",
            ),
            (
                service.at(&["build", "args"]),
                build.key("args"),
                "use a build secret (`build.secrets`, `RUN --mount=type=secret`): build arguments persist in the image",
            ),
        ] {
            for (key, entry) in pairs.and_then(Node::map).into_iter().flat_map(Map::iter) {
                let value = entry.node.text().unwrap_or_default();
                let message = match () {
                    () if is_secret_name(key) && is_secret_value(value) => {
                        "plaintext secret in the file"
                    }
                    () if has_password(value) => "URL with a plaintext password in the file",
                    () => continue,
                };
                if sources.is_literal(&entry.node.span, key, value) {
                    report.add(
                        Rule::PlaintextSecret,
                        &entry.key,
                        field_path.key(key),
                        message,
                        fix,
                    );
                }
            }
        }
    }
    report.service = None;
}

/// Whether the last words of a variable name suggest a secret.
fn is_secret_name(name: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    let words: Vec<&str> = upper.split(['_', '-', '.']).collect();
    match words[..] {
        [
            ..,
            "API" | "ACCESS" | "SECRET" | "PRIVATE" | "ENCRYPTION" | "SIGNING",
            "KEY",
        ] => true,
        [_, .., "PASS" | "PWD"] => true,
        [.., last] => {
            matches!(
                last,
                "SECRET" | "TOKEN" | "APIKEY" | "CREDENTIALS" | "PASSPHRASE"
            ) || last.ends_with("PASSWORD")
                || last.ends_with("PASSWD")
        }
        [] => false,
    }
}

/// Whether a value could be a secret: it is not empty, a boolean or an absolute path.
fn is_secret_value(value: &str) -> bool {
    let word = value.to_ascii_lowercase();
    let is_boolean = matches!(
        word.as_str(),
        "" | "yes" | "no" | "true" | "false" | "on" | "off" | "0" | "1"
    );
    !is_boolean && !value.starts_with('/')
}

/// Matches `scheme://user:password@host`.
fn has_password(value: &str) -> bool {
    let Some((scheme, rest)) = value.split_once("://") else {
        return false;
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let user = authority.rsplit_once('@').map(|(user, _)| user);
    let password = user.and_then(|user| user.split_once(':'));
    !scheme.contains(char::is_whitespace)
        && password.is_some_and(|(_, password)| !password.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_secret_names() {
        for name in [
            "DB_PASSWORD",
            "PGPASSWORD",
            "MYSQL_PWD",
            "api_key",
            "JWT_SECRET",
            "X_TOKEN",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
        for name in [
            "PWD",
            "PASSWORD_FILE",
            "TOKEN_TTL",
            "KEY",
            "PUBLIC_KEY",
            "SECRET_NAME",
            "",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn recognizes_passwords_in_urls() {
        assert!(has_password("postgres://u:p@db:5432/x"));
        for value in [
            "postgres://db/x",
            "http://u@h",
            "http://h/a:b@c",
            "u:p@h",
            "http://u:@h",
        ] {
            assert!(!has_password(value), "{value}");
        }
    }
}
