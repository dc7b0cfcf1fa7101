//! Plans a `RUN` instruction: its command line, environment and mounts.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::graph::{InlineFile, Mount, Network, Op, Run as Step, Source};
use crate::plan::arguments;
use crate::plan::stages::{Origin, from_root};
use crate::plan::text;
use crate::plan::walk::{Planner, StageState};
use crate::syntax::apply;
use crate::syntax::ast::{Command, Heredoc, Location, RawMount, Run};
use crate::syntax::environment::Environment;
use crate::syntax::expand::Expander;
use crate::syntax::mount::{MountKind, MountOptions};
use crate::syntax::{heredoc, paths};

/// The directory that holds a heredoc script while it runs.
const SCRIPT_DIR: &str = "/dev/pipes";

/// Adds the step and the history entry of a `RUN`.
pub(crate) fn plan(
    planner: &mut Planner<'_, '_>,
    index: usize,
    state: &mut StageState,
    run: &Run,
    mut expander: Expander<'_>,
    location: &Location,
    is_trigger: bool,
) -> Result<()> {
    let (command, files) = command(run)?;
    let argv = apply::command_argv(&state.metadata.config, &command);
    let mut options = Vec::new();
    for raw in &run.mounts {
        options.push(
            expander
                .mount(raw)
                .map_err(|error| error.within(format!("--mount={}", raw.text)))?,
        );
    }
    planner.warn_undefined(state, location, std::mem::take(&mut expander.unset));
    let mut mounts = Vec::new();
    for (raw, options) in run.mounts.iter().zip(&options) {
        let is_agent = |mount: &&Mount| matches!(mount, Mount::Ssh { .. });
        let number = mounts.iter().filter(is_agent).count();
        mounts.push(resolve_mount(
            planner,
            index,
            state,
            raw,
            options,
            number,
            location.line,
        )?);
    }
    let escape = planner.stages.dockerfile.directives.escape;
    let text = text::format_instruction(
        location,
        &mask_secrets(&state.environment, &mounts),
        escape,
        is_trigger,
    );
    let text = text::with_script(text, run);
    let mut env = state.environment.entries();
    if state.environment.get("SSH_AUTH_SOCK").is_none() {
        env.extend(mounts.iter().find_map(|mount| match mount {
            Mount::Ssh { target, .. } => Some(format!("SSH_AUTH_SOCK={target}")),
            _ => None,
        }));
    }
    let step = Step {
        parent: state.result,
        argv: argv.clone(),
        files,
        env,
        proxy_env: arguments::proxy_env(planner.stages.options, &state.environment),
        working_dir: state.metadata.config.working_dir.clone(),
        user: state.metadata.config.user.clone(),
        mounts,
        network: network(planner, run)?,
        insecure: insecure(planner, run)?,
        platform: state.platform.clone(),
    };
    let line = format!("RUN {} # buildkit", history_command(state, &argv));
    let history = planner.add_history(state, line, false)?;
    planner.add_step(index, state, location, text, history, Op::Run(step))
}

/// Returns the command and the files that it needs. If a heredoc is the whole command, it is a script: run by
/// its own interpreter if it starts with `#!`, and otherwise by the shell.
fn command(run: &Run) -> Result<(Command, Vec<InlineFile>)> {
    let (Command::Shell(line), Some(first)) = (&run.command, run.heredocs.first()) else {
        return Ok((run.command.clone(), Vec::new()));
    };
    if heredoc::parse(line)?.is_none() {
        return Ok((
            Command::Shell(with_heredocs(line, &run.heredocs)),
            Vec::new(),
        ));
    }
    let script = first.content();
    if !script.starts_with("#!") {
        return Ok((Command::Shell(script), Vec::new()));
    }
    let name = paths::base_name(&first.name);
    if name.is_empty() || name == "." || name == ".." {
        return Err(Error::invalid(format!(
            "invalid heredoc name `{}` for a script",
            first.name
        )));
    }
    let path = format!("{SCRIPT_DIR}/{name}");
    let file = InlineFile {
        path: path.clone(),
        bytes: script.into_bytes(),
    };
    Ok((Command::Shell(path), vec![file]))
}

/// Appends the heredoc bodies to the command, as the shell expects them.
fn with_heredocs(line: &str, heredocs: &[Heredoc]) -> String {
    let mut text = line.to_owned();
    for heredoc in heredocs {
        text.push('\n');
        text.push_str(&heredoc.text);
        text.push_str(&heredoc.name);
    }
    text
}

