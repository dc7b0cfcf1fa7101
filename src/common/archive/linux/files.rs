//! Async entry points that archive plain files from a live directory tree, or extract them into one.
//!
//! Incoming archives go through the same reader and limits as layers, but whiteout names have no special
//! meaning.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use tokio::io::{AsyncRead, AsyncWrite};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use orc_linux::userns::{self, IdMaps};

use crate::entry::Entry;
use crate::limits::Limits;
use crate::linux::pack;
pub use crate::linux::unpack::ExtractOptions;
use crate::linux::unpack::Unpacker;
use crate::pipe;
use crate::reader::Reader;
use crate::stream::{self, StreamMonitor};
use orc_host::progress::Silent;

/// A file or directory to archive.
#[derive(Debug)]
pub struct Source {
    /// The open parent directory.
    pub parent: OwnedFd,
    /// The name in `parent`, or `.` for that directory itself.
    pub name: PathBuf,
    pub archive_name: PathBuf,
    /// Owners are translated into the IDs of this user namespace.
    pub ids: Option<IdMaps>,
}

/// Writes `source` recursively as a tar archive.
pub async fn send(source: Source, out: impl AsyncWrite + Unpin) -> Result<()> {
    pipe::drain(out, move |mut out| {
        let Source {
            parent,
            name,
            archive_name,
            ids,
        } = source;
        pack::subtree(parent.as_fd(), &name, &archive_name, ids, &mut out).map(drop)
    })
    .await
}

/// Writes the contents of `root` as a tar archive.
pub async fn send_all(root: OwnedFd, out: impl AsyncWrite + Unpin) -> Result<()> {
    send_all_mapped(root, None, out).await
}

/// Like [`send_all`], with owners translated into the IDs of a user namespace.
pub async fn send_all_mapped(
    root: OwnedFd,
    ids: Option<IdMaps>,
    out: impl AsyncWrite + Unpin,
) -> Result<()> {
    pipe::drain(out, move |mut out| {
        pack::tree_mapped(root.as_fd(), ids, &mut out).map(drop)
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

/// Extracts a tar archive, which may be compressed, under `root`.
pub async fn receive(root: Root, files: ExtractOptions, tar: impl AsyncRead + Unpin) -> Result<()> {
    receive_with_limits(root, files, Limits::default(), tar, false).await
}

/// Like [`receive`], with configured unpack limits.
pub async fn receive_with_limits(
    root: Root,
    files: ExtractOptions,
    limits: Limits,
    tar: impl AsyncRead + Unpin,
    open_ended: bool,
) -> Result<()> {
    let creator = files.ids.as_ref().map(|ids| ids.to_parent((0, 0)));
    let tree = Unpacker::for_files(root, files, limits);
    pipe::feed(tar, &Silent, move |tar, _| {
        let Some(creator) = creator else {
            return extract(tree, &limits, tar, open_ended);
        };
        // Changing the file system IDs needs a dedicated thread, because pool threads are reused.
        let thread = std::thread::Builder::new().spawn(move || {
            userns::set_fs_ids(creator)?;
            extract(tree, &limits, tar, open_ended)
        });
        thread?
            .join()
            .map_err(|_| Error::internal("the unpacking thread panicked"))?
    })
    .await
    .context(|| "unpack the archive")
}

/// Extracts a whole archive, which may be compressed, into `tree`. Blocks.
pub fn extract(
    tree: Unpacker,
    limits: &Limits,
    tar: impl std::io::Read + Send,
    open_ended: bool,
) -> Result<()> {
    extract_and_report(tree, limits, tar, open_ended, &mut |_| ())
}

/// Like [`extract`], and passes each entry to `written` once it is complete.
pub fn extract_and_report(
    tree: Unpacker,
    limits: &Limits,
    tar: impl std::io::Read + Send,
    open_ended: bool,
    written: &mut dyn FnMut(&Entry),
) -> Result<()> {
    let monitor = StreamMonitor::default();
    let write = |stream: &mut stream::UncompressedReader| {
        let mut tree = tree.reporting_holes(&monitor);
        Reader::new(stream)
            .open_ended(open_ended)
            .for_each_entry(|entry, data| {
                tree.set_compressed_bytes(monitor.compressed_bytes.load(Ordering::Relaxed));
                tree.write_entry(entry, data).map(|()| written(entry))
            })?;
        tree.finish()
    };
    stream::with_uncompressed(tar, limits, &monitor, write).map(drop)
}
