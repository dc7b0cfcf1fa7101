//! Creates a layer blob from an upper directory in one pass. The calling thread archives, a second hashes,
//! and a third compresses and stores. Memory use is a few chunks regardless of layer size.

use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use bytes::{Buf, Bytes};

use orc_base::{Context, Error, Kind, Result};
use orc_notation::digest::{Digest, Hasher};

use crate::pack::compress::compress;
use crate::pack::layer::{self, Fill, PackOptions, PackStats};
use crate::pack::mount_stubs::MountStubs;
use crate::store::content::Content;
use crate::store::layers::Layers;
use orc_archive::compression::Compression;
use orc_archive::pipe::ChunkWriter;
use orc_archive::stream::StreamMonitor;
use orc_registry::oci::manifest::Descriptor;

const CHUNKS_IN_FLIGHT: usize = 6;

/// A layer blob in the content store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayerBlob {
    /// The digest of the uncompressed archive.
    pub diff_id: Digest,
    /// The blob's descriptor for a manifest.
    pub blob: Descriptor,
    /// A summary of the layer's contents.
    pub packed: PackStats,
}

/// Packs the overlay upper directory `upper` into `content`. The caller must hold an ingest, or the blob may
/// be garbage-collected. Blocking.
pub fn blob(
    content: &Content,
    upper: &Path,
    compression: Compression,
    options: &PackOptions,
) -> Result<LayerBlob> {
    let pack = |out: &mut dyn Write| layer::layer(upper, out, options);
    tee(content, compression, pack, |chunks| Ok(hash(&chunks)))
        .context(|| format!("create a layer from {}", upper.display()))
}

/// Like [`blob`], but excludes a container's mount stubs. Also unpacks the archive into `layers`, so that the
/// local layer matches what others will pull.
pub(crate) fn commit(
    content: &Content,
    layers: &Layers,
    upper: &Path,
    options: &PackOptions,
    stubs: &MountStubs,
) -> Result<LayerBlob> {
    let pack = |out: &mut dyn Write| layer::layer_without_stubs(upper, out, options, Some(stubs));
    tee(content, Compression::Gzip, pack, |chunks| {
        let monitor = StreamMonitor::default();
        let unpacked = layers.unpack_unknown(ChunkReader::new(chunks), &monitor, &mut |_| ())?;
        Ok(unpacked.stream.digest)
    })
}

/// Like [`blob`], with the additional entries of `fill`. Also stores the result in `layers`.
pub fn blob_and_layer(
    content: &Content,
    layers: &Layers,
    upper: &Path,
    compression: Compression,
    options: &PackOptions,
    fill: &mut Fill<'_>,
) -> Result<LayerBlob> {
    let pack = |out: &mut dyn Write| layer::pack(upper, out, options, None, fill);
    tee(content, compression, pack, |chunks| {
        layers.unpack_built(BufReader::new(ChunkReader::new(chunks)))
    })
}

/// Stores what `pack` writes as a blob, and passes it to `consume`, which returns the diff ID.
fn tee(
    content: &Content,
    compression: Compression,
    pack: impl FnOnce(&mut dyn Write) -> Result<PackStats>,
    consume: impl FnOnce(Receiver<Bytes>) -> Result<Digest> + Send,
) -> Result<LayerBlob> {
    let incoming = content.incoming()?;
    let (to_consumer, consumer_input) = sync_channel(CHUNKS_IN_FLIGHT);
    let (to_writer, writer_input) = sync_channel::<Bytes>(CHUNKS_IN_FLIGHT);
    let (packed, diff_id, incoming) = std::thread::scope(|scope| {
        let consumer = spawn(scope, "pack-hash", move || consume(consumer_input))?;
        let writer = spawn(scope, "pack-keep", move || {
            compress(writer_input, incoming, compression)
        })?;
        let packed = pack(&mut ChunkWriter::new(move |chunk| {
            to_consumer.send(chunk.clone()).is_ok() && to_writer.send(chunk).is_ok()
        }));
        // If a thread fails, the packer sees only a closed channel. If the packer fails, the archive is invalid.
        let incoming = join(writer)?;
        match join(consumer) {
            Err(error) if error.kind() != Kind::Invalid => Err(error),
            diff_id => Ok((packed?, diff_id?, incoming)),
        }
    })?;
    let (digest, size) = content.keep(incoming)?;
    Ok(LayerBlob {
        diff_id,
        blob: Descriptor::new(compression.media_type(), digest, size),
        packed,
    })
}

struct ChunkReader {
    chunks: Receiver<Bytes>,
    current: Bytes,
}

impl ChunkReader {
    fn new(chunks: Receiver<Bytes>) -> Self {
        let current = Bytes::new();
        Self { chunks, current }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.current.is_empty() {
            self.current = self.chunks.recv().unwrap_or_default();
        }
        (&mut self.current).reader().read(buffer)
    }
}

type Worker<'s, T> = std::thread::ScopedJoinHandle<'s, Result<T>>;

fn spawn<'s, T: Send + 's>(
    scope: &'s std::thread::Scope<'s, '_>,
    name: &str,
    work: impl FnOnce() -> Result<T> + Send + 's,
) -> Result<Worker<'s, T>> {
    let thread = std::thread::Builder::new().name(name.into());
    thread
        .spawn_scoped(scope, work)
        .context(|| "start a thread")
}

fn join<T>(work: Worker<'_, T>) -> Result<T> {
    work.join()
        .map_err(|_| Error::internal("a layer export thread panicked"))?
}

fn hash(chunks: &Receiver<Bytes>) -> Digest {
    let mut hasher = Hasher::sha256();
    for chunk in chunks {
        hasher.update(&chunk);
    }
    hasher.finish()
}
