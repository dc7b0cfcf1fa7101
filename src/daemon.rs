//! The daemon process: serves the engine on the API socket and shuts down gracefully.
//!
//! Only one daemon runs per run root. Containers keep running when it stops.
//!
//! The modules form layers. Each imports only from the layers below it:
//!
//! 1. `cli`: the commands
//! 2. this file, `autostart`, `helpers`: the entry points
//! 3. `as_docker`, `install`, `supervisor`
//! 4. `systemd`
//! 5. `config`
//! 6. `ingress`, `references`
//! 7. `rootless`, `log`
//! 8. `process`, `socket`, `storage` and the rest, which import no other module of the daemon

pub(crate) mod as_docker;
pub(crate) mod autostart;
mod check;
pub(crate) mod cli;
pub(crate) mod config;
mod exporter;
mod health;
pub(crate) mod helpers;
pub(crate) mod ingress;
pub(crate) mod install;
mod log;
mod log_rotation;
mod memory;
mod network_config;
#[cfg(target_env = "gnu")]
mod nss;
mod process;
mod projects;
mod references;
pub(crate) mod rootless;
pub(crate) mod self_check;
pub(crate) mod socket;
mod storage;
mod supervisor;
mod systemd;

use std::ffi::OsString;
use std::sync::Arc;

use orc_base::dirs::Dirs;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Result};
use orc_docker_api::projects::Jobs;
use orc_engine::Engine;
use orc_host::system::proxy::Proxies;
use orc_membership::{Member, lock};
use orc_records::ProjectRecords;
use rustix::process::Pid;
use sd_notify::NotifyState;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::daemon::config::Config;
use crate::daemon::process::EXIT_LOCKED;
use crate::daemon::socket::Socket;
use crate::daemon::systemd::{ContainersUnit, RUNTIME_CGROUP};

/// The minimum and maximum number of worker threads.
const THREADS: (usize, usize) = (2, 4);

#[derive(PartialEq)]
pub(crate) enum Mode {
    /// Serves the API.
    Serve,
    /// Runs a daemon with these flags in the background, and restarts it after a crash.
    Supervise(Vec<OsString>),
    /// Replaces the running daemon, stops all containers and exits.
    Shutdown,
}

/// Runs until the daemon is asked to stop. Returns the exit code.
pub(crate) fn run(mut config: Config, mode: &Mode) -> Result<u8> {
    let dirs = config.engine.dirs.clone();
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    if *mode != Mode::Shutdown {
        systemd::enter_user_manager();
    }
    log::init(config.log_level);
    install::leave_apparmor_profile();
    log_rotation::enable(dirs.daemon_log());
    dirs.create()?;
    orc_base::failpoint::init(|| Some(dirs.run().to_owned()));
    match mode {
        Mode::Supervise(flags) => return supervisor::run(&config, flags),
        Mode::Serve if !(is_service() && systemd::is_available() && is_auto_started(&dirs)?) => {}
        Mode::Serve | Mode::Shutdown => drop(lock::stop_daemon(&dirs)?),
    }
    let Some(_lock) = lock::acquire(&dirs.lock())? else {
        let pid = lock::holder(&dirs.lock())?.map(|pid| format!(" (process {pid})"));
        let error = Error::conflict(format!(
            "another daemon{} is already running under {}",
            pid.unwrap_or_default(),
            dirs.run().display()
        ));
        tracing::error!("{error}");
        socket::reject_waiting_clients(&error);
        return Ok(EXIT_LOCKED);
    };
    orc_runtime::sys::process_state::raise_file_limit();
    if *mode == Mode::Shutdown {
        become_root(&mut config.engine)?;
        let stopped = block_on(Engine::shut_down(config.engine));
        return stopped.and(rootless::leave_if_empty(&dirs)).map(|()| 0);
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    if let Err(error) = fs::write_atomic(
        &config::last_good_path(&dirs),
        &config.text,
        Durability::Process,
    ) {
        tracing::warn!("{error}");
    }
    let socket = Socket::open(&config.engine.socket)?;
    as_docker::restore_socket_link(&config.engine.socket);
    let unit = systemd::is_available().then_some(ContainersUnit(&dirs));
    let unit_cgroup = unit.as_ref().map(ContainersUnit::start).transpose()?;
    config.engine.starts_at_boot = is_service();
    config.engine.shim_cgroup = unit_cgroup
        .as_ref()
        .map(|unit| format!("{unit}/{RUNTIME_CGROUP}"));
    if let Some(parent) = config.cgroup_parent.or(unit_cgroup) {
        config.engine.cgroup_parent = parent;
    }
    become_root(&mut config.engine)?;
    ingress::use_proxies(config.engine.registries.proxies.clone());
    config.manager.proxy_ports = config.ingress.ports();
    let served = block_on(serve(
        config.engine,
        config.manager,
        config.ingress,
        config.alerts,
        config.metrics_address,
        &socket,
    ));
    served.and(rootless::leave_if_empty(&dirs))?;
    drop(socket);
    if let Some(Err(error)) = unit.map(|unit| unit.stop_if_empty()) {
        tracing::warn!("{error}");
    }
    Ok(0)
}

/// For an unprivileged user, enters the rootless namespaces.
fn become_root(options: &mut orc_engine::Options) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        options.host_checks = rootless::enter(&options.dirs, options.shim_cgroup.as_deref())?;
        // `/proc/self/exe` is on a mount of the previous mount namespace, which cannot be cloned.
        options.exe = Some(std::env::current_exe()?);
    }
    Ok(())
}

