//! The proxy's main thread: executes the daemon's commands one at a time, and manages the process lifecycle.

use std::io::Write as _;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context, Kind, Result};
use orc_host::ingress::table::RouteTable;
use orc_host::ingress::traffic::Traffic;
use serde::Serialize;
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};

use crate::access_log::AccessLog;
use crate::connection::{Port, Server};
use crate::ports::{Options, Ports};
use crate::protocol::{self, Command, Reply};
use crate::state::State;
use crate::takeover::{self, AcquiredSockets, Handover};
use crate::{metrics, otlp, privileges};

/// How often busy ports are retried, idle state is dropped and the control socket's file is checked.
const TICK: Duration = Duration::from_secs(1);
const MAX_CONTROL_CONNECTIONS: usize = 64;
/// The time allowed for reading a command, and for writing a reply.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);

/// The proxy process's `main`. Call it as root, before any thread is started. Returns after a stop.
///
/// If another proxy listens on the control socket, this one takes over its ports and its table.
pub fn run(options: &Options) -> Result<()> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().max_blocking_threads(1).build()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let sockets = takeover::acquire(&options.socket).await?;
        let log = open_log(options);
        privileges::drop_all().context(|| "drop the proxy's privileges")?;
        serve(options, sockets, log, terminate.recv()).await
    });
    // Do not wait for a pending DNS lookup.
    runtime.shutdown_background();
    result
}

/// A failure is only a warning: a full disk must not take the routes down.
pub(crate) fn open_log(options: &Options) -> AccessLog {
    let opened = options
        .access_log
        .as_deref()
        .map(AccessLog::open)
        .transpose();
    let logged = opened.inspect_err(|error| tracing::warn!(%error, "open the access log"));
    logged.ok().flatten().unwrap_or_default()
}

