//! Packs and unpacks files on the client's host, for `cp`, builds and `watch`.

use std::io::Write;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::{Context, Result};
use orc_host::progress::Silent;
use orc_host::stream::{Bytes, Stream};
use tokio_util::io::StreamReader;

#[cfg(feature = "linux")]
pub(crate) use crate::linux::local as implementation;
pub use crate::options::{Accept, NamedPath, UnpackOptions};
use crate::pipe;
#[cfg(not(feature = "linux"))]
pub(crate) use crate::portable as implementation;

pub(crate) fn pack_to_stream(
    pack: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
) -> Stream<Bytes> {
    pipe::tar_stream(|out| pipe::drain(out, |mut out| pack(&mut out)))
}

/// Archives `files` without recursing, owned by root. Files that no longer exist are skipped.
pub fn pack_files(files: Vec<NamedPath>) -> Stream<Bytes> {
    pack_accepted_files(files, Box::new(|_, _| true))
}

/// Like [`pack_files`], without the files that `accept` rejects. Nothing is read until the stream is polled.
pub fn pack_accepted_files(files: Vec<NamedPath>, accept: Box<Accept<'static>>) -> Stream<Bytes> {
    let start =
        async { pack_to_stream(move |out| implementation::pack_files(&files, &*accept, out)) };
    Box::pin(stream::once(start).flatten())
}

/// Archives `name` in `directory` recursively, as `archive_name`. Symlinks are not followed.
pub fn pack_tree(directory: PathBuf, name: PathBuf, archive_name: PathBuf) -> Stream<Bytes> {
    pack_to_stream(move |out| implementation::pack_tree(&directory, &name, &archive_name, out))
}

/// Unpacks an untrusted archive, compressed or not, and writes nothing outside `directory`. A directory never
/// replaces a file, nor a file a directory.
pub async fn unpack(tar: Stream<Bytes>, directory: &Path, options: UnpackOptions) -> Result<()> {
    let (tar, directory) = (
        StreamReader::new(tar.map_err(std::io::Error::other)),
        directory.to_owned(),
    );
    pipe::feed(tar, &Silent, move |tar, _| {
        implementation::unpack(&directory, options, tar)
    })
    .await
    .context(|| "unpack the archive")
}
