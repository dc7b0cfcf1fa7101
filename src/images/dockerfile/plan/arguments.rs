//! Evaluates `ARG` values: `--build-arg` overrides, defaults and predefined arguments.
//!
//! An `ARG` before the first `FROM` is global and applies to `FROM` lines. An `ARG` in a stage applies from
//! its line on, and inherits the global value if it has none
//! (<https://docs.docker.com/reference/dockerfile/#scope>).

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Result, spelling};
use orc_notation::reference::Reference;
use orc_registry::oci::platform::Platform;

use crate::plan::findings::Findings;
use crate::plan::options::PlanOptions;
use crate::syntax::ast::{Dockerfile, Instruction, Kind, Location};
use crate::syntax::checks::Rule;
use crate::syntax::environment::Environment;
use crate::syntax::lexer::{Expanded, Lexer};

/// Build arguments that are passed to `RUN` even if no `ARG` declares them.
const PROXY_ARGS: [&str; 5] = [
    "http_proxy",
    "https_proxy",
    "ftp_proxy",
    "no_proxy",
    "all_proxy",
];

/// The global build arguments.
pub(crate) struct Globals {
    pub(crate) values: Environment,
    /// The names declared by an `ARG`, with or without a value.
    pub(crate) declared: BTreeSet<String>,
}

/// Evaluates the `ARG`s before the first `FROM`.
pub(crate) fn globals(dockerfile: &Dockerfile, options: &PlanOptions) -> Result<Globals> {
    globals_with(dockerfile, options, &options.args)
}

fn globals_with(
    dockerfile: &Dockerfile,
    options: &PlanOptions,
    build_args: &BTreeMap<String, String>,
) -> Result<Globals> {
    let mut values = predefined(dockerfile, options);
    for (name, value) in build_args {
        if values.get(name).is_some() {
            values.set(name, value);
        }
    }
    let mut declared = BTreeSet::new();
    let lexer = Lexer::new(dockerfile.directives.escape);
    for instruction in &dockerfile.global_args {
        let Kind::Arg(arguments) = &instruction.kind else {
            continue;
        };
        for argument in arguments {
            declared.insert(argument.name.clone());
            let value = match (build_args.get(&argument.name), &argument.default) {
                (Some(value), _) => Some(value.clone()),
                (None, Some(default)) => {
                    let expanded = lexer.expand(default, &values);
                    let at_line = |error| {
                        dockerfile
                            .source
                            .error_at(instruction.location.line, &error)
                    };
                    Some(expanded.map_err(at_line)?.text)
                }
                (None, None) => None,
            };
            if let Some(value) = value {
                values.set(&argument.name, &value);
            }
        }
    }
    Ok(Globals { values, declared })
}

/// The predefined arguments: the platform variables and `TARGETSTAGE`.
fn predefined(dockerfile: &Dockerfile, options: &PlanOptions) -> Environment {
    let mut values = Environment::default();
    let mut platform = |prefix: &str, platform: &Platform| {
        values.set(&format!("{prefix}PLATFORM"), &platform.to_string());
        values.set(&format!("{prefix}OS"), &platform.os);
        values.set(&format!("{prefix}OSVERSION"), "");
        values.set(&format!("{prefix}ARCH"), &platform.architecture);
        values.set(&format!("{prefix}VARIANT"), &platform.variant);
    };
    platform("BUILD", &options.build_platform);
    platform("TARGET", options.target_platform());
    let last = dockerfile
        .stages
        .last()
        .and_then(|stage| stage.name.as_deref());
    let stage = options.target.as_deref().or(last).unwrap_or("default");
    values.set("TARGETSTAGE", stage);
    values
}

/// Expands a part of a `FROM` line, and warns about undeclared arguments.
pub(crate) fn expand_in_from(
    text: &str,
    location: &Location,
    dockerfile: &Dockerfile,
    globals: &Globals,
    findings: &mut Findings<'_>,
) -> Result<Expanded> {
    let lexer = Lexer::new(dockerfile.directives.escape);
    let at_line = |error| dockerfile.source.error_at(location.line, &error);
    let expanded = lexer.expand(text, &globals.values).map_err(at_line)?;
    for name in expanded
        .unset
        .iter()
        .filter(|name| !globals.declared.contains(*name))
    {
        if findings.is_full() {
            break;
        }
        let hint = match closest_name(name, globals) {
            Some(suggestion) => format!(" (did you mean {suggestion}?)"),
            None => String::new(),
        };
        let message = format!("FROM argument '{name}' is not declared{hint}");
        findings.add(location, Rule::UndefinedArgInFrom, message);
    }
    Ok(expanded)
}

