//! Runs a debug session for its client, and removes it on every path.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Id, Result};
use orc_host::exec::{DEBUG_ROOT, DebugSpec, DebugTarget};
use orc_host::stream::{Attached, Chunk, Output};
use orc_runtime::{Attachment, ShimHandle, signal};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncWrite;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::debug::container::Container;
use crate::debug::orphans;
use crate::debug::plan::{self, Target};
use crate::debug::sessions::Session;
use crate::stdio::pipes::Writer;
use crate::stdio::run_exec::output_stream;

const OUTPUT_BUFFER_CHUNKS: usize = 32;
/// How long the command has between SIGHUP and SIGKILL.
const HANG_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The kernel kills a session with its target's PID namespace, shortly before that exit is reported.
const TARGET_EXIT_DELAY: Duration = Duration::from_millis(500);
const KILLED: i32 = 128 + signal::KILL;

type Input = Pin<Box<dyn AsyncWrite + Send>>;

/// Checks the request, and returns the ID of its exec instance.
pub(crate) fn create(core: &Core, spec: &DebugSpec) -> Result<String> {
    if spec.process.command.first().is_none_or(String::is_empty) {
        return Err(Error::invalid("the command is empty"));
    }
    let target = match &spec.target {
        DebugTarget::Container(name) => DebugTarget::Container(core.find(name)?.id().to_string()),
        DebugTarget::Image(name) => DebugTarget::Image(core.images.find(name)?.id.to_string()),
    };
    core.images.find(&spec.image)?;
    core.execs.create_debug(DebugSpec {
        target,
        ..spec.clone()
    })
}

pub(crate) async fn start(core: Arc<Core>, exec: String, mut spec: DebugSpec) -> Result<Attached> {
    (_, spec.process) = core.execs.begin_start(&exec)?;
    let started = async {
        let target = Arc::new(Target::find(&core, &spec.target).await?);
        match (
            Started::new(&core, &spec, target.clone()).await,
            &target.run,
        ) {
            // The target exited during the start.
            (Err(_), Some(run)) if run.shim.exit_status().is_some() => {
                let target = Target {
                    run: None,
                    ..Target::clone(&target)
                };
                Started::new(&core, &spec, Arc::new(target)).await
            }
            (started, _) => started,
        }
    };
    let (started, input) = started
        .await
        .inspect_err(|_| core.execs.mark_exited(&exec, 128))?;
    core.execs.mark_debugging(&exec, started.shim.clone());
    let (sender, output) = mpsc::channel(OUTPUT_BUFFER_CHUNKS);
    let client = Client {
        sender,
        has_terminal: spec.process.tty,
    };
    core.spawn("debug session", started.supervise(exec, client));
    Ok(Attached {
        input,
        output: output_stream(output),
        terminal: spec.process.tty,
    })
}

struct Client {
    sender: mpsc::Sender<Chunk>,
    has_terminal: bool,
}

impl Client {
    async fn send(&self, output: Output, bytes: Vec<u8>) {
        // The supervisor notices by itself that the client has gone.
        let _ = self
            .sender
            .send(Chunk {
                output,
                bytes: bytes.into(),
            })
            .await;
    }

    async fn note(&self, text: &str) {
        if self.has_terminal {
            self.send(Output::Stdout, format!("{text}\r\n").into())
                .await;
        } else {
            self.send(Output::Stderr, format!("{text}\n").into()).await;
        }
    }
}

struct Started {
    container: Container,
    shim: Arc<ShimHandle>,
    output: Attachment,
    cancel: CancellationToken,
}

