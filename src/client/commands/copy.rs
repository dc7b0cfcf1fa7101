//! Copies files between this host and a container, like `docker cp`.
//!
//! A container's archive is untrusted: it is unpacked only under the destination.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt;
use orc_archive::local::{self, UnpackOptions};
use orc_base::{Context, Error, Result, os, units};
use orc_host::Host;
use orc_host::container::archive::{PathStat, WriteOptions};
use orc_host::stream::{Bytes, Stream};
use orc_notation::flags::copy::Location;
use orc_terminal::out;

use crate::copy_paths::{self as paths, FileKind, Source, Target};
use crate::{archive, input};

/// The file type mask and values of inode(7).
const S_IFMT: u32 = 0o170_000;

const S_IFDIR: u32 = 0o040_000;

const S_IFREG: u32 = 0o100_000;

const S_IFLNK: u32 = 0o120_000;

/// Maximum number of symlinks followed when resolving a destination.
const MAX_SYMLINKS: usize = 10;

#[derive(Debug, Clone, Copy, Default)]
pub struct CopyOptions {
    /// Preserve file ownership.
    pub archive: bool,
    /// Follow a symbolic link in the source path.
    pub follow_link: bool,
    /// Do not report the size.
    pub quiet: bool,
}

impl CopyOptions {
    /// Copies `from` to `to`. `flags::copy::validate` must have verified that exactly one of them is in a
    /// container.
    pub async fn copy(&self, host: &dyn Host, from: Location, to: Location) -> Result<()> {
        let copied = match (from, to) {
            (Location::Container { name, path }, to) => {
                self.copy_from_container(host, &name, path, to).await?
            }
            (from, Location::Container { name, path }) => {
                self.copy_to_container(host, from, &name, &path).await?
            }
            _ => return Err(Error::internal("no container to copy from or to")),
        };
        if let (Some((bytes, destination)), false) = (copied, self.quiet) {
            let size = units::format_bytes(bytes);
            out::note(&format!("Successfully copied {size} to {destination}"));
        }
        Ok(())
    }

    async fn copy_from_container(
        &self,
        host: &dyn Host,
        container: &str,
        mut path: String,
        to: Location,
    ) -> Result<Option<(u64, String)>> {
        let base_name = paths::base(&path);
        if self.follow_link
            && let Ok(stat) = host.stat_path(container, &path).await
            && stat.mode & S_IFMT == S_IFLNK
        {
            let target = paths::resolve_link(&path, &stat.link_target);
            path = paths::with_suffix_of(&target, &path);
        }
        if to == Location::Stdio {
            archive::save(host.read_path(container, &path).await?.tar, None).await?;
            return Ok(None);
        }
        let target = match to {
            Location::Local(path) => local_target(&os::to_slash(path))?,
            Location::Container { .. } | Location::Stdio => {
                return Err(Error::internal(
                    "both source and destination are containers",
                ));
            }
        };
        let archive_stream = host.read_path(container, &path).await?;
        let source = Source {
            base: base_name,
            is_directory: archive_stream.stat.mode & S_IFMT == S_IFDIR,
        };
        let extraction = paths::plan_extraction(&source, &target)?;
        let entry_name = extraction.rename_to.unwrap_or(source.base);
        let (tar, count) = counted(archive_stream.tar);
        let options = UnpackOptions {
            keep_owners: self.archive && os::is_root(),
            rename: prefix_rename(&archive_stream.stat, &entry_name),
        };
        local::unpack(tar, Path::new(&extraction.directory), options).await?;
        Ok(Some((count.load(Ordering::Relaxed), target.path)))
    }

