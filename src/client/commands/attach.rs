//! Attaches the standard streams to a container or an exec, and returns its exit code.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::maybe_done;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::{ContainerSpec, WaitFor};
use orc_host::exec::ExecSpec;
use orc_host::stream::Begin;
use orc_notation::flags::detach::DetachKeys;
use orc_terminal::{out, terminal};

use crate::container::{force_remove, start, start_exit_code};
use crate::exit::{
    COMMAND_NOT_FOUND, DAEMON_ERROR, Failure, NOT_EXECUTABLE, OK, OrExit, Outcome, exit_code,
};
use crate::stdio::{self, SessionEnd, StdioOptions};
use crate::ufw;

/// Attaches to a newly created container, starts it, and waits until it exits.
pub async fn start_attached(
    host: Arc<dyn Host>,
    id: &str,
    spec: &ContainerSpec,
    options: StdioOptions,
) -> Outcome {
    let remove = spec.auto_remove;
    let raw_mode = stdio::enter_raw_mode(&options).or_exit(DAEMON_ERROR)?;
    let signals = stdio::handle_signals(&*host, id, raw_mode.is_some(), options.sig_proxy);
    // Start waiting before the container starts. Later it may already be removed, together with its exit
    // code.
    let removed = remove.then(|| {
        let (host, id) = (Arc::clone(&host), id.to_owned());
        tokio::spawn(async move { host.wait_container(&id, WaitFor::Removed).await })
    });
    let streams = match host.attach_container(id, Begin::Now).await {
        Ok(streams) => streams,
        Err(error) => {
            if remove {
                let _ = force_remove(&*host, id).await;
            }
            return Err(error).or_exit(DAEMON_ERROR);
        }
    };
    start(&*host, id, remove).await?;
    if spec.publishes_ports() && ufw::warn(&*host, Some(id)).await && raw_mode.is_some() {
        // In raw mode, a newline does not return the cursor to the first column.
        out::error_bytes(b"\r");
    }
    let resize = |size| host.resize_container(id, size);
    let result = stdio::relay(streams, options, signals, resize).await;
    drop(raw_mode);
    if result.or_exit(DAEMON_ERROR)? == SessionEnd::Detached {
        return Ok(OK);
    }
    let exit = match removed {
        None => host.wait_container(id, WaitFor::NotRunning).await,
        Some(removed) => match removed.await {
            Ok(exit) => exit,
            Err(_) => Err(Error::internal(
                "interrupted while waiting for the container to exit",
            )),
        },
    };
    Ok(exit_code(exit.or_exit(DAEMON_ERROR)?.code))
}

/// Options for attaching to a container that has already been started.
#[derive(Debug, Default)]
pub struct AttachOptions {
    /// Whether to forward stdin, if the container has it open.
    pub stdin: bool,
    /// Whether to forward signals.
    pub sig_proxy: bool,
    /// The key sequence that detaches from a TTY.
    pub keys: DetachKeys,
    /// Where the output begins. If it is replayed from the start, the container may already have exited.
    pub from: Begin,
}

/// Attaches to a container until it exits, and returns its exit code. Returns `None` on detach.
pub async fn attach(
    host: &dyn Host,
    name: &str,
    request: AttachOptions,
) -> Result<Option<u8>, Failure> {
    let container = host.inspect_container(name).await?;
    if request.from == Begin::Now && !container.state.is_running() {
        return Err(Error::conflict(format!(
            "container {} is not running: start it with `orc start -a {}`",
            container.name, container.name
        ))
        .into());
    }
    let options = StdioOptions {
        stdin: request.stdin && container.spec.open_stdin,
        detach: request.keys,
        ..StdioOptions::new(&container.spec)
    };
    let id = container.id.as_str();
    let raw_mode = stdio::enter_raw_mode(&options)?;
    let signals = stdio::handle_signals(host, id, raw_mode.is_some(), request.sig_proxy);
    let session = async {
        let streams = host.attach_container(id, request.from).await?;
        let resize = |size| host.resize_container(id, size);
        stdio::relay(streams, options, signals, resize).await
    };
    // By the end of the output, a container that removes itself may be gone, together with its exit code.
    let mut removed = pin!(maybe_done(host.wait_container(id, WaitFor::Removed)));
    let mut session = pin!(session);
    let result = tokio::select! {
        biased;
        () = &mut removed, if container.spec.auto_remove => session.await,
        result = &mut session => result,
    };
    drop(raw_mode);
    if result? == SessionEnd::Detached {
        return Ok(None);
    }
    if container.spec.auto_remove {
        removed.as_mut().await;
    }
    let exit = match removed.take_output() {
        Some(exit) => exit?,
        None => host.wait_container(id, WaitFor::NotRunning).await?,
    };
    Ok(Some(exit_code(exit.code)))
}

