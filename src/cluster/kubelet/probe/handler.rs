//! Runs the handler of a probe or lifecycle hook: exec, HTTP GET, TCP connect, gRPC or sleep.
//!
//! All connections go through the engine, because the cluster layer opens none itself. Output is bounded, and
//! redirects are never followed.

use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{
    Container, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::{Context, Error, Result};
use orc_host::Host;
use orc_host::container::sandbox::{Connection, Destination};
use orc_host::exec::ExecSpec;

use crate::probe::http;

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
    /// Sleeps for this many seconds.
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
    /// The engine's container ID.
    pub(crate) id: &'a str,
    /// The container in the pod spec.
    pub(crate) container: &'a Container,
}

/// Runs a handler. The error describes the failure. An exec process is killed after `timeout`.
pub(crate) async fn run_handler(
    target: HandlerTarget<'_>,
    handler: Handler<'_>,
    timeout: Option<Duration>,
) -> Result<()> {
    match handler {
        Handler::Exec(command) => {
            let spec = ExecSpec {
                command: command.to_vec(),
                stdout: true,
                stderr: true,
                timeout,
                ..ExecSpec::default()
            };
            run_exec(target, &spec).await
        }
        Handler::Sleep(seconds) => {
            let seconds = u64::try_from(seconds).unwrap_or(0);
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(())
        }
        Handler::TcpSocket(socket) => {
            let port = resolve_port(target.container, &socket.port)?;
            connect(target, socket.host.as_deref(), port)
                .await
                .map(drop)
        }
        Handler::HttpGet(get) => {
            let port = resolve_port(target.container, &get.port)?;
            let connection = connect(target, get.host.as_deref(), port).await?;
            http::get(connection, get, port).await
        }
        Handler::Grpc(port, service) => {
            let port = resolve_port(target.container, &IntOrString::Int(port))?;
            let connection = connect(target, None, port).await?;
            orc_grpc::health::check(connection, service).await
        }
    }
}

/// Connects to the pod's address, or to `host` if that is an IP address. A hostname is taken to mean the pod.
async fn connect(
    target: HandlerTarget<'_>,
    host: Option<&str>,
    port: u16,
) -> Result<Box<dyn Connection>> {
    let destination = match host.unwrap_or_default() {
        "" => Destination::SandboxAddress,
        host => host
            .parse()
            .map_or(Destination::LoopbackOrSandbox, Destination::Address),
    };
    target
        .host
        .connect_to_sandbox(target.sandbox, destination, port)
        .await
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
    let exec = target.host.create_exec(target.id, spec).await?;
    let mut output = target.host.start_exec(&exec, false).await?.output;
    let mut captured = Vec::new();
    while let Some(chunk) = output.next().await {
        let room = MAX_OUTPUT_BYTES.saturating_sub(captured.len());
        let bytes = chunk?.bytes;
        captured.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
    match exit_code(target.host, &exec).await? {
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
