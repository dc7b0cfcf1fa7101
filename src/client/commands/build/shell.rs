//! Connects the standard streams to the shell that `--debug` opens in a failed build step.

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::image::build::DebugShell;
use orc_notation::flags::detach::DetachKeys;
use orc_terminal::{out, terminal};

use crate::stdio::{self, SessionEnd, StdioOptions};

/// The shell that `--debug` asks for. To Docker the flag means a verbose log, so `as_docker` it never reads a script's
/// input.
pub fn request(debug: bool, as_docker: bool) -> Option<DebugShell> {
    let tty = terminal::stdin_is_terminal();
    (debug && (tty || !as_docker)).then(|| DebugShell {
        tty,
        size: terminal::size().filter(|_| tty),
    })
}

/// Returns when the shell has exited. The build then ends with the step's error.
pub async fn attach(host: &dyn Host, exec: &str, tty: bool) -> Result<()> {
    out::note(
        "Opening a shell in the failed step. Its changes are discarded; `exit` ends the build.",
    );
    let options = StdioOptions {
        stdin: true,
        stdout: true,
        stderr: true,
        tty,
        detach: DetachKeys::default(),
        sig_proxy: false,
    };
    let signals = stdio::exit_on_signals();
    let _raw_mode = stdio::enter_raw_mode(&options)?;
    let streams = host.start_exec(exec, false).await?;
    match stdio::relay(streams, options, signals, |size| {
        host.resize_exec(exec, size)
    })
    .await?
    {
        SessionEnd::OutputClosed => Ok(()),
        SessionEnd::Detached => Err(Error::invalid("the build failed, and its shell was closed")),
    }
}
