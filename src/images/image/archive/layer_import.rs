//! Imports a layer from a stream without a descriptor, unpacking it and storing its blob in one pass.
//!
//! Gzip and zstd streams are stored unchanged. A plain stream is compressed with gzip, which every registry
//! client supports, on a second thread while this one unpacks. Xz and bzip2 streams, which registries do not
//! accept, are recompressed in the same way.

use std::io::{self, Read};
use std::sync::mpsc::{SyncSender, sync_channel};

use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;

use crate::pack::compress::compress;
use crate::store::Ingest;
use orc_archive::compression::{Compression, MAGIC_BYTES};
use orc_archive::stream::{self, StreamMonitor, read_full};
use orc_registry::oci::manifest::Descriptor;

const CHUNKS_IN_FLIGHT: usize = 8;

/// A layer that is now both stored as a blob and unpacked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImportedLayer {
    pub(crate) blob: Descriptor,
    pub(crate) diff_id: Digest,
}

/// Imports the tar archive read from `source`.
pub(crate) fn import_layer(ingest: &Ingest, mut source: impl Read + Send) -> Result<ImportedLayer> {
    let mut magic = vec![0; MAGIC_BYTES];
    let count = read_full(&mut source, &mut magic)
        .map_err(orc_archive::stream::from_io_error)
        .context(|| "read the archive")?;
    magic.truncate(count);
    let compression = Compression::detect(&magic)?;
    let source = io::Cursor::new(magic).chain(source);
    match compression.is_valid_for_layers() {
        true => store_and_unpack(ingest, source, compression),
        false => {
            let limits = ingest.store().layers().limits;
            stream::with_uncompressed(source, &limits, &StreamMonitor::default(), |plain| {
                store_and_unpack(ingest, plain, Compression::None)
            })
        }
    }
}

fn store_and_unpack(
    ingest: &Ingest,
    source: impl Read + Send,
    compression: Compression,
) -> Result<ImportedLayer> {
    let (stored_compression, added_compression) = match compression {
        Compression::None => (Compression::Gzip, Compression::Gzip),
        compressed => (compressed, Compression::None),
    };
    let content = ingest.store().content();
    let incoming = content.incoming()?;
    let (chunks, stored) = sync_channel(CHUNKS_IN_FLIGHT);
    std::thread::scope(|scope| {
        let writer = std::thread::Builder::new()
            .name("layer-keep".into())
            .spawn_scoped(scope, move || compress(stored, incoming, added_compression))?;
        let tee = Tee { source, chunks };
        let unpacked =
            ingest
                .store()
                .layers()
                .unpack_unknown(tee, &StreamMonitor::default(), &mut |_| ());
        let stored = writer
            .join()
            .map_err(|_| Error::internal("the layer writer thread panicked"))?;
        // Check the writer first: if it fails, the reader sees only a closed channel.
        let incoming = stored?;
        let diff_id = unpacked?.stream.digest;
        let (digest, size) = content.keep(incoming)?;
        let blob = Descriptor::new(stored_compression.media_type(), digest, size);
        Ok(ImportedLayer { blob, diff_id })
    })
}

/// A reader that sends a copy of every chunk to the blob writer thread.
struct Tee<R> {
    source: R,
    chunks: SyncSender<Vec<u8>>,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        if count > 0 && self.chunks.send(buffer[..count].to_vec()).is_err() {
            return Err(io::Error::other(Error::internal(
                "failed to store the layer",
            )));
        }
        Ok(count)
    }
}
