//! The shim: one process per container, forked by the launcher, that outlives the daemon.
//!
//! It is the parent of the container's first process. It holds the container's stdin, sends its output to the
//! log and to attached clients, collects its exit status and cleans up after it, and serves any daemon that
//! connects to its socket. It is single-threaded, has no async runtime, and allocates almost nothing while idle.
//! The shim of an exec has no log or socket, and exits with its process.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Context, Error, Id, Result};
use rustix::thread::UnshareFlags;

use crate::cgroup::{Cgroup, devices};
use crate::isolation::namespaces;
use crate::log::LogWriter;
use crate::log::ship::Shipper;
use crate::oci::ExternalRuntime;
use crate::proc_limits;
use crate::process::child::Child;
use crate::process::gate::Gate;
use crate::process::handshake::ParentMessage;
use crate::process::hooks::HookRunner;
use crate::process::init;
use crate::process::spawn::{Spawn, Spawned};
use crate::process::stdio::{self, ChildStdio};
use crate::rootfs::overlay::RootMountGuard;
use crate::shim::output::Output;
use crate::shim::state::{RunRecord, StateDir};
use crate::shim::supervisor::Supervisor;
use crate::shim::task::{Shared, Task};
use crate::shim::wire::{Report, StartRequest, WireError};
use crate::spec::{ContainerSpec, ExecSpec, HookStage, OciRuntime};
use crate::sys::linux::{self, SingleThreaded};

pub(crate) mod attachment;
pub(crate) mod clients;
pub(crate) mod control;
pub(crate) mod exec_handle;
pub(crate) mod handle;
mod output;
pub(crate) mod stall;
pub(crate) mod state;
mod supervisor;
pub(crate) mod task;
pub(crate) mod wire;

/// The shim's main function.
pub(crate) fn run(single_threaded: &SingleThreaded, shared: &Shared, task: Task) -> ! {
    let Task {
        request,
        control,
        extra,
    } = task;
    // From here on, the daemon does not repeat the request.
    if wire::send(&control, &Report::Accepted, &[]).is_err() {
        linux::exit(1);
    }
    let starter = Starter {
        single_threaded,
        shared,
        control: control.as_fd(),
    };
    let started =
        become_subreaper().and_then(|sigchld| match (wire::decode_request(request)?, extra) {
            (StartRequest::Start(mut spec), gate) => {
                let _init = spec.init.then(|| init::install(&mut spec)).transpose()?;
                starter.start_container(&spec, gate.map(Gate), sigchld)
            }
            (StartRequest::Exec(spec, state), Some(target)) => {
                starter.start_exec(&spec, &StateDir::new(&state), target.as_fd(), sigchld)
            }
            _ => Err(Error::internal("incomplete shim request")),
        });
    match started {
        Ok(supervisor) => {
            crate::sys::process_state::trim_heap();
            supervisor.run(single_threaded, control);
            linux::exit(0)
        }
        Err(error) => {
            let _ = wire::send(&control, &Report::Failed(WireError::from(&error)), &[]);
            linux::exit(1)
        }
    }
}

/// Starts a new session and becomes a subreaper for the container's orphans. Returns a signalfd for SIGCHLD.
fn become_subreaper() -> Result<OwnedFd> {
    rustix::process::setsid().context(|| "setsid")?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))
        .context(|| "become a subreaper")?;
    let _ = rustix::thread::set_name(c"orc-shim");
    // SIGCHLD must be blocked rather than ignored, or the kernel would reap the children.
    linux::default_signal(libc::SIGCHLD);
    linux::signal_fd(&[libc::SIGCHLD]).context(|| "create a signalfd for SIGCHLD")
}

/// The context for starting a process.
struct Starter<'a> {
    single_threaded: &'a SingleThreaded,
    shared: &'a Shared,
    /// The socket to the daemon that is waiting for the start.
    control: BorrowedFd<'a>,
}