/// Whether the init system, or the user's service manager, started this process.
pub(crate) fn is_service() -> bool {
    let manager = std::env::var("MANAGERPID")
        .ok()
        .and_then(|pid| Pid::from_raw(pid.parse().ok()?));
    rustix::process::getppid().is_some_and(|parent| parent == Pid::INIT || Some(parent) == manager)
}

/// Whether a client command started the running daemon. A daemon of release 0.1.0 has no supervisor.
fn is_auto_started(dirs: &Dirs) -> Result<bool> {
    let holder = lock::holder(&lock::supervisor_path(dirs))?.or(lock::holder(&dirs.lock())?);
    let cmdline = holder.and_then(|pid| std::fs::read(format!("/proc/{pid}/cmdline")).ok());
    Ok(cmdline.is_some_and(|cmdline| cmdline.ends_with(b"\0--detached\0")))
}

fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    let cpus = std::thread::available_parallelism().map_or(THREADS.0, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cpus.clamp(THREADS.0, THREADS.1))
        .enable_all()
        .build()
        .context(|| "start the daemon's threads")?;
    let result = runtime.block_on(work);
    // Tokio cancels a thread that still waits for a timer, such as a backup's, with a panic that is no bug.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.to_string().contains("it is being shutdown") {
            report(panic);
        }
    }));
    runtime.shutdown_background();
    result
}

