//! Compresses new layers deterministically: the same layer always produces the same blob.

use std::io::{self, Write};
use std::ops::Deref;

use orc_base::{Context, Result};

use orc_archive::compression::Compression;

/// Measured to be 2.5 times as fast as the usual level 6, for 10% more bytes.
const GZIP_LEVEL: u32 = 1;
/// The `zstd` default. Measured to be faster than gzip's fastest level and smaller than its best.
const ZSTD_LEVEL: i32 = 3;

/// Compresses `chunks` into `out` and returns `out`.
pub(crate) fn compress<W: Write>(
    chunks: impl IntoIterator<Item: Deref<Target: AsRef<[u8]>>>,
    out: W,
    compression: Compression,
) -> Result<W> {
    match compression {
        Compression::None => copy(chunks, out),
        Compression::Gzip => {
            let level = flate2::Compression::new(GZIP_LEVEL);
            // The header has no file name or timestamp.
            copy(chunks, flate2::write::GzEncoder::new(out, level))
                .and_then(flate2::write::GzEncoder::finish)
        }
        Compression::Zstd => zstd::stream::write::Encoder::new(out, ZSTD_LEVEL)
            .and_then(|encoder| copy(chunks, encoder))
            .and_then(zstd::stream::write::Encoder::finish),
        Compression::Xz | Compression::Bzip2 => Err(io::ErrorKind::Unsupported.into()),
    }
    .context(|| "write the layer")
}

fn copy<W: Write>(
    chunks: impl IntoIterator<Item: Deref<Target: AsRef<[u8]>>>,
    mut out: W,
) -> io::Result<W> {
    for chunk in chunks {
        out.write_all(chunk.as_ref())?;
    }
    Ok(out)
}
