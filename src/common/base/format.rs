//! Versioning of stored formats. A file of a newer version is rejected before anything else is read from it.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Context, Error, Kind, Result};
use crate::fs::{self, Durability};

/// A format, and the newest version of it that this build reads and writes.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    /// The name used in error messages, such as `volume record`.
    pub name: &'static str,
    /// Stored in the JSON field `format`. A file without that field has version 1.
    pub version: u32,
}

#[derive(Deserialize)]
struct Header {
    #[serde(alias = "version")]
    format: Option<u32>,
}

#[derive(Serialize)]
struct Versioned<'a, T> {
    format: u32,
    #[serde(flatten)]
    value: &'a T,
}

impl Format {
    /// Fails with `Unsupported` if `found` is a newer version.
    pub fn check(self, found: u32) -> Result<()> {
        let Self { name, version } = self;
        if found > version {
            return Err(Error::unsupported(format!(
                "{name} format {found} is newer than this orc supports ({version}): upgrade orc"
            )));
        }
        Ok(())
    }

    /// Checks the version of a JSON file. A missing or damaged file passes: its reader handles that.
    pub fn check_file(self, path: &Path, limit: u64) -> Result<()> {
        let found = fs::read_json::<Header>(path, limit).ok();
        self.check(found.and_then(|header| header.format).unwrap_or(1))
            .context(|| path.display().to_string())
    }

    /// Reads a JSON file of this or an older version; `None` if it does not exist.
    pub fn read<T: DeserializeOwned>(self, path: &Path, limit: u64) -> Result<Option<T>> {
        self.check_file(path, limit)?;
        match fs::read_json(path, limit) {
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }

    /// Writes a struct or map, with the version as its first field.
    pub fn write(self, path: &Path, value: &impl Serialize, durability: Durability) -> Result<()> {
        let format = self.version;
        fs::write_json(path, &Versioned { format, value }, durability)
    }
}
