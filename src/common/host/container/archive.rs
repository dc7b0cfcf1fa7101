//! Types for the file system operations on containers: `cp`, `diff` and `commit`.
//!
//! Paths are relative to the container's root, and symlinks are resolved inside it. As in `docker cp`, a path
//! that ends in `/` or `/.` follows a final symlink and must be a directory; any other path refers to a
//! symlink itself.

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::image::ImageConfig;
use crate::stream::{Bytes, Stream};

/// The metadata of a path in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStat {
    /// The last component of the path as specified: `/` for the root, and `.` for a path that ends in `/.`.
    pub name: String,
    /// The size as in `st_size`.
    pub size_bytes: u64,
    /// The file type and permissions, as in `st_mode` (inode(7)).
    pub mode: u32,
    pub mtime: Time,
    /// The absolute target of a symlink, resolved as far as possible. Empty for other file types.
    pub link_target: String,
}

/// The metadata and contents of a path in a container.
pub struct PathArchive {
    pub stat: PathStat,
    /// A tar archive whose entry names begin with `stat.name`.
    pub tar: Stream<Bytes>,
}

/// Options for extracting an archive into a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WriteOptions {
    /// Fail instead of replacing a directory with a non-directory, or the reverse.
    #[serde(rename = "keeps_kinds")]
    pub no_overwrite_dir_non_dir: bool,
    /// Make the container's user the owner of all files, regardless of the archive.
    pub as_user: bool,
}

/// How a path differs from the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// The path exists in the image and was changed.
    Modified,
    /// The path does not exist in the image.
    Added,
    /// The path exists only in the image.
    Deleted,
}

/// One difference between a container and its image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathChange {
    pub kind: ChangeKind,
    /// An absolute path. Invalid UTF-8 is replaced.
    pub path: String,
}

/// Options for creating an image from a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CommitSpec {
    /// The image's name. The image is untagged if this is `None`.
    pub reference: Option<String>,
    pub author: String,
    /// The comment in the image's history.
    pub message: String,
    /// Settings that take precedence over the container's; `changes` apply after them.
    #[serde(default)]
    pub config: ImageConfig,
    /// Dockerfile instructions to apply to the config, such as `CMD ["sh"]` or `ENV A=b`.
    pub changes: Vec<String>,
    /// Pause a running container during the commit, so that the snapshot is consistent.
    pub pause: bool,
}
