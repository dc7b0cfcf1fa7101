//! Records how many frames of the raft log are durable, which distinguishes a truncated log from a torn
//! write.
//!
//! The file is written after each sync of the log but is not synced itself. The count is therefore a lower
//! bound, and a missing or corrupt file counts as zero.

use orc_base::Result;

use crate::disk::Disk;

pub(crate) const FILE: &str = "durable";

fn encode(frames: u64) -> Vec<u8> {
    let number = frames.to_le_bytes();
    [&number[..], &crc32c::crc32c(&number).to_le_bytes()].concat()
}

pub(crate) fn read(disk: &dyn Disk) -> u64 {
    let bytes = disk.read(FILE, 0, encode(0).len()).unwrap_or_default();
    let frames = bytes.first_chunk().copied().map(u64::from_le_bytes);
    frames
        .filter(|frames| encode(*frames) == bytes)
        .unwrap_or(0)
}

pub(crate) fn write(disk: &dyn Disk, frames: u64) -> Result<()> {
    disk.write(FILE, 0, &encode(frames))
}

#[test]
fn format_is_stable() {
    assert_eq!(
        encode(258),
        include_bytes!("../../../tests/fixtures/optional-members/store-durable")
    );
}