/// A command whose connection awaits the reply.
type PendingCommand = Option<(Command<'static>, UnixStream)>;

struct Process {
    state: Arc<State>,
    /// The table as the daemon sent it.
    table: RouteTable,
    ports: Ports,
    control: UnixListener,
    /// The control connections.
    sessions: JoinSet<PendingCommand>,
}

pub(crate) async fn serve(
    options: &Options,
    sockets: AcquiredSockets,
    log: AccessLog,
    stop: impl Future,
) -> Result<()> {
    let (spans, queue) = otlp::queue();
    let state = Arc::new(State::new(
        options.http_port,
        options.https_port,
        spans,
        log,
    ));
    let server = Arc::new(Server::new(state.clone())?);
    let tables = state.clone();
    tokio::spawn(otlp::export(queue, move || {
        tables.table().collector.clone()
    }));
    sockets.control.set_nonblocking(true)?;
    let mut process = Process {
        state,
        table: sockets.handover.table,
        ports: Ports::new(options, server.clone(), sockets.handover.internal_port)?,
        control: UnixListener::from_std(sockets.control)?,
        sessions: JoinSet::new(),
    };
    process.state.configure(&process.table);
    process
        .ports
        .reconcile(&process.table, sockets.listeners)
        .await;
    if let Some(mut predecessor) = sockets.predecessor {
        let confirmed = predecessor.write_all(protocol::ACK);
        confirmed.context(|| "confirm the replacement to the previous proxy")?;
    }

    let mut stop = std::pin::pin!(stop);
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let stop_request = loop {
        let has_room = process.sessions.len() < MAX_CONTROL_CONNECTIONS;
        tokio::select! {
            _ = &mut stop => break None,
            _ = ticks.tick() => {
                if rustix::fs::fstat(&sockets.file).is_ok_and(|file| file.st_nlink == 0) {
                    break None;
                }
                process.state.table().maintain();
                if !process.ports.errors.is_empty() {
                    process.ports.reconcile(&process.table, Vec::new()).await;
                }
            }
            stream = orc_base::server::accept("proxy control", &process.control), if has_room => {
                process.sessions.spawn(receive(stream));
            }
            Some(joined) = process.sessions.join_next() => {
                if let Ok(Some((command, stream))) = joined
                    && let Some(stop_request) = process.execute(command, stream).await
                {
                    break Some(stop_request);
                }
            }
        }
    };

    process.ports.close(|_, _| true).await;
    drop((process.control, process.sessions));
    if let Some(mut stream) = stop_request {
        let _ = protocol::reply(&mut stream, ()).await;
    }
    server.drain().await;
    process.state.access_log.close();
    process.state.spans.flush().await;
    Ok(())
}

async fn receive(mut stream: UnixStream) -> PendingCommand {
    match timeout(CONTROL_TIMEOUT, protocol::read(&mut stream))
        .await
        .ok()?
    {
        Ok(command) => return Some((command, stream)),
        Err(error) if error.kind() == Kind::Unavailable => {}
        Err(error) => {
            let rejection = Reply::<()>::Err(format!("invalid command: {error}"));
            let _ = protocol::write(&mut stream, &rejection).await;
        }
    }
    None
}

impl Process {
    /// Returns the control connection if the command shuts the proxy down.
    async fn execute(
        &mut self,
        command: Command<'_>,
        mut stream: UnixStream,
    ) -> Option<UnixStream> {
        match command {
            Command::Configure(table) => {
                self.table = table.into_owned();
                self.state.configure(&self.table);
                self.ports.reconcile(&self.table, Vec::new()).await;
                self.reply(stream, self.traffic());
            }
            Command::Traffic => self.reply(stream, self.traffic()),
            Command::Metrics => {
                let table = self.state.table();
                let routes = table
                    .route_states
                    .iter()
                    .map(|(name, shared)| (name, &shared.metrics));
                self.reply(stream, metrics::encode(routes));
            }
            Command::Pid => {
                let workers = self.ports.workers.respond();
                self.sessions.spawn(async move {
                    let reply = async {
                        workers.await;
                        protocol::reply(&mut stream, std::process::id()).await
                    };
                    let _ = timeout(CONTROL_TIMEOUT, reply).await;
                    None
                });
            }
            Command::Demand => {
                self.sessions
                    .spawn(report_demand(self.state.clone(), stream));
            }
            Command::Stop => return Some(stream),
            Command::TakeOver => {
                let sockets: Vec<_> = self.ports.sockets().chain([self.control.as_fd()]).collect();
                let handover = Handover {
                    table: self.table.clone(),
                    internal_port: self.ports.internal_port,
                };
                match takeover::hand_over(&mut stream, &sockets, &handover).await {
                    Ok(()) => return Some(stream),
                    Err(error) => tracing::warn!(%error, "a new proxy failed to replace this one"),
                }
            }
        }
        None
    }

    fn reply(&mut self, mut stream: UnixStream, value: impl Serialize + Send + Sync + 'static) {
        self.sessions.spawn(async move {
            let _ = timeout(CONTROL_TIMEOUT, protocol::reply(&mut stream, value)).await;
            None
        });
    }

    fn traffic(&self) -> Traffic {
        let ports = &self.ports;
        Traffic {
            port_errors: ports.errors.clone(),
            loopback_ports: ports.loopback.clone(),
            internal_port: ports.is_open(Port::Internal).then_some(ports.internal_port),
            ..self.state.table().traffic()
        }
    }
}

async fn report_demand(state: Arc<State>, mut stream: UnixStream) -> PendingCommand {
    let mut changes = state.demand.subscribe();
    let raised = tokio::select! {
        demand = changes.wait_for(|demand| demand.raised > demand.reported) => demand.ok()?.raised,
        _ = stream.read_u8() => return None,
    };
    protocol::reply(&mut stream, ()).await.ok()?;
    stream.read_u8().await.ok()?;
    (state.demand).send_modify(|demand| demand.reported = demand.reported.max(raised));
    None
}
