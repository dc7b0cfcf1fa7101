//! Runs a container with an external OCI runtime, through runc's command-line interface.
//!
//! The shim still supervises the container. It mounts the bundle, starts the runtime detached, and inherits
//! the container's process as its subreaper. Output, signals and the exit status then work as with the
//! built-in runtime.

use std::convert::Infallible;
use std::ffi::CString;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Id, Result, fs};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};
use rustix::net::RecvFlags;
use rustix::process::{Pid, PidfdFlags, WaitOptions};
use rustix::thread::UnshareFlags;

use crate::cgroup::Layout;
use crate::isolation::namespaces;
use crate::isolation::user;
use crate::process::disposition;
use crate::process::handshake::{Channel, ChildMessage};
use crate::process::hooks::{PATH, runtime_command};
use crate::process::spawn::{Spawn, Spawned};
use crate::process::stdio::{self, ChildStdio};
use crate::process::terminal;
use crate::rootfs::build::build_sources;
use crate::rootfs::{self, mount::attach, target};
use crate::shim::state::StateDir;
use crate::shim::wire;
use crate::signal::exit_code;
use crate::spec::{ContainerSpec, ExecSpec, Namespace, OciRuntime, Stdio};
use crate::sys::linux::{self, SingleThreaded};

mod bundle;
mod gvisor;

/// Relative to the working directory of one runtime invocation.
const CONSOLE_SOCKET: &str = "console.sock";
const LOG_FILE: &str = "log.json";
const PID_FILE: &str = "pid";
/// In the state directory: a link to the shim's descriptor of the root, because gVisor's process has an empty one.
const ROOT_LINK: &str = "root";
const MAX_LOG_BYTES: u64 = 1 << 20;

/// The context for one invocation of an external runtime.
pub(crate) struct ExternalRuntime<'a> {
    pub(crate) single_threaded: &'a SingleThreaded,
    pub(crate) control: BorrowedFd<'a>,
    pub(crate) runtime: &'a OciRuntime,
    pub(crate) id: &'a Id,
    pub(crate) state: &'a StateDir,
    pub(crate) stdio: &'a ChildStdio,
}

impl ExternalRuntime<'_> {
    /// Starts the container. The bundle's mounts exist only in the runtime's mount namespace, and disappear
    /// with it.
    pub(crate) fn run(&self, spec: &ContainerSpec, layout: &Layout) -> Result<Spawned> {
        let directory = self.state.path().join("bundle");
        let prepare = |channel: &Channel| {
            let mountpoint = directory.join(bundle::ROOTFS);
            fs::create_dir_all(&mountpoint, 0o755)?;
            let steps = rootfs::plan_sources(spec);
            let (root, sources) = build_sources(&steps, &mountpoint, spec.mount_label.as_deref())?;
            for (number, (source, file_kind)) in sources {
                let mount_point = target::ensure_mount_point(
                    &Root::open(&directory)?,
                    &bundle::source_path(number),
                    file_kind,
                )?;
                attach(&source, &mount_point)?;
            }
            channel.send_root(root.as_fd())?;
            if let Namespace::Path(network) = &spec.namespaces.net
                && self.runtime.has_own_network_stack()
            {
                gvisor::hide_core_sysctls(network).context(|| "prepare the network for gVisor")?;
            }
            let identity = user::resolve(
                &root,
                &spec.process.user,
                &spec.process.groups,
                spec.process.image_groups,
            )?;
            let config = bundle::config(spec, &identity, &directory, layout, self.runtime)
                .map_err(invalid)?;
            write_json(&directory.join("config.json"), &config)?;
            Ok(identity.uid)
        };
        let spawned = self.invoke(
            &directory,
            &["run"],
            spec.stdio,
            UnshareFlags::NEWNS,
            prepare,
        )?;
        if let Some(root) = spawned.root.as_ref().filter(|_| self.runtime.is_gvisor()) {
            let target = format!("/proc/{}/fd/{}", std::process::id(), root.as_raw_fd());
            std::os::unix::fs::symlink(target, self.state.path().join(ROOT_LINK))?;
        }
        Ok(spawned)
    }

    /// Starts an exec process in the container.
    pub(crate) fn exec(&self, spec: &ExecSpec, container: BorrowedFd<'_>) -> Result<Spawned> {
        let directory = self
            .state
            .path()
            .join(format!("exec-{}", std::process::id()));
        let prepare = |_: &Channel| {
            let link = if self.runtime.is_gvisor() {
                self.state.path().join(ROOT_LINK)
            } else {
                format!("/proc/{}/root", namespaces::pid_of(container)?).into()
            };
            let root = Root::open(&link.join("."))?;
            let identity = user::resolve(
                &root,
                &spec.process.user,
                &spec.process.groups,
                spec.process.image_groups,
            )?;
            let process = bundle::process(&spec.process, &identity, spec.stdio, self.runtime)
                .map_err(invalid)?;
            write_json(&directory.join("process.json"), &process)?;
            Ok(identity.uid)
        };
        let subcommand = ["exec", "--process=process.json"];
        let spawned = self.invoke(
            &directory,
            &subcommand,
            spec.stdio,
            UnshareFlags::empty(),
            prepare,
        );
        let _ = fs::remove_dir_all(&directory);
        spawned
    }

    /// Runs the runtime in `directory`. `prepare` runs first in the same child process, and returns the
    /// container process's UID.
    fn invoke(
        &self,
        directory: &Path,
        subcommand: &[&str],
        stdio: Stdio,
        namespaces: UnshareFlags,
        prepare: impl FnOnce(&Channel) -> Result<u32>,
    ) -> Result<Spawned> {
        fs::create_dir_all(directory, 0o700)?;
        // Use a relative path, because socket paths are limited to 107 bytes.
        std::env::set_current_dir(directory)?;
        let console = stdio
            .terminal
            .then(|| UnixListener::bind(CONSOLE_SOCKET))
            .transpose()?;
        let file = |name| -> PathBuf { directory.join(name) };
        let mut argv = runtime_command(self.runtime, self.state.path());
        argv.extend([
            format!("--log={}", file(LOG_FILE).display()),
            "--log-format=json".into(),
        ]);
        argv.extend(subcommand.iter().map(|arg| (*arg).to_owned()));
        argv.extend([
            "--detach".into(),
            format!("--pid-file={}", file(PID_FILE).display()),
        ]);
        argv.extend(
            console
                .iter()
                .map(|_| format!("--console-socket={CONSOLE_SOCKET}")),
        );
        argv.push(self.id.to_string());
        let spawn = Spawn {
            single_threaded: self.single_threaded,
            namespaces,
            cgroup: None,
            terminal: false,
            control: self.control,
            on_mounted: &|_| Ok(()),
        };
        let execute = |channel: &Channel| self.execute(&argv, prepare(channel)?, channel);
        let spawned = spawn.run(execute, |_| Ok(Vec::new()))?;
        std::env::set_current_dir("/")?;
        let status = rustix::process::waitpid(Some(spawned.pid), WaitOptions::empty())?;
        if let Some(code @ 1..) = status.map(|(_, status)| exit_code(status)) {
            return Err(runtime_error(&file(LOG_FILE), self.stdio, code).within(&argv[0]));
        }
        let pid =
            std::fs::read_to_string(file(PID_FILE)).context(|| "read the runtime's PID file")?;
        let pid = pid.trim().parse().ok().and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| Error::internal("the runtime's PID file has no PID"))?;
        Ok(Spawned {
            pid,
            pidfd: rustix::process::pidfd_open(pid, PidfdFlags::empty())
                .context(|| "find the runtime's process")?,
            terminal: console
                .map(|console| receive_terminal(&console, stdio))
                .transpose()?,
            ..spawned
        })
    }

    fn execute(&self, argv: &[String], uid: u32, channel: &Channel) -> Result<Infallible> {
        if let ChildStdio::Pipes(_) = self.stdio {
            stdio::connect(self.stdio, None, uid)?;
        }
        if self.runtime.is_gvisor() {
            gvisor::use_private_null().context(|| "create a null device for the runtime")?;
        }
        let c_string = |arg: &str| CString::new(arg).map_err(std::io::Error::from);
        let args = argv
            .iter()
            .map(|arg| c_string(arg))
            .collect::<Result<Vec<_>, _>>()?;
        rustix::process::umask(Mode::from_raw_mode(0o022));
        linux::set_cloexec_from(3)?;
        channel.send(&ChildMessage::Executing)?;
        disposition::restore()?;
        let errno = linux::execve(&args[0], &args, &[c_string(PATH)?]);
        Err(Error::invalid(format!(
            "run {}: {}",
            argv[0],
            Error::from(errno)
        )))
    }
}