impl Started {
    async fn new(
        core: &Arc<Core>,
        spec: &DebugSpec,
        target: Arc<Target>,
    ) -> Result<(Self, Option<Input>)> {
        let (output, socket) = Attachment::new()?;
        let record = Arc::new(plan::record(core, spec, &target)?);
        let (scratch, cancel) = (Id::random(), CancellationToken::new());
        let session = Session {
            record: record.clone(),
            scratch: scratch.clone(),
            target: target.container.clone(),
            is_live: target.run.is_some(),
            cancel: cancel.clone(),
        };
        core.debug_sessions.insert(session);
        let container = Container {
            core: core.clone(),
            record,
            target,
            scratch,
        };
        let started = async {
            // A removal that begins after this check finds the session.
            let target = container.target.container.as_ref();
            if target.is_some_and(|target| orphans::is_gone(core, target)) {
                return Err(Error::conflict("the container is being removed"));
            }
            let shim = container.start(socket).await?;
            let input = shim.stdin().await?.filter(|_| spec.process.stdin);
            let input = input.map(Writer::new).transpose()?;
            // The client's copy is now the only one. This fails if the command has already exited.
            let _ = shim.close_stdin().await;
            Ok((Arc::new(shim), input.map(|input| Box::pin(input) as Input)))
        };
        match started.await {
            Ok((shim, input)) => Ok((
                Self {
                    container,
                    shim,
                    output,
                    cancel,
                },
                input,
            )),
            Err(error) => {
                release(&container).await;
                Err(error)
            }
        }
    }

    /// The exit code is recorded, and everything is removed, before the output ends.
    async fn supervise(self, exec: String, client: Client) {
        let Self {
            container,
            shim,
            mut output,
            cancel,
        } = self;
        let target = &container.target;
        let relay = async {
            if let Some(text) = greeting(target, client.has_terminal) {
                client.note(&text).await;
            }
            while let Ok(Some(record)) = output.next().await {
                client.send(record.stream, record.bytes).await;
            }
            shim.wait().await.code
        };
        let code = tokio::select! {
            code = relay => code,
            () = client.sender.closed() => hang_up(&container, &shim).await,
            () = cancel.cancelled() => hang_up(&container, &shim).await,
        };
        if code == KILLED && target.run.is_some() {
            let _ = timeout(TARGET_EXIT_DELAY, cancel.cancelled()).await;
        }
        release(&container).await;
        container.core.execs.mark_exited(&exec, code);
        if let Some(record) = target.container.as_ref().filter(|_| cancel.is_cancelled()) {
            let cause = if target.run.is_some() {
                "has exited"
            } else {
                "was removed"
            };
            client
                .note(&format!(
                    "Container {} {cause}, which ends this session.",
                    record.name
                ))
                .await;
        }
    }
}

/// Ends the command before init, so that init reaps its processes. A signal fails if its process has exited.
async fn hang_up(container: &Container, shim: &ShimHandle) -> i32 {
    let _ = shim.signal(Signal::HUP.as_raw());
    if timeout(HANG_UP_TIMEOUT, shim.wait()).await.is_err() {
        let core = &container.core;
        let all = core
            .runtime
            .processes(&core.cgroup_of(&container.record.id), shim);
        let others = all.into_iter().flatten().filter(|pid| *pid != shim.pid());
        for pid in others.filter_map(Pid::from_raw) {
            let _ = kill_process(pid, Signal::KILL);
        }
        if timeout(HANG_UP_TIMEOUT, shim.wait()).await.is_err() {
            let _ = shim.signal(signal::KILL);
        }
    }
    shim.wait().await.code
}

async fn release(container: &Container) {
    container.remove().await;
    container.core.debug_sessions.remove(&container.record.id);
}

/// Without a terminal, only a container that is not running is worth a line.
fn greeting(target: &Target, has_terminal: bool) -> Option<String> {
    match (&target.container, &target.run) {
        (Some(container), None) => Some(format!(
            "Container {} is not running. Its files are in {DEBUG_ROOT}: changes are discarded, and volumes are read-only.",
            container.name
        )),
        _ if !has_terminal => None,
        (Some(container), Some(_)) => Some(format!(
            "The files of container {} are in {DEBUG_ROOT}.",
            container.name
        )),
        (None, _) => Some(format!(
            "The image's files are in {DEBUG_ROOT}: changes are discarded."
        )),
    }
}
