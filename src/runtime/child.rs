//! The life of a container's or an exec's process between its clone and its program.
//!
//! Everything that can fail happens before [`ChildMessage::Executing`]; an error anywhere is the return
//! value and goes home whole. What needs the host's paths comes first, what needs rights next, and
//! the rights go last.

use std::convert::Infallible;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};
use std::path::Path;

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::capability::Capability;
use crate::cgroup::Cgroup;
use crate::gate::Gate;
use crate::handshake::{Channel, ChildMessage};
use crate::hooks::HookRunner;
use crate::lsm::Label;
use crate::program::Program;
use crate::rootfs::build::{Owner, Site, build};
use crate::rootfs::target::{PROC_MAGIC, magic};
use crate::seccomp::Filter;
use crate::spec::{ContainerSpec, ExecSpec, HookStage, Isolation, Namespace, ProcessSpec};
use crate::stdio::ProgramSide;
use crate::sys::linux::{self, Alone};
use crate::terminal::Terminal;
use crate::users::Users;
use crate::{confine, disposition, init, namespaces, proc_limits, rootfs, stdio, user};

/// The first descriptor that a program does not inherit.
const FIRST_OTHER: RawFd = 3;

/// What the new process was born with.
pub(crate) struct Child<'a> {
    pub(crate) alone: &'a Alone,
    pub(crate) filter: &'a Filter,
    pub(crate) stdio: &'a ProgramSide,
    pub(crate) channel: &'a Channel,
}

impl Child<'_> {
    /// A container's first process.
    pub(crate) fn container(
        &self,
        spec: &ContainerSpec,
        cgroup: &Cgroup,
        hooks: Option<&HookRunner>,
        limits: Option<&OwnedFd>,
        gate: Option<&Gate>,
    ) -> Result<Infallible> {
        rustix::process::setsid().context(|| "setsid")?;
        let opened = Opened::new(&spec.process.isolation)?;
        namespaces::join_at_start(&spec.namespaces)?;
        if spec.namespaces.net == Namespace::New {
            linux::raise_loopback().context(|| "bring up the loopback interface")?;
        }
        let cgroup_namespace = namespaces::open_cgroup(&spec.namespaces)?;
        name_host(spec)?;
        let site = Site {
            mountpoint: &spec.state_dir,
            alone: self.alone,
            cgroup,
            channel: self.channel,
            hooks,
            owner: Owner {
                users: &opened.users,
                label: spec.mount_label.as_deref(),
            },
            limits,
        };
        let built = build(&rootfs::plan(spec)?, &site)?;
        gate.map_or(Ok(()), Gate::wait)?;
        if !spec.rootfs.volatile {
            self.channel.hand_root(built.root.as_fd())?;
        }
        let (proc, terminal) = (|| Ok(built.proc), built.terminal.as_ref());
        let prepared = self.prepare(&built.root, proc, &spec.process, terminal, &opened.users)?;
        namespaces::enter_with_users(
            self.alone,
            &spec.namespaces,
            cgroup_namespace.as_ref(),
            opened.users.file(),
            spec.process
                .capabilities
                .contains(Capability::parse("SYS_ADMIN")?),
        )?;
        self.confine(&spec.process, &prepared, &opened)?;
        if let Some(hooks) = hooks {
            hooks.run_inside(self.alone, HookStage::StartContainer)?;
        }
        match spec.init {
            false => self.execute(&prepared.program),
            true if spec.process.args.is_empty() => {
                self.channel.tell(&ChildMessage::Executing)?;
                init::pause(self.alone)
            }
            true => init::with_child(self.alone, spec.stdio.terminal, || {
                self.execute(&prepared.program)
            }),
        }
    }

    /// One more process of a running container.
    pub(crate) fn exec(
        &self,
        spec: &ExecSpec,
        cgroup: &Cgroup,
        container: BorrowedFd<'_>,
    ) -> Result<Infallible> {
        rustix::process::setsid().context(|| "setsid")?;
        cgroup.enter(self.alone)?;
        let opened = Opened::new(&spec.process.isolation)?;
        if opened.limits.is_some() {
            cgroup.pin_self()?;
        }
        namespaces::join_container_rest(container)?;
        let root = Root::open(Path::new("/"))?;
        let terminal = match spec.stdio.terminal {
            true => {
                let terminal = Terminal::open_in(&root, spec.stdio.size)?;
                self.channel.hand_terminal(&terminal.master)?;
                Some(terminal.user)
            }
            false => None,
        };
        root.create_dir_all(cwd(&spec.process), 0o755)
            .context(|| format!("create directory {}", spec.process.cwd))?;
        let prepared = self.prepare(
            &root,
            || own_proc(&root),
            &spec.process,
            terminal.as_ref(),
            &opened.users,
        )?;
        namespaces::enter_users(self.alone, opened.users.file())?;
        self.confine(&spec.process, &prepared, &opened)?;
        self.execute(&prepared.program)
    }

    /// What is looked up and opened while all rights are still there.
    fn prepare(
        &self,
        root: &Root,
        proc: impl FnOnce() -> Result<Root>,
        process: &ProcessSpec,
        terminal: Option<&OwnedFd>,
        users: &Users<'_>,
    ) -> Result<Prepared> {
        let identity = users.fit(user::resolve(root, &process.user, &process.groups)?)?;
        let program = Program::new(&process.args, &process.env, &identity.home)?;
        enter_directory(root, cwd(process))?;
        stdio::connect(self.stdio, terminal, users.uid(identity.uid)?)?;
        for warning in process.limits.apply(proc)? {
            self.channel.warn(&warning)?;
        }
        // Not every kernel has keyrings, and a shared one is no reason not to start.
        let _ = linux::new_session_keyring();
        Ok(Prepared {
            filter: confine::filter(process, self.filter)?,
            identity,
            program,
        })
    }

    fn confine(
        &self,
        process: &ProcessSpec,
        prepared: &Prepared,
        opened: &Opened<'_>,
    ) -> Result<()> {
        opened.labels.iter().try_for_each(Label::apply)?;
        opened
            .limits
            .iter()
            .try_for_each(proc_limits::Client::redirect_sysinfo)?;
        let filter = prepared.filter.as_ref();
        let warning = confine::confine(process, &prepared.identity, filter)?;
        warning.map_or(Ok(()), |warning| self.channel.warn(&warning))
    }

    fn execute(&self, program: &Program) -> Result<Infallible> {
        linux::close_from_at_exec(FIRST_OTHER).context(|| "close file descriptors")?;
        self.channel.tell(&ChildMessage::Executing)?;
        disposition::restore()?;
        Err(program.execute())
    }
}

