//! Tests of the tar parser.

use orc_base::Result;

use orc_archive::entry::{Device, Entry, EntryKind};
use orc_archive::reader::Reader;
use orc_archive::sparse::{Extent, SparseMap};
use orc_hostile::builder::{fix_checksum, tar_builder};

fn entry_names(bytes: &[u8]) -> Result<Vec<String>> {
    let mut reader = Reader::new(bytes);
    let mut names = Vec::new();
    while let Some(entry) = reader.next_entry()? {
        names.push(String::from_utf8_lossy(&entry.name).into_owned());
    }
    Ok(names)
}

fn first_entry(bytes: &[u8]) -> Result<Entry> {
    Ok(Reader::new(bytes).next_entry()?.unwrap())
}

#[test]
fn reads_all_kinds() {
    let bytes = tar_builder()
        .file("a", b"hello")
        .directory("d/")
        .link(b'2', "s", "/etc")
        .link(b'1', "h", "a")
        .raw(|header| {
            header[156] = b'3';
            header[..3].copy_from_slice(b"dev");
            header[329..336].copy_from_slice(b"0000001");
            header[337..344].copy_from_slice(b"0000003");
        })
        .finish();
    let mut reader = Reader::new(&bytes[..]);
    let mut kinds = Vec::new();
    while let Some(entry) = reader.next_entry().unwrap() {
        kinds.push(entry.kind);
    }
    let device = Device { major: 1, minor: 3 };
    assert_eq!(
        kinds,
        [
            EntryKind::File(5),
            EntryKind::Directory,
            EntryKind::Symlink(b"/etc".into()),
            EntryKind::HardLink(b"a".into()),
            EntryKind::Char(device),
        ]
    );
    assert!(reader.has_end_marker());
}

#[test]
fn reads_gnu_and_pax_long_names() {
    let long = "d/".repeat(100) + "f";
    let gnu = tar_builder().extension(b'L', &[long.as_bytes(), b"\0"].concat());
    let pax = tar_builder().pax(&[("path", long.as_bytes())]);
    for builder in [gnu, pax] {
        assert_eq!(
            entry_names(&builder.file("short", b"x").finish()).unwrap(),
            [&*long]
        );
    }
    let both = tar_builder()
        .extension(b'L', b"x\0")
        .pax(&[("path", b"y")])
        .file("z", b"");
    let error = entry_names(&both.finish()).unwrap_err().to_string();
    assert!(
        error.contains("both a GNU long name and a PAX path"),
        "{error}"
    );
}

#[test]
fn pax_size_overrides_header_size() {
    let inner = tar_builder().file("hidden", b"").into_bytes();
    let bytes = tar_builder()
        .pax(&[("size", inner.len().to_string().as_bytes())])
        .raw_file("outer", 0, &inner)
        .file("after", b"")
        .finish();
    assert_eq!(entry_names(&bytes).unwrap(), ["outer", "after"]);
}

#[test]
fn rejects_ambiguous_archives() {
    let directory = |header: &mut [u8; 512]| {
        header[..1].copy_from_slice(b"d");
        header[156] = b'5';
        header[124..135].copy_from_slice(b"00000001000");
    };
    for (bytes, text) in [
        (
            tar_builder().raw(directory).file("x", b"").finish(),
            "but has 512",
        ),
        (tar_builder().raw_file("f", u64::MAX, b"").finish(), "size"),
        (
            tar_builder().file("f/", b"").finish(),
            "name ends with a slash",
        ),
        (
            tar_builder().link(b'V', "v", "").finish(),
            "unknown entry type",
        ),
        (
            tar_builder().extension(b'L', b"x\0").finish(),
            "extension header",
        ),
        (
            tar_builder()
                .pax(&[("size", b"-1")])
                .file("f", b"")
                .finish(),
            "PAX",
        ),
        (
            tar_builder().pax(&[]).pax(&[]).file("f", b"").finish(),
            "duplicate extension header",
        ),
        (
            tar_builder().extension(b'x', &vec![b' '; 1 << 21]).finish(),
            "(limit 1048576)",
        ),
        (
            [
                tar_builder().file("a", b"").finish(),
                tar_builder().file("b", b"").finish(),
            ]
            .concat(),
            "after the end-of-archive marker",
        ),
        (b"hello world".repeat(100), "not a tar archive"),
        (
            tar_builder()
                .raw(|h| h[257..265].copy_from_slice(b"not tar\0"))
                .finish(),
            "unknown tar header format",
        ),
        (
            tar_builder()
                .raw(|h| h[108..116].copy_from_slice(b"\x80\xff\xff\xff\xff\xff\xff\xff"))
                .finish(),
            "uid",
        ),
    ] {
        let error = entry_names(&bytes).unwrap_err().to_string();
        assert!(error.contains(text), "{text}: {error}");
        assert!(!error.contains('\n'));
    }
}

