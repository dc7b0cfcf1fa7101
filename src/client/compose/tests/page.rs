//! Checks that `docs/reference/compose.md` matches the schema tables in `spec/` and `support.rs`.
//!
//! `BLESS=1 cargo test -p orc-compose page` regenerates the page. Where support depends on an attribute's
//! value, it is determined by loading an example.

use std::path::Path;

use super::support::{load_with, options};
use crate::lint::warning::Rule;
use crate::model::{Finding, Severity};
use crate::spec::root::ROOT;
use crate::spec::{Field, Merge, Shape, Support};

const PAGE_HEADER: &str = "\
# Compose file reference

This page lists the attributes of the Compose Specification and how orc handles each one. It is generated from orc's
schema tables by `BLESS=1 cargo test -p orc-compose page`; do not edit it.

The *Status* column has one of four values:

- **supported**: orc implements the attribute. For exceptions, see [Value-dependent support](#value-dependent-support).
- **warning**: orc accepts the value and prints a warning that explains its effect or limits.
- **ignored**: orc does not apply the attribute. It prints a warning and continues.
- **rejected**: `up` does not create the service and reports the reason. `config` still prints the attribute.

The *Merge* column shows how a value in a later file is combined with the value in an earlier file, unless it is
tagged `!reset` or `!override`.

The statuses are those on a single host. [Differences on a cluster](cluster-differences.md) lists the exceptions; for example, a cluster has external secrets and configs.

Every mapping accepts extension keys that start with `x-`. orc preserves them, and acts only on [its own](extensions.md).
";

/// The sections of the page, as top-level key and title.
const SECTIONS: [(&str, &str); 8] = [
    ("services", "Services"),
    ("networks", "Networks"),
    ("volumes", "Volumes"),
    ("secrets", "Secrets"),
    ("configs", "Configs"),
    ("models", "Models"),
    ("include", "Include"),
    ("", "Top-level attributes"),
];

/// Examples for value-dependent support: a label, attributes of a service `a`, and top-level YAML.
const SAMPLES: &[(&str, &str, &str)] = &[
    (
        "ulimits.* with soft and hard",
        "ulimits: {nofile: {soft: 1, hard: 2}}",
        "",
    ),
    (
        "build.ulimits.* with soft and hard",
        "build: {context: /, ulimits: {nofile: {soft: 1, hard: 2}}}",
        "",
    ),
    (
        "networks.*.external: {name: n} (legacy syntax)",
        "",
        "networks: {n: {external: {name: n}}}",
    ),
    (
        "volumes.*.external: {name: v} (legacy syntax)",
        "",
        "volumes: {v: {external: {name: v}}}",
    ),
    (
        "secrets.*.external: {name: s} (legacy syntax)",
        "secrets: [s]",
        "secrets: {s: {external: {name: s}}}",
    ),
    (
        "configs.*.external: {name: s} (legacy syntax)",
        "configs: [s]",
        "configs: {s: {external: {name: s}}}",
    ),
    (
        "secrets[].uid: 1000",
        "secrets: [{source: s, uid: '1000'}]",
        "secrets: {s: {environment: S}}",
    ),
    (
        "secrets[].gid: 1000",
        "secrets: [{source: s, gid: '1000'}]",
        "secrets: {s: {environment: S}}",
    ),
    (
        "configs[].uid: 1000",
        "configs: [{source: s, uid: '1000'}]",
        "configs: {s: {content: x}}",
    ),
    (
        "configs[].gid: 1000",
        "configs: [{source: s, gid: '1000'}]",
        "configs: {s: {content: x}}",
    ),
    (
        "configs[].mode: 0400",
        "configs: [{source: s, mode: 0400}]",
        "configs: {s: {content: x}}",
    ),
    (
        "build.provenance: true",
        "build: {context: /, provenance: true}",
        "",
    ),
    ("build.sbom: true", "build: {context: /, sbom: true}", ""),
    (
        "build.isolation: hyperv",
        "build: {context: /, isolation: hyperv}",
        "",
    ),
    (
        "build.privileged: true",
        "build: {context: /, privileged: true}",
        "",
    ),
    ("ipc: an unknown mode", "ipc: nothing", ""),
    ("pid: an unknown mode", "pid: nothing", ""),
    ("uts: an unknown mode", "uts: nothing", ""),
    ("userns_mode: nomap", "userns_mode: nomap", ""),
    ("isolation: hyperv", "isolation: hyperv", ""),
    ("use_api_socket: true", "use_api_socket: true", ""),
    ("pull_policy: often", "pull_policy: often", ""),
    ("logging.driver: gelf", "logging: {driver: gelf}", ""),
    (
        "security_opt: [seccomp=profile.json]",
        "security_opt: ['seccomp=profile.json']",
        "",
    ),
    ("devices: [ttyUSB0]", "devices: [ttyUSB0]", ""),
    ("deploy.mode: global", "deploy: {mode: global}", ""),
    (
        "ports: [80/sctp]",
        "ports: [{target: 80, protocol: sctp}]",
        "",
    ),
    (
        "ports with network_mode: host",
        "ports: ['80:80']\n    network_mode: host",
        "",
    ),
    (
        "volumes[].target: data",
        "volumes: [{type: tmpfs, target: data}]",
        "",
    ),
    (
        "volumes[].type: npipe",
        "volumes: [{type: npipe, source: /x, target: /x}]",
        "",
    ),
    (
        "volumes[].type: image",
        "volumes: [{type: image, source: x, target: /x}]",
        "",
    ),
    (
        "volumes[].type: cluster",
        "volumes: [{type: cluster, source: x, target: /x}]",
        "",
    ),
    (
        "bind mount of a missing file",
        "volumes: ['/not-there.conf:/etc/x.conf']",
        "",
    ),
    (
        "secrets[].mode: 0400",
        "secrets: [{source: s, mode: 0400}]",
        "secrets: {s: {environment: S}}",
    ),
    (
        "secrets.*.external: true",
        "secrets: [s]",
        "secrets: {s: {external: true}}",
    ),
    (
        "secrets.*.driver: vault",
        "secrets: [s]",
        "secrets: {s: {driver: vault}}",
    ),
    (
        "configs.*.template_driver: golang",
        "configs: [s]",
        "configs: {s: {content: x, template_driver: golang}}",
    ),
    (
        "networks.*.driver: overlay",
        "",
        "networks: {n: {driver: overlay}}",
    ),
    (
        "networks.*.enable_ipv4: false",
        "",
        "networks: {n: {enable_ipv4: false}}",
    ),
    (
        "networks.*.ipam.config with two subnets of one address family",
        "",
        "networks: {n: {ipam: {config: [{subnet: 10.1.0.0/24}, {subnet: 10.2.0.0/24}]}}}",
    ),
];

/// Compares a file of `docs/reference` with what it should be.
#[expect(
    clippy::disallowed_methods,
    reason = "the test reads the page from the repository"
)]
pub(super) fn check_generated(name: &str, generated: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../docs/reference")
        .join(name);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&file, generated).expect("write the page");
    }
    let committed = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        generated == committed,
        "docs/reference/{name} is out of date: run the test with `BLESS=1`"
    );
}

