//! Runs the handler of a probe or lifecycle hook: exec, HTTP GET, TCP connect, gRPC or sleep.
//!
//! All connections go through the engine, because the cluster layer opens none itself. Output is bounded.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{
    Container, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::duty::has_overslept;
use orc_base::{Context, Error, Kind, Result};
use orc_host::Host;
use orc_host::container::WaitFor;
use orc_host::container::sandbox::{Connection, Destination};
use orc_host::exec::ExecSpec;
use orc_host::stream::{Chunk, Stream};
use tokio::time::{Instant, timeout_at};

use crate::probe::http::{self, Client};

/// How much of a command's output is kept.
const MAX_OUTPUT_BYTES: usize = 10 << 10;
/// How long to wait for the exit code after a process has closed its output.
const EXIT_CODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The action of a probe or hook.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Handler<'q> {
    /// Succeeds if the command exits with 0.
    Exec(&'q [String]),
    HttpGet(&'q HTTPGetAction),
    /// Succeeds if the port accepts a connection.
    TcpSocket(&'q TCPSocketAction),
    /// A gRPC health check, with the port and the service name.
    Grpc(i32, &'q str),
    /// Sleeps for this many seconds, or until the container exits.
    Sleep(i64),
}

impl<'q> Handler<'q> {
    pub(crate) fn from_probe(probe: &'q Probe) -> Option<Self> {
        if let Some(exec) = &probe.exec {
            return Some(Self::Exec(exec.command.as_deref().unwrap_or_default()));
        }
        if let Some(grpc) = &probe.grpc {
            let service = grpc.service.as_deref().unwrap_or_default();
            return Some(Self::Grpc(grpc.port, service));
        }
        let get = probe.http_get.as_ref().map(Self::HttpGet);
        get.or_else(|| Some(Self::TcpSocket(probe.tcp_socket.as_ref()?)))
    }

    pub(crate) fn from_hook(hook: &'q LifecycleHandler) -> Option<Self> {
        if let Some(exec) = &hook.exec {
            return Some(Self::Exec(exec.command.as_deref().unwrap_or_default()));
        }
        if let Some(sleep) = &hook.sleep {
            return Some(Self::Sleep(sleep.seconds));
        }
        let get = hook.http_get.as_ref().map(Self::HttpGet);
        get.or_else(|| Some(Self::TcpSocket(hook.tcp_socket.as_ref()?)))
    }
}

/// The container that a handler runs against.
#[derive(Clone, Copy)]
pub(crate) struct HandlerTarget<'a> {
    pub(crate) host: &'a dyn Host,
    /// The sandbox ID.
    pub(crate) sandbox: &'a str,
    /// The pod's primary address.
    pub(crate) address: IpAddr,
    pub(crate) host_network: bool,
    /// The engine's container ID.
    pub(crate) id: &'a str,
    /// The container in the pod spec.
    pub(crate) container: &'a Container,
}

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Success,
    /// A success that is worth an Event.
    Warning(String),
    Failure(String),
    /// The probe could not be run, which says nothing about the container.
    Unknown(String),
    /// The same, because of the node's own trouble.
    Skipped(String),
}

/// Runs the handler of a probe. An exec process is killed `timeout` after it has started.
pub(crate) async fn run_probe(
    target: HandlerTarget<'_>,
    handler: Handler<'_>,
    timeout: Duration,
) -> ProbeResult {
    let result = if let Handler::Exec(command) = handler {
        let spec = exec_spec(command, Some(timeout));
        let run = async {
            let process = Process::start(target, &spec).await?;
            let outcome = async { Ok(verdict(process.finish(target, &spec).await?)) };
            within(timeout, outcome).await
        };
        run.await
    } else {
        within(timeout, network_probe(target, handler)).await
    };
    result.unwrap_or_else(|error| match error.kind() {
        Kind::Unavailable => ProbeResult::Skipped(error.to_string()),
        _ => ProbeResult::Unknown(error.to_string()),
    })
}

/// A probe that takes longer than `timeout` has failed, unless it was the daemon that stalled.
async fn within(
    timeout: Duration,
    probe: impl Future<Output = Result<ProbeResult>>,
) -> Result<ProbeResult> {
    let deadline = Instant::now() + timeout;
    match timeout_at(deadline, probe).await {
        Ok(Ok(ProbeResult::Failure(_))) | Err(_) if has_overslept(deadline) => {
            Err(Error::unavailable("the daemon was stalled"))
        }
        Ok(result) => result,
        Err(_) => Ok(ProbeResult::Failure(format!(
            "timed out after {}s",
            timeout.as_secs()
        ))),
    }
}

async fn network_probe(target: HandlerTarget<'_>, handler: Handler<'_>) -> Result<ProbeResult> {
    let own_error = &OnceLock::new();
    let dial = |host, port| async move {
        connect(target, host, port).await.inspect_err(|error| {
            // Such as a lack of descriptors. The pod's answers are refusals and timeouts.
            if matches!(error.kind(), Kind::Internal | Kind::Exhausted) {
                own_error.get_or_init(|| error.clone().with_kind(Kind::Unavailable));
            }
        })
    };
    let result = match handler {
        Handler::TcpSocket(socket) => {
            let port = resolve_port(target.container, &socket.port)?;
            verdict(dial(socket.host.as_deref(), port).await.map(drop))
        }
        Handler::Grpc(number, service) => {
            let port = resolve_port(target.container, &IntOrString::Int(number))?;
            verdict(match dial(None, port).await {
                Ok(connection) => orc_grpc::health::check(connection, service).await,
                Err(error) => Err(error),
            })
        }
        Handler::HttpGet(get) => {
            let port = resolve_port(target.container, &get.port)?;
            let client = Client::new(get, target.address, port, "probe");
            match client.get(|port| dial(get.host.as_deref(), port)).await {
                Ok(response) => judge(&response),
                Err(error) => verdict(Err(error)),
            }
        }
        Handler::Exec(_) | Handler::Sleep(_) => return Err(Error::invalid("a probe cannot sleep")),
    };
    own_error.get().cloned().map_or(Ok(result), Err)
}

fn verdict(outcome: Result<()>) -> ProbeResult {
    match outcome {
        Ok(()) => ProbeResult::Success,
        Err(error) => ProbeResult::Failure(error.to_string()),
    }
}

fn judge(response: &http::Response) -> ProbeResult {
    match response.status {
        200..=299 => ProbeResult::Success,
        300..=399 => ProbeResult::Warning(format!(
            "Probe terminated redirects, Response body: {}",
            response.body
        )),
        code => ProbeResult::Failure(format!("HTTP probe failed with statuscode: {code}")),
    }
}

/// Runs the handler of a hook. The status of an HTTP response does not matter. If an HTTPS request had to be
/// repeated with HTTP, returns its host and port.
pub(crate) async fn run_hook(
    target: HandlerTarget<'_>,
    handler: Handler<'_>,
) -> Result<Option<String>> {
    match handler {
        Handler::Exec(command) => run_exec(target, &exec_spec(command, None)).await?,
        Handler::Sleep(seconds) => {
            let seconds = u64::try_from(seconds).unwrap_or(0);
            tokio::select! {
                biased;
                () = tokio::time::sleep(Duration::from_secs(seconds)) => {}
                Ok(_) = target.host.wait_container(target.id, WaitFor::NotRunning) => {}
            }
        }
        Handler::TcpSocket(socket) => {
            let port = resolve_port(target.container, &socket.port)?;
            connect(target, socket.host.as_deref(), port).await?;
        }
        Handler::HttpGet(get) => {
            let port = resolve_port(target.container, &get.port)?;
            let client = Client::new(get, target.address, port, "lifecycle");
            let dial = |port| connect(target, get.host.as_deref(), port);
            match client.get(dial).await {
                Err(error) if error.kind() == Kind::Unsupported => {
                    let client = client.without_tls();
                    client.get(dial).await.map_err(|_| error)?;
                    return Ok(Some(client.authority()));
                }
                result => drop(result?),
            }
        }
        Handler::Grpc(..) => return Err(Error::invalid("a hook cannot use gRPC")),
    }
    Ok(None)
}

fn exec_spec(command: &[String], timeout: Option<Duration>) -> ExecSpec {
    ExecSpec {
        command: command.to_vec(),
        stdout: true,
        stderr: true,
        timeout,
        ..ExecSpec::default()
    }
}

/// Connects to the pod's address, or to `host` if that is an IP address. A hostname is taken to mean the pod.
async fn connect(
    target: HandlerTarget<'_>,
    host: Option<&str>,
    port: u16,
) -> Result<Box<dyn Connection>> {
    let dial = |to| target.host.connect_to_sandbox(target.sandbox, to, port);
    let destination = match host.unwrap_or_default() {
        "" => Destination::SandboxAddress,
        host => host
            .parse()
            .map_or(Destination::LoopbackOrSandbox, Destination::Address),
    };
    // On the host's network, the engine takes the loopback address for the sandbox's. That is the fallback.
    if let IpAddr::V4(node) = target.address
        && target.host_network
        && destination == Destination::SandboxAddress
        && let Ok(connection) = dial(Destination::Address(node)).await
    {
        return Ok(connection);
    }
    dial(destination).await
}

/// Resolves a port number or a named port.
fn resolve_port(container: &Container, port: &IntOrString) -> Result<u16> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            let mut ports = container.ports.iter().flatten();
            let named = ports.find(|port| port.name.as_ref() == Some(name));
            named
                .map(|port| port.container_port)
                .or_else(|| name.parse().ok())
        }
    };
    let number = number.and_then(|number| u16::try_from(number).ok());
    number.filter(|number| *number > 0).ok_or_else(|| {
        let name = &container.name;
        Error::invalid(format!("container {name} has no port {port:?}"))
    })
}

