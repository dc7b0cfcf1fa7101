//! The process that keeps a rootless daemon's namespaces alive and runs pasta(1) for their outbound traffic.
//!
//! It restarts pasta whenever it has exited or is stopped, so the daemon needs no restart if the host was offline or
//! lacked the package.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Result};
use orc_membership::lock;
use orc_runtime::cgroup::{Cgroup, Layout};
use rustix::mount::{
    MountPropagationFlags, UnmountFlags, mount_bind_recursive, mount_change, unmount,
};
use rustix::process::{Pid, Signal, WaitOptions};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::daemon::process::output;

/// The first argument of the process. The second is [`Dirs::rootless`].
pub(crate) const SUBCOMMAND: &str = "rootless-keeper";
const LOCK: &str = "keeper.lock";
const PASTA_PID: &str = "pasta.pid";
/// The file that holds pasta's startup error. It is empty if pasta started.
const PASTA_ERROR: &str = "pasta.error";
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Port forwarding is off because the daemon publishes ports itself. A link-local address keeps all of the
/// host's addresses reachable.
const PASTA_OPTIONS: &str = "--config-net --quiet --no-map-gw -t none -u none -T none -U none -a 169.254.2.1 -n 30 -g 169.254.2.2";

pub(super) fn find(dirs: &Dirs) -> Result<Option<Pid>> {
    lock::holder(&dirs.rootless().join(LOCK))
}

/// Starts the keeper and returns after its first attempt to start pasta.
pub(super) fn start(dirs: &Dirs, cgroup: Option<&str>) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0("orc").arg(SUBCOMMAND).arg(dirs.rootless());
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut keeper = command
        .spawn()
        .context(|| "start the keeper of the rootless namespaces")?;
    if let Some(cgroup) = cgroup {
        Cgroup::new(&Layout::for_parent(cgroup)?, cgroup)?.add_process(keeper.id())?;
    }
    drop(keeper.stdin.take());
    keeper.stdout.take().map(|mut ready| ready.read(&mut [0]));
    std::thread::Builder::new().spawn(move || keeper.wait())?;
    Ok(())
}

fn find_pasta(dirs: &Dirs) -> Option<Pid> {
    let pid = std::fs::read_to_string(dirs.rootless().join(PASTA_PID)).ok()?;
    Pid::from_raw(pid.trim().parse().ok()?)
}

/// The keeper and pasta, each with a name for messages.
pub(crate) fn processes(dirs: &Dirs) -> [(&'static str, Option<Pid>); 2] {
    let keeper = find(dirs).unwrap_or_default();
    [
        ("the keeper of the rootless namespaces", keeper),
        ("pasta", find_pasta(dirs)),
    ]
}

pub(super) fn stop(dirs: &Dirs) -> Result<()> {
    let pasta = find_pasta(dirs);
    if let Some(keeper) = find(dirs)? {
        for pid in [keeper].into_iter().chain(pasta) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
        // pasta's AppArmor profile rejects signals from orc's profile, but pasta also exits when this file is
        // deleted.
        let network = dirs.rootless().join("netns");
        let _ = unmount(&network, UnmountFlags::DETACH).and_then(|()| rustix::fs::unlink(&network));
    }
    Ok(())
}

/// Checks that containers can reach other hosts.
pub(super) fn check(dirs: &Dirs) -> Result<String> {
    match std::fs::read_to_string(dirs.rootless().join(PASTA_ERROR))? {
        error if error.is_empty() => Ok("pasta".into()),
        error => Err(Error::unavailable(format!(
            "containers cannot reach other hosts: {error}"
        ))),
    }
}

/// The entry point of the keeper process.
pub(crate) fn run(directory: Option<PathBuf>) -> i32 {
    directory.map_or(2, |directory| supervise_pasta(&directory).map_or(1, |()| 0))
}

fn supervise_pasta(directory: &Path) -> Result<()> {
    orc_runtime::sys::process_state::reset()?;
    let _ = rustix::thread::set_name(c"orc-keeper");
    std::env::set_current_dir(directory)?;
    let Some(_lock) = lock::acquire(LOCK.as_ref())? else {
        return Ok(());
    };
    // Wait until the daemon has moved this process into its cgroup, which pasta inherits.
    std::io::stdin().read_to_end(&mut Vec::new())?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    while Path::new(LOCK).exists() {
        // A host with broken IPv6 still gets IPv4.
        let started = start_pasta(directory, &[]).or_else(|_| start_pasta(directory, &["-4"]));
        let error = match started {
            Ok(()) => String::new(),
            Err(error) if error.kind() == orc_base::Kind::NotFound => {
                "install the package passt".into()
            }
            Err(error) => error.to_string(),
        };
        std::fs::write(PASTA_ERROR, error)?;
        rustix::stdio::dup2_stdout(File::open("/dev/null")?)?;
        // pasta has daemonized, and is a child of this subreaper until it exits.
        while let Ok(changed) = rustix::process::wait(WaitOptions::UNTRACED) {
            // No container has outbound traffic while it is stopped.
            if let Some((pid, _)) = changed.filter(|(_, status)| status.stopped()) {
                let _ = rustix::process::kill_process(pid, Signal::KILL);
            }
        }
        orc_base::fs::remove_file(PASTA_PID.as_ref())?;
        std::thread::sleep(RETRY_DELAY);
    }
    Ok(())
}

/// pasta's AppArmor profile allows files only under `/run/user` and `/tmp`. For any other `directory`, which
/// must be the working directory, its parent is mounted at `/tmp` for pasta.
fn start_pasta(directory: &Path, options: &[&str]) -> Result<()> {
    let mut directory = directory.to_owned();
    let mut pasta = Command::new("pasta");
    if !directory.starts_with("/run/user") && !directory.starts_with("/tmp") {
        directory = Path::new("/tmp").join(directory.file_name().unwrap_or_default());
        // SAFETY: the child makes only system calls with constant strings, and does not unshare its descriptors.
        unsafe {
            pasta.pre_exec(|| {
                unshare_unsafe(UnshareFlags::NEWNS)?;
                mount_change(
                    c"/",
                    MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
                )?;
                Ok(mount_bind_recursive(c"..", c"/tmp")?)
            });
        }
    }
    pasta.args(PASTA_OPTIONS.split(' ')).args(options);
    pasta.arg("--pid").arg(directory.join(PASTA_PID));
    output(pasta.arg("--netns").arg(directory.join("netns"))).map(drop)
}
