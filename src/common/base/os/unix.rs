//! Files, users, processes and signals on Linux and macOS.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub use std::fs::canonicalize;
pub use std::os::fd::OwnedFd as Handle;

use rustix::process::{Pid, kill_process_group};
use tokio::net::UnixStream;
use tokio::process::Command;
pub use tokio::signal::unix::{Signal, SignalKind, signal};

/// The separator in path lists such as `PATH`.
pub const LIST_SEPARATOR: &str = ":";

/// The effective user and group.
pub fn effective_ids() -> (u32, u32) {
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    (uid.as_raw(), gid.as_raw())
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The user's home directory, if the environment names one.
pub fn home() -> Option<PathBuf> {
    let home = std::env::var_os("HOME");
    home.filter(|home| !home.is_empty()).map(PathBuf::from)
}

/// The environment variables that are valid UTF-8.
pub fn env_vars() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Formats a path with `/` separators, for an archive, a pattern or a container.
pub fn to_slash(path: impl AsRef<Path>) -> String {
    path.as_ref().to_string_lossy().into_owned()
}

/// The path under which a daemon that shares this host's files sees a local path.
pub fn daemon_path(path: impl AsRef<Path>) -> PathBuf {
    path.as_ref().to_owned()
}

/// Converts one component of a Linux path to a local file name. Returns `None` if it is not valid on this
/// system.
pub fn file_name(bytes: &[u8]) -> Option<&OsStr> {
    Some(OsStr::from_bytes(bytes))
}

/// The permission bits that a file gets in a container.
pub fn mode(file: &Metadata) -> u32 {
    file.mode() & 0o7777
}

/// The user and group that a file gets in a container.
pub fn owner(file: &Metadata) -> (u32, u32) {
    (file.uid(), file.gid())
}

/// Device and inode, by which a daemon recognizes a directory on its own host.
pub fn file_id(file: &Metadata) -> Option<(u64, u64)> {
    Some((file.dev(), file.ino()))
}

/// A time that changes when a file is replaced by one with the same modification time.
pub fn change_time(file: &Metadata) -> i128 {
    i128::from(file.ctime()) * 1_000_000_000 + i128::from(file.ctime_nsec())
}

pub fn is_socket(file: &Metadata) -> bool {
    file.file_type().is_socket()
}

/// Other users cannot give a file away.
pub fn set_owner_if_root(file: &File, (uid, gid): (u32, u32)) -> io::Result<()> {
    if is_root() {
        std::os::unix::fs::fchown(file, Some(uid), Some(gid))?;
    }
    Ok(())
}

/// Sets the permission bits of an open file.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Options for writing a file that is created with mode 0600.
pub fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

/// A builder that creates directories with `mode`.
pub fn directory_builder(mode: u32) -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(mode);
    builder
}

pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Whether standard output and standard error are the same file, as after `2>&1`.
pub fn stderr_is_stdout() -> bool {
    use rustix::fs::fstat;
    let (stdout, stderr) = (fstat(io::stdout()), fstat(io::stderr()));
    matches!((stdout, stderr), (Ok(a), Ok(b)) if (a.st_dev, a.st_ino) == (b.st_dev, b.st_ino))
}

pub async fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket).await
}

/// Puts a child in its own process group, so that Ctrl-C does not reach it.
pub fn new_process_group(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Sends `SIGTERM` to the process group of a child.
pub fn terminate_group(child: u32) {
    signal_group(child, rustix::process::Signal::TERM);
}

/// Kills the process group of a child.
pub fn kill_group(child: u32) {
    signal_group(child, rustix::process::Signal::KILL);
}

fn signal_group(child: u32, signal: rustix::process::Signal) {
    if let Some(pid) = Pid::from_raw(child.cast_signed()) {
        let _ = kill_process_group(pid, signal);
    }
}

/// Makes a child ignore Ctrl-C but exit with this process. It can still prompt on the terminal.
pub fn ignore_interrupt(command: &mut Command) {
    let prepare = || {
        // SAFETY: ignoring a signal installs no handler.
        unsafe { libc::signal(libc::SIGINT, libc::SIG_IGN) };
        super::exit_with_parent()
    };
    // SAFETY: `prepare` makes only async-signal-safe system calls.
    unsafe { command.pre_exec(prepare) };
}

/// Kills this process with `SIGKILL`, to simulate a crash.
pub(crate) fn kill_self() {
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
}

/// Runs a program in place of this one. Returns only on failure.
pub fn replace_process(command: &mut std::process::Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}
