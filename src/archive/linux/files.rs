//! Plain files as archives: out of a tree that someone uses, and into one.
//!
//! What comes in goes through the same reader, with the same bounds, as a layer; only names mean
//! nothing but themselves.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use tokio::io::{AsyncRead, AsyncWrite};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use orc_linux::userns::{self, IdMaps};

use crate::limits::Limits;
use crate::linux::pack;
pub use crate::linux::unpack::Files;
use crate::linux::unpack::Tree;
use crate::pipe;
use crate::reader::Reader;
use crate::stream::{self, Watch};
use orc_host::progress::Silent;

/// Something in a tree, to be sent.
#[derive(Debug)]
pub struct Source {
    /// The open directory that holds it.
    pub parent: OwnedFd,
    /// Its name there; `.` for the directory itself.
    pub name: PathBuf,
    /// What it is called in the archive.
    pub called: PathBuf,
    /// The user namespace whose IDs the archive gets.
    pub ids: Option<IdMaps>,
}

/// Writes `source`, and all below it, as a tar archive.
pub async fn send(source: Source, out: impl AsyncWrite + Unpin) -> Result<()> {
    pipe::drain(out, move |mut out| {
        let Source {
            parent,
            name,
            called,
            ids,
        } = source;
        pack::one(parent.as_fd(), &name, &called, ids, &mut out).map(drop)
    })
    .await
}

/// Writes all that is below `root` as a tar archive.
pub async fn send_all(root: OwnedFd, out: impl AsyncWrite + Unpin) -> Result<()> {
    send_all_in(root, None, out).await
}

/// [`send_all`] with the owners that a user namespace sees.
pub async fn send_all_in(
    root: OwnedFd,
    ids: Option<IdMaps>,
    out: impl AsyncWrite + Unpin,
) -> Result<()> {
    pipe::drain(out, move |mut out| {
        pack::tree_in(root.as_fd(), ids, &mut out).map(drop)
    })
    .await
}

/// Writes several directories as one tar archive, each under its own name.
pub async fn send_trees(
    roots: Vec<(PathBuf, OwnedFd)>,
    out: impl AsyncWrite + Unpin,
) -> Result<()> {
    pipe::drain(out, move |mut out| pack::trees(&roots, &mut out).map(drop)).await
}

/// Writes the files of a tar archive, compressed or not, below `root`.
pub async fn receive(root: Root, files: Files, tar: impl AsyncRead + Unpin) -> Result<()> {
    receive_within(root, files, Limits::default(), tar).await
}

/// [`receive`] with configured unpack limits.
pub async fn receive_within(
    root: Root,
    files: Files,
    limits: Limits,
    tar: impl AsyncRead + Unpin,
) -> Result<()> {
    let creator = files.ids.as_ref().map(|ids| ids.outside((0, 0)));
    let tree = Tree::of_files(root, files, limits);
    pipe::feed(tar, &Silent, move |tar, _| {
        let Some(creator) = creator else {
            return extract(tree, &limits, tar);
        };
        // A thread of its own, because those of the pool are reused.
        let thread = std::thread::Builder::new().spawn(move || {
            userns::create_files_as(creator)?;
            extract(tree, &limits, tar)
        });
        thread?
            .join()
            .map_err(|_| Error::internal("the unpacking thread panicked"))?
    })
    .await
    .context(|| "unpack the archive")
}

/// Writes a whole archive, compressed or not, into `tree`. Blocks.
pub fn extract(tree: Tree, limits: &Limits, tar: impl std::io::Read + Send) -> Result<()> {
    let watch = Watch::default();
    let write = |stream: &mut stream::Uncompressed| {
        let mut tree = tree.reporting_holes(&watch);
        Reader::new(stream).each_entry(|entry, data| {
            tree.arrived(watch.taken.load(Ordering::Relaxed));
            tree.put(entry, data)
        })?;
        tree.finish()
    };
    stream::with_uncompressed(tar, limits, &watch, write).map(drop)
}