async fn serve(
    mut options: orc_engine::Options,
    manager: orc_membership::ManagerOptions,
    ingress: ingress::Settings,
    alerts: Vec<orc_alerts::Webhook>,
    metrics_address: Option<std::net::SocketAddr>,
    socket: &Socket,
) -> Result<()> {
    let (dirs, path) = (options.dirs.clone(), options.socket.clone());
    let mut terminate = signal(SignalKind::terminate()).context(|| "listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context(|| "listen for SIGINT")?;
    let (tag, shim_cgroup) = (options.net.table.clone(), options.shim_cgroup.clone());
    let proxies = options.registries.proxies.clone().or(&Proxies::from_env());
    let opened_routes = Arc::new(tokio::sync::SetOnce::new());
    options.before_start = Some(ingress::before_start(opened_routes.clone()));
    let engine = Engine::open(options).await?;
    let references = references::Sources::register(&engine);
    let audit = orc_membership::audit::sink(&manager.api);
    let proxy_endpoints = manager.proxy_endpoints.clone();
    let job_slot = manager.jobs.clone();
    let member = Member::open(&dirs, &path, engine.clone(), manager).await?;
    check::register(&engine, &member);
    let listener = UnixListener::from_std(socket.listener.try_clone()?)?;
    let tasks = orc_base::task::Tasks::default();
    let storage = Arc::new(crate::daemon::storage::DiskStorage::open(
        &dirs,
        engine.clone(),
    ));
    let ingress = ingress.open(&dirs, &tag, shim_cgroup, engine.clone(), member.clone());
    let _ = opened_routes.set(Arc::downgrade(&ingress));
    // The routes own the member, which owns this lookup.
    let routes = Arc::downgrade(&ingress);
    proxy_endpoints.set(move || {
        let routes = routes.upgrade();
        Box::pin(async move {
            match routes {
                Some(routes) => routes.endpoints_in_use().await,
                None => Vec::new(),
            }
        })
    });

    tasks.supervise("heap-trim", memory::trim_when_idle);
    let routes = ingress.clone();
    tasks.supervise("routes", move || routes.clone().run());
    let (cluster, locks) = (member.clone(), engine.clone());
    let daemon = Arc::new(orc_records::Daemon {
        host: engine.clone(),
        membership: member.clone(),
        objects: Box::new(move || Box::pin(cluster.clone().cluster_objects())),
        lock_project: Box::new(move |project| projects::lock(&locks, project)),
        clock: Arc::new(orc_base::clock::SystemClock),
        data_root: dirs.data().to_owned(),
        socket: path.clone(),
    });
    references.set(member.clone(), daemon.clone(), ingress.clone());
    let process = Arc::new(projects::Process {
        daemon: daemon.clone(),
        storage: storage.clone(),
    });
    let releases = Arc::new(orc_projects::Service::new(
        ProjectRecords::new(&daemon),
        process,
    ));
    let jobs: Arc<dyn Jobs> = releases.clone();
    tasks.spawn("resume deployments", projects::resume(daemon.clone()));
    job_slot.set(&jobs);
    let sources = Arc::new(orc_source::Service::new(
        daemon.clone(),
        proxies.git_variables().into(),
    ));
    let deployments = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(sources.clone().run()));
    let keys = sources.clone();
    let backups = orc_backup::Service::new(
        daemon.clone(),
        Arc::new(move |project| Box::pin(keys.clone().sops_variable(project))),
    );
    tasks.spawn("backup schedules", backups.clone().run_schedules());
    let backups = Arc::new(backups);
    let health = health::start(
        engine.clone(),
        member.clone(),
        ingress.clone(),
        (backups.clone(), sources.clone()),
        &daemon,
        alerts,
        &tasks,
    )?;
    if let Some(address) = metrics_address {
        let serving = exporter::serve(address, member.clone(), ingress.clone());
        tasks.spawn("metrics exporter", serving);
    }
    // Errors are ignored: only systemd listens, and it reports a missing notification itself.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        socket = %path.display(),
        data = %dirs.data().display(),
        "ready"
    );
    let (stopping_engine, stopping_member) = (engine.clone(), member.clone());
    let shutdown = async move {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!(signal = name, "ending; containers go on");
        // Otherwise a release would fail on the closed socket, and not be repeated.
        drop(deployments);
        releases.stop();
        stopping_member.shutdown().await;
        stopping_engine.begin_shutdown().await;
    };
    let docker = orc_docker_api::Options {
        version: env!("CARGO_PKG_VERSION").into(),
        storage: Some(storage),
        volume_data: Some(engine.clone()),
        backups: Some(backups),
        sources: Some(sources),
        jobs: Some(jobs),
        ingress: Some(ingress),
        audit,
        health: Some(health),
        buildkit: Some(Arc::new(orc_buildkit::Service::new(engine.clone()))),
        ..orc_docker_api::Options::default()
    };
    let served = orc_docker_api::serve(listener, engine.clone(), member, docker, shutdown).await;
    engine.close().await;
    served
}
