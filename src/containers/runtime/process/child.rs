//! Sets up a container's or an exec's process between `clone` and `execve`.
//!
//! All fallible setup happens before [`ChildMessage::Executing`]. Any error is returned and sent to the shim
//! intact. Steps that need host paths come first, then those that need privileges, and privileges are dropped
//! last.

use std::convert::Infallible;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};
use std::path::Path;

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::cgroup::Cgroup;
use crate::isolation::capability::Capability;
use crate::isolation::confine;
use crate::isolation::lsm::Label;
use crate::isolation::namespaces;
use crate::isolation::user;
use crate::isolation::user_namespace::UserNs;
use crate::process::disposition;
use crate::process::gate::Gate;
use crate::process::handshake::{Channel, ChildMessage};
use crate::process::hooks::HookRunner;
use crate::process::init;
use crate::process::program::Program;
use crate::process::stdio;
use crate::process::stdio::ChildStdio;
use crate::process::terminal::Terminal;
use crate::rootfs::build::{BuildContext, MountOwner, build};
use crate::rootfs::target::{PROC_MAGIC, fs_magic};
use crate::seccomp::Filter;
use crate::spec::{ContainerSpec, ExecSpec, HookStage, Isolation, Namespace, ProcessSpec};
use crate::sys::linux::{self, SingleThreaded};
use crate::{proc_limits, rootfs};

/// The first descriptor that the container process does not inherit.
const FIRST_NON_STDIO_FD: RawFd = 3;

/// The state that the cloned process inherits from the shim.
pub(crate) struct Child<'a> {
    pub(crate) single_threaded: &'a SingleThreaded,
    pub(crate) filter: &'a Filter,
    pub(crate) stdio: &'a ChildStdio,
    pub(crate) channel: &'a Channel,
}

impl Child<'_> {
    /// Sets up and executes a container's first process.
    pub(crate) fn run_container(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        hooks: Option<&HookRunner>,
        limits: Option<&OwnedFd>,
        gate: Option<&Gate>,
    ) -> Result<Infallible> {
        rustix::process::setsid().context(|| "setsid")?;
        let resources = HostResources::new(&spec.process.isolation)?;
        namespaces::join_net_ipc_uts(&spec.namespaces)?;
        if spec.namespaces.net == Namespace::New {
            linux::bring_up_loopback().context(|| "bring up the loopback interface")?;
        }
        let cgroup_namespace = namespaces::open_cgroup(&spec.namespaces)?;
        set_hostname(spec)?;
        let context = BuildContext {
            mountpoint: &spec.state_dir,
            single_threaded: self.single_threaded,
            cgroup,
            channel: self.channel,
            hooks,
            owner: MountOwner {
                userns: &resources.userns,
                label: spec.mount_label.as_deref(),
            },
            limits,
        };
        let rootfs = build(&rootfs::plan(spec)?, &context)?;
        gate.map_or(Ok(()), Gate::wait)?;
        if !spec.rootfs.volatile {
            self.channel.send_root(rootfs.root.as_fd())?;
        }
        let (proc, terminal) = (|| Ok(rootfs.proc), rootfs.terminal.as_ref());
        let prepared = self.prepare(
            &rootfs.root,
            proc,
            &spec.process,
            terminal,
            &resources.userns,
        )?;
        namespaces::enter_user_and_cgroup(
            self.single_threaded,
            &spec.namespaces,
            cgroup_namespace.as_ref(),
            resources.userns.fd(),
            spec.process
                .capabilities
                .contains(Capability::parse("SYS_ADMIN")?),
        )?;
        self.confine(&spec.process, &prepared, &resources)?;
        if let Some(hooks) = hooks {
            hooks.run_inside(self.single_threaded, HookStage::StartContainer)?;
        }
        if let Some(command) = init::command(&spec.process.args).filter(|_| spec.init) {
            // Init can report a failure only in the log, after the start has succeeded.
            Program::new(command, &spec.process.env, &prepared.identity.home)?.check()?;
        }
        self.execute(&prepared.program, spec.init)
    }

    /// Sets up and executes an additional process in a running container.
    pub(crate) fn run_exec(
        &self,
        spec: &ExecSpec,
        cgroup: &Cgroup,
        container: BorrowedFd<'_>,
    ) -> Result<Infallible> {
        rustix::process::setsid().context(|| "setsid")?;
        cgroup.enter(self.single_threaded)?;
        let resources = HostResources::new(&spec.process.isolation)?;
        if resources.limits.is_some() {
            cgroup.pin_self()?;
        }
        namespaces::join_container_except_pid(container)?;
        let root = Root::open(Path::new("/"))?;
        let terminal = match spec.stdio.terminal {
            true => {
                let terminal = Terminal::open_in(&root, spec.stdio.size)?;
                self.channel.send_terminal(&terminal.master)?;
                Some(terminal.peer)
            }
            false => None,
        };
        let prepared = self.prepare(
            &root,
            || open_procfs(&root),
            &spec.process,
            terminal.as_ref(),
            &resources.userns,
        )?;
        namespaces::enter_user_namespace(self.single_threaded, resources.userns.fd())?;
        self.confine(&spec.process, &prepared, &resources)?;
        self.execute(&prepared.program, false)
    }

    /// Resolves and opens everything that requires privileges.
    fn prepare(
        &self,
        root: &Root,
        proc: impl FnOnce() -> Result<Root>,
        process: &ProcessSpec,
        terminal: Option<&OwnedFd>,
        userns: &UserNs<'_>,
    ) -> Result<Prepared> {
        let identity = userns.check_identity(user::resolve(
            root,
            &process.user,
            &process.groups,
            process.image_groups,
        )?)?;
        self.channel.send_user(&identity)?;
        let program = Program::new(&process.args, &process.env, &identity.home)?;
        enter_directory(root, cwd(process))?;
        stdio::connect(self.stdio, terminal, userns.host_uid(identity.uid)?)?;
        for warning in process.limits.apply(proc)? {
            self.channel.warn(&warning)?;
        }
        // Best effort: not every kernel has keyrings, and a shared keyring is no reason to fail the start.
        let _ = linux::new_session_keyring();
        Ok(Prepared {
            filter: confine::seccomp_filter(process, self.filter)?,
            identity,
            program,
        })
    }

    fn confine(
        &self,
        process: &ProcessSpec,
        prepared: &Prepared,
        resources: &HostResources<'_>,
    ) -> Result<()> {
        resources.labels.iter().try_for_each(Label::apply)?;
        resources
            .limits
            .iter()
            .try_for_each(proc_limits::Client::redirect_sysinfo)?;
        let filter = prepared.filter.as_ref();
        let warning = confine::confine(process, &prepared.identity, filter)?;
        warning.map_or(Ok(()), |warning| self.channel.warn(&warning))
    }

    fn execute(&self, program: &Program, is_init: bool) -> Result<Infallible> {
        linux::set_cloexec_from(FIRST_NON_STDIO_FD).context(|| "close file descriptors")?;
        self.channel.send(&ChildMessage::Executing)?;
        disposition::restore()?;
        if is_init {
            // The kernel would discard a signal that arrives before init has blocked it.
            linux::block_signals();
        }
        Err(program.execute())
    }
}

