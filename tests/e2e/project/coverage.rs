//! Every Compose attribute and command has a parity case, or a row in the manual's table of differences.
//! An attribute also has a case that changes it on a deployed project.
//!
//! The lists come from the two pages that other tests generate from the schema and from the command tree.

use std::path::{Path, PathBuf};

use orc_transcript::{Format, steps};
use serde_json::Value;

use crate::e2e::cluster::stacks::EXAMPLES_ON_BOTH;
use crate::e2e::examples::{example, example_steps};
use crate::e2e::project::attribute_changes::{ARROW, template};
use crate::e2e::project::{TRANSCRIPTS, transcript};

/// Commands that use only the files or the daemon's images, and so behave the same on a host and a cluster.
const TARGET_INDEPENDENT_COMMANDS: [&str; 9] = [
    "bridge", "build", "config", "graph", "lint", "publish", "pull", "push", "version",
];
/// Prefixes of attributes that the client evaluates before a target is involved.
const CLIENT_SIDE_ATTRIBUTES: [&str; 5] = [
    "build.",
    "develop.",
    "include[]",
    "pull_refresh_after",
    "version",
];

fn page(name: &str) -> String {
    std::fs::read_to_string(Path::new(crate::REPOSITORY).join("docs").join(name))
        .expect("read the documentation page")
}

/// The files of the examples that run on both targets.
fn example_files() -> impl Iterator<Item = PathBuf> {
    EXAMPLES_ON_BOTH
        .split(' ')
        .flat_map(|name| std::fs::read_dir(example(name)).expect("list the example directory"))
        .map(|entry| entry.expect("read the directory entry").path())
}

/// The commands that run on both targets.
fn parity_commands() -> Vec<String> {
    let both = TRANSCRIPTS.iter().filter(|(_, targets)| targets.len() == 2);
    both.flat_map(|(name, _)| steps(&transcript(name), Format::Terminal))
        .chain(EXAMPLES_ON_BOTH.split(' ').flat_map(example_steps))
        .map(|step| step.command)
        .collect()
}

/// The Compose files that run on both targets: those of examples, and the here-documents of transcripts.
fn parity_files() -> Vec<Value> {
    let documents = parity_commands().into_iter().filter_map(|command| {
        let (header, rest) = command.split_once(".yaml <<")?.1.split_once('\n')?;
        let delimiter = header.split(' ').next()?.trim_matches('\'');
        Some(rest.split_once(&format!("\n{delimiter}"))?.0.to_owned())
    });
    example_files()
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "yaml")
        })
        .map(|path| std::fs::read_to_string(path).expect("read the example"))
        .chain(documents)
        .map(|text| orc_kube::json::from_yaml(&text).expect(&text))
        .collect()
}

/// Returns the names in the first column of the manual's table of differences.
fn differences() -> Vec<String> {
    let page = page("reference/cluster-differences.md");
    let (_, table) = page
        .split_once("## Differences on a cluster")
        .expect("the page has no table of differences");
    let cells = table.lines().filter_map(|line| line.split('|').nth(1));
    cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .map(str::to_owned)
        .collect()
}

/// In `path`, `*` is any member of a mapping and `[]` any item of a list.
fn has_path(value: &Value, path: &[&str], accept: fn(&Value) -> bool) -> bool {
    match (path, value) {
        ([], _) => accept(value),
        (["*", rest @ ..], Value::Object(map)) => {
            map.values().any(|one| has_path(one, rest, accept))
        }
        (["[]", rest @ ..], Value::Array(list)) => {
            list.iter().any(|one| has_path(one, rest, accept))
        }
        ([key, rest @ ..], _) => value
            .get(key)
            .is_some_and(|one| has_path(one, rest, accept)),
    }
}

/// The attributes that are no documented difference, and for which no case has a value to `accept`.
fn uncovered_attributes(cases: &[Value], accept: fn(&Value) -> bool) -> Vec<String> {
    let (page, mut differences) = (page("reference/compose.md"), differences());
    let (tables, _) = page
        .split_once("## Value-dependent")
        .expect("the page has no `Value-dependent` section");
    let (service_table, other_tables) = tables
        .split_once("## Networks")
        .expect("the page has no `Networks` section");
    let rows = [("services.*.", service_table), ("", other_tables)].map(|(parent, table)| {
        let rows = table
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
        Vec::from_iter(rows.map(|(path, rest)| (parent, path, rest)))
    });
    let mut rows = rows.concat();
    assert!(rows.iter().any(|row| row.1 == "healthcheck.interval"));
    let windows_only = rows
        .iter()
        .filter(|row| row.2.contains("only applies to Windows"));
    differences.extend(windows_only.map(|row| row.1.to_owned()));
    let is_covered = |parent: &str, path: &str| {
        let full_path = format!("{parent}{path}").replace("[]", ".[]");
        let keys = Vec::from_iter(full_path.split('.'));
        let is_within = |row: &String| {
            path.strip_prefix(row)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        CLIENT_SIDE_ATTRIBUTES
            .iter()
            .any(|prefix| path.starts_with(prefix))
            || differences.iter().any(is_within)
            || cases.iter().any(|case| has_path(case, &keys, accept))
    };
    rows.retain(|(parent, path, _)| !is_covered(parent, path));
    rows.iter().map(|row| row.1.to_owned()).collect()
}

#[test]
fn every_attribute_is_compared_or_documented() {
    assert_eq!(uncovered_attributes(&parity_files(), |_| true), [""; 0]);
}

#[test]
fn every_compared_attribute_is_changed() {
    let unchanged = uncovered_attributes(&[template()], |value| value.to_string().contains(ARROW));
    // The first two belong to the client. Linux has only one isolation, both targets refuse secret drivers,
    // and another name is another project.
    assert_eq!(
        unchanged,
        [
            "build",
            "develop",
            "isolation",
            "secrets.*.driver",
            "secrets.*.driver_opts",
            "name"
        ]
    );
}

#[test]
fn every_command_is_compared_or_documented() {
    let (page, cases, differences) = (
        page("reference/cli.md"),
        parity_commands().concat(),
        differences(),
    );
    let verbs = Vec::from_iter(page.lines().filter_map(|line| {
        line.strip_prefix("#### `orc compose ")?
            .split([' ', '`'])
            .next()
    }));
    assert!(verbs.contains(&"rollback"), "{verbs:?}");
    let is_covered = |verb: &str| {
        let command = format!("compose {verb}");
        TARGET_INDEPENDENT_COMMANDS.contains(&verb)
            || cases.contains(&format!("orc {command}"))
            || differences.contains(&command)
    };
    assert_eq!(
        Vec::from_iter(verbs.into_iter().filter(|verb| !is_covered(verb))),
        [""; 0]
    );
}
