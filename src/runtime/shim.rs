//! The monitor: one process for each container, forked by the launcher, that outlives the daemon.
//!
//! It is the parent of the container's first process, holds its standard input, writes its log,
//! learns how it ended, and cleans up after it. It serves any daemon that connects to its socket.
//! It has one thread and no runtime, and allocates next to nothing while it waits. The monitor of an
//! exec is the same without a log and a socket: it ends with its process.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Context, Error, Id, Result};
use rustix::thread::UnshareFlags;

use crate::cgroup::{Cgroup, devices};
use crate::child::Child;
use crate::gate::Gate;
use crate::handshake::ParentMessage;
use crate::hooks::HookRunner;
use crate::log::LogWriter;
use crate::log::ship::Shipper;
use crate::oci::Delegate;
use crate::rootfs::overlay::KeptMount;
use crate::shim::output::Output;
use crate::shim::watch::Watch;
use crate::spawn::{Born, Spawn};
use crate::spec::{ContainerSpec, ExecSpec, HookStage, OciRuntime};
use crate::state::{Run, StateDir};
use crate::stdio::{self, ProgramSide};
use crate::sys::linux::{self, Alone};
use crate::task::{Common, Task};
use crate::wire::{self, Order, Report, Trouble};
use crate::{namespaces, proc_limits};

mod output;
mod watch;

/// The whole life of a monitor.
pub(crate) fn run(alone: &Alone, common: &Common, task: Task) -> ! {
    let Task {
        order,
        control,
        extra,
    } = task;
    let start = Start {
        alone,
        common,
        control: control.as_fd(),
    };
    let started = settle().and_then(|children| match (wire::unpack(order)?, extra) {
        (Order::Start(spec), gate) => start.container(&spec, gate.map(Gate), children),
        (Order::Exec(spec, state), Some(target)) => {
            start.exec(&spec, &StateDir::new(&state), target.as_fd(), children)
        }
        _ => Err(Error::internal("incomplete shim request")),
    });
    match started {
        Ok(watch) => {
            crate::process_state::trim_heap();
            watch.run(alone, control);
            linux::exit(0)
        }
        Err(error) => {
            let _ = wire::send(&control, &Report::Failed(Trouble::from(&error)), &[]);
            linux::exit(1)
        }
    }
}

/// A session of its own, and orphans of the container for children. Returns what tells of their end.
fn settle() -> Result<OwnedFd> {
    rustix::process::setsid().context(|| "setsid")?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))
        .context(|| "become a subreaper")?;
    let _ = rustix::thread::set_name(c"orc-shim");
    // Blocked, not ignored: an ignored one would let the kernel reap.
    linux::default_signal(libc::SIGCHLD);
    linux::signal_fd(&[libc::SIGCHLD]).context(|| "create a signalfd for SIGCHLD")
}

/// What a start needs besides its order.
struct Start<'a> {
    alone: &'a Alone,
    common: &'a Common,
    /// Whoever waits for it.
    control: BorrowedFd<'a>,
}

