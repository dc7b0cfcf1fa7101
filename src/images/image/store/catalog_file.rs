//! Persists the catalog as a primary file and a backup.
//!
//! ```text
//! <directory>/images.json          synced, replaced atomically
//! <directory>/images.copy.json     the backup, written afterwards and not synced
//! <directory>/images.json.damaged  a corrupt primary file, kept for inspection
//! ```
//!
//! Each file carries a checksum. A corrupt file is moved aside and restored from the other. If both are
//! corrupt, the caller rebuilds the catalog from the blobs. A file in a newer format is rejected and left
//! untouched.

use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Result};

use crate::store::catalog::Catalog;

const MAX_BYTES: u64 = 256 << 20;

#[derive(Debug)]
pub(crate) struct CatalogFile {
    file: PathBuf,
    backup: PathBuf,
    durability: Durability,
}

/// The result of reading the catalog.
#[derive(Debug)]
pub(crate) enum ReadOutcome {
    /// The primary file is valid. The catalog is empty if none was ever written.
    Intact(Catalog),
    /// The primary file is corrupt or missing, and this is the backup.
    FromBackup(Catalog),
    /// Neither file is usable.
    Lost,
}

impl CatalogFile {
    pub(crate) fn new(directory: &Path, durability: Durability) -> Self {
        Self {
            file: directory.join("images.json"),
            backup: directory.join("images.copy.json"),
            durability,
        }
    }

    /// Reads the catalog without modifying any file.
    pub(crate) fn read(&self) -> Result<ReadOutcome> {
        let error = match read(&self.file) {
            Ok(catalog) => return Ok(ReadOutcome::Intact(catalog)),
            Err(error) => error,
        };
        if !matches!(error.kind(), Kind::Invalid | Kind::NotFound) {
            return Err(error);
        }
        match read(&self.backup) {
            Ok(catalog) => {
                tracing::warn!(%error, "restoring the image catalog from its backup");
                Ok(ReadOutcome::FromBackup(catalog))
            }
            Err(other) if other.kind() == error.kind() && error.kind() == Kind::NotFound => {
                Ok(ReadOutcome::Intact(Catalog::default()))
            }
            Err(other) if !matches!(other.kind(), Kind::Invalid | Kind::NotFound) => Err(other),
            Err(_) => {
                tracing::error!(%error, "the image catalog and its backup are corrupt");
                Ok(ReadOutcome::Lost)
            }
        }
    }

    /// Returns the path and problem of each file that does not match `catalog`.
    pub(crate) fn problems(&self, catalog: &Catalog) -> Vec<(String, String)> {
        let problem = |path: &PathBuf| {
            let problem = match read(path) {
                Ok(found) if found == *catalog => return None,
                Ok(_) => "does not match the daemon's in-memory image catalog".to_owned(),
                Err(error) if error.kind() == Kind::NotFound => "missing".to_owned(),
                Err(error) => error.to_string(),
            };
            Some((path.display().to_string(), problem))
        };
        let both = [&self.file, &self.backup];
        both.into_iter().filter_map(problem).collect()
    }

    /// Whether the backup is readable and equal to `catalog`.
    pub(crate) fn backup_matches(&self, catalog: &Catalog) -> bool {
        read(&self.backup).is_ok_and(|backup| backup == *catalog)
    }

    /// Replaces both files.
    pub(crate) fn write(&self, catalog: &Catalog) -> Result<()> {
        fs::write_json(&self.file, catalog, self.durability)?;
        self.write_backup(catalog);
        Ok(())
    }

    /// Best effort: the backup is needed only to recover from a corrupt primary file.
    pub(crate) fn write_backup(&self, catalog: &Catalog) {
        if let Err(error) = fs::write_json(&self.backup, catalog, Durability::Process) {
            tracing::debug!(%error, "cannot back up the image catalog");
        }
    }

    /// Moves a corrupt primary file aside.
    pub(crate) fn quarantine(&self) -> Result<()> {
        match std::fs::rename(&self.file, self.damaged_path()).map_err(Error::from) {
            Err(error) if error.kind() != Kind::NotFound => {
                Err(error).context(|| format!("move {} aside", self.file.display()))
            }
            _ => Ok(()),
        }
    }

    /// The path of the quarantined file, if there is one.
    pub(crate) fn damaged_file(&self) -> Option<PathBuf> {
        Some(self.damaged_path()).filter(|path| path.exists())
    }

    fn damaged_path(&self) -> PathBuf {
        self.file.with_extension("json.damaged")
    }
}

fn read(path: &Path) -> Result<Catalog> {
    let catalog: Catalog = fs::read_json(path, MAX_BYTES)?;
    catalog.check()?;
    Ok(catalog)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(files: &CatalogFile) -> &'static str {
        match files.read() {
            Ok(ReadOutcome::Intact(_)) => "whole",
            Ok(ReadOutcome::FromBackup(_)) => "copy",
            Ok(ReadOutcome::Lost) => "lost",
            Err(error) if error.kind() == Kind::Unsupported => "newer",
            Err(_) => "error",
        }
    }

    #[test]
    fn falls_back_to_backup() {
        let dir = tempfile::tempdir().unwrap();
        let files = CatalogFile::new(dir.path(), Durability::Process);
        assert_eq!(kind(&files), "whole");
        let catalog = Catalog::default();
        files.write(&catalog).unwrap();
        assert!(files.backup_matches(&catalog));
        let good = std::fs::read_to_string(&files.file).unwrap();
        let json = good.lines().next().unwrap();
        let newer = json.replacen(":1", ":9", 1);
        let flipped = good.replacen(":1", ":9", 1);
        for (file, backup, expected) in [
            (Some(good.as_str()), Some(""), "whole"),
            (Some(json), None, "whole"),
            (Some(""), Some(&*good), "copy"),
            (Some("{"), Some(&*good), "copy"),
            (Some(&*flipped), Some(&*good), "copy"),
            (None, Some(&*good), "copy"),
            (Some(&*flipped), Some(&*flipped), "lost"),
            (Some(&*flipped), None, "lost"),
            (None, Some("{"), "lost"),
            (Some(&*newer), Some(&*newer), "newer"),
            (Some(&*newer), Some(&*good), "newer"),
            (Some(&*newer), None, "newer"),
        ] {
            for (path, text) in [(&files.file, file), (&files.backup, backup)] {
                match text {
                    Some(text) => std::fs::write(path, text).unwrap(),
                    None => fs::remove_file(path).unwrap(),
                }
            }
            assert_eq!(kind(&files), expected, "{file:?} {backup:?}");
        }
        std::fs::write(&files.file, "x").unwrap();
        files.quarantine().unwrap();
        files.quarantine().unwrap();
        assert_eq!(std::fs::read(files.damaged_file().unwrap()).unwrap(), b"x");
    }
}
