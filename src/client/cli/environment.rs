//! Applies `--env-name` before a command runs: selects the environment's context, and rejects flags and variables
//! that name another daemon or project. The loader applies the rest.

use std::path::PathBuf;
use std::sync::Arc;

use clap::ArgMatches;
use orc_base::{Error, Result};
use orc_commands::remote::context::DEFAULT;
use orc_compose::load::{self, LoadOptions};
use orc_deploy::remote::fetcher::Fetcher;

use crate::endpoint::DaemonEndpoint;
use crate::project::ProjectFlags;

/// The values of an argument, at any level below the root.
pub(crate) fn values<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, id: &str) -> Vec<T> {
    let Some((_, inner)) = matches.subcommand() else {
        return Vec::new();
    };
    match inner.try_get_many::<T>(id) {
        Ok(Some(found)) => found.cloned().collect(),
        _ => values(inner, id),
    }
}

/// The flags with which the command will find its Compose files.
pub(crate) fn project_flags(endpoint: &DaemonEndpoint, matches: &ArgMatches) -> ProjectFlags {
    let mut flags = ProjectFlags::for_daemon(endpoint);
    match matches.subcommand_name() {
        Some("compose" | "up" | "down" | "plan" | "rollback" | "backup") => {
            flags.file = values(matches, "file");
            flags.env_file = values(matches, "env_file");
            flags.project_directory = values(matches, "project_directory").pop();
        }
        Some("stack") => flags.file = values(matches, "files"),
        _ => flags.file = values(matches, "compose_file"),
    }
    flags.project_name = values(matches, "project_name").pop();
    flags
}

fn load_options(endpoint: &DaemonEndpoint, matches: &ArgMatches) -> Result<LoadOptions> {
    let mut flags = project_flags(endpoint, matches);
    flags.remotes = Some(Arc::new(Fetcher::new(endpoint.clone(), |_| None)));
    flags.base_load_options(&[])
}

pub(crate) fn apply(endpoint: &mut DaemonEndpoint, matches: &ArgMatches) -> Result<()> {
    let Some(name) = endpoint.client.env_name.clone() else {
        return Ok(());
    };
    let options = load_options(endpoint, matches)?;
    // Outside a checkout, the environment of a new source is only in its repository.
    let adds_source = matches!(matches.subcommand(), Some(("source", inner)) if inner.subcommand_name() == Some("add"));
    if adds_source && !load::has_environment(&options, &name) {
        return Ok(());
    }
    let selected = load::environment(&options, &name)?;
    for stack in ["stack", "stacks"]
        .iter()
        .flat_map(|id| values::<String>(matches, id))
        .chain(
            values::<orc_base::Name>(matches, "project")
                .iter()
                .map(ToString::to_string),
        )
    {
        selected.check_project_name("the command", Some(&stack))?;
    }
    endpoint.client.is_protected = selected.environment.protected;
    endpoint.client.environment_project = Some(match selected.project_name {
        Some(project) => project,
        None => load::project_name(&options)?,
    });
    let Some(context) = selected.context else {
        return Ok(());
    };
    let has_cluster_flags = matches!(
        matches.subcommand_name(),
        Some("apply" | "delete" | "why" | "kube")
    ) && !(values::<PathBuf>(matches, "kubeconfig").is_empty()
        && values::<String>(matches, "context").is_empty());
    if has_cluster_flags {
        return Err(conflict(&name, &context, "a kubeconfig"));
    }
    select_context(endpoint, &name, &context)
}

fn conflict(name: &str, context: &str, other: &str) -> Error {
    Error::invalid(format!(
        "environment {name} is on context {context}, but {other} selects another daemon: remove one of them"
    ))
}

/// An explicit choice must be the environment's context, or a member of it.
pub(crate) fn select_context(
    endpoint: &mut DaemonEndpoint,
    name: &str,
    context: &str,
) -> Result<()> {
    let mut allowed = vec![context.to_owned()];
    if context != DEFAULT {
        let stored = endpoint.contexts()?.get(context);
        allowed.extend(
            stored
                .map_err(|error| error.within(format!("environment {name}")))?
                .members(),
        );
    }
    let prefix = if endpoint.client.as_docker {
        "DOCKER"
    } else {
        "ORC"
    };
    let has_flag = endpoint
        .client
        .context
        .as_ref()
        .is_some_and(|flag| !flag.is_empty());
    let mut chosen = endpoint.explicit_context();
    if let Some(host) = endpoint
        .explicit_host()
        .filter(|_| !has_flag || context == DEFAULT)
    {
        // The default context stands for any address that is set, but an environment means this machine by it.
        let is_same = if context == DEFAULT {
            host.starts_with("unix://")
        } else {
            endpoint
                .context_endpoint(context)
                .is_ok_and(|own| own.host == host)
        };
        if !is_same {
            return Err(conflict(
                name,
                context,
                &format!("`--host {host}` ({prefix}_HOST)"),
            ));
        }
        chosen = chosen.filter(|_| has_flag);
    }
    if let Some(other) = chosen.as_ref().filter(|chosen| !allowed.contains(chosen)) {
        return Err(conflict(
            name,
            context,
            &format!("`--context {other}` ({prefix}_CONTEXT)"),
        ));
    }
    if endpoint.client.kubeconfig().is_some() {
        return Err(conflict(name, context, "`--kubeconfig` (ORC_KUBECONFIG)"));
    }
    endpoint.client.context = chosen.or(Some(context.to_owned()));
    endpoint.client.is_context_implied = !has_flag;
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use crate::command::Cli;
    use crate::help;

    /// A command that can name a project must be one for which the environment's project is applied.
    #[test]
    fn every_command_takes_an_environment() {
        let mut root = help::command::<Cli>();
        root.build();
        let mut pending: Vec<(String, &Command)> = vec![("orc".into(), &root)];
        let mut count = 0;
        while let Some((path, command)) = pending.pop() {
            let has = |id: &str| command.get_arguments().any(|arg| arg.get_id() == id);
            assert!(has("env_name"), "{path} lacks --env-name");
            let is_known = [
                "compose",
                "up",
                "down",
                "plan",
                "rollback",
                "backup",
                "source",
                "network trace",
            ]
            .iter()
            .any(|known| path.starts_with(&format!("orc {known}")));
            assert!(
                !has("project_name") || has("compose_file") || is_known,
                "{path}"
            );
            let inner = command
                .get_subcommands()
                .filter(|inner| inner.get_name() != "help");
            pending.extend(inner.map(|inner| (format!("{path} {}", inner.get_name()), inner)));
            count += 1;
        }
        assert!(count > 200, "{count}");
    }
}