impl Start<'_> {
    /// Starts a container; leaves nothing behind when that fails.
    fn container(
        &self,
        spec: &ContainerSpec,
        mut gate: Option<Gate>,
        children: OwnedFd,
    ) -> Result<Watch> {
        // Other programs may depend on what the daemon is still doing.
        if let Some(gate) =
            gate.take_if(|_| spec.runtime.is_some() || HookRunner::of(spec).is_some())
        {
            gate.wait()?;
        }
        let state = StateDir::new(&spec.state_dir);
        let cgroup = Cgroup::new(&self.common.layout, &spec.cgroup)?;
        // Before anything is changed: it may be that the container runs already.
        cgroup.claim()?;
        let started = self.first_process(spec, &cgroup, &state, gate.as_ref(), children);
        started.inspect_err(|_| {
            // The start's own error is what matters.
            let _ = cgroup.remove();
            let _ = state.clear();
            if let Some(hooks) = HookRunner::of(spec) {
                let _ = hooks.run_on_host(self.alone, HookStage::Poststop, None);
            }
        })
    }

    fn first_process(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        state: &StateDir,
        gate: Option<&Gate>,
        children: OwnedFd,
    ) -> Result<Watch> {
        state.clear()?;
        state.save_run(&Run {
            cgroup: spec.cgroup.clone(),
            runtime: spec
                .runtime
                .clone()
                .map(|runtime| (runtime, spec.id.clone())),
        })?;
        let log = spec.log.as_ref().map(LogWriter::open).transpose()?;
        // Before `join_for_children`, so that it runs in the host's PID namespace.
        let collector = spec.log.as_ref().and_then(|log| log.collector.as_ref());
        let shipper = collector.map(|collector| Shipper::start(self.alone, collector));
        let shipper = shipper.transpose()?;
        let limits = spec.process.isolation.proc_limits.as_ref();
        let limits = limits
            .map(|_| proc_limits::serve(self.alone, cgroup, state, spec.mount_label.as_deref()));
        let limits = limits.transpose()?;
        let hooks = HookRunner::of(spec);
        let (program, mut sides) =
            stdio::open(spec.stdio.terminal, spec.stdio.stdin, log.is_some())?;
        let listener = state.listen()?;
        let born = match &spec.runtime {
            Some(runtime) => {
                let warnings = cgroup.create_rest(&spec.resources, &spec.block_devices, None)?;
                let born = self
                    .delegate(runtime, &spec.id, state, &program)
                    .run(spec, &self.common.layout)?;
                Born { warnings, ..born }
            }
            None => self.built_in(spec, cgroup, &program, hooks.as_ref(), limits, gate)?,
        };
        drop(program);
        let Born {
            pid,
            pidfd,
            terminal,
            root,
            warnings,
        } = born;
        sides.terminal = terminal;
        for fd in sides.outputs() {
            stdio::set_nonblocking(fd)?;
        }
        let mut output = Output::new(sides.terminal, sides.stdout, sides.stderr, log);
        output.shipper = shipper;
        let stdin = sides.stdin;
        let mut watch =
            Watch::container(pid, pidfd, children, stdin, output, listener, state, cgroup);
        watch.hooks = hooks;
        watch.root = root.map(|root| KeptMount::new(&spec.rootfs, root));
        watch
            .greet(self.control, &warnings)
            .inspect_err(|_| watch.abandon())?;
        Ok(watch)
    }

    fn built_in(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        program: &ProgramSide,
        hooks: Option<&HookRunner>,
        limits: Option<OwnedFd>,
        gate: Option<&Gate>,
    ) -> Result<Born> {
        hooks.map_or(Ok(()), |hooks| hooks.write_bundle(spec))?;
        let run_hooks = |stage, pid| {
            hooks.map_or(Ok(()), |hooks| {
                hooks.run_on_host(self.alone, stage, Some(pid))
            })
        };
        let unified = cgroup.open_unified()?;
        namespaces::join_for_children(&spec.namespaces)?;
        let rules = devices::rules(&spec.devices, &spec.device_rules);
        let rules = (!spec.privileged).then_some(rules.as_slice());
        let birth = Spawn {
            alone: self.alone,
            namespaces: namespaces::new_at_clone(&spec.namespaces),
            cgroup: unified.as_ref().map(AsFd::as_fd),
            terminal: spec.stdio.terminal,
            waiting: self.control,
            on_mounted: &|pid| {
                run_hooks(HookStage::Prestart, pid)?;
                run_hooks(HookStage::CreateRuntime, pid)
            },
        };
        let mut born = birth.bear(
            |channel| {
                let child = Child {
                    alone: self.alone,
                    filter: &self.common.filter,
                    stdio: program,
                    channel,
                };
                child.container(spec, cgroup, hooks, limits.as_ref(), gate)
            },
            |say| {
                let warnings = cgroup.create_rest(&spec.resources, &spec.block_devices, rules)?;
                say(ParentMessage::Created);
                Ok(warnings)
            },
        )?;
        drop(limits);
        if let Err(error) = run_hooks(HookStage::Poststart, born.pid) {
            born.warnings.push(error.to_string());
        }
        Ok(born)
    }

    fn delegate<'d>(
        &'d self,
        runtime: &'d OciRuntime,
        id: &'d Id,
        state: &'d StateDir,
        stdio: &'d ProgramSide,
    ) -> Delegate<'d> {
        Delegate {
            alone: self.alone,
            waiting: self.control,
            runtime,
            id,
            state,
            stdio,
        }
    }

    /// Starts one more process of a running container.
    fn exec(
        &self,
        spec: &ExecSpec,
        state: &StateDir,
        container: BorrowedFd<'_>,
        children: OwnedFd,
    ) -> Result<Watch> {
        let (program, mut sides) = stdio::open(spec.stdio.terminal, spec.stdio.stdin, true)?;
        let born = match state.run()?.and_then(|run| run.runtime) {
            Some((runtime, id)) => self
                .delegate(&runtime, &id, state, &program)
                .exec(spec, container)?,
            None => self.built_in_exec(spec, container, &program)?,
        };
        drop(program);
        sides.terminal = born.terminal;
        let watch = Watch::exec(born.pid, born.pidfd, children);
        let (stdio, fds) = sides.handed();
        watch
            .report_running(self.control, stdio, &fds, &born.warnings)
            .inspect_err(|_| watch.abandon())?;
        Ok(watch)
    }

    fn built_in_exec(
        &self,
        spec: &ExecSpec,
        container: BorrowedFd<'_>,
        program: &ProgramSide,
    ) -> Result<Born> {
        let cgroup = Cgroup::new(&self.common.layout, &spec.cgroup)?;
        let unified = cgroup.for_exec(container)?.open_unified()?;
        namespaces::join_container_for_children(container)?;
        let birth = Spawn {
            alone: self.alone,
            namespaces: UnshareFlags::empty(),
            cgroup: unified.as_ref().map(AsFd::as_fd),
            terminal: spec.stdio.terminal,
            waiting: self.control,
            on_mounted: &|_| Ok(()),
        };
        birth.bear(
            |channel| {
                let child = Child {
                    alone: self.alone,
                    filter: &self.common.filter,
                    stdio: program,
                    channel,
                };
                child.exec(spec, &cgroup, container)
            },
            |_| Ok(Vec::new()),
        )
    }
}
