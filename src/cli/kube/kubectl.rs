//! Becomes kubectl, with the way into the cluster.
//!
//! kubectl reads the kubeconfig from memory that ends with it: the administrator's key is never in a file.

use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

use orc_apply::connect::nowhere;
use orc_base::{Context, Error, Result};
use orc_client::exit::{NO_PROGRAM, OrExit, Outcome, exit_code};
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::Value;

use crate::cli::kube::flags::ClusterFlags;
use crate::cli::session::Session;

/// Replaces this process, unless it has to forward the API's port from a remote host.
pub(super) async fn run(session: &Session, flags: &ClusterFlags, words: &[OsString]) -> Outcome {
    let mut config = flags.reach(session).await?.ok_or_else(nowhere)?.config;
    if let Some(context) = &flags.context {
        config["current-context"] = context.as_str().into();
    }
    let file = in_memory(&config)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let mut command = Command::new("kubectl");
    command.args(words).env("KUBECONFIG", path);
    let error = if flags.kubeconfig.is_some() || session.place.remote()?.is_none() {
        command.exec()
    } else {
        match tokio::process::Command::from(command).status().await {
            Ok(status) => return Ok(status.code().map_or(1, exit_code)),
            Err(error) => error,
        }
    };
    let verb = words.first().map(|word| word.to_string_lossy());
    Err(match error.kind() {
        ErrorKind::NotFound => Error::not_found(format!(
            "`{}` is a kubectl command, but kubectl is not installed: install it, or use `orc apply`, `orc stack`, `orc service` and `orc why`; `orc kube config` prints a kubeconfig for other clients",
            verb.unwrap_or_default()
        )),
        _ => Error::from(error).within("run kubectl"),
    })
    .or_exit(NO_PROGRAM)
}

/// A file without a name that the next program inherits.
fn in_memory(config: &Value) -> Result<std::fs::File> {
    let file = memfd_create(c"kubeconfig", MemfdFlags::empty());
    let mut file = std::fs::File::from(file.context(|| "create a memfd for the kubeconfig")?);
    file.write_all(config.to_string().as_bytes())
        .context(|| "write the kubeconfig to a memfd")?;
    Ok(file)
}
