//! The links with which orc stands in for Docker: its two commands, and its socket.
//!
//! ```text
//! PREFIX/bin/docker, PREFIX/bin/docker-compose → PREFIX/lib/orc-as-docker → the binary
//! RUNTIME/docker.sock → orc/orc.sock
//! ```
//!
//! The link in `lib` records the installation, and a link is orc's if it has exactly the target above. No other
//! file is ever replaced or removed. dockerd and `docker.socket` replace the socket's link when they start.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, fs};
use orc_engine::DOCKER_SOCKET_TARGET;
use rustix::fs::{Access, access};

use crate::daemon::process::PATH;
use crate::daemon::rootless::paths;

const COMMANDS: [&str; 2] = ["docker", "docker-compose"];
const UNIT_DIRECTORIES: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// Of two files for one path, systemd-tmpfiles uses the first by name. That must be podman-docker's.
const TMPFILES: &str = "/etc/tmpfiles.d/zz-orc-as-docker.conf";

/// The links of the system's daemon, or those of the user's rootless one.
pub(crate) struct Links {
    is_user: bool,
    prefix: PathBuf,
    /// The parent of the run root. A user without a login session has none.
    runtime: Option<PathBuf>,
}

impl Links {
    pub(crate) fn new(is_user: bool) -> Result<Self> {
        let (prefix, runtime) = if is_user {
            (paths::home()?.join(".local"), paths::runtime_dir())
        } else {
            ("/usr/local".into(), Some("/run".into()))
        };
        Ok(Self {
            is_user,
            prefix,
            runtime,
        })
    }

    /// The links, if they have been installed.
    pub(crate) fn installed(is_user: bool) -> Option<Self> {
        let links = Self::new(is_user).ok()?;
        links.record().is_symlink().then_some(links)
    }

    fn record(&self) -> PathBuf {
        self.prefix.join("lib/orc-as-docker")
    }

    pub(crate) fn socket(&self) -> Option<PathBuf> {
        Some(self.runtime.as_ref()?.join("docker.sock"))
    }

    /// The path and the target of each link that Docker's users see.
    fn all(&self) -> Vec<(PathBuf, PathBuf)> {
        let commands = COMMANDS.map(|name| (self.prefix.join("bin").join(name), self.record()));
        let socket = self
            .socket()
            .map(|path| (path, DOCKER_SOCKET_TARGET.into()));
        commands.into_iter().chain(socket).collect()
    }

    /// The paths of the links, for a message.
    pub(crate) fn names(&self) -> String {
        list(self.all().into_iter().map(|(path, _)| path))
    }

    /// The command that installs or uninstalls these links.
    fn command(&self, verb: &str) -> String {
        if self.is_user {
            format!("`orc system {verb} --user --as-docker`")
        } else {
            format!("`sudo orc system {verb} --as-docker`")
        }
    }

    /// Whether the links lead to this binary.
    pub(crate) fn is_current(&self) -> bool {
        std::env::current_exe().is_ok_and(|binary| points_to(&self.record(), &binary))
    }

