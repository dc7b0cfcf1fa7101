//! Creates and starts exec processes, and attaches clients to them.

use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Error, Kind, Result};
use orc_host::exec::ExecSpec;
use orc_host::stream::{Attached, Bytes, Chunk, Output, Stream};
use orc_runtime::Exec;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::mpsc;

use crate::config::{cdi, translate};
use crate::container::handle::{ContainerHandle, Run};
use crate::container::lifecycle::Phase;
use crate::container::process_tree;
use crate::core::Core;
use crate::network::links;
use crate::stdio::pipes::{Reader, Writer};
use crate::system::info::hostname;

const OUTPUT_BUFFER_CHUNKS: usize = 32;
const CHUNK_BYTES: usize = 32 << 10;

/// Creates an exec instance in a running container.
pub(crate) fn create(core: &Core, container: &ContainerHandle, spec: &ExecSpec) -> Result<String> {
    check_can_exec(container)?;
    if spec.command.first().is_none_or(String::is_empty) {
        return Err(Error::invalid("No exec command specified"));
    }
    let id = core.execs.create(container.id(), spec)?;
    emit(core, container, "exec_create", spec, &id, None);
    Ok(id)
}

fn check_can_exec(container: &ContainerHandle) -> Result<()> {
    let name = &container.record().name;
    match container.phase() {
        Phase::Running { paused: false, .. } => Ok(()),
        Phase::Running { .. } => Err(Error::conflict(format!(
            "Container {name} is paused, unpause the container before exec"
        ))),
        Phase::Restarting { .. } | Phase::Starting { retry: true, .. } => Err(Error::conflict(
            format!("Container {name} is restarting, wait until the container is running"),
        )),
        _ => Err(Error::conflict(format!("container {name} is not running"))),
    }
}

/// Starts an exec instance. As in Docker, a failure to execute the command is reported in the output, unless
/// the client is detached.
pub(crate) async fn start(core: &Arc<Core>, id: &str, detach: bool) -> Result<Attached> {
    let (container_id, spec) = core.execs.begin_start(id)?;
    let container = core
        .containers
        .get(&container_id)
        .ok_or_else(|| Error::not_found(format!("No such container: {}", container_id.short())))?;
    let mut exec = match run(core, &container, &spec).await {
        Ok(exec) => exec,
        Err(error) => {
            let code = match error.kind() {
                Kind::NotFound => 127,
                Kind::Denied => 126,
                _ => 128,
            };
            core.execs.mark_exited(id, code);
            return match code < 128 && !detach {
                true => Ok(error_output(&spec, &error)),
                false => Err(error),
            };
        }
    };
    let stdio = match take_stdio(&mut exec) {
        Ok(stdio) => stdio,
        Err(error) => {
            // Nothing will supervise the process, so it must not keep running.
            process_tree::kill(core, container.id(), &exec).await;
            core.execs.mark_exited(id, 128);
            return Err(error.with_kind(Kind::Unavailable));
        }
    };
    emit(core, &container, "exec_start", &spec, id, None);
    attach(core, &container, id, &spec, exec, stdio, detach)
}

async fn run(core: &Arc<Core>, container: &ContainerHandle, spec: &ExecSpec) -> Result<Exec> {
    check_can_exec(container)?;
    spawn(core, container, &*container.require_running()?, spec).await
}

/// Starts a process in a container. `Unavailable` means that the daemon failed, and says nothing about the container.
pub(crate) async fn spawn(
    core: &Core,
    container: &ContainerHandle,
    run: &Run,
    spec: &ExecSpec,
) -> Result<Exec> {
    let runtime_spec = runtime_spec(core, container, spec).map_err(|error| match error.kind() {
        Kind::Internal | Kind::Exhausted => error.with_kind(Kind::Unavailable),
        _ => error,
    })?;
    core.runtime.exec(&run.shim, &runtime_spec).await
}

fn runtime_spec(
    core: &Core,
    container: &ContainerHandle,
    spec: &ExecSpec,
) -> Result<orc_runtime::spec::ExecSpec> {
    let record = links::with_link_env(core, container.record())?;
    let cgroup = core.cgroup_of(container.id());
    let mut runtime_spec = translate::exec_spec(
        &record,
        spec,
        &hostname(&record),
        &cgroup,
        &core.host_limits,
    )?;
    let groups = cdi::groups(&core.cdi_spec_dirs, &record);
    runtime_spec.process.groups.extend(groups);
    runtime_spec.process.isolation = crate::isolation::process_isolation(core, &record)?;
    Ok(runtime_spec)
}

/// An attachment whose only output is the error that prevented the start.
fn error_output(spec: &ExecSpec, error: &Error) -> Attached {
    let newline = if spec.tty { "\r\n" } else { "\n" };
    let chunk = Chunk {
        output: if spec.tty {
            Output::Stdout
        } else {
            Output::Stderr
        },
        bytes: format!("OCI runtime exec failed: exec failed: {error}{newline}").into(),
    };
    Attached {
        input: spec
            .stdin
            .then(|| Box::pin(tokio::io::sink()) as Pin<Box<dyn AsyncWrite + Send>>),
        output: Box::pin(stream::iter([Ok(chunk)])),
        terminal: spec.tty,
    }
}

