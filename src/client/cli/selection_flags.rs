//! The flags of this command line that the commands in its messages need too. See [`orc_terminal::hints`].
//!
//! An environment variable also applies to the next command, so it is not repeated.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::ArgMatches;
use orc_terminal::hints::{self, Selection};

use crate::endpoint::DaemonEndpoint;
use crate::environment::{project_flags, values};
use crate::project::ProjectFlags;

const COMPOSE: &[&str] = &["up", "down", "plan", "rollback", "compose"];
const COMPOSE_AND_BACKUP: &[&str] = &["up", "down", "plan", "rollback", "compose", "backup"];
const BACKUP: &[&str] = &["backup"];

/// Later messages are about what the command line selects, on `endpoint`.
pub(crate) fn repeat(endpoint: &DaemonEndpoint, matches: &ArgMatches) {
    let mut project = project_flags(endpoint, matches);
    project.profile = values(matches, "profile");
    if matches.subcommand_name() == Some("stack") {
        project.file.clear();
    }
    let mut selection = selection(endpoint, &project);
    if matches.subcommand_name() == Some("backup") {
        let text = |id| values::<String>(matches, id).pop();
        let password_file = values::<PathBuf>(matches, "password_file").pop();
        let has_cluster_state = values::<bool>(matches, "cluster_state").contains(&true);
        let flags = [
            flag("-r", text("repository")),
            flag("--password-file", password_file),
            flag("-n", text("namespace")),
            has_cluster_state.then(|| "--cluster-state".to_owned()),
        ];
        let flags = flags.into_iter().flatten();
        selection.subject.extend(flags.map(|flag| (BACKUP, flag)));
    }
    hints::select(selection);
}

/// Later messages are about another project, such as a clone.
pub(crate) fn switch_to(endpoint: &DaemonEndpoint, project: &ProjectFlags) {
    hints::select(selection(endpoint, project));
}

fn selection(endpoint: &DaemonEndpoint, project: &ProjectFlags) -> Selection {
    let client = &endpoint.client;
    let is_implied =
        client.is_context_implied && project.env_name.is_some() && endpoint.member_name().is_none();
    let context = client.context.as_ref().filter(|_| !is_implied);
    let is_rootless = endpoint.rootless && std::env::var_os("ORC_ROOTLESS").is_none();
    let daemon = [
        flag("--context", context),
        flag("--env-name", project.env_name.as_ref()),
        flag("-H", unless_from("ORC_HOST", endpoint.host.as_ref())),
        flag(
            "--kubeconfig",
            unless_from("ORC_KUBECONFIG", client.kubeconfig()),
        ),
        flag(
            "--config-file",
            unless_from("ORC_CONFIG_FILE", endpoint.config_file.as_ref()),
        ),
        flag(
            "--data-root",
            unless_from("ORC_DATA_ROOT", endpoint.data_root.as_ref()),
        ),
        flag(
            "--run-root",
            unless_from("ORC_RUN_ROOT", endpoint.run_root.as_ref()),
        ),
        is_rootless.then(|| "--rootless".to_owned()),
        flag("--config", client.config.as_ref()),
        (client.tlsverify || client.tls).then(|| "--tlsverify".to_owned()),
        flag("--tlscacert", client.tlscacert.as_ref()),
        flag("--tlscert", client.tlscert.as_ref()),
        flag("--tlskey", client.tlskey.as_ref()),
    ];
    let files = project.file.iter().map(|file| flag("-f", Some(file)));
    let env_files = project
        .env_file
        .iter()
        .map(|file| flag("--env-file", Some(file)));
    let shared = files.chain(env_files).chain([
        flag("--project-directory", project.project_directory.as_ref()),
        flag("-p", project.project_name.as_ref()),
    ]);
    let shared = shared.flatten().map(|flag| (COMPOSE_AND_BACKUP, flag));
    let profiles = project
        .profile
        .iter()
        .filter_map(|name| flag("--profile", Some(name)));
    Selection {
        as_docker: client.as_docker && context.is_some(),
        daemon: daemon.into_iter().flatten().collect(),
        subject: shared.chain(profiles.map(|flag| (COMPOSE, flag))).collect(),
    }
}

fn unless_from<T: AsRef<OsStr>>(variable: &str, value: Option<T>) -> Option<T> {
    value.filter(|value| std::env::var_os(variable).as_deref() != Some(value.as_ref()))
}

fn flag(name: &str, value: Option<impl AsRef<OsStr>>) -> Option<String> {
    let value = value?;
    let value = value.as_ref().to_str().filter(|value| !value.is_empty())?;
    let value = orc_terminal::escape::line(value);
    Some(format!("{name} {}", shlex::try_quote(&value).ok()?))
}
