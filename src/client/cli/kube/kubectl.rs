//! Runs kubectl with the kubeconfig of the selected cluster.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::Command;

use orc_apply::connect::no_cluster_error;
use orc_base::Error;
use orc_commands::exit::{COMMAND_NOT_FOUND, OrExit, Outcome, exit_code};

#[cfg(target_os = "linux")]
use self::linux::{Kubeconfig, replace_process};
#[cfg(not(target_os = "linux"))]
use self::portable::{Kubeconfig, replace_process};
use crate::kube::deletion::Deletion;
use crate::kube::flags::ClusterFlags;
use crate::protection::ProtectionFlags;
use crate::session::Session;

/// On Linux, kubectl replaces this process, unless the API port has to be forwarded from a remote host.
pub(super) async fn run(session: &Session, flags: &ClusterFlags, args: &[OsString]) -> Outcome {
    let source = flags
        .find_reachable(session)
        .await?
        .ok_or_else(no_cluster_error)?;
    // What follows `--` is a container's command.
    let (own, rest) = args.split_at(args.iter().take_while(|arg| *arg != "--").count());
    let text = own.iter().map(|arg| arg.to_string_lossy().into_owned());
    let mut own = own.to_vec();
    if let Some(deletion) = Deletion::new(text.collect()) {
        // kubectl has no such flag.
        let yes = own
            .extract_if(.., |arg| arg == "--yes" || arg == "-y")
            .count()
            > 0;
        let protection = ProtectionFlags { yes };
        // Another cluster's kubeconfig may be one that only kubectl can use.
        let may_be_protected =
            flags.is_daemons(session, &source) || session.endpoint.client.is_protected;
        if may_be_protected && protection.may_ask(session) {
            let cluster = flags.open(session, &source).await?;
            let data = deletion.data(&cluster, session.now()).await?;
            protection
                .confirm_in_cluster(session, flags, "may delete", &data)
                .await?;
        }
    }
    let mut config = source.config;
    if let Some(context) = &flags.context {
        config["current-context"] = context.as_str().into();
    }
    let file = Kubeconfig::new(&config.to_string())?;
    let mut command = Command::new("kubectl");
    command.args(own).args(rest).env("KUBECONFIG", file.path());
    let is_direct = flags.kubeconfig.is_some() || session.endpoint.remote()?.is_none();
    let status = async {
        if is_direct {
            replace_process(&mut command)?;
        }
        tokio::process::Command::from(command).status().await
    };
    let error = match status.await {
        Ok(status) => return Ok(status.code().map_or(1, exit_code)),
        Err(error) => error,
    };
    let subcommand = args.first().map(|arg| arg.to_string_lossy());
    let subcommand = subcommand.filter(|word| !word.starts_with('-'));
    let subject = subcommand.map_or("this".to_owned(), |word| format!("`{word}`"));
    Err(match error.kind() {
        ErrorKind::NotFound => Error::not_found(format!(
            "{subject} is a kubectl command, but kubectl is not installed: install it, or use `orc apply`, `orc stack`, `orc service` and `orc why`; `orc kube config` prints a kubeconfig for other clients"
        )),
        _ => Error::from(error).within("run kubectl"),
    })
    .or_exit(COMMAND_NOT_FOUND)
}