/// Runs `spec` in a container and returns its exit code. It is a silent failure if the program could not be executed.
pub async fn exec(
    host: &dyn Host,
    name: &str,
    mut spec: ExecSpec,
    detach: bool,
    keys: DetachKeys,
) -> Outcome {
    spec.size = spec.tty.then(terminal::size).flatten();
    if !detach {
        stdio::check_tty(&exec_options(&spec, keys.clone()))?;
    }
    let exec = host.create_exec(name, &spec).await.map_err(exec_failure)?;
    if detach {
        host.start_exec(&exec, true).await?;
        return Ok(OK);
    }
    start_exec(host, &exec, &spec, keys).await
}

fn exec_options(spec: &ExecSpec, keys: DetachKeys) -> StdioOptions {
    StdioOptions {
        stdin: spec.stdin,
        stdout: true,
        stderr: true,
        tty: spec.tty,
        detach: keys,
        sig_proxy: false,
    }
}

/// Starts the exec instance that was created from `spec`, and stays attached until it exits.
pub async fn start_exec(host: &dyn Host, exec: &str, spec: &ExecSpec, keys: DetachKeys) -> Outcome {
    let options = exec_options(spec, keys);
    let raw_mode = stdio::enter_raw_mode(&options)?;
    let streams = host.start_exec(exec, false).await.map_err(exec_failure)?;
    let signals = stdio::handle_signals(host, exec, raw_mode.is_some(), false);
    let result = stdio::relay(streams, options, signals, |size| {
        host.resize_exec(exec, size)
    })
    .await;
    drop(raw_mode);
    if result? == SessionEnd::Detached {
        return Ok(OK);
    }
    let result = host.inspect_exec(exec).await?;
    match result.exit_code.map_or(OK, exit_code) {
        code @ (COMMAND_NOT_FOUND | NOT_EXECUTABLE) if result.pid.is_none() => {
            Err(Failure::silent(code))
        }
        code => Ok(code),
    }
}

/// Maps an exec error to Docker's exit code, which is 1 for a missing or stopped container.
fn exec_failure(error: Error) -> Failure {
    let text = error.to_string();
    let code = match error.kind() {
        Kind::Conflict => 1,
        Kind::NotFound if text.to_ascii_lowercase().contains("no such container") => 1,
        _ => match start_exit_code(&error) {
            code @ (COMMAND_NOT_FOUND | NOT_EXECUTABLE) => code,
            _ => 1,
        },
    };
    Failure {
        code,
        error: Some(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_errors_map_to_docker_exit_codes() {
        assert_eq!(
            exec_failure(Error::not_found("No such container: x")).code,
            1
        );
        assert_eq!(
            exec_failure(Error::conflict("container x does not run")).code,
            1
        );
        assert_eq!(
            exec_failure(Error::not_found("exec `/x`: no such file or directory")).code,
            COMMAND_NOT_FOUND
        );
        assert_eq!(
            exec_failure(Error::denied("exec `/x`: permission denied")).code,
            NOT_EXECUTABLE
        );
        assert_eq!(exec_failure(Error::unavailable("gone")).code, 1);
    }
}
