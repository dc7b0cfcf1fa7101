//! Go's `fs.FileMode`, in which fsutil transmits file types and permissions.

use rustix::fs::FileType;

const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const NAMED_PIPE: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHAR_DEVICE: u32 = 1 << 21;
const IRREGULAR: u32 = 1 << 19;
const TYPE_MASK: u32 = DIRECTORY | SYMLINK | DEVICE | NAMED_PIPE | SOCKET | CHAR_DEVICE | IRREGULAR;

const TYPES: [(FileType, u32); 6] = [
    (FileType::RegularFile, 0),
    (FileType::Directory, DIRECTORY),
    (FileType::Symlink, SYMLINK),
    (FileType::Fifo, NAMED_PIPE),
    (FileType::BlockDevice, DEVICE),
    (FileType::CharacterDevice, DEVICE | CHAR_DEVICE),
];
/// The set-user-ID, set-group-ID and sticky bits in Unix and in Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// The file type and the Unix permissions, or `None` for a type that cannot be copied.
pub(crate) fn from_go(mode: u32) -> Option<(FileType, u32)> {
    let (kind, _) = TYPES.iter().find(|(_, go)| mode & TYPE_MASK == *go)?;
    let special = SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0);
    let permissions = special.fold(mode & 0o777, |bits, (unix, _)| bits | unix);
    Some((*kind, permissions))
}

/// Converts an `st_mode`, or returns `None` for a type that cannot be copied.
pub(crate) fn to_go(mode: u32) -> Option<u32> {
    let file_type = FileType::from_raw_mode(mode);
    let (_, kind) = TYPES.iter().find(|(kind, _)| *kind == file_type)?;
    let special = SPECIAL_BITS.iter().filter(|(unix, _)| mode & unix != 0);
    Some(special.fold(kind | (mode & 0o777), |bits, (_, go)| bits | go))
}