impl Starter<'_> {
    /// Starts a container. Leaves nothing behind on error.
    fn start_container(
        &self,
        spec: &ContainerSpec,
        mut gate: Option<Gate>,
        sigchld: OwnedFd,
    ) -> Result<Supervisor> {
        // Hooks and external runtimes may depend on the daemon's concurrent setup, so wait for it first.
        if let Some(gate) =
            gate.take_if(|_| spec.runtime.is_some() || HookRunner::for_spec(spec).is_some())
        {
            gate.wait()?;
        }
        let state = StateDir::new(&spec.state_dir);
        let cgroup = Cgroup::new(&self.shared.layout, &spec.cgroup)?;
        // Claim the cgroup before changing anything, since the container may already be running.
        cgroup.create_primary()?;
        let started = self.start_first_process(spec, &cgroup, &state, gate.as_ref(), sigchld);
        started.inspect_err(|_| {
            // Ignore cleanup errors in favour of the start error.
            let _ = cgroup.remove();
            let _ = state.clear();
            if let Some(hooks) = HookRunner::for_spec(spec) {
                let _ = hooks.run_on_host(self.single_threaded, HookStage::Poststop, None);
            }
        })
    }

    fn start_first_process(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        state: &StateDir,
        gate: Option<&Gate>,
        sigchld: OwnedFd,
    ) -> Result<Supervisor> {
        state.clear()?;
        state.save_run(&RunRecord {
            cgroup: spec.cgroup.clone(),
            runtime: spec
                .runtime
                .clone()
                .map(|runtime| (runtime, spec.id.clone())),
        })?;
        let log = spec.log.as_ref().map(LogWriter::open).transpose()?;
        // Fork the shipper before `join_pid`, so that it runs in the host's PID namespace.
        let collector = spec.collector.as_ref();
        let shipper = collector.map(|collector| Shipper::start(self.single_threaded, collector));
        let shipper = shipper.transpose()?;
        let limits = spec.process.isolation.proc_limits.as_ref();
        let limits = limits.map(|_| {
            proc_limits::serve(
                self.single_threaded,
                cgroup,
                state,
                spec.mount_label.as_deref(),
            )
        });
        let limits = limits.transpose()?;
        let hooks = HookRunner::for_spec(spec);
        let (child_stdio, mut parent_stdio) = stdio::open(spec.stdio.terminal, spec.stdio.stdin)?;
        let listener = state.listen()?;
        let spawned = match &spec.runtime {
            Some(runtime) => {
                let warnings = cgroup.configure(&spec.resources, &spec.block_devices, None)?;
                let spawned = self
                    .external_runtime(runtime, &spec.id, state, &child_stdio)
                    .run(spec, &self.shared.layout)?;
                Spawned {
                    warnings,
                    ..spawned
                }
            }
            None => {
                self.spawn_built_in(spec, cgroup, &child_stdio, hooks.as_ref(), limits, gate)?
            }
        };
        drop(child_stdio);
        let Spawned {
            pid,
            pidfd,
            terminal,
            root,
            user,
            warnings,
        } = spawned;
        parent_stdio.terminal = terminal;
        for fd in parent_stdio.outputs() {
            stdio::set_nonblocking(fd)?;
        }
        let mut output = Output::new(
            parent_stdio.terminal,
            parent_stdio.stdout,
            parent_stdio.stderr,
            log,
        );
        output.shipper = shipper;
        let stdin = parent_stdio.stdin;
        let mut supervisor =
            Supervisor::container(pid, pidfd, sigchld, stdin, output, listener, state, cgroup);
        supervisor.hooks = hooks;
        supervisor.user = user;
        supervisor.root = root.map(|root| RootMountGuard::new(&spec.rootfs, root));
        supervisor
            .send_initial_report(self.control, &warnings)
            .inspect_err(|_| supervisor.kill_and_reap())?;
        Ok(supervisor)
    }

    fn spawn_built_in(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        child_stdio: &ChildStdio,
        hooks: Option<&HookRunner>,
        limits: Option<OwnedFd>,
        gate: Option<&Gate>,
    ) -> Result<Spawned> {
        hooks.map_or(Ok(()), |hooks| hooks.write_bundle(spec))?;
        let run_hooks = |stage, pid| {
            hooks.map_or(Ok(()), |hooks| {
                hooks.run_on_host(self.single_threaded, stage, Some(pid))
            })
        };
        let unified = cgroup.open_unified()?;
        namespaces::join_pid(&spec.namespaces)?;
        let rules = devices::rules(&spec.devices, &spec.device_rules);
        let rules = (!spec.privileged).then_some(rules.as_slice());
        let spawn = Spawn {
            single_threaded: self.single_threaded,
            namespaces: namespaces::clone_flags(&spec.namespaces),
            cgroup: unified.as_ref().map(AsFd::as_fd),
            terminal: spec.stdio.terminal,
            control: self.control,
            on_mounted: &|pid| {
                run_hooks(HookStage::Prestart, pid)?;
                run_hooks(HookStage::CreateRuntime, pid)
            },
        };
        let mut spawned = spawn.run(
            |channel| {
                let child = Child {
                    single_threaded: self.single_threaded,
                    filter: &self.shared.filter,
                    stdio: child_stdio,
                    channel,
                };
                child.run_container(spec, cgroup, hooks, limits.as_ref(), gate)
            },
            |send| {
                let warnings = cgroup.configure(&spec.resources, &spec.block_devices, rules)?;
                send(ParentMessage::Created);
                Ok(warnings)
            },
        )?;
        drop(limits);
        if let Err(error) = run_hooks(HookStage::Poststart, spawned.pid) {
            spawned.warnings.push(error.to_string());
        }
        Ok(spawned)
    }

    fn external_runtime<'d>(
        &'d self,
        runtime: &'d OciRuntime,
        id: &'d Id,
        state: &'d StateDir,
        stdio: &'d ChildStdio,
    ) -> ExternalRuntime<'d> {
        ExternalRuntime {
            single_threaded: self.single_threaded,
            control: self.control,
            runtime,
            id,
            state,
            stdio,
        }
    }

    /// Starts an additional process in a running container.
    fn start_exec(
        &self,
        spec: &ExecSpec,
        state: &StateDir,
        container: BorrowedFd<'_>,
        sigchld: OwnedFd,
    ) -> Result<Supervisor> {
        let (child_stdio, mut parent_stdio) = stdio::open(spec.stdio.terminal, spec.stdio.stdin)?;
        let spawned = match state.load_run()?.and_then(|run| run.runtime) {
            Some((runtime, id)) => self
                .external_runtime(&runtime, &id, state, &child_stdio)
                .exec(spec, container)?,
            None => self.spawn_built_in_exec(spec, container, &child_stdio)?,
        };
        drop(child_stdio);
        parent_stdio.terminal = spawned.terminal;
        let supervisor = Supervisor::for_exec(spawned.pid, spawned.pidfd, sigchld);
        let (stdio, fds) = parent_stdio.fds_to_send();
        supervisor
            .report_running(self.control, stdio, &fds, &spawned.warnings)
            .inspect_err(|_| supervisor.kill_and_reap())?;
        Ok(supervisor)
    }

    fn spawn_built_in_exec(
        &self,
        spec: &ExecSpec,
        container: BorrowedFd<'_>,
        child_stdio: &ChildStdio,
    ) -> Result<Spawned> {
        let cgroup = Cgroup::new(&self.shared.layout, &spec.cgroup)?;
        let unified = cgroup.for_exec(container)?.open_unified()?;
        namespaces::join_container_pid(container)?;
        let spawn = Spawn {
            single_threaded: self.single_threaded,
            namespaces: UnshareFlags::empty(),
            cgroup: unified.as_ref().map(AsFd::as_fd),
            terminal: spec.stdio.terminal,
            control: self.control,
            on_mounted: &|_| Ok(()),
        };
        spawn.run(
            |channel| {
                let child = Child {
                    single_threaded: self.single_threaded,
                    filter: &self.shared.filter,
                    stdio: child_stdio,
                    channel,
                };
                child.run_exec(spec, &cgroup, container)
            },
            |_| Ok(Vec::new()),
        )
    }
}
