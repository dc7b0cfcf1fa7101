//! Writes a layer as one EROFS image, which is much cheaper than creating its files.
//!
//! Contents are appended as they arrive, and the metadata follows at the end. The archive is untrusted, but
//! the kernel only parses structures that this code produced.
//!
//! Only ordinary entries are accepted. For any other, such as one that replaces a file or leads through a
//! symlink, the caller [replays](ImageWriter::replay) the layer into an `Unpacker`, which alone defines what
//! those mean.

mod encode;
mod tree;
mod writer;

pub use tree::LAYER_DIRECTORY;
pub use writer::{ImageWriter, inode_count};
