//! The directories of a rootless daemon, following the XDG Base Directory Specification.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Result, fs};
use rustix::process::geteuid;

/// The specification ignores relative paths.
fn env_path(name: &str) -> Option<PathBuf> {
    std::env::var_os(name)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
}

pub(crate) fn home() -> Result<PathBuf> {
    env_path("HOME")
        .ok_or_else(|| Error::invalid("cannot locate the rootless daemon's files: set HOME"))
}

fn xdg_dir(name: &str, default: &str) -> Result<PathBuf> {
    env_path(name).map_or_else(|| Ok(home()?.join(default)), Ok)
}

/// `XDG_CONFIG_HOME`.
pub(crate) fn config_home() -> Result<PathBuf> {
    xdg_dir("XDG_CONFIG_HOME", ".config")
}

fn is_owned_dir(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|file| file.is_dir() && file.uid() == geteuid().as_raw())
}

/// `XDG_RUNTIME_DIR`, or else `/run/user/UID`: cron does not set the variable, and `su` keeps the previous
/// user's value.
pub(crate) fn runtime_dir() -> Option<PathBuf> {
    let default = PathBuf::from(format!("/run/user/{}", geteuid().as_raw()));
    env_path("XDG_RUNTIME_DIR")
        .into_iter()
        .chain([default])
        .find(|path| is_owned_dir(path))
}

/// The default run root. Without a login session it is under `/dev/shm`, the only world-writable tmpfs.
pub(crate) fn run_root() -> Result<PathBuf> {
    let shared = PathBuf::from(format!("/dev/shm/orc-{}", geteuid().as_raw()));
    // A daemon that was started under `/dev/shm` remains in use after a login.
    if let Some(directory) = runtime_dir().filter(|_| !is_owned_dir(&shared)) {
        return Ok(directory.join("orc"));
    }
    fs::create_dir_all(&shared, 0o700).context(|| "set XDG_RUNTIME_DIR")?;
    if !is_owned_dir(&shared) {
        return Err(Error::denied(format!(
            "{} belongs to another user: set XDG_RUNTIME_DIR",
            shared.display()
        )));
    }
    Ok(shared)
}

/// The default data root.
pub(crate) fn data_root() -> Result<PathBuf> {
    Ok(xdg_dir("XDG_DATA_HOME", ".local/share")?.join("orc"))
}

/// The default data root and run root.
pub(crate) fn dirs() -> Result<Dirs> {
    Ok(Dirs::new(data_root()?, run_root()?))
}