#[test]
fn reference_page_is_up_to_date() {
    check_generated("compose.md", &page());
}

#[test]
fn page_lists_every_attribute() {
    let mut rows = Vec::new();
    walk(&ROOT, "", None, &mut rows);
    assert!(rows.len() > 300, "only {} rows found", rows.len());
    let page = page();
    for path in [
        "services.*.ports[].published",
        "services.*.build.context",
        "networks.*.ipam.config[].subnet",
        "include[].path",
    ] {
        assert!(rows.iter().any(|row| row.path == path), "{path}");
    }
    for row in &rows {
        assert!(
            page.contains(&format!("| `{}` |", display_path(&row.path))),
            "{}",
            row.path
        );
    }
}

fn page() -> String {
    let mut rows = Vec::new();
    walk(&ROOT, "", None, &mut rows);
    let mut text = PAGE_HEADER.to_owned();
    for (section, title) in SECTIONS {
        text +=
            &format!("\n## {title}\n\n| Attribute | Type | Merge | Status |\n|---|---|---|---|\n");
        for row in rows.iter().filter(|row| row.section() == section) {
            let depends_on_value = row.status == "supported" && is_value_dependent(&row.path);
            let note = if depends_on_value {
                ", [depending on the value](#value-dependent-support)"
            } else {
                ""
            };
            text += &format!(
                "| `{}` | {} | {} | {}{note} |\n",
                display_path(&row.path),
                row.type_name,
                row.merge_description,
                row.status
            );
        }
    }
    text += "\n## Value-dependent support\n\n| Example | Status |\n|---|---|\n";
    for &(name, service, top) in SAMPLES {
        text += &format!("| `{name}` | {} |\n", cell(&sample_status(service, top)));
    }
    text += "\n## Lint rules\n\n`orc compose lint` checks these rules. To disable a rule, set `x-orc-lint: {ignore: [rule, …]}` at the top level of a file or in a service.\n\n| Rule | Rationale |\n|---|---|\n";
    for rule in Rule::ALL {
        text += &format!("| `{}` | {} |\n", rule.as_str(), cell(rule.rationale()));
    }
    text
}