/// Writes plain JSON, without the checksum that orc's own files have.
fn write_json(path: &Path, value: &impl serde::Serialize) -> Result<()> {
    let json = serde_json::to_vec(value).map_err(std::io::Error::from)?;
    std::fs::write(path, json).context(|| format!("write {}", path.display()))
}

/// The first line of the runtime's stderr, for errors that precede its log.
fn read_stderr(stdio: &ChildStdio) -> Option<String> {
    let ChildStdio::Pipes([_, _, stderr]) = stdio else {
        return None;
    };
    let path = format!("/proc/self/fd/{}", stderr.as_raw_fd());
    let pipe = rustix::fs::open(path, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let mut text = [0; 1024];
    let length = rustix::io::read(pipe, &mut text).ok()?;
    Some(
        String::from_utf8_lossy(&text[..length])
            .lines()
            .next()?
            .to_owned(),
    )
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn invalid(error: oci_spec::OciSpecError) -> Error {
    Error::invalid(format!("write the OCI bundle: {error}"))
}

/// The last error in the runtime's log. Clients derive the exit code from its text, so it must match runc's
/// wording.
fn runtime_error(log: &Path, stdio: &ChildStdio, code: i32) -> Error {
    let text = fs::read_limited(log, MAX_LOG_BYTES).unwrap_or_default();
    let entries = serde_json::Deserializer::from_slice(&text).into_iter::<serde_json::Value>();
    let last = entries
        .map_while(Result::ok)
        .filter(|entry| entry["level"] == "error")
        .last();
    match last.as_ref().and_then(|entry| entry["msg"].as_str()) {
        Some(text) if text.contains("executable file") && text.contains("not found") => {
            Error::not_found(text.replace("No such", "no such"))
        }
        Some(text) if text.contains("error finding executable") => {
            Error::not_found(format!("executable file not found: {text}"))
        }
        Some(text) => Error::internal(text),
        None => Error::internal(read_stderr(stdio).unwrap_or(format!("exited with status {code}"))),
    }
}

/// Receives the terminal's master side, which the runtime sent before it exited.
fn receive_terminal(console: &UnixListener, stdio: Stdio) -> Result<OwnedFd> {
    console.set_nonblocking(true)?;
    let (stream, _) = console.accept().context(|| "receive the terminal")?;
    let packet = wire::receive_packet(&stream, RecvFlags::DONTWAIT)?;
    let master = packet.and_then(|packet| packet.fds.into_iter().next());
    let master = master.ok_or_else(|| Error::internal("the runtime sent no terminal"))?;
    stdio.size.map_or(Ok(()), |(rows, columns)| {
        terminal::resize(&master, rows, columns)
    })?;
    Ok(master)
}
