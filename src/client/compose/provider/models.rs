//! The command lines and output of the `docker-model` plugin, used the way docker compose uses it.
//!
//! `ls --json` lists the local models, `pull` downloads one, `configure` applies its settings, and
//! `status --json` returns the inference endpoint.

use orc_base::{Error, Result};
use serde::Deserialize;

use crate::model::Project;
use crate::model::provider::Model;
use crate::provider::invocation::{Invocation, environment};

/// The name of the plugin's executable.
pub const PROGRAM: &str = "docker-model";

/// The first plugin version that supports runtime flags.
const RUNTIME_FLAGS_MIN_VERSION: [u64; 3] = [1, 0, 6];

pub(crate) fn invocation(project: &Project, arguments: Vec<String>) -> Invocation {
    Invocation {
        program: PROGRAM.to_owned(),
        arguments,
        environment: environment(project),
    }
}

/// Returns the same invocation with different arguments.
pub(crate) fn with_args(base: &Invocation, arguments: &[&str]) -> Invocation {
    Invocation {
        arguments: arguments.iter().map(|word| (*word).to_owned()).collect(),
        ..base.clone()
    }
}

/// `configure [--context-size N] MODEL [-- FLAGS]`.
pub(crate) fn configure_args(model: &Model) -> Vec<String> {
    let mut args = vec!["configure".to_owned()];
    if let Some(size) = model.context_size.filter(|size| *size > 0) {
        args.extend(["--context-size".to_owned(), size.to_string()]);
    }
    args.push(model.model.clone());
    if !model.runtime_flags.is_empty() {
        args.push("--".to_owned());
        args.extend(model.runtime_flags.iter().cloned());
    }
    args
}

/// Whether the output of `ls --json` contains the model.
pub(crate) fn is_listed(list: &str, model: &str) -> Result<bool> {
    #[derive(Deserialize)]
    struct Listed {
        #[serde(default)]
        tags: Vec<String>,
    }
    let listed: Vec<Listed> = parse_json("ls --json", list)?;
    Ok(listed
        .iter()
        .any(|entry| entry.tags.iter().any(|tag| tag == model)))
}

/// Extracts the endpoint from the output of `status --json`.
pub(crate) fn parse_endpoint(status: &str) -> Result<String> {
    #[derive(Deserialize)]
    struct Status {
        endpoint: String,
    }
    parse_json::<Status>("status --json", status).map(|status| status.endpoint)
}

/// Whether the version in the output of `docker-cli-plugin-metadata` supports runtime flags.
pub(crate) fn supports_runtime_flags(metadata: &str) -> bool {
    #[derive(Deserialize)]
    struct Plugin {
        #[serde(rename = "Version", default)]
        version: String,
    }
    let Ok(plugin) = serde_json::from_str::<Plugin>(metadata) else {
        return false;
    };
    let numbers = plugin.version.trim_start_matches('v').split(['-', '+']);
    let numbers = numbers.take(1).flat_map(|core| core.split('.'));
    let numbers: Vec<u64> = numbers.map_while(|part| part.parse().ok()).collect();
    numbers.as_slice() >= RUNTIME_FLAGS_MIN_VERSION.as_slice()
}

fn parse_json<'t, T: Deserialize<'t>>(command: &str, output: &'t str) -> Result<T> {
    serde_json::from_str(output).map_err(|error| {
        Error::invalid(format!(
            "invalid JSON output from `{PROGRAM} {command}`: {error}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_flags_require_minimum_version() {
        for (version, expected) in [
            ("v1.0.6", true),
            ("1.0.10", true),
            ("2.0", true),
            ("1.0.5", false),
            ("v0.9.9", false),
            ("1.0.6-rc1", true),
            ("main", false),
        ] {
            let text = format!(r#"{{"SchemaVersion":"0.1.0","Version":"{version}"}}"#);
            assert_eq!(supports_runtime_flags(&text), expected, "{version}");
        }
        assert!(!supports_runtime_flags("no JSON"));
    }

    #[test]
    fn builds_configure_args_and_parses_output() {
        let model = Model {
            model: "ai/smollm2".into(),
            context_size: Some(1024),
            runtime_flags: vec!["--verbose".into()],
            ..Model::default()
        };
        assert_eq!(
            configure_args(&model),
            [
                "configure",
                "--context-size",
                "1024",
                "ai/smollm2",
                "--",
                "--verbose"
            ]
        );
        assert!(is_listed(r#"[{"id":"x","tags":["ai/smollm2"]}]"#, "ai/smollm2").unwrap());
        assert!(!is_listed("[]", "ai/smollm2").unwrap());
        assert!(is_listed("oops", "x").is_err());
        assert_eq!(
            parse_endpoint(r#"{"endpoint":"http://e/"}"#).unwrap(),
            "http://e/"
        );
    }
}