/// The documentation of one attribute.
struct Row {
    path: String,
    type_name: String,
    merge_description: &'static str,
    status: String,
}

impl Row {
    fn section(&self) -> &str {
        let first = self.path.split(['.', '[']).next().unwrap_or_default();
        let is_nested = self.path.len() > first.len();
        let known = SECTIONS.iter().any(|(section, _)| *section == first);
        if known && is_nested { first } else { "" }
    }
}

/// Strips `services.*.`, which the section heading implies.
fn display_path(path: &str) -> &str {
    path.strip_prefix("services.*.").unwrap_or(path)
}

/// Collects the rows of a shape recursively. `inherited` is the status of an unsupported ancestor, which
/// applies to all its descendants.
fn walk(shape: &'static Shape, path: &str, inherited: Option<&str>, rows: &mut Vec<Row>) {
    match shape {
        Shape::Object(fields) => {
            for field in *fields {
                let path = match path {
                    "" => field.key.to_owned(),
                    path => format!("{path}.{}", field.key),
                };
                let status = match (inherited, field.support) {
                    (Some(inherited), _) => inherited.to_owned(),
                    (None, Support::Supported) => "supported".to_owned(),
                    (None, Support::Ignored(reason)) => format!("**ignored**: {}", cell(reason)),
                    (None, Support::Rejected(reason)) => format!("**rejected**: {}", cell(reason)),
                };
                let inherited = (status != "supported").then_some(status.as_str());
                let mut children = Vec::new();
                walk(&field.shape, &path, inherited, &mut children);
                rows.push(Row {
                    type_name: type_name(&field.shape),
                    merge_description: merge_description(field),
                    status: status.clone(),
                    path,
                });
                rows.append(&mut children);
            }
        }
        Shape::Named(shape) | Shape::Dict(shape) => {
            walk(shape, &format!("{path}.*"), inherited, rows);
        }
        Shape::List(shape) | Shape::Expand(_, shape) => {
            walk(shape, &format!("{path}[]"), inherited, rows);
        }
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            walk(shape, path, inherited, rows);
        }
        _ => {}
    }
}

