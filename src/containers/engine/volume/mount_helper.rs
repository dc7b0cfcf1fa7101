//! Runs the host's `mount.TYPE` for a file system that the kernel lacks, such as GlusterFS. See "External helpers"
//! in mount(8).
//!
//! A helper usually leaves a FUSE process behind. Containers depend on it, so it runs where their shims do.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use orc_base::{Context, Error, Result};
use orc_runtime::cgroup::Cgroup;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::volume::rpc::{CHANGE_TIMEOUT, within};

const DIRECTORIES: [&str; 3] = ["sbin", "usr/sbin", "usr/local/sbin"];
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const MAX_OUTPUT_BYTES: usize = 1024;

pub(super) struct MountHelpers {
    host_root: PathBuf,
    cgroup: Option<Cgroup>,
}

impl MountHelpers {
    pub(super) fn new(host_root: &Path, cgroup: Option<Cgroup>) -> Self {
        Self {
            host_root: host_root.to_owned(),
            cgroup,
        }
    }

    /// Returns what the helper printed. `kind` has no slash.
    pub(super) fn mount(
        &self,
        kind: &str,
        device: &str,
        target: &Path,
        options: &[String],
    ) -> Result<String> {
        let name = format!("mount.{kind}");
        let paths = DIRECTORIES.map(|directory| self.host_root.join(directory).join(&name));
        let helper = paths.iter().find(|path| path.is_file()).ok_or_else(|| {
            Error::unsupported(format!(
                "the kernel has no filesystem {kind}, and the host no /sbin/{name}: load its module, or install its client"
            ))
        })?;
        if device.is_empty() || device.starts_with('-') {
            return Err(Error::invalid(format!(
                "{name} needs the volume option `device`, such as HOST:/NAME"
            )));
        }
        let mut command = Command::new("/bin/sh");
        // The shell waits for the end of its input, so that nothing forks before it is in the cgroup.
        command.args(["-c", r#"read -r _; exec "$@" </dev/null"#, "sh"]);
        command.arg(helper).arg(device).arg(target);
        if !options.is_empty() {
            command.args(["-o", &options.join(",")]);
        }
        self.run(&mut command).context(|| name)
    }

    fn run(&self, command: &mut Command) -> Result<String> {
        // Not a pipe, which the FUSE process could keep open.
        let output = File::from(memfd_create("mount-helper", MemfdFlags::CLOEXEC)?);
        let mut child = command
            .env_clear()
            .env("PATH", PATH)
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?)
            .spawn()?;
        let (id, group) = (child.id(), Pid::from_child(&child));
        if let Some(Err(error)) = self.cgroup.as_ref().map(|cgroup| cgroup.add_process(id)) {
            child.kill()?;
            child.wait()?;
            return Err(error);
        }
        // Waiting closes the input.
        let Some(status) = within(CHANGE_TIMEOUT, move || child.wait())?.transpose()? else {
            kill_process_group(group, Signal::KILL)?;
            return Err(Error::timeout(format!(
                "no response within {CHANGE_TIMEOUT:?}"
            )));
        };
        let mut buffer = [0; MAX_OUTPUT_BYTES];
        let length = output.read_at(&mut buffer, 0)?;
        let text = String::from_utf8_lossy(&buffer[..length]);
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        if status.success() {
            Ok(text)
        } else {
            Err(Error::unavailable(format!("{status}: {text}")))
        }
    }
}
