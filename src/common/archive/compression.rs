//! Detects the compression of a stream by its magic bytes, and decompresses it.
//!
//! All decoders run in-process: no external program is ever looked up or executed.

use std::io::{BufRead, Read};

use orc_base::{Context, Error, Result};

use crate::limits::MAX_WINDOW_LOG;

/// The leading bytes needed to detect the format and its memory use. A zstd frame header has up to 18 bytes;
/// the xz stream header and a first block header with one filter have up to 36.
pub const MAGIC_BYTES: usize = 48;
/// The memory that an xz decoder needs in addition to its dictionary.
const XZ_EXTRA_KIB: u32 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    None,
    /// RFC 1952, with any number of members.
    Gzip,
    /// RFC 8878, with any number of frames. Skippable frames, which hold the table of contents of
    /// zstd:chunked layers, are ignored because the whole layer is read.
    Zstd,
    /// XZ file format 1.2, with any number of streams. Not used for layers in registries.
    Xz,
    /// bzip2(1), with any number of streams. Not used for layers in registries.
    Bzip2,
}

impl Compression {
    /// `start` is the first [`MAGIC_BYTES`] bytes of the stream, or all of a shorter one.
    pub fn detect(start: &[u8]) -> Result<Self> {
        let unsupported: [(&[u8], &str); 2] = [(b"LZIP", "lzip"), (b"PK\x03\x04", "zip")];
        if let Some((_, name)) = unsupported
            .iter()
            .find(|(magic, _)| start.starts_with(magic))
        {
            return Err(Error::unsupported(format!(
                "unsupported archive compression {name}: gzip, zstd, xz, bzip2 and plain tar are supported"
            )));
        }
        Ok(match start {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Self::Bzip2,
            _ => Self::None,
        })
    }

    /// Whether a layer with this compression can be stored and pushed unchanged.
    pub fn is_valid_for_layers(self) -> bool {
        !matches!(self, Self::Xz | Self::Bzip2)
    }

    /// A decoder for peeking at the start of a stream. To read all of it, use
    /// `Compression::decoder_with_limit`, which bounds memory use.
    pub fn decoder<'r>(
        self,
        reader: impl BufRead + Send + 'r,
    ) -> Result<Box<dyn Read + Send + 'r>> {
        self.decoder_with_limit(reader, MAX_WINDOW_LOG)
    }

    /// A decoder whose zstd window or xz dictionary is limited to `2^window_log` bytes.
    pub(crate) fn decoder_with_limit<'r>(
        self,
        reader: impl BufRead + Send + 'r,
        window_log: u32,
    ) -> Result<Box<dyn Read + Send + 'r>> {
        Ok(match self {
            Self::None => Box::new(reader),
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
            Self::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(reader)
                    .context(|| "initialize the zstd decoder")?;
                decoder
                    .window_log_max(window_log)
                    .context(|| "set the zstd window limit")?;
                Box::new(decoder)
            }
            Self::Xz => {
                let limit_kib = (1 << (window_log - 10)) + XZ_EXTRA_KIB;
                Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, limit_kib))
            }
            Self::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        })
    }

    /// Like [`Self::decoder_with_limit`], but bytes after the last complete gzip member or bzip2 stream end the
    /// data, as for gzip(1). bsdtar pads its output to whole blocks when it writes to a pipe.
    pub(crate) fn decoder_ignoring_trailer<'r>(
        self,
        reader: impl BufRead + Send + 'r,
        window_log: u32,
    ) -> Result<Box<dyn Read + Send + 'r>> {
        use bzip2::bufread::BzDecoder;
        use flate2::bufread::GzDecoder;
        Ok(match self {
            Self::Gzip => Box::new(Members {
                current: Some(GzDecoder::new(reader)),
                first_byte: 0x1f,
                open: GzDecoder::new,
                close: GzDecoder::into_inner,
            }),
            Self::Bzip2 => Box::new(Members {
                current: Some(BzDecoder::new(reader)),
                first_byte: b'B',
                open: BzDecoder::new,
                close: BzDecoder::into_inner,
            }),
            Self::None | Self::Zstd | Self::Xz => self.decoder_with_limit(reader, window_log)?,
        })
    }

    /// The name used in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "tar",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Xz => "xz",
            Self::Bzip2 => "bzip2",
        }
    }

    /// The OCI layer media type. For xz and bzip2, which registries do not accept, it is that of an
    /// uncompressed layer.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::None | Self::Xz | Self::Bzip2 => "application/vnd.oci.image.layer.v1.tar",
            Self::Gzip => "application/vnd.oci.image.layer.v1.tar+gzip",
            Self::Zstd => "application/vnd.oci.image.layer.v1.tar+zstd",
        }
    }
}

/// Decodes concatenated members for as long as the next byte starts one.
struct Members<D, R> {
    current: Option<D>,
    first_byte: u8,
    open: fn(R) -> D,
    close: fn(D) -> R,
}

impl<D: Read, R: BufRead> Read for Members<D, R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while let Some(member) = &mut self.current {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(mut rest) = self.current.take().map(self.close)
                && rest.fill_buf()?.first() == Some(&self.first_byte)
            {
                self.current = Some((self.open)(rest));
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use orc_hostile::builder::{bzip2, xz};

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        zstd::stream::encode_all(bytes, 1).unwrap()
    }

    fn decompress(bytes: &[u8]) -> std::result::Result<Vec<u8>, String> {
        let compression = Compression::detect(bytes).map_err(|error| error.to_string())?;
        let mut out = Vec::new();
        let mut decoder = compression.decoder(bytes).unwrap();
        let read = decoder.read_to_end(&mut out);
        read.map(|_| out).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_several_members_and_frames() {
        for compress in [gzip, zstd, xz, bzip2] {
            let both = [compress(b"one "), compress(b"two")].concat();
            assert_eq!(decompress(&both).unwrap(), b"one two");
        }
        assert_eq!(decompress(b"plain").unwrap(), b"plain");
        assert_eq!(decompress(b"").unwrap(), b"");
    }

    #[test]
    fn ignores_skippable_frames() {
        let skippable = |kind: u8| [&[kind, 0x2a, 0x4d, 0x18, 5, 0, 0, 0][..], b"table"].concat();
        let all = [
            skippable(0x50),
            zstd(b"one "),
            skippable(0x5f),
            zstd(b"two"),
            skippable(0x5e),
        ]
        .concat();
        assert_eq!(decompress(&all).unwrap(), b"one two");
        assert!(decompress(&all[..all.len() - 1]).is_err());
        assert!(
            decompress(&all[..3]).is_ok(),
            "input shorter than the magic bytes counts as uncompressed"
        );
    }

    #[test]
    fn refuses_truncation_and_trailing_garbage() {
        for compress in [gzip, zstd, xz, bzip2] {
            let whole = compress(&[7; 10_000]);
            for cut in 6..whole.len() {
                assert!(
                    decompress(&whole[..cut]).is_err(),
                    "accepted input truncated at {cut}"
                );
            }
            assert!(decompress(&[&whole[..], b"garbage"].concat()).is_err());
        }
        assert!(decompress(b"LZIP\x01....").unwrap_err().contains("lzip"));
    }

    #[test]
    fn refuses_a_huge_zstd_window() {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(MAX_WINDOW_LOG + 1).unwrap();
        encoder.include_contentsize(false).unwrap();
        encoder.write_all(&vec![0; 1 << 16]).unwrap();
        let bytes = encoder.finish().unwrap();
        assert!(decompress(&bytes).is_err());
    }
}
