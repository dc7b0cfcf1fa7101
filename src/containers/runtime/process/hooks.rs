//! Runs OCI lifecycle hooks. The caller is in the namespaces that the stage requires.

use std::convert::Infallible;
use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Kind, Result};
use rustix::event::{PollFd, PollFlags};
use rustix::fs::Mode;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, PidfdFlags, WaitOptions};
use serde_json::json;

use crate::isolation::namespaces;
use crate::process::disposition;
use crate::signal;
use crate::signal::exit_code;
use crate::spec::{ContainerSpec, Hook, HookStage, Hooks, Namespace, Namespaces, OciRuntime};
use crate::sys::linux::{self, SingleThreaded};

/// The environment of programs that the shim starts on the host.
pub(crate) const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const OCI_VERSION: &str = "1.2.0";
/// Applies to hooks without a timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a failed hook's output is included in the error.
const OUTPUT_TAIL_BYTES: usize = 400;

/// The hooks of one container.
#[derive(Debug)]
pub(crate) struct HookRunner {
    id: Id,
    hooks: Hooks,
}

impl HookRunner {
    /// Returns `None` for a container without hooks. An external OCI runtime runs the hooks itself, so it
    /// only gets a cleanup hook.
    pub(crate) fn for_spec(spec: &ContainerSpec) -> Option<Self> {
        let delete = spec
            .runtime
            .as_ref()
            .map(|runtime| delete_hook(runtime, spec));
        Some(Self {
            hooks: delete.or_else(|| spec.hooks.clone())?,
            id: spec.id.clone(),
        })
    }

    /// Writes the part of `config.json` that hooks read. The root is mounted at its path only in the
    /// container's mount namespace.
    pub(crate) fn write_bundle(&self, spec: &ContainerSpec) -> Result<()> {
        let process = &spec.process;
        let config = json!({
            "ociVersion": OCI_VERSION,
            "root": {"path": spec.state_dir, "readonly": spec.rootfs.readonly},
            "hostname": spec.hostname,
            "process": {"args": process.args, "env": process.env, "cwd": process.cwd},
        });
        fs::create_dir_all(&self.hooks.bundle, 0o700)?;
        let path = self.hooks.bundle.join("config.json");
        fs::write_atomic(&path, config.to_string().as_bytes(), Durability::Process)
    }

    /// Runs a stage from the shim, whose children may be set to join another container's PID namespace.
    pub(crate) fn run_on_host(
        &self,
        single_threaded: &SingleThreaded,
        stage: HookStage,
        container: Option<Pid>,
    ) -> Result<()> {
        namespaces::join_pid(&Namespaces {
            pid: Namespace::Path("/proc/self/ns/pid".into()),
            ..Namespaces::default()
        })?;
        self.run(single_threaded, stage, container)
    }

    /// Runs a stage from the container's first process.
    pub(crate) fn run_inside(
        &self,
        single_threaded: &SingleThreaded,
        stage: HookStage,
    ) -> Result<()> {
        self.run(single_threaded, stage, Some(rustix::process::getpid()))
    }

    /// Stages before the start stop at the first failure. Poststart and poststop run all their hooks.
    fn run(
        &self,
        single_threaded: &SingleThreaded,
        stage: HookStage,
        container: Option<Pid>,
    ) -> Result<()> {
        let status = match stage {
            HookStage::Prestart | HookStage::CreateRuntime | HookStage::CreateContainer => {
                "creating"
            }
            HookStage::StartContainer => "created",
            HookStage::Poststart => "running",
            HookStage::Poststop => "stopped",
        };
        let mut state = json!({
            "ociVersion": OCI_VERSION,
            "id": self.id,
            "status": status,
            "bundle": self.hooks.bundle,
        });
        if let Some(pid) = container {
            state["pid"] = pid.as_raw_pid().into();
        }
        let state = state.to_string();
        let hooks = self.hooks.list.iter().filter(|hook| hook.stage == stage);
        let mut results = hooks.map(|hook| {
            run_hook(single_threaded, hook, &state)
                .map_err(|error| error.with_kind(Kind::Internal))
                .context(|| format!("{stage:?} hook {}", hook.path))
        });
        if matches!(stage, HookStage::Poststart | HookStage::Poststop) {
            Error::all(results.filter_map(Result::err))
        } else {
            results.try_for_each(|result| result)
        }
    }
}

