//! The operations that a repository needs.

use std::ops::Range;

use bytes::Bytes;
use orc_base::Result;

/// Paths are relative to the repository. All methods block.
pub(crate) trait Store: Send + Sync {
    /// The name and size of each file in or below a directory, which need not exist.
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>>;

    /// The range may extend past the end of the file.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes>;

    /// Writes a file durably, whole or not at all. With `is_exclusive`, `Conflict` if it exists.
    fn write(&self, path: &str, parts: Vec<Bytes>, is_exclusive: bool) -> Result<()>;

    /// Succeeds if the file does not exist.
    fn remove(&self, path: &str) -> Result<()>;

    /// Prepares a new repository.
    fn create(&self) -> Result<()>;
}
