//! Handlers for container logs and attach.

use bytes::Bytes;
use futures_util::{StreamExt, stream as streams};
use orc_base::{Error, Result};
use orc_host::container::{Container, State};
use orc_host::stream::{Attached, Begin, Chunk, LogLine, LogOptions, Output, Stream};
use orc_notation::flags::detach::DetachKeys;

use crate::convert::time;
use crate::server::call::Call;
use crate::server::hijack::{self, CloseStdin, Stdio};
use crate::server::reply::{self, Reply};
use crate::server::websocket;
use crate::stream::{self, CHECKED, MULTIPLEXED, RAW};

const MAX_LINES_PER_CHUNK: usize = 256;

/// `GET /containers/{}/logs`
pub(crate) async fn logs(call: Call) -> Result<Reply> {
    let container = call.host.inspect_container(&call.name).await?;
    let options = log_options(&call)?;
    let mut lines = call.host.logs(&container.id, &options).await?;
    if call.query.flag("details") {
        let details =
            orc_notation::log_options::details(&container, &call.host.info().await?.name)?;
        lines = Box::pin(lines.map(move |line| {
            line.map(|line| LogLine {
                bytes: [details.as_bytes(), &line.bytes].concat().into(),
                ..line
            })
        }));
    }
    // orc's own client delimits lines by frame, so it gets frames even for a terminal.
    let framed = call.is_extended() || !container.spec.tty;
    let timestamps = call.query.flag("timestamps");
    let media_type = if framed { MULTIPLEXED } else { RAW };
    Ok(reply::stream(
        media_type,
        encode_lines(lines, framed, timestamps),
    ))
}

/// Parses the parameters of a logs request.
pub(crate) fn log_options(call: &Call) -> Result<LogOptions> {
    Ok(LogOptions {
        follow: call.query.flag("follow"),
        // As in Docker, anything but a count means all lines.
        tail: call.query.get("tail").and_then(|text| text.parse().ok()),
        since: time_parameter(call, "since")?,
        until: time_parameter(call, "until")?,
        only: OutputStreams::from_query(call)?.only(),
        attach: call.query.get("orc-attach").map(|from| match from {
            "start" => Begin::Start,
            _ => Begin::Now,
        }),
    })
}

fn encode_lines(lines: Stream<LogLine>, framed: bool, timestamps: bool) -> Stream<Bytes> {
    // Each item is a chunk of the response, which costs both sides a system call.
    Box::pin(
        lines
            .ready_chunks(MAX_LINES_PER_CHUNK)
            .flat_map(move |lines| {
                let (mut chunk, mut failure) = (Vec::new(), None);
                for line in lines {
                    match (line, framed) {
                        (Ok(line), true) => {
                            chunk.extend_from_slice(&stream::line(&line, timestamps));
                        }
                        (Ok(line), false) => {
                            chunk.extend_from_slice(&stream::raw_line(&line, timestamps));
                        }
                        (Err(error), true) => chunk.extend_from_slice(&stream::error_frame(&error)),
                        (Err(error), false) => failure = Some(Err(error)),
                    }
                }
                streams::iter([Some(Ok(chunk.into())), failure].into_iter().flatten())
            }),
    )
}

fn time_parameter(call: &Call, name: &str) -> Result<Option<orc_base::Time>> {
    time::parse_parameter(name, call.query.get(name).unwrap_or_default(), call.now())
}

/// The output streams that a client requested.
#[derive(Clone, Copy)]
pub(super) struct OutputStreams {
    pub(super) stdout: bool,
    pub(super) stderr: bool,
}

impl OutputStreams {
    fn from_query(call: &Call) -> Result<Self> {
        let outputs = Self {
            stdout: call.query.flag("stdout"),
            stderr: call.query.flag("stderr"),
        };
        match outputs.stdout || outputs.stderr {
            true => Ok(outputs),
            false => Err(Error::invalid(
                "Bad parameters: you must choose at least one stream",
            )),
        }
    }

    fn only(self) -> Option<Output> {
        match (self.stdout, self.stderr) {
            (true, false) => Some(Output::Stdout),
            (false, true) => Some(Output::Stderr),
            _ => None,
        }
    }

    fn has(self, output: Output) -> bool {
        match output {
            Output::Stdout => self.stdout,
            Output::Stderr => self.stderr,
        }
    }
}

/// `POST /containers/{}/attach`
pub(crate) async fn attach(call: Call) -> Result<Reply> {
    let stdio = attach_stdio(&call, true).await?;
    Ok(hijack::reply(call.upgrade, call.body, stdio))
}

/// `GET /containers/{}/attach/ws`
pub(crate) async fn attach_websocket(mut call: Call) -> Result<Reply> {
    let handshake = websocket::Handshake::from_call(&mut call)?;
    Ok(handshake.reply(attach_stdio(&call, false).await?))
}

