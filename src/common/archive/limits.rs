//! Resource limits for unpacking, chosen to admit real images and to stop decompression bombs.

use orc_base::{Context, Error, Result, units};
use serde_json::Value;

/// Limit on one PAX header or GNU long name, the same as in Go's `archive/tar`.
pub const MAX_EXTENSION_BYTES: u64 = 1 << 20;
/// Per entry.
pub const MAX_XATTRS: usize = 256;
/// Limit on one extended attribute: the kernel's `XATTR_SIZE_MAX`.
pub const MAX_XATTR_BYTES: usize = 64 << 10;
/// Limit on the extents of one sparse file.
pub const MAX_SPARSE_EXTENTS: usize = 64 << 10;
/// Log2 of the largest zstd window and xz dictionary. 128 MiB is the default limit of `zstd` itself, and
/// twice what `xz -9` needs.
pub const MAX_WINDOW_LOG: u32 = 27;

/// The limits for one layer or archive: `unpack-limits` in the daemon configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The number of entries, including whiteouts, that a layer of any size may have.
    pub entries: u64,
    /// Above `entries`, the compressed bytes required per entry.
    ///
    /// Entries cost time: creating and removing a file on ext4 takes about 40 microseconds of CPU, while the
    /// 512-byte header of an empty file or directory compresses to about a dozen bytes. Real layers with that
    /// many entries (JavaScript and Python packages, whole build environments) have 1 to 16 KiB per entry.
    pub bytes_per_entry: u64,
    /// The absolute limit on entries, regardless of the layer's size.
    pub max_entries: u64,
    /// Total size of all files, including holes.
    pub file_bytes: u64,
    /// Total size of all directory names, which stay in memory until their timestamps are set at the end.
    pub directory_name_bytes: u64,
    /// The maximum compression ratio, enforced above `ratio_after_bytes`.
    pub ratio: u64,
    /// The uncompressed size up to which any ratio is allowed.
    pub ratio_after_bytes: u64,
    /// Bytes of zeros, written as holes, that are exempt from `ratio`. They cost only CPU time. `useradd`
    /// writes 324 bytes to `lastlog` and `faillog` for every uid below the new one.
    pub hole_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            entries: 200_000,
            bytes_per_entry: 640,
            max_entries: 4_000_000,
            file_bytes: 1 << 40,
            directory_name_bytes: 32 << 20,
            ratio: 200,
            ratio_after_bytes: 1 << 30,
            hole_bytes: 32 << 30,
        }
    }
}

impl Limits {
    /// For a copy that comes uncompressed from another disk, and so is bounded by its own size.
    pub const UNCOMPRESSED: Self = Self {
        entries: u64::MAX,
        bytes_per_entry: 1,
        max_entries: u64::MAX,
        file_bytes: u64::MAX,
        directory_name_bytes: 1 << 30,
        ratio: 2,
        ratio_after_bytes: 1 << 30,
        hole_bytes: 0,
    };

