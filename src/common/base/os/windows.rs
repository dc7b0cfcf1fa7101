//! Files, users, processes and signals on Windows. `unix` and `linux` document the interface.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::MetadataExt;
use std::os::windows::io::AsRawHandle;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use std::env::home_dir as home;
pub use std::os::windows::io::OwnedHandle as Handle;

// The standard library's result starts with `\\?\`, which turns off the parsing of `/` and `..`.
pub use dunce::canonicalize;
use tokio::process::Command;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose};

pub const NAME: &str = "windows";
pub const LIST_SEPARATOR: &str = ";";
pub const ADMIN_GROUP: Option<u32> = None;
pub const HAS_RECURSIVE_WATCH: bool = true;

const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
/// A console has no resize signal, so its size is polled, at the same interval as in Docker's client.
const RESIZE_INTERVAL: Duration = Duration::from_millis(250);

/// Files from Windows belong to root in a container, so the user is reported as root.
pub fn effective_ids() -> (u32, u32) {
    (0, 0)
}

pub fn is_root() -> bool {
    false
}

/// Adds `HOME`, and `PATH` in upper case: names are case-insensitive on Windows, but not in the map that
/// callers build.
pub fn env_vars() -> impl Iterator<Item = (String, String)> {
    let added = [
        ("HOME", home().map(Into::into)),
        ("PATH", std::env::var_os("PATH")),
    ];
    let added = added
        .into_iter()
        .filter_map(|(name, value)| Some((name.into(), value?)));
    added
        .chain(std::env::vars_os())
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

pub fn to_slash(path: impl AsRef<Path>) -> String {
    path.as_ref().to_string_lossy().replace('\\', "/")
}

pub fn daemon_path(path: impl AsRef<Path>) -> PathBuf {
    super::wsl::path(&to_slash(path)).into()
}

/// Rejects names that Windows would reinterpret: a backslash is a separator, a colon names a drive or a
/// stream, and a trailing dot or space is dropped.
pub fn file_name(bytes: &[u8]) -> Option<&OsStr> {
    let name = str::from_utf8(bytes).ok()?;
    let is_reserved = |c: char| c < ' ' || r#"\:*?"<>|"#.contains(c);
    (!name.contains(is_reserved) && !name.ends_with(['.', ' '])).then_some(name.as_ref())
}

/// As in Docker, everything is executable, because Windows has no executable bit.
pub fn mode(_: &Metadata) -> u32 {
    0o755
}

pub fn owner(_: &Metadata) -> (u32, u32) {
    effective_ids()
}

pub fn file_id(_: &Metadata) -> Option<(u64, u64)> {
    None
}

pub fn change_time(file: &Metadata) -> i128 {
    file.creation_time().into()
}

pub fn is_socket(_: &Metadata) -> bool {
    false
}

pub fn set_owner_if_root(_: &File, _: (u32, u32)) -> io::Result<()> {
    Ok(())
}

pub fn set_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

/// The file inherits the ACL of its directory, which is private within a user's profile.
pub fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    options
}

pub fn directory_builder(_: u32) -> DirBuilder {
    DirBuilder::new()
}

/// NTFS journals renames, and a directory cannot be flushed.
pub(crate) fn sync_directory(_: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn exchange(_: &Path, _: &Path) -> bool {
    false
}

/// True for a network share or the files of a WSL distribution.
pub fn is_remote_fs(directory: &Path) -> bool {
    to_slash(directory).starts_with("//")
}

pub fn stderr_is_stdout() -> bool {
    io::stdout().as_raw_handle() == io::stderr().as_raw_handle()
}

pub async fn connect(_: &Path) -> io::Result<tokio::net::TcpStream> {
    Err(io::Error::other(
        "Windows has no unix:// addresses: use ssh:// or tcp://",
    ))
}

pub fn new_process_group(command: &mut Command) -> &mut Command {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP)
}

/// Windows has no way to ask a console process to exit, so it is killed.
pub fn terminate_group(child: u32) {
    kill_group(child);
}

pub fn kill_group(child: u32) {
    let mut taskkill = std::process::Command::new("taskkill");
    let _ = taskkill
        .args(["/F", "/T", "/PID", &child.to_string()])
        .output();
}

/// A new process group ignores Ctrl-C and keeps the console. The child has to notice that its pipes are closed.
pub fn ignore_interrupt(command: &mut Command) {
    new_process_group(command);
}

pub(crate) fn kill_self() {
    std::process::abort();
}

/// A signal, identified by its Linux number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignalKind(i32);

impl SignalKind {
    pub const fn hangup() -> Self {
        Self(1)
    }

    pub const fn interrupt() -> Self {
        Self(2)
    }

    pub const fn quit() -> Self {
        Self(3)
    }

    pub const fn user_defined1() -> Self {
        Self(10)
    }

    pub const fn user_defined2() -> Self {
        Self(12)
    }

    pub const fn terminate() -> Self {
        Self(15)
    }

    pub const fn window_change() -> Self {
        Self(28)
    }

    pub const fn as_raw_value(&self) -> i32 {
        self.0
    }
}

/// The console event that corresponds to a signal.
#[derive(Debug)]
pub enum Signal {
    Interrupt(CtrlC),
    Quit(CtrlBreak),
    Hangup(CtrlClose),
    Resize,
    Never,
}

pub fn signal(kind: SignalKind) -> io::Result<Signal> {
    Ok(match kind {
        _ if kind == SignalKind::interrupt() => Signal::Interrupt(windows::ctrl_c()?),
        _ if kind == SignalKind::quit() => Signal::Quit(windows::ctrl_break()?),
        _ if kind == SignalKind::hangup() => Signal::Hangup(windows::ctrl_close()?),
        _ if kind == SignalKind::window_change() => Signal::Resize,
        _ => Signal::Never,
    })
}

impl Signal {
    pub async fn recv(&mut self) -> Option<()> {
        match self {
            Self::Interrupt(event) => event.recv().await,
            Self::Quit(event) => event.recv().await,
            Self::Hangup(event) => event.recv().await,
            Self::Resize => {
                tokio::time::sleep(RESIZE_INTERVAL).await;
                Some(())
            }
            Self::Never => std::future::pending().await,
        }
    }
}

/// Runs a program and exits with its status. Returns only on failure.
pub fn replace_process(command: &mut std::process::Command) -> io::Error {
    match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