/// The command as recorded in the history, prefixed with the build arguments in scope:
/// `|2 A=1 B= /bin/sh -c …`.
fn history_command(state: &StageState, argv: &[String]) -> String {
    let mut arguments: Vec<(&str, &str)> = Vec::new();
    let mut seen = BTreeSet::new();
    for argument in &state.arguments {
        // A redeclared argument keeps its first position and has its last value, which is the one in the
        // environment.
        if seen.insert(&argument.name) {
            let value = state.environment.get(&argument.name);
            arguments.push((&argument.name, value.unwrap_or_default()));
        }
    }
    let mut words = Vec::new();
    if !arguments.is_empty() {
        words.push(format!("|{}", arguments.len()));
        words.extend(
            arguments
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
    }
    words.extend(argv.iter().cloned());
    words.join(" ")
}

fn network(planner: &Planner<'_, '_>, run: &Run) -> Result<Network> {
    let options = planner.stages.options;
    match run.network {
        None | Some(Network::Default) => Ok(options.network),
        Some(Network::None) => Ok(Network::None),
        Some(Network::Host) if options.allow_host_network => Ok(Network::Host),
        Some(Network::Host) => Err(Error::new(
            orc_base::Kind::Denied,
            "RUN --network=host gives access to the host network; enable it with --allow network.host",
        )),
    }
}

fn insecure(planner: &Planner<'_, '_>, run: &Run) -> Result<bool> {
    match run.insecure && !planner.stages.options.allow_insecure {
        true => Err(Error::new(
            orc_base::Kind::Denied,
            "RUN --security=insecure grants full privileges on the host; enable it with --allow security.insecure",
        )),
        false => Ok(run.insecure),
    }
}

fn resolve_mount(
    planner: &mut Planner<'_, '_>,
    index: usize,
    state: &StageState,
    raw: &RawMount,
    options: &MountOptions,
    number: usize,
    line: usize,
) -> Result<Mount> {
    let target = || mount_target(state, options);
    let owner = (options.uid.unwrap_or(0), options.gid.unwrap_or(0));
    let source = from_root(options.source.as_deref().unwrap_or_default());
    Ok(match options.kind {
        MountKind::Bind => {
            let origin = match &raw.from {
                Some(from) => planner.stages.resolve_from(index, from)?,
                None => Origin::External(Source::Context(None)),
            };
            Mount::Bind {
                from: planner.step_for(&origin, line)?,
                source,
                target: target()?,
                writable: !options.readonly,
            }
        }
        MountKind::Cache => {
            let origin = match &raw.from {
                Some(from) => planner.stages.resolve_from(index, from)?,
                None => Origin::Scratch,
            };
            let raw_target = options.target.as_deref().unwrap_or_default();
            let mut id = non_empty(options.id.as_ref()).unwrap_or_else(|| paths::clean(raw_target));
            if let Some(namespace) = planner.stages.options.args.get("BUILDKIT_CACHE_MOUNT_NS") {
                id = format!("{namespace}/{id}");
            }
            let mut from = planner.step_for(&origin, line)?;
            let mode = options.mode.unwrap_or(0o755) & 0o777;
            // As in BuildKit, an owner or a mode asks for an empty cache of its own, unless a source has them.
            if source == "/" && options.uid.or(options.gid).or(options.mode).is_some() {
                (id, from) = (format!("{id} {}:{} {mode:o}", owner.0, owner.1), None);
            }
            Mount::Cache {
                id,
                from,
                source,
                target: target()?,
                readonly: options.readonly,
                sharing: options.sharing,
                mode,
                owner,
            }
        }
        MountKind::Tmpfs => Mount::Tmpfs {
            target: target()?,
            size_bytes: options.size_bytes.filter(|size| *size > 0),
            readonly: options.readonly,
        },
        MountKind::Secret => secret_mount(state, options, owner)?,
        MountKind::Ssh => Mount::Ssh {
            id: non_empty(options.id.as_ref()).unwrap_or_else(|| "default".into()),
            target: match non_empty(options.target.as_ref()) {
                Some(_) => target()?,
                None => format!("/run/buildkit/ssh_agent.{number}"),
            },
            required: options.required,
            mode: options.mode.unwrap_or(0o600),
            owner,
        },
    })
}

fn non_empty(option: Option<&String>) -> Option<String> {
    option.filter(|text| !text.is_empty()).cloned()
}

fn secret_mount(state: &StageState, options: &MountOptions, owner: (u32, u32)) -> Result<Mount> {
    let raw_target = non_empty(options.target.as_ref());
    let id = non_empty(options.source.as_ref()).or(non_empty(options.id.as_ref()));
    let id = id.or_else(|| {
        raw_target
            .as_deref()
            .map(|path| paths::base_name(path).to_owned())
    });
    let id = id.filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| Error::invalid("a secret mount requires id, source or target"))?;
    let target = match (&raw_target, &options.env) {
        (Some(_), _) => Some(mount_target(state, options)?),
        // Exposed only as an environment variable.
        (None, Some(_)) => None,
        (None, None) => Some(format!("/run/secrets/{}", paths::base_name(&id))),
    };
    let env = options.env.as_ref().map(|name| match name.is_empty() {
        true => paths::base_name(&id).to_owned(),
        false => name.clone(),
    });
    Ok(Mount::Secret {
        id,
        target,
        env,
        required: options.required,
        mode: options.mode.unwrap_or(0o400),
        owner,
    })
}

/// Resolves a mount target against the working directory.
fn mount_target(state: &StageState, options: &MountOptions) -> Result<String> {
    let raw_target = options.target.as_deref().unwrap_or_default();
    let target = paths::absolute(&state.metadata.config.working_dir, raw_target);
    match target.as_str() {
        "/" => Err(Error::invalid(format!(
            "invalid mount target `{raw_target}`: cannot mount over the root directory"
        ))),
        _ => Ok(target),
    }
}

/// Masks variables that are set from secrets, so that the displayed command never shows the value of another
/// variable with the same name.
fn mask_secrets(environment: &Environment, mounts: &[Mount]) -> Environment {
    let mut masked = environment.clone();
    for mount in mounts {
        if let Mount::Secret {
            env: Some(name), ..
        } = mount
        {
            masked.set(name, "****");
        }
    }
    masked
}
