//! The shim's event loop: copies output, serves daemons and handles the container's exit.
//!
//! When the first process exits, the shim checks for an OOM kill, removes the cgroups, drains the output,
//! saves the exit status, notifies the daemons, and unmounts the root. Only then does it wait for slow clients.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::clock::SystemClock;
use orc_base::{Clock, Result};
use orc_host::container::UserIds;
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::process::{Pid, Signal, WaitOptions};

use crate::cgroup::Cgroup;
use crate::process::hooks::HookRunner;
use crate::rootfs::overlay::RootMountGuard;
use crate::shim::clients::Clients;
use crate::shim::output::Output;
use crate::shim::state::StateDir;
use crate::shim::wire::{self, Packet, Report, ShimRequest, StdioFds};
use crate::signal::exit_code;
use crate::spec::{Exit, HookStage};
use crate::sys::linux::SingleThreaded;

/// Maximum number of concurrent daemon connections.
const MAX_DAEMONS: usize = 8;

/// A supervised process and the resources that its shim holds for it.
pub(super) struct Supervisor {
    pid: Pid,
    pidfd: OwnedFd,
    /// A signalfd that becomes readable when a child exits.
    sigchld: OwnedFd,
    daemons: Vec<OwnedFd>,
    /// `None` for an exec.
    container: Option<Container>,
    pub(super) hooks: Option<HookRunner>,
    pub(super) user: Option<UserIds>,
    /// Dropped last, after the exit was reported and all sockets were closed.
    pub(super) root: Option<RootMountGuard>,
}

/// The resources that a container's shim has and an exec's does not.
struct Container {
    stdin: Option<OwnedFd>,
    output: Output,
    listener: OwnedFd,
    state: StateDir,
    cgroup: Cgroup,
}

enum Event {
    ChildExited,
    Output(usize),
    Writable,
    Connection,
    Daemon(usize),
}

