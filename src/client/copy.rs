//! Copies files between this host and a container, like `docker cp`.
//!
//! A container's archive is untrusted: it is unpacked only below the destination.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt;
use orc_archive::local::{self, Extract};
use orc_base::{Context, Error, Result, os, units};
use orc_host::Host;
use orc_host::archive::{PathStat, WriteOptions};
use orc_host::stream::{Bytes, Stream};
use orc_spec::flags::copy::Location;
use orc_ui::out;

use crate::copy_paths::{self as paths, FileKind, Source, Target};
use crate::{archive, input};

/// `S_IFMT` and two of its values (inode(7)).
const KIND: u32 = 0o170_000;

const DIRECTORY: u32 = 0o040_000;

const REGULAR: u32 = 0o100_000;

const LINK: u32 = 0o120_000;

/// How many links to a target are followed.
const MAX_LINKS: usize = 10;

/// How files are copied.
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
    /// Copies, between ends of which `flags::copy::check` has seen that one is in a container.
    pub async fn copy(&self, host: &dyn Host, from: Location, to: Location) -> Result<()> {
        let copied = match (from, to) {
            (Location::Container { name, path }, to) => self.fetch(host, &name, path, to).await?,
            (from, Location::Container { name, path }) => {
                self.send(host, from, &name, &path).await?
            }
            _ => return Err(Error::internal("no container to copy from or to")),
        };
        if let (Some((bytes, place)), false) = (copied, self.quiet) {
            let size = units::format_bytes(bytes);
            out::note(&format!("Successfully copied {size} to {place}"));
        }
        Ok(())
    }

    /// From a container.
    async fn fetch(
        &self,
        host: &dyn Host,
        container: &str,
        mut path: String,
        to: Location,
    ) -> Result<Option<(u64, String)>> {
        let wanted = paths::base(&path);
        if self.follow_link
            && let Ok(stat) = host.stat_path(container, &path).await
            && stat.mode & KIND == LINK
        {
            let target = paths::resolve_link(&path, &stat.link_target);
            path = paths::with_end_of(&target, &path);
        }
        if to == Location::Pipe {
            archive::save(host.read_path(container, &path).await?.tar, None).await?;
            return Ok(None);
        }
        let target = match to {
            Location::Local(path) => local_target(&os::slashed(path))?,
            Location::Container { .. } | Location::Pipe => {
                return Err(Error::internal(
                    "both source and destination are containers",
                ));
            }
        };
        let found = host.read_path(container, &path).await?;
        let source = Source {
            base: wanted,
            is_directory: found.stat.mode & KIND == DIRECTORY,
        };
        let extraction = paths::extraction(&source, &target)?;
        let called = extraction.called.unwrap_or(source.base);
        let (tar, count) = counted(found.tar);
        let options = Extract {
            keep_owners: self.archive && os::is_root(),
            rename: renaming(&found.stat, &called),
        };
        local::unpack(tar, Path::new(&extraction.directory), options).await?;
        Ok(Some((count.load(Ordering::Relaxed), target.path)))
    }

    /// Into a container.
    async fn send(
        &self,
        host: &dyn Host,
        from: Location,
        container: &str,
        path: &str,
    ) -> Result<Option<(u64, String)>> {
        let target = container_target(host, container, path).await?;
        let options = WriteOptions {
            keeps_kinds: true,
            as_user: self.archive,
        };
        let (tar, directory) = match from {
            Location::Pipe if target.is != FileKind::Directory => {
                return Err(Error::invalid(format!(
                    "destination \"{container}:{path}\" must be a directory"
                )));
            }
            Location::Pipe => {
                let tar = archive::chunks(tokio::io::stdin(), "standard input".into());
                (tar, target.path.clone())
            }
            Location::Local(path) => {
                let local = local_source(&os::slashed(path), self.follow_link)?;
                let extraction = paths::extraction(&local.source, &target)?;
                let called = extraction.called.unwrap_or(local.source.base);
                (
                    local::pack_tree(local.parent.into(), local.name.into(), called.into()),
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
        let place = format!("{container}:{}", target.path);
        Ok(Some((count.load(Ordering::Relaxed), place)))
    }
}

/// Names of the archive begin with what the daemon says they do.
fn renaming(stat: &PathStat, called: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let from = match stat.name.as_str() {
        // Names of the root begin with the slash that must stay.
        "/" => "",
        name => name,
    };
    let to = if called == "/" { "" } else { called };
    (from != to).then(|| (from.into(), to.into()))
}

/// A stream, and how many bytes have passed.
fn counted(tar: Stream<Bytes>) -> (Stream<Bytes>, Arc<AtomicU64>) {
    let count = Arc::new(AtomicU64::new(0));
    let counter = count.clone();
    let tar = tar.inspect_ok(move |bytes| {
        counter.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    });
    (Box::pin(tar), count)
}

/// What is to be copied from here.
struct Local {
    parent: String,
    name: String,
    source: Source,
}

fn local_source(path: &str, follow: bool) -> Result<Local> {
    let here = input::current_dir()?;
    let absolute = paths::absolute(&here, path);
    let (directory, name) = match follow || paths::wants_directory(path) {
        true => {
            let real = os::canonicalize(&absolute).context(|| format!("lstat {absolute}"))?;
            paths::split(&paths::with_end_of(&os::slashed(real), path))
        }
        false => paths::split(&absolute),
    };
    let at = Path::new(&directory).join(&name);
    let meta = at
        .symlink_metadata()
        .context(|| format!("lstat {}", at.display()))?;
    if paths::wants_directory(path) && !meta.is_dir() {
        return Err(Error::invalid(format!("{absolute} is not a directory")));
    }
    Ok(Local {
        parent: directory,
        name,
        source: Source {
            base: paths::base(&absolute),
            is_directory: meta.is_dir(),
        },
    })
}

/// Where something is to go here. A link stands for what it leads to, which need not be there.
fn local_target(path: &str) -> Result<Target> {
    let here = input::current_dir()?;
    let mut path = paths::absolute(&here, path);
    for _ in 0..=MAX_LINKS {
        // A slash at the end would follow a link.
        let meta = Path::new(path.trim_end_matches('/')).symlink_metadata();
        let is = match meta {
            _ if Path::new(&path).parent().is_none() => FileKind::Directory,
            Ok(meta) if meta.is_symlink() => {
                let link = std::fs::read_link(path.trim_end_matches('/'))?;
                path = paths::resolve_link(&path, &os::slashed(link));
                continue;
            }
            Ok(meta) if meta.is_dir() => FileKind::Directory,
            Ok(_) if paths::wants_directory(&path) => {
                return Err(Error::invalid(format!("{path}: not a directory")));
            }
            Ok(meta) if meta.is_file() => FileKind::Other,
            Ok(_) => {
                return Err(Error::invalid(format!(
                    "invalid output path: \"{path}\" must be a directory or a regular file"
                )));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => FileKind::Nothing,
            Err(error) => return Err(error).context(|| format!("lstat {path}")),
        };
        let (parent, _) = paths::split(&path);
        if is == FileKind::Nothing && !Path::new(&parent).is_dir() {
            return Err(Error::not_found(format!(
                "invalid output path: directory \"{parent}\" does not exist"
            )));
        }
        return Ok(Target { path, is });
    }
    Err(Error::invalid(format!(
        "{path}: too many levels of symbolic links"
    )))
}

/// Where something is to go in a container. When nothing can be learned about it the daemon will say
/// what is wrong.
async fn container_target(host: &dyn Host, container: &str, path: &str) -> Result<Target> {
    let mut target = path.to_owned();
    let mut stat = host.stat_path(container, path).await.ok();
    if let Some(link) = stat.as_ref().filter(|stat| stat.mode & KIND == LINK) {
        target = paths::resolve_link(path, &link.link_target);
        stat = host.stat_path(container, &target).await.ok();
    }
    let is = match stat.map(|stat| stat.mode & KIND) {
        None => FileKind::Nothing,
        Some(DIRECTORY) => FileKind::Directory,
        Some(REGULAR) => FileKind::Other,
        Some(_) => {
            return Err(Error::invalid(format!(
                "destination \"{container}:{path}\" must be a directory or a regular file"
            )));
        }
    };
    let path = paths::with_end_of(
        &paths::clean(&format!("/{}", target.trim_start_matches('/'))),
        &target,
    );
    Ok(Target { path, is })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_taken_from_the_archive() {
        let stat = |name: &str| PathStat {
            name: name.into(),
            size_bytes: 0,
            mode: DIRECTORY,
            mtime: orc_base::Time::EPOCH,
            link_target: String::new(),
        };
        let pair = |from: &str, to: &str| Some((from.into(), to.into()));
        assert_eq!(renaming(&stat("a"), "a"), None);
        assert_eq!(renaming(&stat("a"), "b"), pair("a", "b"));
        assert_eq!(renaming(&stat("/"), "b"), pair("", "b"));
        assert_eq!(renaming(&stat("/"), "/"), None);
        assert_eq!(renaming(&stat("."), "b"), pair(".", "b"));
    }

    #[test]
    fn what_is_here_is_looked_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(at("d")).unwrap();
        std::fs::write(at("d/f"), b"x").unwrap();
        std::os::unix::fs::symlink("d", at("link")).unwrap();
        std::os::unix::fs::symlink("nowhere", at("dangling")).unwrap();
        let base = |path: &str, follow| {
            let local = local_source(&at(path), follow).unwrap();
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
        assert!(local_source(&at("dangling"), true).is_err());
        assert!(local_source(&at("d/f/"), false).is_err());
        let to = |path: &str| local_target(&at(path)).map(|target| (target.path, target.is));
        assert_eq!(to("d").unwrap(), (at("d"), FileKind::Directory));
        assert_eq!(to("link").unwrap(), (at("d"), FileKind::Directory));
        assert_eq!(to("dangling").unwrap(), (at("nowhere"), FileKind::Nothing));
        assert_eq!(to("d/f").unwrap(), (at("d/f"), FileKind::Other));
        assert_eq!(to("new/").unwrap(), (at("new/"), FileKind::Nothing));
        assert!(to("new/new").is_err() && to("d/f/").is_err());
        assert!(local_target("/dev/null").is_err());
    }
}