    async fn copy_to_container(
        &self,
        host: &dyn Host,
        from: Location,
        container: &str,
        path: &str,
    ) -> Result<Option<(u64, String)>> {
        let target = container_target(host, container, path).await?;
        let options = WriteOptions {
            no_overwrite_dir_non_dir: true,
            as_user: self.archive,
        };
        let (tar, directory) = match from {
            Location::Stdio if target.kind != FileKind::Directory => {
                return Err(Error::invalid(format!(
                    "destination \"{container}:{path}\" must be a directory"
                )));
            }
            Location::Stdio => {
                let tar = archive::chunks(tokio::io::stdin(), "standard input".into());
                (tar, target.path.clone())
            }
            Location::Local(path) => {
                let local = local_source(&os::to_slash(path), self.follow_link)?;
                let extraction = paths::plan_extraction(&local.source, &target)?;
                let entry_name = extraction.rename_to.unwrap_or(local.source.base);
                (
                    local::pack_tree(local.parent.into(), local.name.into(), entry_name.into()),
                    extraction.directory,
                )
            }
            Location::Container { .. } => {
                return Err(Error::internal(
                    "both source and destination are containers",
                ));
            }
        };
        let (tar, count) = counted(tar);
        let written = host.write_path(container, &directory, tar, options);
        written.await?;
        let destination = format!("{container}:{}", target.path);
        Ok(Some((count.load(Ordering::Relaxed), destination)))
    }
}

/// Returns the prefix replacement for the archive's entry names, which start with the name that the daemon
/// reports.
fn prefix_rename(stat: &PathStat, entry_name: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let from = match stat.name.as_str() {
        // Entries of the root start with a slash, which must be kept.
        "/" => "",
        name => name,
    };
    let to = if entry_name == "/" { "" } else { entry_name };
    (from != to).then(|| (from.into(), to.into()))
}

/// Wraps a stream to count its bytes.
fn counted(tar: Stream<Bytes>) -> (Stream<Bytes>, Arc<AtomicU64>) {
    let count = Arc::new(AtomicU64::new(0));
    let counter = count.clone();
    let tar = tar.inspect_ok(move |bytes| {
        counter.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    });
    (Box::pin(tar), count)
}

/// A source on this host.
struct LocalSource {
    parent: String,
    name: String,
    source: Source,
}

fn local_source(path: &str, follow: bool) -> Result<LocalSource> {
    let cwd = input::current_dir()?;
    let absolute = paths::absolute(&cwd, path);
    let (directory, name) = match follow || paths::requires_directory(path) {
        true => {
            let real = os::canonicalize(&absolute).context(|| format!("lstat {absolute}"))?;
            paths::split(&paths::with_suffix_of(&os::to_slash(real), path))
        }
        false => paths::split(&absolute),
    };
    let full_path = Path::new(&directory).join(&name);
    let meta = full_path
        .symlink_metadata()
        .context(|| format!("lstat {}", full_path.display()))?;
    if paths::requires_directory(path) && !meta.is_dir() {
        return Err(Error::invalid(format!("{absolute} is not a directory")));
    }
    Ok(LocalSource {
        parent: directory,
        name,
        source: Source {
            base: paths::base(&absolute),
            is_directory: meta.is_dir(),
        },
    })
}

