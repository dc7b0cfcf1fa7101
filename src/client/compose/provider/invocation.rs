//! Builds the command line of a provider from the Compose file and the provider's metadata. Does no I/O.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::model::Project;
use crate::model::provider::Provider;
use crate::model::service::Service;
use crate::provider::metadata::{Metadata, Verb};

/// One invocation of an external program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invocation {
    /// The program name, never a path.
    pub program: String,
    pub arguments: Vec<String>,
    /// The complete environment of the process.
    pub environment: BTreeMap<String, String>,
}

/// Whether a program named in a Compose file is installed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProgramStatus {
    Missing,
    /// Installed, with its metadata. `None` if it does not support `compose metadata`.
    Found(Option<Metadata>),
}

/// Returns the invocation for `verb`. `program` is `None` if it was not looked up. Returns `None` if the
/// provider does not support the verb; `stop` is sent only to providers whose metadata declares it.
pub(crate) fn invocation(
    project: &Project,
    service: &Service,
    provider: &Provider,
    verb: Verb,
    program: Option<&ProgramStatus>,
) -> Result<Option<Invocation>> {
    let metadata = match program {
        Some(ProgramStatus::Missing) => return Err(not_installed(&provider.program)),
        Some(ProgramStatus::Found(metadata)) => metadata.as_ref(),
        None => None,
    };
    let parameters = match metadata.map(|metadata| metadata.parameters(verb)) {
        Some(None) => return Ok(None),
        None if verb == Verb::Stop => return Ok(None),
        Some(Some(parameters)) => parameters,
        None => None,
    };
    for parameter in parameters.iter().flat_map(|parameters| parameters.iter()) {
        if parameter.required && !provider.options.contains_key(&parameter.name) {
            return Err(Error::invalid(format!(
                "provider {} requires option `{}`: set it in `provider.options`",
                provider.program, parameter.name
            )));
        }
    }
    let is_accepted = |name: &str| {
        parameters
            .is_none_or(|parameters| parameters.iter().any(|parameter| parameter.name == name))
    };
    let options = provider
        .options
        .iter()
        .filter(|(name, _)| is_accepted(name));
    let options = options.flat_map(|(name, values)| {
        let flag = |value: &String| format!("--{name}={value}");
        values.iter().map(flag).collect::<Vec<_>>()
    });
    let mut arguments = vec![
        "compose".to_owned(),
        format!("--project-name={}", project.name),
        verb.as_str().to_owned(),
    ];
    arguments.extend(options);
    arguments.push(service.name.clone());
    Ok(Some(Invocation {
        program: provider.program.clone(),
        arguments,
        environment: environment(project),
    }))
}

/// Returns the `compose metadata` invocation, which lists a provider's options.
pub fn metadata_invocation(project: &Project, program: &str) -> Invocation {
    Invocation {
        program: program.to_owned(),
        arguments: vec!["compose".into(), "metadata".into()],
        environment: environment(project),
    }
}

/// The project's variables, without the one that makes a Docker plugin behave as if `docker` had invoked it.
pub(crate) fn environment(project: &Project) -> BTreeMap<String, String> {
    let mut variables = project.environment.clone();
    variables.remove("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND");
    variables
}

/// Rejects a name that could be taken for a path or a flag, and the name `compose`.
pub(crate) fn check_name(program: &str) -> Result<()> {
    let text = match program {
        "" => "missing provider name: set `type`".to_owned(),
        "compose" => "`compose` is not a valid provider".to_owned(),
        name if name.contains('/') || name.starts_with(['-', '.']) => format!(
            "invalid provider name `{name}`: install the executable in a `PATH` directory and specify only its name"
        ),
        _ => return Ok(()),
    };
    Err(Error::invalid(text))
}

fn not_installed(program: &str) -> Error {
    Error::not_found(format!(
        "provider `{program}` not found: install the Docker plugin `docker-{program}`, or an executable `{program}` in `PATH`"
    ))
}
