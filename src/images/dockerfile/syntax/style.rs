//! The build checks that need only the syntax tree: casing, stage names and comments.

use std::collections::BTreeSet;

use crate::syntax::ast::{Dockerfile, Kind, Location};
use crate::syntax::checks::{Rule, Warning};

/// Returns the style warnings. `as_clauses` holds the `AS` keyword and the name of each stage, as written.
pub(crate) fn check(
    dockerfile: &Dockerfile,
    as_clauses: &[Option<(String, String)>],
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for (stage, words) in dockerfile.stages.iter().zip(as_clauses) {
        if let Some((word, name)) = words {
            check_as_clause(&stage.from, word, name, &mut warnings);
        }
    }
    check_frontend(dockerfile, &mut warnings);
    check_stage_names(dockerfile, &mut warnings);
    check_descriptions(dockerfile, &mut warnings);
    check_casing(dockerfile, &mut warnings);
    for instruction in dockerfile
        .stages
        .iter()
        .flat_map(|stage| &stage.instructions)
    {
        if let Kind::Maintainer(_) = instruction.kind {
            warnings.push(Warning::new(
                instruction.location.line,
                Rule::MaintainerDeprecated,
                "Maintainer instruction is deprecated in favor of using label",
            ));
        }
    }
    warnings.retain(|warning| is_enabled(dockerfile, warning));
    warnings
}

/// Whether the comments above the instruction leave the warning's rule enabled.
fn is_enabled(dockerfile: &Dockerfile, warning: &Warning) -> bool {
    use crate::syntax::checks::Checks;
    let mut matching = locations(dockerfile).filter(|location| location.line == warning.line);
    // Only `skip` is applied here. Experimental rules are filtered by the planner.
    matching.all(|location| {
        warning.rule == Rule::InvalidDefinitionDescription
            || Checks::from_comments(&location.comments).is_enabled(warning.rule)
    })
}

/// The location of each `FROM` and of each instruction in a stage.
fn locations(dockerfile: &Dockerfile) -> impl Iterator<Item = &Location> {
    dockerfile.stages.iter().flat_map(|stage| {
        let instructions = stage.instructions.iter().map(|item| &item.location);
        std::iter::once(&stage.from).chain(instructions)
    })
}

/// Whether the value of a `syntax` directive names Docker's own frontend, on any registry or mirror.
pub(crate) fn is_dockerfile_frontend(syntax: &str) -> bool {
    let reference = syntax.split_whitespace().next().unwrap_or_default();
    let (name, _, _) = orc_notation::reference::split(reference);
    let mut components = name.rsplit('/');
    matches!(
        (components.next(), components.next()),
        (Some("dockerfile" | "dockerfile-upstream"), Some("docker"))
    )
}

/// Warns about a custom frontend. Frontends are never loaded, and a custom one may use another language.
fn check_frontend(dockerfile: &Dockerfile, warnings: &mut Vec<Warning>) {
    let Some(syntax) = &dockerfile.directives.syntax else {
        return;
    };
    if !is_dockerfile_frontend(syntax) {
        let message = format!(
            "Custom frontend {syntax} is ignored; the file is parsed as a standard Dockerfile"
        );
        warnings.push(Warning::new(1, Rule::ForeignSyntax, message));
    }
}

fn check_as_clause(from: &Location, word: &str, name: &str, warnings: &mut Vec<Warning>) {
    if name.chars().any(char::is_uppercase) {
        let message = format!("Stage name '{name}' should be lowercase");
        warnings.push(Warning::new(from.line, Rule::StageNameCasing, message));
    }
    let matches = match case(&from.keyword) {
        Some(Case::Lower) => case(word) == Some(Case::Lower),
        Some(Case::Upper) => case(word) == Some(Case::Upper),
        None => true,
    };
    if !matches {
        let message = format!(
            "'{word}' and '{}' keywords' casing do not match",
            from.keyword
        );
        warnings.push(Warning::new(from.line, Rule::FromAsCasing, message));
    }
}

fn check_stage_names(dockerfile: &Dockerfile, warnings: &mut Vec<Warning>) {
    let mut names = BTreeSet::new();
    for stage in &dockerfile.stages {
        let Some(name) = &stage.name else { continue };
        if ["context", "scratch"].contains(&name.as_str()) {
            warnings.push(Warning::new(
                stage.from.line,
                Rule::ReservedStageName,
                format!("Stage name should not use the same name as reserved stage \"{name}\""),
            ));
        }
        if !names.insert(name) {
            warnings.push(Warning::new(
                stage.from.line,
                Rule::DuplicateStageName,
                format!("Duplicate stage name \"{name}\", stage names should be unique"),
            ));
        }
    }
}

/// A comment directly above an `ARG` or a named stage is its description, and must start with its name.
fn check_descriptions(dockerfile: &Dockerfile, warnings: &mut Vec<Warning>) {
    let mut describe = |location: &Location, what: &str, names: &[&str]| {
        let first = location
            .comments
            .last()
            .and_then(|line| line.split(' ').next());
        let Some(first) = first.filter(|first| !names.contains(first)) else {
            return;
        };
        if names.is_empty() || first.to_ascii_lowercase().starts_with("check=") {
            return;
        }
        let name = if names.len() > 1 {
            "<arg_key>"
        } else {
            names[0]
        };
        warnings.push(Warning::new(
            location.line,
            Rule::InvalidDefinitionDescription,
            format!("Comment for {what} should follow the format: `# {name} <description>`"),
        ));
    };
    let stages = &dockerfile.stages;
    for stage in stages {
        let names: Vec<&str> = stage.name.as_deref().into_iter().collect();
        describe(&stage.from, "FROM", &names);
    }
    let instructions = stages.iter().flat_map(|stage| &stage.instructions);
    for instruction in dockerfile.global_args.iter().chain(instructions) {
        if let Kind::Arg(arguments) = &instruction.kind {
            let names: Vec<&str> = arguments.iter().map(|item| item.name.as_str()).collect();
            describe(&instruction.location, "ARG", &names);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Lower,
    Upper,
}

fn case(word: &str) -> Option<Case> {
    if word.chars().all(|c| !c.is_uppercase()) {
        return Some(Case::Lower);
    }
    word.chars()
        .all(|c| !c.is_lowercase())
        .then_some(Case::Upper)
}

/// Keywords must be either all uppercase or all lowercase.
fn check_casing(dockerfile: &Dockerfile, warnings: &mut Vec<Warning>) {
    let all_locations: Vec<&Location> = locations(dockerfile).collect();
    let count = |expected| {
        all_locations
            .iter()
            .filter(|location| case(&location.keyword) == Some(expected))
            .count()
    };
    let (expected, name) = match count(Case::Lower) > count(Case::Upper) {
        true => (Case::Lower, "lowercase"),
        false => (Case::Upper, "uppercase"),
    };
    for location in all_locations
        .iter()
        .filter(|location| case(&location.keyword) != Some(expected))
    {
        warnings.push(Warning::new(
            location.line,
            Rule::ConsistentInstructionCasing,
            format!(
                "Command '{}' should match the case of the command majority ({name})",
                location.keyword
            ),
        ));
    }
}
