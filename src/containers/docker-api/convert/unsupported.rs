//! The policy for members of Docker's JSON that orc does not implement.
//!
//! Nothing is dropped silently. A non-default value is rejected if a user could depend on it, and otherwise
//! causes a warning. Unknown members also cause a warning.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use serde_json::{Value, json};

/// What to do when a member is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// The member has no effect on the server side.
    Ignore,
    /// The member would have an effect, but neither security nor data depends on it.
    Warn,
    /// A user could depend on the member.
    Reject,
    /// Docker on Linux rejects other values too.
    Invalid,
}

/// A member's name, its policy, additional values (as JSON) that have no effect, and the JSON that Docker
/// reports for it (empty for `null`).
struct KnownMember(&'static str, Policy, &'static [&'static str], &'static str);

/// Members of `HostConfig`.
const HOST_CONFIG: &[KnownMember] = &[
    KnownMember("Capabilities", Policy::Warn, &[], ""),
    KnownMember("Cgroup", Policy::Ignore, &[], r#""""#),
    KnownMember("ContainerIDFile", Policy::Ignore, &[], r#""""#),
    KnownMember("CpuCount", Policy::Warn, &[], "0"),
    KnownMember("CpuPercent", Policy::Warn, &[], "0"),
    KnownMember("IOMaximumBandwidth", Policy::Warn, &[], "0"),
    KnownMember("IOMaximumIOps", Policy::Warn, &[], "0"),
    KnownMember("Isolation", Policy::Invalid, &[r#""default""#], r#""""#),
    KnownMember("KernelMemory", Policy::Warn, &[], ""),
    KnownMember("KernelMemoryTCP", Policy::Warn, &[], ""),
    KnownMember("LxcConf", Policy::Warn, &[], ""),
    // These two are read by the `isolation` module.
    KnownMember("Runtime", Policy::Ignore, &[], r#""orc""#),
    KnownMember("UsernsMode", Policy::Ignore, &[], r#""""#),
    KnownMember("StorageOpt", Policy::Reject, &[], ""),
];

/// Unimplemented members of a container create request.
const CONFIG: &[KnownMember] = &[
    KnownMember("ArgsEscaped", Policy::Ignore, &[], ""),
    KnownMember("Name", Policy::Ignore, &[], ""),
    KnownMember("Platform", Policy::Ignore, &[], ""),
    KnownMember("Shell", Policy::Warn, &[], ""),
];

/// Unimplemented members of `HostConfig.Mounts[]`.
const MOUNT: &[KnownMember] = &[KnownMember("ClusterOptions", Policy::Reject, &[], "")];

/// Members of `TaskTemplate`.
const TASK: &[KnownMember] = &[
    KnownMember("NetworkAttachmentSpec", Policy::Reject, &[], ""),
    KnownMember("PluginSpec", Policy::Reject, &[], ""),
];

/// Members of `ContainerSpec`.
const TASK_CONTAINER: &[KnownMember] = &[KnownMember(
    "Isolation",
    Policy::Reject,
    &[r#""default""#],
    "",
)];

/// Members of `ContainerSpec.Privileges`.
const PRIVILEGES: &[KnownMember] = &[
    KnownMember(
        "AppArmor",
        Policy::Reject,
        &[r#"{"Mode":"default"}"#, r#"{"Mode":"disabled"}"#],
        "",
    ),
    KnownMember("CredentialSpec", Policy::Reject, &[], ""),
    KnownMember(
        "SELinuxContext",
        Policy::Reject,
        &[
            r#"{"Disable":true}"#,
            r#"{"Disable":true,"Level":"","Role":"","Type":"","User":""}"#,
        ],
        "",
    ),
];

/// The JSON object that contains a member.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Section {
    HostConfig,
    /// The body of a container create request.
    Config,
    /// `HostConfig.Mounts[]`.
    Mount,
    /// `BindOptions` of a mount.
    Bind,
    /// The body of a network create request.
    Network,
    /// `TaskTemplate` of a service.
    Task,
    /// `ContainerSpec` of a service's tasks.
    TaskContainer,
    /// `Privileges` of a service's tasks.
    Privileges,
    /// Any other object, with its name for messages.
    Other(&'static str),
}

impl Section {
    /// Returns the section's known members, and the prefix for their names in messages.
    fn describe(self) -> (&'static [KnownMember], &'static str) {
        match self {
            Self::HostConfig => (HOST_CONFIG, "HostConfig"),
            Self::Config => (CONFIG, ""),
            Self::Mount => (MOUNT, "HostConfig.Mounts"),
            Self::Bind => (&[], "HostConfig.Mounts.BindOptions"),
            Self::Network => (&[], ""),
            Self::Task => (TASK, "TaskTemplate"),
            Self::TaskContainer => (TASK_CONTAINER, "ContainerSpec"),
            Self::Privileges => (PRIVILEGES, "ContainerSpec.Privileges"),
            Self::Other(name) => (&[], name),
        }
    }
}

/// Fails if a member that cannot be ignored is set. Reports the other set members in `warnings`.
pub(crate) fn check(
    section: Section,
    members: &BTreeMap<String, Value>,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let (rows, prefix) = section.describe();
    let dot = if prefix.is_empty() { "" } else { "." };
    for (member, value) in members {
        let row = rows.iter().find(|row| row.0.eq_ignore_ascii_case(member));
        if is_zero_value(value) {
            continue;
        }
        let path = format!("{prefix}{dot}{}", printable(member));
        match row {
            Some(KnownMember(_, Policy::Ignore, ..)) => {}
            Some(KnownMember(_, _, neutral, _))
                if neutral.contains(&value.to_string().as_str()) => {}
            Some(KnownMember(_, Policy::Warn, ..)) => {
                warnings.push(format!("`{path}` is not supported and was ignored"));
            }
            Some(KnownMember(_, Policy::Reject, ..)) => {
                return Err(Error::unsupported(format!(
                    "`{path}` is not supported: omit it"
                )));
            }
            Some(KnownMember(_, Policy::Invalid, neutral, _)) => {
                return Err(Error::invalid(format!(
                    "invalid `{path}` {}: use {}",
                    printable(value.as_str().unwrap_or_default()),
                    neutral.join(" or ")
                )));
            }
            None => warnings.push(format!("unknown field `{path}` was ignored")),
        }
    }
    Ok(())
}

/// Like [`check`], for responses that cannot carry warnings: every warning becomes an error.
pub(crate) fn reject_all(section: Section, members: &BTreeMap<String, Value>) -> Result<()> {
    let mut warnings = Vec::new();
    check(section, members, &mut warnings)?;
    match warnings.is_empty() {
        true => Ok(()),
        false => {
            let names = warnings
                .iter()
                .filter_map(|warning| warning.split('`').nth(1));
            Err(Error::unsupported(format!(
                "`{}` is not supported: omit it",
                names.collect::<Vec<_>>().join("`, `")
            )))
        }
    }
}

/// The defaults that inspect reports for the unimplemented members of `HostConfig`.
pub(crate) fn host_config_defaults() -> BTreeMap<String, Value> {
    HOST_CONFIG
        .iter()
        .filter(|row| !row.3.is_empty())
        .map(|row| {
            let value = serde_json::from_str(row.3).unwrap_or(json!(null));
            (row.0.to_owned(), value)
        })
        .collect()
}

/// Whether `value` is a Go zero value, or an array or object of only zero values.
pub(crate) fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_zero_value),
        Value::Object(members) => members.values().all(is_zero_value),
    }
}

/// Truncates and escapes an untrusted name, so that it is safe to print.
pub(crate) fn printable(name: &str) -> String {
    name.chars().take(80).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_host_config(member: &str, value: Value) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        let members = BTreeMap::from([(member.to_owned(), value)]);
        check(Section::HostConfig, &members, &mut warnings)?;
        Ok(warnings)
    }

    #[test]
    fn default_values_cause_no_warning() {
        for (member, value) in host_config_defaults() {
            assert_eq!(
                check_host_config(&member, value).unwrap(),
                [""; 0],
                "{member}"
            );
        }
        for (member, value) in [
            ("Runtime", json!("")),
            ("Runtime", json!("runc")),
            ("Isolation", json!("default")),
            ("SomethingNew", json!({"A": [], "B": null})),
        ] {
            assert_eq!(
                check_host_config(member, value).unwrap(),
                [""; 0],
                "{member}"
            );
        }
    }

    #[test]
    fn set_members_are_rejected_or_warned_about() {
        let error = check_host_config("StorageOpt", json!({"size": "1G"})).unwrap_err();
        assert_eq!(error.kind(), orc_base::Kind::Unsupported);
        assert!(error.to_string().contains("StorageOpt"), "{error}");
        for (member, value) in [
            ("CpuPercent", json!(50)),
            ("KernelMemory", json!(1)),
            ("SomethingNew", json!("x")),
        ] {
            let warnings = check_host_config(member, value).unwrap();
            assert!(warnings[0].contains(member), "{warnings:?}");
        }
    }

    #[test]
    fn member_names_are_escaped() {
        let warnings = check_host_config("A\x1b[2J", json!(1)).unwrap();
        assert!(!warnings[0].contains('\x1b'), "{warnings:?}");
    }
}