/// The daemon's ends of an exec's standard streams.
struct Stdio {
    input: Option<OwnedFd>,
    outputs: Vec<(Output, Reader)>,
}

/// Fails if the daemon is out of file descriptors.
fn take_stdio(exec: &mut Exec) -> Result<Stdio> {
    let input = exec.stdin.take();
    let outputs = match &exec.terminal {
        Some(terminal) => vec![(Output::Stdout, terminal.try_clone()?)],
        None => [
            (Output::Stdout, exec.stdout.take()),
            (Output::Stderr, exec.stderr.take()),
        ]
        .into_iter()
        .filter_map(|(output, fd)| Some((output, fd?)))
        .collect(),
    };
    let input = match (&exec.terminal, input) {
        (Some(terminal), _) => Some(terminal.try_clone()?),
        (None, input) => input,
    };
    let readers = outputs
        .into_iter()
        .map(|(output, fd)| Ok((output, Reader::new(fd)?)));
    Ok(Stdio {
        input,
        outputs: readers.collect::<Result<_>>()?,
    })
}

fn attach(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    id: &str,
    spec: &ExecSpec,
    exec: Exec,
    Stdio { input, outputs }: Stdio,
    detach: bool,
) -> Result<Attached> {
    let exec = Arc::new(exec);
    core.execs.mark_running(id, exec.clone());
    let (sender, output) = mpsc::channel(OUTPUT_BUFFER_CHUNKS);
    let task = supervise(
        core.clone(),
        container.clone(),
        id.to_owned(),
        spec.clone(),
        exec,
        outputs,
        sender,
    );
    core.spawn("exec", task);
    let input = match input.filter(|_| spec.stdin && !detach) {
        Some(fd) => Some(Box::pin(Writer::new(fd)?) as Pin<Box<dyn AsyncWrite + Send>>),
        None => None,
    };
    Ok(Attached {
        input,
        output: match detach {
            true => Box::pin(stream::empty()),
            false => output_stream(output),
        },
        terminal: spec.tty,
    })
}

pub(crate) fn output_stream(output: mpsc::Receiver<Chunk>) -> Stream<Chunk> {
    Box::pin(stream::unfold(output, |mut output| async move {
        output.recv().await.map(|chunk| (Ok(chunk), output))
    }))
}

/// Drains the output until the process exits, even if the client has disconnected. The exit code is recorded
/// before the output stream ends.
async fn supervise(
    core: Arc<Core>,
    container: Arc<ContainerHandle>,
    id: String,
    spec: ExecSpec,
    exec: Arc<Exec>,
    outputs: Vec<(Output, Reader)>,
    sender: mpsc::Sender<Chunk>,
) {
    let (exited, exit_rx) = tokio::sync::watch::channel(false);
    let readers = outputs.into_iter().map(|(output, reader)| {
        let wanted = match output {
            _ if spec.tty => true,
            Output::Stdout => spec.stdout,
            Output::Stderr => spec.stderr,
        };
        forward_output(
            output,
            reader,
            wanted.then(|| sender.clone()),
            exit_rx.clone(),
        )
    });
    let readers = futures_util::future::join_all(readers);
    let wait = async {
        if let Some(limit) = spec.timeout
            && tokio::time::timeout(limit, exec.wait()).await.is_err()
        {
            process_tree::kill(&core, container.id(), &exec).await;
        }
        let code = exec.wait().await;
        core.execs.mark_exited(&id, code);
        emit(&core, &container, "exec_die", &spec, &id, Some(code));
        exited.send_replace(true);
    };
    tokio::join!(readers, wait);
}

/// Forwards one stream until EOF, or until the process has exited and the pipe is empty, because a leftover
/// child may hold the write end open.
async fn forward_output(
    output: Output,
    mut reader: Reader,
    mut sender: Option<mpsc::Sender<Chunk>>,
    mut exit_rx: tokio::sync::watch::Receiver<bool>,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let count = tokio::select! {
            biased;
            count = reader.read(&mut buffer) => count.unwrap_or(0),
            _ = exit_rx.wait_for(|exited| *exited) => reader.try_read(&mut buffer).unwrap_or(0),
        };
        if count == 0 {
            return;
        }
        if let Some(listener) = &sender {
            let chunk = Chunk {
                output,
                bytes: Bytes::copy_from_slice(&buffer[..count]),
            };
            if listener.send(chunk).await.is_err() {
                sender = None;
            }
        }
    }
}

/// As in Docker, a space follows the program even if it has no arguments.
pub(crate) fn exec_action(name: &str, command: &[String]) -> String {
    format!(
        "{name}: {}{}",
        command.join(" "),
        if command.len() == 1 { " " } else { "" }
    )
}

fn emit(
    core: &Core,
    container: &ContainerHandle,
    name: &str,
    spec: &ExecSpec,
    id: &str,
    code: Option<i32>,
) {
    let mut attributes = vec![("execID", id.to_owned())];
    let action = match code {
        Some(code) => {
            attributes.push(("exitCode", code.to_string()));
            name.to_owned()
        }
        None => exec_action(name, &spec.command),
    };
    core.emit(container, action, &attributes);
}