    /// Fails if the host has another Docker.
    pub(crate) fn check(&self) -> Result<()> {
        let found = self.other_docker();
        if found.is_empty() {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "orc does not replace another Docker, and found {}: uninstall it and remove what it leaves behind, or omit `--as-docker` to use orc beside it",
            list(found)
        )))
    }

    /// Creates the links that are missing. Call [`Self::check`] first.
    pub(crate) fn install(&self) -> Result<()> {
        self.point_to_this_binary()?;
        if let Some(socket) = self.socket().filter(|_| !self.is_user) {
            // Unlike the daemon, this also restores the link before a client activates `orc.socket`.
            let text = format!(
                "# Written by `orc system install --as-docker`.\nL {} - - - - {DOCKER_SOCKET_TARGET}\n",
                socket.display()
            );
            let path = Path::new(TMPFILES);
            if !std::fs::read_to_string(path).is_ok_and(|old| old == text) {
                fs::create_dir_all(&path.with_file_name(""), 0o755)?;
                std::fs::write(path, text).context(|| format!("write {TMPFILES}"))?;
            }
        }
        let links = self.all();
        let mut missing = links.iter().filter(|(path, _)| !is_present(path));
        missing.try_for_each(|(path, target)| link(path, target))
    }

    pub(crate) fn point_to_this_binary(&self) -> Result<()> {
        if self.is_current() {
            return Ok(());
        }
        let record = self.record();
        if record.is_symlink() {
            fs::remove_file(&record)?;
        }
        link(&record, &std::env::current_exe()?)
    }

    /// Removes the links that are still orc's, and the record last.
    pub(crate) fn uninstall(&self) -> Result<()> {
        if !self.is_user {
            fs::remove_file(Path::new(TMPFILES))?;
        }
        for (path, target) in self.all() {
            if points_to(&path, &target) {
                fs::remove_file(&path)?;
            }
        }
        fs::remove_file(&self.record())
    }

    /// The files of another Docker, and any other file that is where a link belongs.
    fn other_docker(&self) -> Vec<PathBuf> {
        let directories = std::env::split_paths(PATH).chain(["/snap/bin".into()]);
        let programs = directories.chain(search_path()).flat_map(|directory| {
            [COMMANDS[0], COMMANDS[1], "dockerd"].map(|name| directory.join(name))
        });
        let user_units = paths::config_home().ok().filter(|_| self.is_user);
        let units = (UNIT_DIRECTORIES.into_iter().map(PathBuf::from))
            .chain(user_units.map(|home| home.join("systemd/user")))
            .flat_map(|directory| {
                ["docker.service", "docker.socket"].map(|name| directory.join(name))
            });
        // A masked unit is a link to /dev/null, and so no file.
        let elsewhere = programs.chain(units).filter(|path| path.is_file());
        let in_place = self.all().into_iter();
        let in_place =
            in_place.filter(|(path, target)| is_present(path) && !points_to(path, target));
        let mut found = BTreeMap::new();
        for path in in_place.map(|(path, _)| path).chain(elsewhere) {
            if !self.leads_to_orc(&path) {
                let real = path.canonicalize().unwrap_or_else(|_| path.clone());
                found.entry(real).or_insert(path);
            }
        }
        found.into_values().collect()
    }

    /// Whether `path` is an orc binary or this daemon's socket, whoever linked it.
    fn leads_to_orc(&self, path: &Path) -> bool {
        let socket = self
            .runtime
            .iter()
            .map(|runtime| runtime.join(DOCKER_SOCKET_TARGET));
        let mut own = socket.chain(std::env::current_exe()).chain([self.record()]);
        own.any(|own| points_to(path, &own) || is_same_file(path, &own))
            || path.canonicalize().is_ok_and(|real| real.ends_with("orc"))
    }

    /// Why Docker's commands or clients would not reach orc, each with its fix.
    pub(crate) fn problems(&self) -> Vec<String> {
        let found = self.other_docker();
        if !found.is_empty() {
            return vec![format!(
                "another Docker is installed too ({}), so clients may reach either: remove it, or run {}",
                list(found),
                self.command("uninstall")
            )];
        }
        let mut problems = Vec::new();
        let links = self.all().into_iter().map(|(path, _)| path);
        // The socket's link dangles while no daemon runs.
        let works = |path: &PathBuf| {
            path.exists() || path.is_symlink() && Some(path) == self.socket().as_ref()
        };
        let broken = Vec::from_iter(links.filter(|path| !works(path)));
        if !broken.is_empty() {
            problems.push(format!(
                "cannot find {}: run {}",
                list(broken),
                self.command("install")
            ));
        } else if !search_path().any(|directory| directory.join(COMMANDS[0]).is_file()) {
            problems.push(format!(
                "the shell does not find `docker`: add {} to PATH",
                self.prefix.join("bin").display()
            ));
        }
        if let Some(socket) = self.socket()
            && access(&socket, Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS)
        {
            problems.push(format!(
                "you have no access to {}: run `sudo usermod -aG orc $USER` and log in again",
                socket.display()
            ));
        }
        problems
    }
}

/// Restores the link to the daemon's `socket`, which a reboot or the end of a login session removes.
pub(crate) fn restore_socket_link(socket: &Path) {
    let links = Links::installed(!rustix::process::geteuid().is_root());
    if let Some(path) = links.and_then(|links| links.socket())
        && path.with_file_name(DOCKER_SOCKET_TARGET) == socket
        && !is_present(&path)
        && let Err(error) = link(&path, Path::new(DOCKER_SOCKET_TARGET))
    {
        tracing::warn!("{error}");
    }
}

fn search_path() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = Vec::from_iter(std::env::split_paths(&path));
    directories.into_iter().filter(|path| path.is_absolute())
}

/// Fails if `path` exists.
fn link(path: &Path, target: &Path) -> Result<()> {
    fs::create_dir_all(&path.with_file_name(""), 0o755)?;
    symlink(target, path).context(|| format!("create {}", path.display()))
}

fn is_present(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn points_to(path: &Path, target: &Path) -> bool {
    path.read_link().is_ok_and(|actual| actual == target)
}

fn is_same_file(a: &Path, b: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(a).is_some_and(|a| Some(a) == identity(b))
}

fn list(paths: impl IntoIterator<Item = PathBuf>) -> String {
    Vec::from_iter(paths.into_iter().map(|path| path.display().to_string())).join(", ")
}