/// Resolves a destination on this host. Symlinks are followed, even dangling ones.
fn local_target(path: &str) -> Result<Target> {
    let cwd = input::current_dir()?;
    let mut path = paths::absolute(&cwd, path);
    for _ in 0..=MAX_SYMLINKS {
        // A trailing slash would make lstat follow a symlink.
        let meta = Path::new(path.trim_end_matches('/')).symlink_metadata();
        let kind = match meta {
            _ if Path::new(&path).parent().is_none() => FileKind::Directory,
            Ok(meta) if meta.is_symlink() => {
                let link = std::fs::read_link(path.trim_end_matches('/'))?;
                path = paths::resolve_link(&path, &os::to_slash(link));
                continue;
            }
            Ok(meta) if meta.is_dir() => FileKind::Directory,
            Ok(_) if paths::requires_directory(&path) => {
                return Err(Error::invalid(format!("{path}: not a directory")));
            }
            Ok(meta) if meta.is_file() => FileKind::Other,
            Ok(_) => {
                return Err(Error::invalid(format!(
                    "invalid output path: \"{path}\" must be a directory or a regular file"
                )));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => FileKind::Missing,
            Err(error) => return Err(error).context(|| format!("lstat {path}")),
        };
        let (parent, _) = paths::split(&path);
        if kind == FileKind::Missing && !Path::new(&parent).is_dir() {
            return Err(Error::not_found(format!(
                "invalid output path: directory \"{parent}\" does not exist"
            )));
        }
        return Ok(Target { path, kind });
    }
    Err(Error::invalid(format!(
        "{path}: too many levels of symbolic links"
    )))
}

/// Resolves a destination in a container. If it cannot be inspected, the daemon reports the error on upload.
async fn container_target(host: &dyn Host, container: &str, path: &str) -> Result<Target> {
    let mut target = path.to_owned();
    let mut stat = host.stat_path(container, path).await.ok();
    if let Some(link) = stat.as_ref().filter(|stat| stat.mode & S_IFMT == S_IFLNK) {
        target = paths::resolve_link(path, &link.link_target);
        stat = host.stat_path(container, &target).await.ok();
    }
    let kind = match stat.map(|stat| stat.mode & S_IFMT) {
        None => FileKind::Missing,
        Some(S_IFDIR) => FileKind::Directory,
        Some(S_IFREG) => FileKind::Other,
        Some(_) => {
            return Err(Error::invalid(format!(
                "destination \"{container}:{path}\" must be a directory or a regular file"
            )));
        }
    };
    let path = paths::with_suffix_of(&orc_base::path::rooted(&target), &target);
    Ok(Target { path, kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_the_archive_prefix() {
        let stat = |name: &str| PathStat {
            name: name.into(),
            size_bytes: 0,
            mode: S_IFDIR,
            mtime: orc_base::Time::EPOCH,
            link_target: String::new(),
        };
        let pair = |from: &str, to: &str| Some((from.into(), to.into()));
        assert_eq!(prefix_rename(&stat("a"), "a"), None);
        assert_eq!(prefix_rename(&stat("a"), "b"), pair("a", "b"));
        assert_eq!(prefix_rename(&stat("/"), "b"), pair("", "b"));
        assert_eq!(prefix_rename(&stat("/"), "/"), None);
        assert_eq!(prefix_rename(&stat("."), "b"), pair(".", "b"));
    }

    #[test]
    fn resolves_local_sources_and_targets() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(path_of("d")).unwrap();
        std::fs::write(path_of("d/f"), b"x").unwrap();
        std::os::unix::fs::symlink("d", path_of("link")).unwrap();
        std::os::unix::fs::symlink("nowhere", path_of("dangling")).unwrap();
        let base = |path: &str, follow| {
            let local = local_source(&path_of(path), follow).unwrap();
            format!(
                "{} {} {}",
                local.name, local.source.base, local.source.is_directory
            )
        };
        assert_eq!(base("d/f", false), "f f false");
        assert_eq!(base("d", false), "d d true");
        assert_eq!(base("d/.", false), ". . true");
        assert_eq!(base("link", false), "link link false");
        assert_eq!(base("link/", false), "d link true");
        assert_eq!(base("link", true), "d link true");
        assert_eq!(base("dangling", false), "dangling dangling false");
        assert!(local_source(&path_of("dangling"), true).is_err());
        assert!(local_source(&path_of("d/f/"), false).is_err());
        let to = |path: &str| local_target(&path_of(path)).map(|target| (target.path, target.kind));
        assert_eq!(to("d").unwrap(), (path_of("d"), FileKind::Directory));
        assert_eq!(to("link").unwrap(), (path_of("d"), FileKind::Directory));
        assert_eq!(
            to("dangling").unwrap(),
            (path_of("nowhere"), FileKind::Missing)
        );
        assert_eq!(to("d/f").unwrap(), (path_of("d/f"), FileKind::Other));
        assert_eq!(to("new/").unwrap(), (path_of("new/"), FileKind::Missing));
        assert!(to("new/new").is_err() && to("d/f/").is_err());
        assert!(local_target("/dev/null").is_err());
    }
}