/// Attaches as the request specifies. Unless `multiplexed`, the output is never framed.
async fn attach_stdio(call: &Call, multiplexed: bool) -> Result<Stdio> {
    let keys = DetachKeys::parse_or_default(call.query.get("detachKeys"))?;
    let container = call.host.inspect_container(&call.name).await?;
    let reason = match container.state {
        State::Paused { .. } => Some("paused, unpause the container before attach"),
        State::Restarting { .. } => Some("restarting, wait until the container is running"),
        _ => None,
    };
    if let Some(reason) = reason.filter(|_| !call.is_extended()) {
        return Err(Error::conflict(format!(
            "container {} is {reason}",
            container.name
        )));
    }
    let is_checked = multiplexed && call.query.flag(CHECKED);
    let framed = is_checked || (multiplexed && !container.spec.tty);
    let outputs = OutputStreams {
        stdout: call.query.flag("stdout"),
        stderr: call.query.flag("stderr"),
    };
    let (stream, logs) = (call.query.flag("stream"), call.query.flag("logs"));
    let from = if logs { Begin::Start } else { Begin::Now };
    let attached = match stream {
        true => call.host.attach_container(&container.id, from).await?,
        false => empty_attachment(&container),
    };
    let logs = match logs && !stream && (outputs.stdout || outputs.stderr) {
        true => replay_logs(call, &container, outputs, framed).await?,
        false => Box::pin(streams::empty()),
    };
    let with_input = call.query.flag("stdin");
    let stdio = Stdio {
        close_stdin: close_stdin_policy(&container, call.is_extended()),
        has_input: attached.input.is_some(),
        ..stdio(attached, outputs, with_input, framed)
    };
    let stdio = Stdio {
        output: Box::pin(logs.chain(stdio.output)),
        is_checked,
        ..stdio
    };
    Ok(if call.is_extended() {
        stdio
    } else {
        stdio.for_docker_client(keys)
    })
}

fn empty_attachment(container: &Container) -> Attached {
    Attached {
        input: None,
        output: Box::pin(streams::empty()),
        terminal: container.spec.tty,
    }
}

async fn replay_logs(
    call: &Call,
    container: &Container,
    outputs: OutputStreams,
    framed: bool,
) -> Result<Stream<Bytes>> {
    let options = LogOptions {
        only: outputs.only(),
        ..LogOptions::default()
    };
    let lines = call.host.logs(&container.id, &options).await?;
    Ok(encode_lines(lines, framed, false))
}

/// Docker closes a container's stdin only with `StdinOnce`. orc's client sends EOF only when it wants stdin
/// closed.
fn close_stdin_policy(container: &Container, extended: bool) -> CloseStdin {
    match (container.spec.stdin_once && !container.spec.tty, extended) {
        (true, _) => CloseStdin::OnEofOrDisconnect,
        (false, true) => CloseStdin::OnEof,
        (false, false) => CloseStdin::Never,
    }
}

fn stdio(attached: Attached, outputs: OutputStreams, with_input: bool, framed: bool) -> Stdio {
    Stdio {
        media_type: if attached.terminal { RAW } else { MULTIPLEXED },
        detach_keys: None,
        awaits_head: false,
        is_checked: false,
        has_input: attached.input.is_some(),
        input: attached.input.filter(|_| with_input),
        close_stdin: CloseStdin::Never,
        output: chunks(attached.output, outputs, framed),
    }
}

fn chunks(output: Stream<Chunk>, outputs: OutputStreams, framed: bool) -> Stream<Bytes> {
    Box::pin(output.filter_map(move |chunk| async move {
        match chunk {
            Ok(chunk) if !outputs.has(chunk.output) => None,
            Ok(chunk) if framed => Some(Ok(stream::frames(chunk.output, &chunk.bytes))),
            Ok(chunk) => Some(Ok(chunk.bytes)),
            Err(error) if framed => Some(Ok(stream::error_frame(&error))),
            Err(error) => Some(Err(error)),
        }
    }))
}

/// The stdio of an exec for orc's own client.
pub(super) fn own_exec_stdio(attached: Attached, is_checked: bool) -> Stdio {
    let all = OutputStreams {
        stdout: true,
        stderr: true,
    };
    let (terminal, framed) = (attached.terminal, is_checked || !attached.terminal);
    Stdio {
        close_stdin: if terminal {
            CloseStdin::OnEof
        } else {
            CloseStdin::OnEofOrDisconnect
        },
        is_checked,
        ..stdio(attached, all, true, framed)
    }
}

/// The stdio of an exec for a Docker client, which requests the streams and whether they are framed. Without a
/// terminal, stdin is closed when the client disconnects.
pub(super) fn exec_stdio(attached: Attached, outputs: OutputStreams, framed: bool) -> Stdio {
    Stdio {
        close_stdin: if attached.terminal {
            CloseStdin::Never
        } else {
            CloseStdin::OnEofOrDisconnect
        },
        media_type: if framed { MULTIPLEXED } else { RAW },
        ..stdio(attached, outputs, true, framed)
    }
}
