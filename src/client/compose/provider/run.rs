//! Runs provider and model programs for plan steps and parses their output. It makes no decisions about the
//! project.

use orc_base::{Error, Result};

use crate::model::provider::{Model, ProviderVariables};
use crate::provider::ProgramRunner;
use crate::provider::invocation::Invocation;
use crate::provider::message::Message;
use crate::provider::models;

/// Maximum number of variables from one provider.
const MAX_VARIABLES: usize = 1_000;
/// Maximum captured output of a plugin command.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// A message emitted while a program runs.
pub(crate) enum ProviderEvent {
    /// A progress message.
    Info(String),
    /// A requested setting is ignored.
    Warning(String),
}

/// Receives the events of a running program.
pub(crate) type EventSink<'t> = dyn Fn(ProviderEvent) + Send + Sync + 't;

/// Runs a provider and returns the variables that it exports.
pub(crate) async fn run_provider(
    runner: &dyn ProgramRunner,
    invocation: &Invocation,
    on_event: &EventSink<'_>,
) -> Result<ProviderVariables> {
    let mut variables = ProviderVariables::default();
    let mut on_line = |line: &str| {
        match Message::parse(line)? {
            Some(Message::Info(text)) => on_event(ProviderEvent::Info(text)),
            Some(Message::Error(text)) => return Err(Error::conflict(text)),
            Some(Message::Debug(text)) => tracing::debug!(program = invocation.program, text),
            Some(Message::Variable(name, value)) => drop(variables.prefixed.insert(name, value)),
            Some(Message::RawVariable(name, value)) => drop(variables.raw.insert(name, value)),
            None => {}
        }
        match variables.prefixed.len() + variables.raw.len() > MAX_VARIABLES {
            true => Err(Error::invalid(format!(
                "too many variables (limit {MAX_VARIABLES})"
            ))),
            false => Ok(()),
        }
    };
    runner.run(invocation, &mut on_line).await?;
    Ok(variables)
}

/// Pulls a model if necessary, configures it and returns its endpoint URL. The arguments of `invocation` are
/// replaced for each plugin command.
pub(crate) async fn prepare_model(
    runner: &dyn ProgramRunner,
    invocation: &Invocation,
    model: &Model,
    on_event: &EventSink<'_>,
) -> Result<String> {
    let list = capture_output(runner, &models::with_args(invocation, &["ls", "--json"])).await?;
    if !models::is_listed(&list, &model.model)? {
        let pull = models::with_args(invocation, &["pull", &model.model]);
        let mut on_line = |line: &str| {
            if !line.trim().is_empty() {
                on_event(ProviderEvent::Info(line.trim().to_owned()));
            }
            Ok(())
        };
        runner.run(&pull, &mut on_line).await?;
    }
    let mut model = model.clone();
    if !model.runtime_flags.is_empty() {
        let metadata = models::with_args(invocation, &["docker-cli-plugin-metadata"]);
        if !models::supports_runtime_flags(&capture_output(runner, &metadata).await?) {
            model.runtime_flags.clear();
            on_event(ProviderEvent::Warning(format!(
                "runtime_flags of {} are ignored: this version of `{}` does not support them",
                model.model,
                models::PROGRAM
            )));
        }
    }
    let args = models::configure_args(&model);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    capture_output(runner, &models::with_args(invocation, &args)).await?;
    let status = capture_output(
        runner,
        &models::with_args(invocation, &["status", "--json"]),
    )
    .await?;
    models::parse_endpoint(&status)
}

/// Runs a program and returns its standard output.
async fn capture_output(runner: &dyn ProgramRunner, invocation: &Invocation) -> Result<String> {
    let mut output = String::new();
    let mut on_line = |line: &str| {
        if output.len() + line.len() > MAX_OUTPUT_BYTES {
            return Err(Error::invalid(format!(
                "output exceeds {MAX_OUTPUT_BYTES} bytes"
            )));
        }
        output.push_str(line);
        output.push('\n');
        Ok(())
    };
    let result = runner.run(invocation, &mut on_line).await;
    result.map_err(|error| {
        error.within(format!(
            "{} {}",
            invocation.program,
            invocation.arguments.join(" ")
        ))
    })?;
    Ok(output)
}