    /// Parses the value of `unpack-limits`. Omitted keys keep their defaults.
    pub fn from_json(value: &Value) -> Result<Self> {
        let not_object = || Error::invalid(r#"expected an object such as {"ratio": 1000}"#);
        let mut limits = Self::default();
        let mut fields = [
            ("entries", &mut limits.entries),
            ("bytes-per-entry", &mut limits.bytes_per_entry),
            ("max-entries", &mut limits.max_entries),
            ("file-bytes", &mut limits.file_bytes),
            ("directory-name-bytes", &mut limits.directory_name_bytes),
            ("ratio", &mut limits.ratio),
            ("ratio-after-bytes", &mut limits.ratio_after_bytes),
            ("hole-bytes", &mut limits.hole_bytes),
        ];
        let known = fields.each_ref().map(|(name, _)| *name).join(", ");
        for (key, value) in value.as_object().ok_or_else(not_object)? {
            let Some((_, field)) = fields.iter_mut().find(|(name, _)| name == key) else {
                let key = key.escape_default();
                return Err(Error::invalid(format!(
                    "unknown key `{key}`: use one of {known}"
                )));
            };
            **field = match (value.as_str(), value.as_u64()) {
                (Some(size), _) if key.contains("bytes") => {
                    units::parse_bytes(size).context(|| format!("`{key}`"))?
                }
                (_, number) => number.unwrap_or(0),
            };
            if **field == 0 {
                return Err(Error::invalid(format!(
                    "invalid value {value} for `{key}`: expected a positive integer"
                )));
            }
        }
        Ok(limits)
    }

    /// Checks the entry count against the compressed bytes received so far.
    pub(crate) fn check_entries(&self, entries: u64, compressed_bytes: u64) -> Result<()> {
        let scaled = self.entries.max(compressed_bytes / self.bytes_per_entry);
        let allowed = scaled.min(self.max_entries);
        if entries <= allowed {
            return Ok(());
        }
        let key = if allowed == self.max_entries {
            "max-entries"
        } else {
            "entries"
        };
        Err(exceeded(
            key,
            &format!(
                "the archive has more than {allowed} entries (above {} entries, the limit is one per {} bytes, up to {})",
                self.entries, self.bytes_per_entry, self.max_entries
            ),
        ))
    }

    pub(crate) fn check_file_bytes(&self, bytes: u64) -> Result<()> {
        check_limit(bytes, self.file_bytes, "file-bytes", "bytes of file data")
    }

    pub(crate) fn check_directory_names(&self, bytes: usize) -> Result<()> {
        let limit = self.directory_name_bytes;
        check_limit(
            bytes as u64,
            limit,
            "directory-name-bytes",
            "bytes of directory names",
        )
    }

    /// Checks the compression ratio so far.
    pub(crate) fn check_ratio(&self, compressed: u64, uncompressed: u64, holes: u64) -> Result<()> {
        let allowed = self
            .ratio_after_bytes
            .max(compressed.saturating_mul(self.ratio));
        if uncompressed.saturating_sub(holes.min(self.hole_bytes)) <= allowed {
            return Ok(());
        }
        let key = if holes > self.hole_bytes {
            "hole-bytes"
        } else {
            "ratio"
        };
        Err(exceeded(
            key,
            &format!(
                "{compressed} compressed bytes expanded to more than {uncompressed}, exceeding the compression ratio limit of {}:1 that applies above {} bytes",
                self.ratio, self.ratio_after_bytes
            ),
        ))
    }
}

fn exceeded(key: &str, description: &str) -> Error {
    Error::exhausted(format!(
        "{description}; to allow it, raise `unpack-limits.{key}` in daemon.json"
    ))
}

fn check_limit(value: u64, limit: u64, key: &str, description: &str) -> Result<()> {
    if value <= limit {
        return Ok(());
    }
    Err(exceeded(
        key,
        &format!("the archive has more than {limit} {description}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_applies_only_above_the_threshold() {
        let limits = Limits::default();
        limits.check_ratio(1, 1 << 30, 0).unwrap();
        limits.check_ratio(1 << 30, 200 << 30, 0).unwrap();
        let error = limits.check_ratio(1 << 20, (1 << 30) + 1, 0).unwrap_err();
        assert!(error.to_string().contains("limit of 200:1"), "{error}");
    }

    #[test]
    fn entry_limit_scales_with_archive_size() {
        let limits = Limits::default();
        limits.check_entries(200_000, 0).unwrap();
        // Empty files in an uncompressed archive.
        let error = limits.check_entries(200_001, 200_001 * 512).unwrap_err();
        assert!(error.to_string().contains("200000 entries"), "{error}");
        limits.check_entries(1_200_000, 1 << 30).unwrap();
        assert!(limits.check_entries(4_000_001, u64::MAX).is_err());
    }

    #[test]
    fn holes_are_exempt_up_to_their_own_limit() {
        let limits = Limits::default();
        limits.check_ratio(30 << 20, 30 << 30, 30 << 30).unwrap();
        let error = limits.check_ratio(1 << 20, 34 << 30, 34 << 30).unwrap_err();
        assert!(
            error.to_string().contains("`unpack-limits.hole-bytes`"),
            "{error}"
        );
    }

    #[test]
    fn settings_are_parsed_and_checked() {
        let parse = |text: &str| Limits::from_json(&text.parse().unwrap());
        let expected = Limits {
            ratio: 5,
            file_bytes: 2 << 30,
            ..Limits::default()
        };
        assert_eq!(
            parse(r#"{"ratio": 5, "file-bytes": "2g"}"#).unwrap(),
            expected
        );
        for (text, expected) in [
            ("5", "an object"),
            (r#"{"ration": 5}"#, "unknown key `ration`"),
            (r#"{"ratio": -1}"#, "invalid value -1 for `ratio`"),
            (r#"{"bytes-per-entry": 0}"#, "positive"),
            (r#"{"hole-bytes": "much"}"#, "`hole-bytes`"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