impl Supervisor {
    #[expect(
        clippy::too_many_arguments,
        reason = "takes ownership of every resource that the start created"
    )]
    pub(super) fn container(
        pid: Pid,
        pidfd: OwnedFd,
        sigchld: OwnedFd,
        stdin: Option<OwnedFd>,
        output: Output,
        listener: OwnedFd,
        state: &StateDir,
        cgroup: &Cgroup,
    ) -> Self {
        Self {
            pid,
            pidfd,
            sigchld,
            daemons: Vec::with_capacity(MAX_DAEMONS),
            hooks: None,
            user: None,
            root: None,
            container: Some(Container {
                stdin,
                output,
                listener,
                state: state.clone(),
                cgroup: cgroup.clone(),
            }),
        }
    }

    pub(super) fn for_exec(pid: Pid, pidfd: OwnedFd, sigchld: OwnedFd) -> Self {
        Self {
            pid,
            pidfd,
            sigchld,
            daemons: Vec::with_capacity(1),
            container: None,
            hooks: None,
            user: None,
            root: None,
        }
    }

    /// Sends a daemon the container's PID and stdio descriptors.
    pub(super) fn send_initial_report(
        &self,
        daemon: BorrowedFd<'_>,
        warnings: &[String],
    ) -> Result<()> {
        let container = self.container.as_ref();
        let terminal = container.and_then(|container| container.output.terminal());
        let stdin = container.and_then(|container| container.stdin.as_ref());
        let (stdio, fds) = match (terminal, stdin) {
            (Some(terminal), _) => (StdioFds::Terminal, vec![terminal]),
            (None, Some(stdin)) => (StdioFds::Input, vec![stdin]),
            (None, None) => (StdioFds::Nothing, Vec::new()),
        };
        self.report_running(daemon, stdio, &fds, warnings)
    }

    /// Reports that the process is running, and passes its descriptors.
    pub(super) fn report_running(
        &self,
        daemon: BorrowedFd<'_>,
        stdio: StdioFds,
        fds: &[&OwnedFd],
        warnings: &[String],
    ) -> Result<()> {
        let mut all = vec![self.pidfd.as_fd()];
        all.extend(fds.iter().map(|fd| fd.as_fd()));
        let report = Report::Running {
            version: Some(wire::SHIM_FORMAT.version),
            pid: self.pid.as_raw_nonzero().get(),
            stdio,
            user: self.user.clone(),
            attach: true,
            warnings: wire::truncate_warnings(warnings),
        };
        wire::send(daemon, &report, &all)
    }

    /// Kills and reaps the process when the daemon is no longer waiting for the start.
    pub(super) fn kill_and_reap(&self) {
        let _ = rustix::process::pidfd_send_signal(&self.pidfd, Signal::KILL);
        while let Err(Errno::INTR) = rustix::process::waitpid(Some(self.pid), WaitOptions::empty())
        {
        }
    }

    /// Runs the event loop until the process exits.
    pub(super) fn run(mut self, single_threaded: &SingleThreaded, control: OwnedFd) {
        self.daemons.push(control);
        loop {
            for event in self.poll_events() {
                match event {
                    Event::ChildExited => {
                        if let Some(code) = self.reap() {
                            return self.finish(single_threaded, code).deliver();
                        }
                    }
                    Event::Output(index) => {
                        if let Some(container) = &mut self.container {
                            container.output.read(index);
                        }
                    }
                    Event::Writable => {
                        if let Some(container) = &mut self.container {
                            container.output.flush();
                        }
                    }
                    Event::Connection => self.accept(),
                    Event::Daemon(index) => self.handle_requests(index),
                }
            }
        }
    }

    /// Daemons are polled last and handled first, so that a client gets all output that follows its request. They
    /// are in reverse order, so that removing one does not shift the remaining indexes.
    fn poll_events(&self) -> Vec<Event> {
        let mut fds = vec![(Event::ChildExited, self.sigchld.as_fd())];
        if let Some(container) = &self.container {
            let blocked = container.output.blocked_on();
            fds.extend(blocked.map(|fd| (Event::Writable, fd)));
            if fds.len() == 1 {
                let outputs = container.output.open_streams();
                fds.extend(outputs.map(|(index, fd)| (Event::Output(index), fd)));
            }
            fds.push((Event::Connection, container.listener.as_fd()));
        }
        let daemons = self.daemons.iter().enumerate().rev();
        fds.extend(daemons.map(|(index, fd)| (Event::Daemon(index), fd.as_fd())));
        let mut polled: Vec<PollFd<'_>> = fds
            .iter()
            .map(|(event, fd)| match event {
                Event::Writable => PollFd::from_borrowed_fd(*fd, PollFlags::OUT),
                _ => PollFd::from_borrowed_fd(*fd, PollFlags::IN),
            })
            .collect();
        if rustix::event::poll(&mut polled, None).is_err() {
            return Vec::new();
        }
        let ready: Vec<bool> = polled.iter().map(|fd| !fd.revents().is_empty()).collect();
        let events = fds.into_iter().zip(ready);
        let mut events =
            Vec::from_iter(events.filter_map(|((event, _), ready)| ready.then_some(event)));
        events.sort_by_key(|event| !matches!(event, Event::Daemon(_)));
        events
    }

    /// Reaps exited children, including orphans. Returns the exit code if the supervised process is among
    /// them.
    fn reap(&self) -> Option<i32> {
        let mut siginfo = [0; 128];
        while rustix::io::read(&self.sigchld, &mut siginfo).is_ok_and(|count| count > 0) {}
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.pid => return Some(exit_code(status)),
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return None,
                // Cannot happen, since nothing else reaps the process, but must not hang the shim.
                Err(_) => return Some(128 + crate::signal::KILL),
            }
        }
    }

    /// Releases everything except the clients, which may not have all output yet.
    fn finish(mut self, single_threaded: &SingleThreaded, code: i32) -> Clients {
        let cpu_ns = self
            .container
            .as_ref()
            .and_then(|container| container.cgroup.cpu_ns());
        let oom_killed = self.container.as_mut().is_some_and(Container::clean_up);
        let exit = Exit {
            code,
            oom_killed,
            at: SystemClock.now(),
            cpu_ns,
        };
        if let Some(hooks) = &self.hooks {
            reap_orphans();
            // The OCI runtime specification continues after a failed poststop hook.
            let _ = hooks.run_on_host(single_threaded, HookStage::Poststop, None);
        }
        if let Some(container) = &self.container {
            // The daemons are still notified if the run directory is full or gone.
            let _ = container.state.save_exit(&exit);
            // Clean up before reporting the exit, because the container's next run reuses the same paths.
            let _ = container.state.remove_run_files();
        }
        for daemon in &self.daemons {
            let _ = wire::send(daemon, &Report::Exited(exit), &[]);
        }
        let output = self
            .container
            .as_mut()
            .map(|container| &mut container.output);
        output.map_or_else(Clients::default, |output| {
            std::mem::take(&mut output.clients)
        })
    }

    /// Accepts a daemon connection, unless it is from another user or exceeds the limit.
    fn accept(&mut self) {
        let Some(container) = &self.container else {
            return;
        };
        let flags = rustix::net::SocketFlags::CLOEXEC;
        let Ok(daemon) = rustix::net::accept_with(&container.listener, flags) else {
            return;
        };
        let same_user = rustix::net::sockopt::socket_peercred(&daemon)
            .is_ok_and(|peer| peer.uid == rustix::process::geteuid());
        if same_user
            && self.daemons.len() < MAX_DAEMONS
            && self.send_initial_report(daemon.as_fd(), &[]).is_ok()
        {
            self.daemons.push(daemon);
        }
    }

    /// Handles a daemon's waiting requests, or its disconnection.
    fn handle_requests(&mut self, index: usize) {
        while let Some(daemon) = self.daemons.get(index) {
            match wire::receive_packet(daemon, RecvFlags::DONTWAIT) {
                Ok(Some(packet)) => {
                    if let Some(container) = &mut self.container {
                        container.handle(packet);
                    }
                }
                Err(Errno::AGAIN | Errno::MSGSIZE) => return,
                Ok(None) | Err(_) => return drop(self.daemons.remove(index)),
            }
        }
    }
}

impl Container {
    /// Ignores an unknown request: a daemon that is disconnected kills the container.
    fn handle(&mut self, mut packet: Packet) {
        match (packet.parse(), packet.fds.pop()) {
            (Ok(ShimRequest::CloseStdin), _) => self.stdin = None,
            (Ok(ShimRequest::Attach), Some(socket)) => {
                self.output.clients.add(socket, SystemClock.now());
            }
            (Ok(ShimRequest::Attach), None) | (Err(_), _) => {}
        }
    }

    /// Kills the remaining processes and drains the output. Returns whether there was an OOM kill.
    fn clean_up(&mut self) -> bool {
        self.stdin = None;
        let oom_killed = self.cgroup.oom_killed();
        // In a shared PID namespace, other processes outlive the first one and may hold the output open.
        let _ = self.cgroup.remove();
        self.output.drain();
        oom_killed
    }
}

/// Reaps the helpers of an external runtime, which died with the cgroup: `runsc delete` would wait 5 s for their
/// zombies. The wait is brief, because a hook may have left a daemon behind.
fn reap_orphans() {
    for _ in 0..20 {
        match rustix::process::wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Ok(None) => std::thread::sleep(std::time::Duration::from_millis(5)),
            Err(_) => return,
        }
    }
}
