//! `--cidfile`: the file that receives the ID of a new container.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use orc_base::{Context, Error, Result};

/// A reserved ID file. It is removed if dropped before an ID is written.
pub struct CidFile {
    path: PathBuf,
    /// `None` once the ID has been written.
    file: Option<File>,
}

impl CidFile {
    /// Creates the file. Call this before creating the container, so that an existing file fails the command
    /// without side effects.
    pub fn reserve(path: &str) -> Result<Self> {
        match OpenOptions::new().write(true).create_new(true).open(path) {
            Ok(file) => Ok(Self {
                path: path.into(),
                file: Some(file),
            }),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(Error::conflict(format!(
                    "`--cidfile {path}`: the file already exists and may belong to another container: remove it, or use another path"
                )))
            }
            Err(error) => Err(error).context(|| format!("create container ID file {path}")),
        }
    }

    /// Writes the ID without a trailing newline, as Docker does.
    pub fn write(mut self, id: &str) -> Result<()> {
        if let Some(file) = &mut self.file {
            file.write_all(id.as_bytes())
                .context(|| format!("write the container ID to {}", self.path.display()))?;
        }
        self.file = None;
        Ok(())
    }
}

impl Drop for CidFile {
    fn drop(&mut self) {
        if self.file.is_some() {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    #[test]
    fn removes_unused_file_and_never_overwrites() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("id");
        let name = path.to_str().unwrap();
        drop(CidFile::reserve(name).unwrap());
        assert!(!path.exists(), "the unused ID file was not removed");
        CidFile::reserve(name).unwrap().write("abc").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"abc");
        let error = CidFile::reserve(name).err().unwrap();
        assert_eq!(error.kind(), Kind::Conflict);
        assert_eq!(std::fs::read(&path).unwrap(), b"abc");
        assert!(CidFile::reserve("/no/such/directory/id").is_err());
    }
}
