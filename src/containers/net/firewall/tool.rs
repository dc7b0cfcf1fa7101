//! Runs the command-line tool of a host firewall, in the calling thread's network namespace.

use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use orc_base::{Context, Error, Result};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

/// Searched instead of `PATH`, which depends on who started the daemon.
const DIRECTORIES: [&str; 7] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
    "/run/current-system/sw/bin",
];
const TIMEOUT: Timespec = Timespec {
    tv_sec: 30,
    tv_nsec: 0,
};

pub(super) fn find(name: &str) -> Option<PathBuf> {
    DIRECTORIES
        .iter()
        .map(|directory| Path::new(directory).join(name))
        .find(|path| path.is_file())
}

/// Returns the tool's standard output.
pub(super) fn run(name: &str, arguments: &[&str], input: &str) -> Result<String> {
    let run = || {
        let program = find(name).ok_or_else(|| Error::not_found("command not found"))?;
        // Unlike pipes, files never block either side.
        let file = || memfd_create(name, MemfdFlags::CLOEXEC).map(File::from);
        let (stdin, stdout, stderr) = (file()?, file()?, file()?);
        stdin.write_all_at(input.as_bytes(), 0)?;
        let mut child = Command::new(program)
            .args(arguments)
            .env("LC_ALL", "C")
            .stdin(stdin)
            .stdout(stdout.try_clone()?)
            .stderr(stderr.try_clone()?)
            .spawn()?;
        let exited = wait_for_exit(&child).inspect_err(|_| drop(child.kill()));
        let status = child.wait()?;
        exited?;
        if !status.success() {
            return Err(Error::unavailable(format!(
                "{status}: {}",
                read_output(stderr)?.trim()
            )));
        }
        read_output(stdout)
    };
    run().context(|| format!("run {name}"))
}

fn wait_for_exit(child: &Child) -> Result<()> {
    let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let mut exit = [PollFd::new(&process, PollFlags::IN)];
    if rustix::io::retry_on_intr(|| poll(&mut exit, Some(&TIMEOUT)))? == 0 {
        return Err(Error::timeout(format!(
            "timed out after {}s",
            TIMEOUT.tv_sec
        )));
    }
    Ok(())
}

fn read_output(mut file: File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
