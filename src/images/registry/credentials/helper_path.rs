//! Finds a credential helper that is safe to run (CVE-2025-15558).
//!
//! A helper is never taken from the working directory, a relative `PATH` entry, or a location that is
//! writable by users other than root and the current user, unless [`TRUSTED_VARIABLE`] names it.

use std::fs::Metadata;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os};

/// Searched after `PATH`.
const SYSTEM_DIRECTORIES: [&str; 3] = ["/usr/bin", "/usr/local/bin", "/usr/libexec/docker"];
/// The absolute paths of helpers that may run whoever can write them, separated as in `PATH`. CI runners and WSL's
/// Windows drives have directories with mode 0777.
const TRUSTED_VARIABLE: &str = "ORC_TRUSTED_CREDENTIAL_HELPERS";
const STICKY: u32 = 0o1000;

/// The location of a credential helper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Helper {
    /// `docker-credential-<name>` in one of these directories.
    Named(String, Vec<PathBuf>),
    /// At this absolute path, from `registries.json`.
    Path(PathBuf),
}

impl Helper {
    /// A helper by its name in Docker's `config.json`.
    pub(crate) fn named(name: &str) -> Self {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let cwd = std::env::current_dir().ok();
        let directories = std::env::split_paths(&path)
            .filter(|entry| os::canonicalize(entry).ok() != cwd)
            .chain(SYSTEM_DIRECTORIES.map(PathBuf::from))
            // On Windows the system directories are relative to the current drive, where any user can create
            // them.
            .filter(|entry| entry.is_absolute());
        Self::Named(name.to_owned(), directories.collect())
    }

    /// The path to execute.
    pub(crate) fn locate(&self) -> Result<PathBuf> {
        match self {
            Self::Named(name, directories) => search(name, directories),
            Self::Path(path) if path.is_absolute() => check(path, true).map(|()| path.clone()),
            Self::Path(path) => Err(Error::denied(format!(
                "refusing to run credential helper {}: the path must be absolute",
                path.display()
            ))),
        }
    }
}

fn search(name: &str, directories: &[PathBuf]) -> Result<PathBuf> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if !name.bytes().all(is_allowed) || name.len() > 64 {
        return Err(Error::invalid(
            "invalid credential helper name: use only letters, digits, `-`, `_` and `.`",
        ));
    }
    let file = format!("docker-credential-{name}{}", std::env::consts::EXE_SUFFIX);
    let mut first_error = None;
    for directory in directories
        .iter()
        .filter_map(|entry| os::canonicalize(entry).ok())
    {
        // Do not resolve a final symlink: snap dispatches on the name it is invoked as.
        let path = directory.join(&file);
        if !path
            .metadata()
            .is_ok_and(|file| file.is_file() && os::mode(&file) & 0o111 != 0)
        {
            continue;
        }
        let system = SYSTEM_DIRECTORIES
            .iter()
            .any(|system| directory == Path::new(system));
        match check(&path, system) {
            Ok(()) => return Ok(path),
            Err(error) => first_error = first_error.or(Some(error.within(&file))),
        }
    }
    Err(first_error.unwrap_or_else(|| {
        Error::unsupported(format!(
            "credential helper `{file}` not found in PATH: install it, or remove it from `credsStore` or `credHelpers`"
        ))
    }))
}

/// Rejects a helper that another user can modify or replace, unless the user trusts it.
fn check(helper: &Path, system: bool) -> Result<()> {
    // A trusted path may lead through symlinks, but one that others could add to a trusted helper gains no trust.
    let locate = |path: &Path| {
        let directory = os::canonicalize(path.parent()?).ok()?;
        Some(directory.join(path.file_name()?))
    };
    let trusted = std::env::var_os(TRUSTED_VARIABLE).unwrap_or_default();
    let mut trusted = std::env::split_paths(&trusted).filter(|path| path.is_absolute());
    if locate(helper)
        .is_some_and(|helper| trusted.any(|path| locate(&path).as_ref() == Some(&helper)))
    {
        return Ok(());
    }
    for path in helper.parent().into_iter().chain([helper]) {
        if let Some(writable) = writable_ancestor(path, system)? {
            return Err(Error::denied(format!(
                "refusing to run the credential helper: other users can write to {}: fix its owner and mode, or trust the helper with {TRUSTED_VARIABLE}='{}'",
                writable.display(),
                helper.display()
            )));
        }
    }
    Ok(())
}

/// Returns `path` or an ancestor if another user can modify it. In a location chosen by the administrator
/// (`system`), directories may be group-writable, as Debian's `/usr/local` is for `staff`.
fn writable_ancestor(path: &Path, system: bool) -> Result<Option<PathBuf>> {
    let context = || format!("locate credential helper {}", path.display());
    for (depth, ancestor) in path
        .canonicalize()
        .context(context)?
        .ancestors()
        .enumerate()
    {
        let metadata = ancestor.metadata().context(context)?;
        let owned = [0, os::effective_ids().0].contains(&os::owner(&metadata).0);
        let trusted_group = (system && metadata.is_dir()) || has_trusted_group(&metadata);
        let forbidden_bits = if trusted_group { 0o002 } else { 0o022 };
        // In a sticky parent, such as /nix/store, only the owner can replace an entry.
        let sticky_parent = depth > 0 && os::mode(&metadata) & STICKY != 0;
        if !owned || (os::mode(&metadata) & forbidden_bits != 0 && !sticky_parent) {
            return Ok(Some(ancestor.to_owned()));
        }
    }
    Ok(None)
}

/// Whether the group is the user's private group or the admin group. With per-user groups and umask 002, as
/// on Ubuntu and Fedora, `~/bin` is group-writable.
fn has_trusted_group(metadata: &Metadata) -> bool {
    let group = os::owner(metadata).1;
    os::effective_ids() == (group, group) || os::ADMIN_GROUP == Some(group)
}
