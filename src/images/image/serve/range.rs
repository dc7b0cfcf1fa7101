//! Parses byte ranges for blob downloads and uploads (RFC 9110, section 14.2; a single range only).

/// A parsed `Range` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ByteRange {
    /// The whole blob: the header is absent or not supported.
    All,
    /// The first and last byte, inclusive.
    Partial(u64, u64),
    Unsatisfiable,
}

/// Parses `bytes=5-9`, `bytes=5-` or `bytes=-5` for a blob of `size` bytes.
pub(super) fn parse_range(header: Option<&str>, size: u64) -> ByteRange {
    let Some((first, last)) = header
        .and_then(|header| header.strip_prefix("bytes="))
        .and_then(|range| range.split_once('-'))
    else {
        return ByteRange::All;
    };
    match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(first), _) if first >= size => ByteRange::Unsatisfiable,
        (Ok(first), Ok(last)) if last >= first => ByteRange::Partial(first, last.min(size - 1)),
        (Ok(first), Err(_)) if last.is_empty() => ByteRange::Partial(first, size - 1),
        (Err(_), Ok(count)) if first.is_empty() => match count.min(size) {
            0 => ByteRange::Unsatisfiable,
            count => ByteRange::Partial(size - count, size - 1),
        },
        _ => ByteRange::All,
    }
}

/// Parses a chunk's `Content-Range`, such as `0-9`, into its offset and length.
pub(super) fn parse_content_range(header: &str) -> Option<(u64, u64)> {
    let range = header.strip_prefix("bytes ").unwrap_or(header);
    let range = range.split('/').next()?;
    let (first, last) = range.split_once('-')?;
    let (first, last): (u64, u64) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    Some((first, last.checked_sub(first)?.checked_add(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_range_header() {
        for (header, expected) in [
            (None, ByteRange::All),
            (Some("bytes=0-9"), ByteRange::Partial(0, 9)),
            (Some("bytes=5-"), ByteRange::Partial(5, 9)),
            (Some("bytes=5-100"), ByteRange::Partial(5, 9)),
            (Some("bytes=-3"), ByteRange::Partial(7, 9)),
            (Some("bytes=-30"), ByteRange::Partial(0, 9)),
            (Some("bytes=-0"), ByteRange::Unsatisfiable),
            (Some("bytes=10-"), ByteRange::Unsatisfiable),
            (Some("bytes=9-5"), ByteRange::All),
            (Some("bytes=1-2,4-5"), ByteRange::All),
            (Some("bytes=x-"), ByteRange::All),
            (Some("bytes=-"), ByteRange::All),
            (Some("lines=1-2"), ByteRange::All),
            (Some("bytes=99999999999999999999-"), ByteRange::All),
        ] {
            assert_eq!(parse_range(header, 10), expected, "{header:?}");
        }
        assert_eq!(parse_range(Some("bytes=0-"), 0), ByteRange::Unsatisfiable);
    }

    #[test]
    fn parses_content_range() {
        for (header, expected) in [
            ("0-9", Some((0, 10))),
            ("bytes 5-5/10", Some((5, 1))),
            ("9-5", None),
            ("0-18446744073709551615", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(parse_content_range(header), expected, "{header}");
        }
    }
}