fn run_hook(single_threaded: &SingleThreaded, hook: &Hook, state: &str) -> Result<()> {
    let (input, input_writer) = pipe_with(PipeFlags::CLOEXEC)?;
    // The state is far smaller than a pipe's buffer.
    rustix::io::write(input_writer, state.as_bytes())?;
    let (output, output_writer) = pipe_with(PipeFlags::CLOEXEC)?;
    let Some(pid) = linux::fork(single_threaded)? else {
        let Err(error) = execute(hook, &input, &output_writer);
        let _ = rustix::io::write(&output_writer, error.to_string().as_bytes());
        linux::exit(127)
    };
    drop((input, output_writer));
    let timeout = hook.timeout.filter(|seconds| *seconds > 0);
    let timeout = timeout.map_or(DEFAULT_TIMEOUT, |seconds| {
        Duration::from_secs(seconds.into())
    });
    let output_tail = wait(pid, output, timeout).inspect_err(|_| {
        let _ = linux::kill(pid, signal::KILL);
    });
    let status = rustix::process::waitpid(Some(pid), WaitOptions::empty())?;
    let output_tail = output_tail?;
    match status.map(|(_, status)| exit_code(status)) {
        Some(0) | None => Ok(()),
        Some(code) => Err(Error::internal(format!(
            "exited with status {code}: {}",
            String::from_utf8_lossy(&output_tail).trim()
        ))),
    }
}

fn execute(hook: &Hook, input: &OwnedFd, output: &OwnedFd) -> Result<Infallible> {
    let c_string =
        |text: &str| CString::new(text).map_err(|_| Error::invalid("contains a NUL byte"));
    let list = |items: &[String], default: &str| -> Result<Vec<CString>> {
        if items.is_empty() {
            return Ok(vec![c_string(default)?]);
        }
        items.iter().map(|item| c_string(item)).collect()
    };
    let (args, env) = (list(&hook.args, &hook.path)?, list(&hook.env, PATH)?);
    rustix::stdio::dup2_stdin(input)?;
    rustix::stdio::dup2_stdout(output)?;
    rustix::stdio::dup2_stderr(output)?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    linux::set_cloexec_from(3)?;
    disposition::restore()?;
    Err(linux::execve(&c_string(&hook.path)?, &args, &env).into())
}

/// Waits for the hook to exit without reaping it, and returns the tail of its output. Does not wait for EOF
/// on the pipe, because a hook may leave a daemon behind.
fn wait(pid: Pid, output: OwnedFd, timeout: Duration) -> Result<Vec<u8>> {
    let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
    let (started, mut output, mut output_tail) = (Instant::now(), Some(output), Vec::new());
    while let Some(left) = timeout.checked_sub(started.elapsed()) {
        let fds = std::iter::once(&pidfd).chain(&output);
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        let left = left.try_into().ok();
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, left.as_ref()))?;
        let is_ready = |index: usize| fds.get(index).is_some_and(|fd| !fd.revents().is_empty());
        let (exited, readable) = (is_ready(0), is_ready(1));
        drop(fds);
        if let (true, Some(pipe)) = (readable, &output) {
            let mut buffer = [0; 4096];
            let count = rustix::io::read(pipe, &mut buffer)?;
            output_tail.extend_from_slice(&buffer[..count]);
            output_tail.drain(..output_tail.len().saturating_sub(OUTPUT_TAIL_BYTES));
            if count == 0 {
                output = None;
            }
        } else if exited {
            return Ok(output_tail);
        }
    }
    Err(Error::timeout(format!(
        "did not finish within {}s",
        timeout.as_secs()
    )))
}

/// The command line of an external OCI runtime, with its global options. Its state is kept in the container's
/// state directory.
pub(crate) fn runtime_command(runtime: &OciRuntime, state_dir: &Path) -> Vec<String> {
    let root = format!("--root={}", state_dir.join("runtime").display());
    let program = runtime.path.display().to_string();
    [&[program, root], &runtime.args[..]].concat()
}

/// A poststop hook that runs the runtime's `delete --force`.
fn delete_hook(runtime: &OciRuntime, spec: &ContainerSpec) -> Hooks {
    let mut args = runtime_command(runtime, &spec.state_dir);
    args.extend(["delete".into(), "--force".into(), spec.id.to_string()]);
    let hook = Hook {
        stage: HookStage::Poststop,
        path: args[0].clone(),
        args,
        env: Vec::new(),
        timeout: None,
    };
    Hooks {
        bundle: spec.state_dir.join("bundle"),
        list: vec![hook],
    }
}
