//! Fuzzes the tar reader. It must terminate and never yield more data than the input holds.

#![no_main]

use libfuzzer_sys::fuzz_target;
use orc_archive::entry::EntryKind;
use orc_archive::linux::path;
use orc_archive::reader::Reader;

fuzz_target!(|bytes: &[u8]| {
    let bytes = with_checksums(bytes);
    let mut reader = Reader::new(&bytes[..]);
    let (mut entries, mut total) = (0, 0);
    while let Ok(Some(entry)) = reader.next_entry() {
        entries += 1;
        assert!(!entry.name.is_empty() && entry.mode <= 0o7777);
        if let Ok(entry_path) = path::parse_layer_name(&entry.name) {
            stays_inside(&entry_path);
        }
        if let EntryKind::Sparse(map) = &entry.kind {
            assert!(
                map.extents
                    .iter()
                    .all(|extent| extent.offset + extent.length <= map.size)
            );
        }
        let mut length = 0;
        let read = reader.read_data(&mut |chunk| {
            length += chunk.len();
            Ok(())
        });
        if let (Ok(()), EntryKind::File(size)) = (&read, &entry.kind) {
            assert_eq!(*size, length as u64);
        }
        total += length;
    }
    assert!(entries <= bytes.len() / 512 && total <= bytes.len());
});

/// If the first byte is odd, fixes the checksum of every header block. Otherwise few mutated archives would
/// get past the first header.
fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    let Some((first, rest)) = bytes.split_first() else {
        return Vec::new();
    };
    let mut bytes = rest.to_vec();
    if first % 2 == 0 {
        return bytes;
    }
    for header in bytes.as_chunks_mut::<512>().0 {
        let magic = &header[257..262];
        if magic == b"ustar" {
            header[148..156].fill(b' ');
            let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
            header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        }
    }
    bytes
}

fn stays_inside(entry_path: &path::EntryPath) {
    use std::path::Component;
    let (path::EntryPath::File(path)
    | path::EntryPath::Whiteout(path)
    | path::EntryPath::Opaque(path)) = entry_path
    else {
        return;
    };
    assert!(
        path.components()
            .all(|part| matches!(part, Component::Normal(_)))
    );
}