/// Runs a command in the container. A non-zero exit code is an error that carries the output.
pub(crate) async fn run_exec(target: HandlerTarget<'_>, spec: &ExecSpec) -> Result<()> {
    let process = Process::start(target, spec).await?;
    process.finish(target, spec).await?
}

/// A command that has started in the container.
struct Process {
    exec: String,
    output: Stream<Chunk>,
}

impl Process {
    async fn start(target: HandlerTarget<'_>, spec: &ExecSpec) -> Result<Self> {
        let exec = target.host.create_exec(target.id, spec).await?;
        let output = target.host.start_exec(&exec, false).await?.output;
        Ok(Self { exec, output })
    }

    /// The outer error is a failure to follow the command, the inner one its exit code.
    async fn finish(mut self, target: HandlerTarget<'_>, spec: &ExecSpec) -> Result<Result<()>> {
        let mut captured = Vec::new();
        while let Some(chunk) = self.output.next().await {
            let room = MAX_OUTPUT_BYTES.saturating_sub(captured.len());
            let bytes = chunk?.bytes;
            captured.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
        Ok(match exit_code(target.host, &self.exec).await? {
            0 => Ok(()),
            code => {
                let captured = String::from_utf8_lossy(&captured);
                let command = spec.command.join(" ");
                let captured = captured.trim();
                Err(Error::internal(match captured {
                    "" => format!("`{command}` exited with code {code}"),
                    captured => captured.to_owned(),
                }))
            }
        })
    }
}

/// Polls for the exit code of a process that has closed its output.
pub(crate) async fn exit_code(host: &dyn Host, exec: &str) -> Result<i32> {
    let exited = async {
        loop {
            if let Some(code) = host.inspect_exec(exec).await?.exit_code {
                return Ok(code);
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let exited = tokio::time::timeout(EXIT_CODE_TIMEOUT, exited).await;
    exited
        .map_err(|_| Error::timeout("the process closed its output but did not exit"))
        .flatten()
        .context(|| "get the exit code")
}