#[test]
fn rejects_truncation_inside_an_entry() {
    let bytes = tar_builder()
        .file("a", &[7; 1000])
        .file("b", b"x")
        .into_bytes();
    for cut in 1..bytes.len() {
        let result = entry_names(&bytes[..cut]);
        // Truncation at an entry boundary can only be detected by the digest.
        assert_eq!(result.is_ok(), cut == 1536, "cut at {cut}");
    }
    let mut reader = Reader::new(&bytes[..]);
    while reader.next_entry().unwrap().is_some() {}
    assert!(!reader.has_end_marker());
}

#[test]
fn reads_all_sparse_formats() {
    let map = SparseMap {
        size: 10_000,
        extents: vec![
            Extent {
                offset: 0,
                length: 3,
            },
            Extent {
                offset: 8_192,
                length: 2,
            },
        ],
    };
    let old = tar_builder().raw_with_data(b"abcde", |header| {
        header[..4].copy_from_slice(b"s\0\0\0");
        header[156] = b'S';
        header[257..265].copy_from_slice(b"ustar  \0");
        for (at, value) in [(386, 0_u64), (398, 3), (410, 8192), (422, 2), (483, 10_000)] {
            header[at..at + 11].copy_from_slice(format!("{value:011o}").as_bytes());
        }
    });
    let pairs = tar_builder()
        .pax(&[
            ("GNU.sparse.size", b"10000"),
            ("GNU.sparse.numblocks", b"2"),
            ("GNU.sparse.offset", b"0"),
            ("GNU.sparse.numbytes", b"3"),
            ("GNU.sparse.offset", b"8192"),
            ("GNU.sparse.numbytes", b"2"),
        ])
        .file("s", b"abcde");
    let list = tar_builder()
        .pax(&[
            ("GNU.sparse.name", b"s"),
            ("GNU.sparse.size", b"10000"),
            ("GNU.sparse.map", b"0,3,8192,2"),
        ])
        .file("GNUSparseFile.0/s", b"abcde");
    let mut lines = b"2\n0\n3\n8192\n2\n".to_vec();
    lines.resize(512, 0);
    let lines = tar_builder()
        .pax(&[
            ("GNU.sparse.major", b"1"),
            ("GNU.sparse.minor", b"0"),
            ("GNU.sparse.name", b"s"),
            ("GNU.sparse.realsize", b"10000"),
        ])
        .file("GNUSparseFile.0/s", &[&lines[..], b"abcde"].concat());
    for builder in [old, pairs, list, lines] {
        let bytes = builder.file("after", b"").finish();
        let mut reader = Reader::new(&bytes[..]);
        let entry = reader.next_entry().unwrap().unwrap();
        assert_eq!(entry.name, b"s");
        assert_eq!(entry.kind, EntryKind::Sparse(map.clone()));
        let mut data = Vec::new();
        reader
            .read_data(&mut |piece| {
                data.extend_from_slice(piece);
                Ok(())
            })
            .unwrap();
        assert_eq!(data, b"abcde");
        assert_eq!(reader.next_entry().unwrap().unwrap().name, b"after");
    }
}

#[test]
fn owners_modes_and_times() {
    let bytes = tar_builder()
        .pax(&[
            ("mtime", b"1.5"),
            ("uid", b"3000000"),
            ("SCHILY.xattr.user.a", b"\n\0"),
        ])
        .file("f", b"")
        .finish();
    let entry = first_entry(&bytes).unwrap();
    assert_eq!((entry.uid, entry.gid, entry.mode), (3_000_000, 0, 0o644));
    assert_eq!(entry.mtime.nanos(), 1_500_000_000);
    assert_eq!(entry.xattrs, [(b"user.a".to_vec(), b"\n\0".to_vec())]);
}

#[test]
fn mutated_archives_never_panic() {
    let bytes = tar_builder()
        .pax(&[("path", b"some/name"), ("mtime", b"1.5")])
        .file("f", b"data")
        .extension(b'L', b"long\0")
        .link(b'2', "s", "t")
        .finish();
    let mut random = 0x2545_f491_4f6c_dd1d_u64;
    for _ in 0..20_000 {
        let mut copy = bytes.clone();
        for _ in 0..3 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let at = random as usize % copy.len();
            copy[at] = (random >> 32) as u8;
            // Fix the block's checksum so that the parser gets as far as the mutation.
            fix_checksum(&mut copy, at / 512 * 512);
        }
        let _ = entry_names(&copy);
    }
}
