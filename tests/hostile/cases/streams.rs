//! Cases for the stream around the entries: the end-of-archive marker, truncation, compression and trailing
//! data.

use crate::builder::{gzip, tar_builder, zstd, zstd_with_window};
use crate::cases::Case;
use crate::entry::{Entry, archive};

pub(super) fn cases() -> Vec<Case> {
    [end_markers(), compressed(), other_formats()].concat()
}

fn entries() -> Vec<Entry> {
    vec![
        Entry::directory("d").mode(0o700),
        Entry::file("d/f", vec![b'x'; 3000]),
        Entry::symlink("l", "d/f"),
    ]
}

fn end_markers() -> Vec<Case> {
    let entries = entries();
    let complete = archive(&entries);
    let body = complete.len() - 1024;
    let end = |count: usize| [&complete[..body], &vec![0; count]].concat();
    let mut cases = vec![
        Case::equivalent_to("zeros behind the end", end(10_240), &entries),
        Case::equivalent_to(
            "zeros behind the end that are no whole block",
            end(1500),
            &entries,
        ),
        Case::rejected("half a block of zeros", end(100), &["truncated"]),
        Case::nonstandard(
            "garbage behind the end",
            [&complete[..], b"garbage"].concat(),
            &entries,
        ),
        Case::nonstandard(
            "garbage far behind the end",
            [&end(100_000)[..], b"x"].concat(),
            &entries,
        ),
        Case::nonstandard(
            "another archive behind the end",
            [&complete[..], &tar_builder().file("second", b"").finish()].concat(),
            &entries,
        ),
        Case::nonstandard(
            "an archive that climbs behind the end",
            [&complete[..], &tar_builder().file("../x", b"").finish()].concat(),
            &entries,
        ),
        Case::rejected(
            "a single block of zeros, then another entry",
            [&end(512)[..], &tar_builder().file("x", b"").finish()].concat(),
            &["after the end-of-archive marker"],
        ),
    ];
    for (description, zeros) in [("no end", 0), ("half an end", 512)] {
        cases.push(Case::nonstandard(description, end(zeros), &entries));
    }
    for (description, padding) in [("no padding", 0), ("half the padding", 36)] {
        let stream = complete[..4024 + padding].to_vec();
        cases.push(Case {
            is_unpadded: padding == 0,
            ..Case::nonstandard(description, stream, &entries[..2])
        });
    }
    cases.push(Case::nonstandard("nothing at all", Vec::new(), &[]));
    cases.push(Case::equivalent_to(
        "an end and nothing before it",
        vec![0; 1024],
        &[],
    ));
    for cut in [1, 100, 511, 513, 1000, 1025, 2000, 4000] {
        cases.push(Case::rejected(
            format!("cut after {cut} bytes"),
            complete[..cut].to_vec(),
            &["truncated"],
        ));
    }
    cases
}

fn compressed() -> Vec<Case> {
    let entries = entries();
    let complete = archive(&entries);
    let (first, second) = complete.split_at(700);
    let mut cases = Vec::new();
    for (name, compress) in [("gzip", gzip as fn(&[u8]) -> Vec<u8>), ("zstd", zstd)] {
        let packed = compress(&complete);
        let parts = [compress(first), compress(b""), compress(second)].concat();
        let flipped = |at: usize| {
            let mut bytes = packed.clone();
            bytes[at] ^= 0x10;
            bytes
        };
        cases.extend([
            Case::equivalent_to(format!("{name} in one part"), packed.clone(), &entries),
            Case::equivalent_to(format!("{name} in three parts"), parts.clone(), &entries),
            Case::nonstandard(
                format!("{name} of a second archive behind the first"),
                [
                    compress(&complete),
                    compress(&tar_builder().file("second", b"").finish()),
                ]
                .concat(),
                &entries,
            ),
            Case::rejected(
                format!("{name} with garbage behind it"),
                [&packed[..], b"garbage, and not a little of it"].concat(),
                &["corrupt"],
            ),
            Case::rejected(
                format!("{name} without its last byte"),
                packed[..packed.len() - 1].to_vec(),
                &["truncated"],
            ),
            Case::rejected(
                format!("{name} without its second half"),
                packed[..packed.len() / 2].to_vec(),
                &[],
            ),
            Case::rejected(
                format!("{name} of three parts, the last one cut"),
                parts[..parts.len() - 5].to_vec(),
                &[],
            ),
            Case::rejected(
                format!("{name} with a flipped bit in the middle"),
                flipped(packed.len() / 2),
                &[],
            ),
            Case::rejected(
                format!("{name} with a flipped bit at the end"),
                flipped(packed.len() - 6),
                &[],
            ),
            Case::rejected(format!("{name} in {name}"), compress(&packed), &[]),
            Case::rejected(
                format!("{name} of something else"),
                compress(&b"hello world ".repeat(100)),
                &[],
            ),
            Case::rejected(
                format!("{name}, the first bytes only"),
                packed[..4].to_vec(),
                &[],
            ),
        ]);
    }
    // Skippable frames between and after the data frames, as in zstd:chunked (RFC 8878, 3.1.2).
    let skippable = b"\x50\x2a\x4d\x18\x04\0\0\0abcd";
    let chunked = [&zstd(first)[..], skippable, &zstd(second), skippable].concat();
    cases.push(Case::equivalent_to(
        "zstd with skippable frames",
        chunked,
        &entries,
    ));
    let growing = [zstd(first), zstd_with_window(second, 25)].concat();
    cases.push(Case::equivalent_to(
        "zstd whose window grows",
        growing,
        &entries,
    ));
    let excessive = [zstd(first), zstd_with_window(second, 28)].concat();
    cases.push(Case::rejected(
        "zstd whose window grows too far",
        excessive,
        &["requires a window"],
    ));
    cases
}

fn other_formats() -> Vec<Case> {
    let mut cases = Vec::new();
    for (name, start) in [
        ("xz", &b"\xfd7zXZ\0"[..]),
        ("bzip2", b"BZh91AY&SY"),
        ("lzip", b"LZIP\x01"),
        ("zip", b"PK\x03\x04\x14\0"),
    ] {
        let stream = [start, &[7; 600]].concat();
        cases.push(Case::rejected(
            format!("a stream of {name}"),
            stream,
            &[name],
        ));
    }
    for (description, stream) in [
        (
            "a web page",
            b"<!doctype html><title>Sign in</title>".repeat(50),
        ),
        (
            "a program",
            [&b"\x7fELF\x02\x01\x01"[..], &[0; 1000]].concat(),
        ),
        ("JSON", b"{\"errors\": []}".repeat(100)),
        ("ones", vec![0xff; 2048]),
    ] {
        cases.push(Case::rejected(description, stream, &[]));
    }
    cases
}