fn closest_name<'g>(name: &str, globals: &'g Globals) -> Option<&'g str> {
    let declared = globals.declared.iter().map(String::as_str);
    spelling::nearest(name, globals.values.names().chain(declared))
}

/// A "did you mean" suffix for an error that unset variables caused. Empty if there is no similar name.
pub(crate) fn suggest_for_unset(unset: &BTreeSet<String>, globals: &Globals) -> String {
    let suggestion = unset.iter().find_map(|name| {
        let suggestion = closest_name(name, globals).filter(|suggestion| suggestion != name)?;
        Some(format!(", did you mean ${suggestion} for ${name}?"))
    });
    suggestion.unwrap_or_default()
}

/// Warns about base image names that are invalid if no build argument is passed.
pub(crate) fn check_defaults(
    dockerfile: &Dockerfile,
    options: &PlanOptions,
    findings: &mut Findings<'_>,
) {
    let Ok(globals) = globals_with(dockerfile, options, &BTreeMap::new()) else {
        return;
    };
    let lexer = Lexer::new(dockerfile.directives.escape);
    for stage in &dockerfile.stages {
        let Ok(expanded) = lexer.expand(&stage.base, &globals.values) else {
            return;
        };
        let name = expanded.text.to_ascii_lowercase();
        let stages = &mut dockerfile.stages.iter();
        let is_stage = stages.any(|stage| stage.name.as_deref() == Some(&name));
        if !is_stage && Reference::parse(&expanded.text).is_err() {
            let message = format!(
                "Default value for ARG {} results in empty or invalid base image name",
                stage.base
            );
            findings.add(&stage.from, Rule::InvalidDefaultArgInFrom, message);
        }
    }
}

/// Warns about `--build-arg` values that no `ARG` uses.
pub(crate) fn check_unused_args<'i>(
    dockerfile: &'i Dockerfile,
    triggers: impl Iterator<Item = &'i Instruction>,
    options: &PlanOptions,
    findings: &mut Findings<'_>,
) {
    let in_stages = dockerfile
        .stages
        .iter()
        .flat_map(|stage| &stage.instructions);
    let instructions = dockerfile
        .global_args
        .iter()
        .chain(in_stages)
        .chain(triggers);
    let declared: BTreeSet<&str> = instructions
        .filter_map(|instruction| match &instruction.kind {
            Kind::Arg(arguments) => Some(arguments),
            _ => None,
        })
        .flatten()
        .map(|argument| argument.name.as_str())
        .collect();
    let known = predefined(dockerfile, options);
    for name in options.args.keys() {
        let used = declared.contains(name.as_str())
            || known.get(name).is_some()
            || is_proxy(name)
            || name == "SOURCE_DATE_EPOCH"
            || name.starts_with("BUILDKIT_");
        if !used {
            let suggestion = spelling::nearest(name, declared.iter().copied());
            let hint = suggestion
                .map(|suggestion| format!(" (did you mean {suggestion}?)"))
                .unwrap_or_default();
            let message =
                format!("Build argument '{name}' is not used by any ARG instruction{hint}");
            findings.add(&Location::default(), Rule::UnusedBuildArg, message);
        }
    }
}

fn is_proxy(name: &str) -> bool {
    PROXY_ARGS
        .iter()
        .any(|proxy| proxy.eq_ignore_ascii_case(name))
}

/// `NAME=value` entries for the proxy build arguments, in upper and lower case, except those that
/// `environment` already sets.
pub(crate) fn proxy_env(options: &PlanOptions, environment: &Environment) -> Vec<String> {
    let mut lines = Vec::new();
    for proxy in PROXY_ARGS {
        let mut matching = options
            .args
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(proxy));
        let Some((_, value)) = matching.next_back() else {
            continue;
        };
        for name in [proxy.to_ascii_uppercase(), proxy.into()] {
            if environment.get(&name).is_none() {
                lines.push(format!("{name}={value}"));
            }
        }
    }
    lines
}