fn type_name(shape: &Shape) -> String {
    let plain = match shape {
        Shape::Any => "any",
        Shape::Text => "string",
        Shape::Scalar => "string, number or boolean",
        Shape::Bool => "boolean",
        Shape::Int => "integer",
        Shape::Float => "number",
        Shape::Bytes => "byte size",
        Shape::BytesOrUnlimited => "byte size or -1",
        Shape::Duration => "duration",
        Shape::Mode => "octal permissions",
        Shape::Path => "path",
        Shape::PathOrUrl => "path or URL",
        Shape::Command => "command string or list of arguments",
        Shape::StringOrList => "string or list of strings",
        Shape::Pairs(_) => "mapping, or list of `name=value`",
        Shape::Object(_) => "mapping",
        Shape::Enum(words) => {
            return words
                .iter()
                .map(|word| format!("`{word}`"))
                .collect::<Vec<_>>()
                .join(", ");
        }
        Shape::List(item) => return format!("list: {}", type_name(item)),
        Shape::Expand(_, item) => return format!("list: string or {}", type_name(item)),
        Shape::Dict(item) | Shape::Named(item) => {
            return format!("mapping: name to {}", type_name(item));
        }
        Shape::NullOr(shape) => return format!("{}, or null", type_name(shape)),
        Shape::Shorthand(_, shape) => return format!("short syntax, or {}", type_name(shape)),
        Shape::Checked(shape, _) => return type_name(shape),
    };
    plain.to_owned()
}

fn merge_description(field: &Field) -> &'static str {
    match field.merge {
        Merge::Replace => "replaced",
        Merge::Pairs => "merged by name",
        Merge::Unique(_) => "appended, duplicates removed",
        Merge::Keyed(_) => "appended, matching entries merged",
        Merge::Driver => "merged by key; replaced if the driver differs",
        Merge::Deep => deep_merge_description(&field.shape),
    }
}

fn deep_merge_description(shape: &Shape) -> &'static str {
    match shape {
        Shape::List(_) | Shape::Expand(..) | Shape::StringOrList => "appended",
        Shape::Object(_) | Shape::Dict(_) | Shape::Named(_) | Shape::Pairs(_) => "merged by key",
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            deep_merge_description(shape)
        }
        _ => "replaced",
    }
}

/// Whether a sample shows that some value of the attribute is unsupported.
fn is_value_dependent(path: &str) -> bool {
    SAMPLES.iter().any(|(name, service, top)| {
        let attribute = name.split(": ").next().unwrap_or_default();
        attribute == display_path(path) && sample_status(service, top) != "supported"
    })
}

/// Loads a sample and returns its support status.
fn sample_status(service: &str, top: &str) -> String {
    let image = if service.starts_with("build") {
        ""
    } else {
        "image: x:1"
    };
    let text = format!("services:\n  a:\n    {image}\n    {service}\n{top}\n");
    let mut options = options();
    options.environment.insert("S".into(), "s".into());
    let findings = match load_with(&text, &[], &options) {
        Ok(loaded) => loaded.project.findings,
        Err(error) => return format!("**rejected**: {}", strip_location(&error.to_string())),
    };
    let statuses: Vec<String> = findings.iter().map(finding_status).collect();
    match statuses.is_empty() {
        true => "supported".to_owned(),
        false => statuses.join("; "),
    }
}

fn finding_status(finding: &Finding) -> String {
    let text = strip_location(&finding.text);
    let (word, prefix) = match finding.severity {
        Severity::Warning if text.starts_with("ignored: ") => ("ignored", "ignored: "),
        Severity::Warning => ("warning", ""),
        Severity::Unsupported => ("rejected", "not supported: "),
        Severity::Missing | Severity::MissingAtStart => ("rejected", ""),
    };
    let text = text.strip_prefix(prefix).unwrap_or(text);
    match text {
        "not supported" | "`nothing`" => format!("**{word}**"),
        text => format!("**{word}**: {text}"),
    }
}

/// The first line of a message, without its position and key. A source excerpt would break the table.
fn strip_location(text: &str) -> &str {
    let first = text.lines().next().unwrap_or_default();
    first.splitn(3, ": ").nth(2).unwrap_or(first)
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