/// The host files that a process needs for its [`Isolation`].
struct HostResources<'a> {
    labels: Vec<Label>,
    limits: Option<proc_limits::Client>,
    userns: UserNs<'a>,
}

impl<'a> HostResources<'a> {
    fn new(isolation: &'a Isolation) -> Result<Self> {
        let limits = isolation
            .proc_limits
            .as_deref()
            .map(proc_limits::Client::connect);
        Ok(Self {
            labels: Label::open_all(isolation)?,
            limits: limits.transpose()?,
            userns: UserNs::open(isolation.users.as_ref())?,
        })
    }
}

/// Values that must be resolved before privileges are dropped.
struct Prepared {
    identity: user::Identity,
    program: Program,
    filter: Option<Filter>,
}

fn set_hostname(spec: &ContainerSpec) -> Result<()> {
    if spec.namespaces.uts != Namespace::New {
        return Ok(());
    }
    rustix::system::sethostname(spec.hostname.as_bytes()).context(|| "set the hostname")?;
    match &spec.domainname {
        Some(name) => {
            rustix::system::setdomainname(name.as_bytes()).context(|| "set the domain name")
        }
        None => Ok(()),
    }
}

fn cwd(process: &ProcessSpec) -> &str {
    match process.cwd.as_str() {
        "" => "/",
        other => other,
    }
}

/// Changes to a directory resolved inside the root, and verifies the result: a working directory outside the
/// root would allow an escape (CVE-2024-21626).
fn enter_directory(root: &Root, path: &str) -> Result<()> {
    let enter = || -> Result<()> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let directory = root.open_at(path, flags, Mode::empty())?;
        rustix::process::fchdir(directory.as_fd())?;
        let cwd = rustix::process::getcwd(Vec::new())?;
        match cwd.as_bytes().first() {
            Some(b'/') => Ok(()),
            _ => Err(Error::invalid(
                "path is outside the container's root filesystem",
            )),
        }
    };
    enter().context(|| format!("chdir to working directory {path}"))
}

/// Opens the container's `/proc` and verifies that it is procfs.
fn open_procfs(root: &Root) -> Result<Root> {
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    let proc = root.open_at("/proc", flags, Mode::empty())?;
    match fs_magic(&proc)? {
        PROC_MAGIC => Ok(Root::from_fd(proc)),
        _ => Err(Error::invalid("/proc in the container is not procfs")),
    }
}
