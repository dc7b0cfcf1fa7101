//! What containers write: their logs, and attached.

use bytes::Bytes;
use futures_util::{StreamExt, stream as streams};
use orc_base::{Error, Result};
use orc_host::container::{Container, State};
use orc_host::stream::{Attached, Begin, Chunk, LogLine, LogOptions, Output, Stream};
use orc_spec::flags::detach::DetachKeys;

use crate::convert::time;
use crate::server::call::Call;
use crate::server::hijack::{self, InputEnds, Stdio};
use crate::server::reply::{self, Reply};
use crate::server::websocket;
use crate::stream::{self, FRAMES, RAW};

/// `GET /containers/{}/logs`
pub(crate) async fn logs(call: Call) -> Result<Reply> {
    let container = call.host.inspect_container(&call.name).await?;
    let options = log_options(&call)?;
    let mut lines = call.host.logs(&container.id, &options).await?;
    if call.query.flag("details") {
        let details = orc_spec::log_options::details(&container, &call.host.info().await?.name)?;
        lines = Box::pin(lines.map(move |line| {
            line.map(|line| LogLine {
                bytes: [details.as_bytes(), &line.bytes].concat().into(),
                ..line
            })
        }));
    }
    // orc's own client tells lines apart by their frames, also those of a terminal.
    let framed = call.extended() || !container.spec.tty;
    let stamped = call.query.flag("timestamps");
    let media_type = if framed { FRAMES } else { RAW };
    Ok(reply::stream(media_type, encoded(lines, framed, stamped)))
}

/// Which lines of a log a client wants.
pub(crate) fn log_options(call: &Call) -> Result<LogOptions> {
    Ok(LogOptions {
        follow: call.query.flag("follow"),
        // As in Docker, anything but a count means all lines.
        tail: call.query.get("tail").and_then(|text| text.parse().ok()),
        since: moment(call, "since")?,
        until: moment(call, "until")?,
        only: Wanted::of(call)?.only(),
    })
}

fn encoded(lines: Stream<LogLine>, framed: bool, stamped: bool) -> Stream<Bytes> {
    Box::pin(lines.map(move |line| match (line, framed) {
        (Ok(line), true) => Ok(stream::line(&line, stamped)),
        (Ok(line), false) => Ok(stream::raw_line(&line, stamped)),
        (Err(error), true) => Ok(stream::failure(&error)),
        (Err(error), false) => Err(error),
    }))
}

fn moment(call: &Call, name: &str) -> Result<Option<orc_base::Time>> {
    time::moment(name, call.query.get(name).unwrap_or_default(), call.now())
}

/// Which outputs a client wants.
#[derive(Clone, Copy)]
struct Wanted {
    stdout: bool,
    stderr: bool,
}

impl Wanted {
    fn of(call: &Call) -> Result<Self> {
        let wanted = Self {
            stdout: call.query.flag("stdout"),
            stderr: call.query.flag("stderr"),
        };
        match wanted.stdout || wanted.stderr {
            true => Ok(wanted),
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
    let stdio = attached(&call, true).await?;
    Ok(hijack::reply(call.upgrade, call.body, stdio))
}

/// `GET /containers/{}/attach/ws`
pub(crate) async fn attach_websocket(mut call: Call) -> Result<Reply> {
    let handshake = websocket::Handshake::of(&mut call)?;
    Ok(handshake.reply(attached(&call, false).await?))
}

/// The stdio that an attach request asks for. Without `multiplexed`, the output is never framed.
async fn attached(call: &Call, multiplexed: bool) -> Result<Stdio> {
    let keys = DetachKeys::or_default(call.query.get("detachKeys"))?;
    let container = call.host.inspect_container(&call.name).await?;
    let obstacle = match container.state {
        State::Paused { .. } => Some("paused, unpause the container before attach"),
        State::Restarting { .. } => Some("restarting, wait until the container is running"),
        _ => None,
    };
    if let Some(obstacle) = obstacle.filter(|_| !call.extended()) {
        return Err(Error::conflict(format!(
            "container {} is {obstacle}",
            container.name
        )));
    }
    let framed = multiplexed && !container.spec.tty;
    let wanted = Wanted {
        stdout: call.query.flag("stdout"),
        stderr: call.query.flag("stderr"),
    };
    let (stream, past) = (call.query.flag("stream"), call.query.flag("logs"));
    let from = if past { Begin::Start } else { Begin::Now };
    let attached = match stream {
        true => call.host.attach_container(&container.id, from).await?,
        false => nothing(&container),
    };
    let past = match past && !stream {
        true => replay(call, &container, wanted, framed).await?,
        false => Box::pin(streams::empty()),
    };
    let with_input = call.query.flag("stdin");
    let stdio = Stdio {
        input_ends: input_ends(&container, call.extended()),
        has_input: attached.input.is_some(),
        ..stdio(attached, wanted, with_input, framed)
    };
    let stdio = Stdio {
        output: Box::pin(past.chain(stdio.output)),
        ..stdio
    };
    Ok(if call.extended() {
        stdio
    } else {
        stdio.for_docker_client(keys)
    })
}

fn nothing(container: &Container) -> Attached {
    Attached {
        input: None,
        output: Box::pin(streams::empty()),
        terminal: container.spec.tty,
    }
}

async fn replay(
    call: &Call,
    container: &Container,
    wanted: Wanted,
    framed: bool,
) -> Result<Stream<Bytes>> {
    let options = LogOptions {
        only: wanted.only(),
        ..LogOptions::default()
    };
    let lines = call.host.logs(&container.id, &options).await?;
    Ok(encoded(lines, framed, false))
}

/// Docker closes a container's input only when the container was made so; orc's client says what
/// it means by its end of file.
fn input_ends(container: &Container, extended: bool) -> InputEnds {
    match (container.spec.stdin_once && !container.spec.tty, extended) {
        (true, _) => InputEnds::WithClient,
        (false, true) => InputEnds::WithEndOfFile,
        (false, false) => InputEnds::Never,
    }
}

fn stdio(attached: Attached, wanted: Wanted, with_input: bool, framed: bool) -> Stdio {
    Stdio {
        media_type: if attached.terminal { RAW } else { FRAMES },
        detach_keys: None,
        awaits_head: false,
        has_input: attached.input.is_some(),
        input: attached.input.filter(|_| with_input),
        input_ends: InputEnds::Never,
        output: chunks(attached.output, wanted, framed),
    }
}

fn chunks(output: Stream<Chunk>, wanted: Wanted, framed: bool) -> Stream<Bytes> {
    Box::pin(output.filter_map(move |chunk| async move {
        match chunk {
            Ok(chunk) if !wanted.has(chunk.output) => None,
            Ok(chunk) if framed => Some(Ok(stream::frames(chunk.output, &chunk.bytes))),
            Ok(chunk) => Some(Ok(chunk.bytes)),
            Err(error) if framed => Some(Ok(stream::failure(&error))),
            Err(error) => Some(Err(error)),
        }
    }))
}

/// The stdio of an exec: all that it was given, and its input ends with the client.
pub(crate) fn of_exec(attached: Attached, terminal_input_ends: bool) -> Stdio {
    let all = Wanted {
        stdout: true,
        stderr: true,
    };
    let input_ends = match (attached.terminal, terminal_input_ends) {
        (false, _) => InputEnds::WithClient,
        (true, true) => InputEnds::WithEndOfFile,
        (true, false) => InputEnds::Never,
    };
    let framed = !attached.terminal;
    Stdio {
        input_ends,
        ..stdio(attached, all, true, framed)
    }
}
