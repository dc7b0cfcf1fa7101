//! Writes the corpus to a directory as seed inputs for the fuzzers.
//!
//! Usage: `hostile-seeds DIRECTORY [tar|pax]`. With `tar`, each file is an archive preceded by a byte that
//! makes the fuzz target repair checksums. With `pax`, each file holds the records of one PAX header.

use std::path::Path;

use orc_hostile::cases;

fn main() -> std::io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().unwrap_or_else(|| ".".into());
    let only_records = arguments.next().as_deref() == Some("pax");
    std::fs::create_dir_all(&directory)?;
    let archives = cases::corpus(Path::new("/outside"))
        .into_iter()
        .flat_map(|case| case.layers)
        .filter(|bytes| bytes.len() <= 16 << 10);
    for (index, bytes) in archives.enumerate() {
        let path = Path::new(&directory).join(format!("{index:05}"));
        match only_records {
            true => match records(&bytes) {
                Some(records) => std::fs::write(path, records)?,
                None => continue,
            },
            false => std::fs::write(path, [b"1", &bytes[..]].concat())?,
        }
    }
    Ok(())
}

/// Returns the records of the archive's first PAX header.
fn records(archive: &[u8]) -> Option<&[u8]> {
    let header = archive
        .as_chunks::<512>()
        .0
        .iter()
        .position(|block| block[156] == b'x')?;
    let size = std::str::from_utf8(&archive[header * 512 + 124..header * 512 + 135]).ok()?;
    let size = usize::from_str_radix(size, 8).ok()?;
    archive.get((header + 1) * 512..)?.get(..size)
}
