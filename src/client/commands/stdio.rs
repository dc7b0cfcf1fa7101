//! Connects the client's standard streams to those of a container or an exec process.
//!
//! Output is written as it arrives. Input is forwarded until EOF, which is passed on, or until the detach
//! keys are typed. With a TTY, the local terminal is in raw mode and its size is propagated. Without one,
//! signals are proxied to the container.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::os::{SignalKind, signal};
use orc_base::{Context, Error, Result};
use orc_host::Host;
use orc_host::container::ContainerSpec;
use orc_host::stream::{Attached, Output, TerminalSize};
use orc_notation::flags::detach::{DetachKeys, ScanResult};
use orc_terminal::{out, terminal};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Why an attach session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionEnd {
    /// The process closed its output.
    OutputClosed,
    /// The detach keys were typed.
    Detached,
}

/// Which streams to attach, and how.
#[derive(Debug, Clone)]
pub struct StdioOptions {
    /// Forward standard input.
    pub stdin: bool,
    /// Show standard output.
    pub stdout: bool,
    /// Show standard error.
    pub stderr: bool,
    /// The process has a TTY.
    pub tty: bool,
    /// The key sequence that detaches. Applies only with a TTY.
    pub detach: DetachKeys,
    /// Forward signals to the container.
    pub sig_proxy: bool,
}

impl StdioOptions {
    /// All the streams that a container has, with signals forwarded.
    pub fn new(spec: &ContainerSpec) -> Self {
        Self {
            stdin: spec.open_stdin,
            stdout: true,
            stderr: true,
            tty: spec.tty,
            detach: DetachKeys::default(),
            sig_proxy: true,
        }
    }
}

/// Size of the read buffer for standard input.
const INPUT_BUFFER_BYTES: usize = 16 << 10;
/// Resizing is retried because the remote terminal may not exist yet.
const MAX_RESIZE_ATTEMPTS: u32 = 10;

/// Rejects a TTY session whose standard input is not a terminal. As in Docker, this is checked before
/// anything is created.
pub fn check_tty(options: &StdioOptions) -> Result<()> {
    match options.tty && options.stdin && !terminal::stdin_is_terminal() {
        true => Err(Error::invalid(
            "the input device is not a TTY: omit `-t`, or run the command in a terminal",
        )),
        false => Ok(()),
    }
}

/// Puts the local terminal into raw mode for an interactive TTY session.
pub(crate) fn enter_raw_mode(options: &StdioOptions) -> Result<Option<terminal::RawMode>> {
    check_tty(options)?;
    match options.tty && options.stdin {
        true => terminal::RawMode::enter().map(Some),
        false => Ok(None),
    }
}

/// Copies the streams until they end, while handling `signals` and resizing the remote terminal.
pub(crate) async fn relay<F: Future<Output = Result<()>>>(
    attached: Attached,
    options: StdioOptions,
    signals: impl Future<Output = ()>,
    resize: impl Fn(TerminalSize) -> F,
) -> Result<SessionEnd> {
    let tty = options.tty;
    let size = async {
        if tty {
            propagate_size(resize).await;
        }
    };
    copy(attached, options, async {
        tokio::join!(size, signals);
    })
    .await
}

/// Copies input and output, and polls `background` meanwhile.
async fn copy(
    attached: Attached,
    options: StdioOptions,
    background: impl Future<Output = ()>,
) -> Result<SessionEnd> {
    let Attached {
        input, mut output, ..
    } = attached;
    let show = (options.stdout, options.stderr);
    let mut input = pin!(send_input(input, options));
    let mut background = pin!(background);
    let (mut input_done, mut background_done) = (false, false);
    loop {
        tokio::select! {
            chunk = output.next() => match chunk {
                None => return Ok(SessionEnd::OutputClosed),
                Some(chunk) => {
                    let chunk = chunk.context(|| "read the output")?;
                    match chunk.output {
                        Output::Stdout if show.0 => out::bytes(&chunk.bytes),
                        Output::Stderr if show.1 => out::error_bytes(&chunk.bytes),
                        _ => {}
                    }
                }
            },
            end = &mut input, if !input_done => match end {
                Some(()) => {
                    // Docker's message. The leading newline keeps the last line of output intact.
                    out::note("\r\nread escape sequence\r");
                    return Ok(SessionEnd::Detached);
                }
                None => input_done = true,
            },
            () = &mut background, if !background_done => background_done = true,
        }
    }
}

/// Forwards standard input. Returns `Some` on the detach keys, and `None` on EOF or when the process closes
/// its input.
async fn send_input(
    input: Option<Pin<Box<dyn AsyncWrite + Send>>>,
    mut options: StdioOptions,
) -> Option<()> {
    let Some(mut input) = input.filter(|_| options.stdin) else {
        return std::future::pending().await;
    };
    let mut stdin = tokio::io::stdin();
    let mut buffer = vec![0; INPUT_BUFFER_BYTES];
    loop {
        let count = stdin.read(&mut buffer).await.unwrap_or(0);
        if count == 0 {
            let _ = input.shutdown().await;
            return None;
        }
        let (bytes, detach) = match options.tty {
            false => (buffer[..count].to_vec(), false),
            true => match options.detach.scan(&buffer[..count]) {
                ScanResult::Forward(bytes) => (bytes, false),
                ScanResult::Detach(bytes) => (bytes, true),
            },
        };
        let sent = async {
            input.write_all(&bytes).await?;
            input.flush().await
        };
        if sent.await.is_err() {
            return None;
        }
        if detach {
            return Some(());
        }
    }
}