/// What a process needs from the host for its [`Isolation`].
struct Opened<'a> {
    labels: Vec<Label>,
    limits: Option<proc_limits::Client>,
    users: Users<'a>,
}

impl<'a> Opened<'a> {
    fn new(isolation: &'a Isolation) -> Result<Self> {
        let limits = isolation
            .proc_limits
            .as_deref()
            .map(proc_limits::Client::connect);
        Ok(Self {
            labels: Label::open_all(isolation)?,
            limits: limits.transpose()?,
            users: Users::open(isolation.users.as_ref())?,
        })
    }
}

/// What was looked up and computed while that was still possible.
struct Prepared {
    identity: user::Identity,
    program: Program,
    filter: Option<Filter>,
}

fn name_host(spec: &ContainerSpec) -> Result<()> {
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

/// Enters a directory that was looked up inside the root, and makes sure that this is where it is: a
/// working directory outside would be a way out (CVE-2024-21626).
fn enter_directory(root: &Root, path: &str) -> Result<()> {
    let enter = || -> Result<()> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let directory = root.open_at(path, flags, Mode::empty())?;
        rustix::process::fchdir(directory.as_fd())?;
        let inside = rustix::process::getcwd(Vec::new())?;
        match inside.as_bytes().first() {
            Some(b'/') => Ok(()),
            _ => Err(Error::invalid(
                "path is outside the container's root filesystem",
            )),
        }
    };
    enter().context(|| format!("chdir to working directory {path}"))
}

/// The container's procfs, if it is one.
fn own_proc(root: &Root) -> Result<Root> {
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    let proc = root.open_at("/proc", flags, Mode::empty())?;
    match magic(&proc)? {
        PROC_MAGIC => Ok(Root::from_fd(proc)),
        _ => Err(Error::invalid("/proc in the container is not procfs")),
    }
}