async fn propagate_size<F: Future<Output = Result<()>>>(resize: impl Fn(TerminalSize) -> F) {
    let Ok(mut changes) = signal(SignalKind::window_change()) else {
        return;
    };
    let mut last = None;
    loop {
        if let Some(size) = terminal::size().filter(|size| last != Some(*size)) {
            last = Some(size);
            for attempt in 1..=MAX_RESIZE_ATTEMPTS {
                if resize(size).await.is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(10) * attempt).await;
            }
        }
        if changes.recv().await.is_none() {
            return;
        }
    }
}

/// Process 1 ignores the signals that it has no handler for. As in Docker, the client exits after this many.
const MAX_INTERRUPTS: u32 = 3;
/// The signals that are forwarded to a process without a TTY.
static PROXIED_SIGNALS: [(SignalKind, &str); 6] = [
    (SignalKind::interrupt(), "SIGINT"),
    (SignalKind::terminate(), "SIGTERM"),
    (SignalKind::hangup(), "SIGHUP"),
    (SignalKind::quit(), "SIGQUIT"),
    (SignalKind::user_defined1(), "SIGUSR1"),
    (SignalKind::user_defined2(), "SIGUSR2"),
];

/// Handles signals during a session. In raw mode, a terminating signal restores the terminal and exits.
/// Otherwise, with `proxy`, signals are forwarded to the container's main process.
///
/// The handlers are installed by this call, not when the future is first polled.
pub(crate) fn handle_signals<'a>(
    host: &'a dyn Host,
    name: &'a str,
    raw: bool,
    proxy: bool,
) -> Pin<Box<dyn Future<Output = ()> + 'a>> {
    match (raw, proxy) {
        (true, _) => Box::pin(exit_on_signals()),
        (false, true) => Box::pin(proxy_signals(host, name)),
        (false, false) => Box::pin(std::future::pending()),
    }
}

/// On a terminating signal, restores the terminal and exits with 128 plus the signal number.
pub(crate) fn exit_on_signals() -> impl Future<Output = ()> {
    let signal = termination_signal();
    async move { out::exit(128 + signal.await) }
}

/// Installs handlers immediately, and resolves to the number of the first terminating signal.
pub(crate) fn termination_signal() -> impl Future<Output = i32> {
    let terminating = [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
        SignalKind::quit(),
    ];
    let listeners = terminating.map(|kind| (signal(kind), kind.as_raw_value()));
    async move {
        let waiters = listeners.map(|(listener, number)| {
            Box::pin(async move {
                if let Ok(mut listener) = listener
                    && listener.recv().await.is_some()
                {
                    return number;
                }
                std::future::pending().await
            })
        });
        futures_util::future::select_all(waiters).await.0
    }
}

fn proxy_signals<'a>(host: &'a dyn Host, name: &'a str) -> impl Future<Output = ()> + 'a {
    let listeners = PROXIED_SIGNALS.map(|(kind, signal_name)| (signal(kind), signal_name));
    async move {
        let interrupts = &AtomicU32::new(0);
        let waiters = listeners.map(|(listener, signal_name)| async move {
            if let Ok(mut listener) = listener {
                while listener.recv().await.is_some() {
                    // This fails if the container has just exited, which is not worth reporting.
                    let _ = host.kill_container(name, Some(signal_name)).await;
                    if matches!(signal_name, "SIGINT" | "SIGTERM")
                        && interrupts.fetch_add(1, Ordering::Relaxed) + 1 == MAX_INTERRUPTS
                    {
                        out::note(&format!(
                            "\ngot {MAX_INTERRUPTS} SIGTERM/SIGINTs, forcefully exiting: the container keeps running"
                        ));
                        out::exit(1);
                    }
                }
            }
        });
        futures_util::future::join_all(waiters).await;
    }
}

#[cfg(test)]
mod tests {
    use orc_host::stream::Chunk;

    use super::*;

    fn options() -> StdioOptions {
        StdioOptions {
            stdin: false,
            stdout: false,
            stderr: false,
            tty: false,
            detach: DetachKeys::default(),
            sig_proxy: false,
        }
    }

    #[tokio::test]
    async fn session_ends_when_output_closes() {
        let chunks = vec![Ok(Chunk {
            output: Output::Stdout,
            bytes: "x".into(),
        })];
        let attached = Attached {
            input: None,
            output: Box::pin(futures_util::stream::iter(chunks)),
            terminal: false,
        };
        let ended = copy(attached, options(), std::future::pending()).await;
        assert_eq!(ended.unwrap(), SessionEnd::OutputClosed);
    }

    #[tokio::test]
    async fn output_error_is_propagated() {
        let attached = Attached {
            input: None,
            output: Box::pin(futures_util::stream::iter(vec![Err(Error::unavailable(
                "gone",
            ))])),
            terminal: false,
        };
        let ended = copy(attached, options(), async {}).await;
        assert_eq!(ended.unwrap_err().to_string(), "read the output: gone");
    }
}
