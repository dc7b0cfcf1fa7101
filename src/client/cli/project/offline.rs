//! Loads the names in a project when the user has not asked for the project, as in completion.

use std::path::{Path, PathBuf};

use orc_base::{Kind, Result};
use orc_compose::load::files::{Files, LocalFiles, PathKind};
use orc_compose::load::sops::Encrypted;
use orc_compose::load::{self, LoadOptions};
use orc_compose::model::Project;

use crate::project::ProjectFlags;

/// Regular files only, because a password manager prompts when its pipe at `.env` is opened.
struct PlainFiles;

impl Files for PlainFiles {
    fn read(&self, path: &Path) -> Result<String> {
        if !path.is_file() && path.exists() {
            return Ok(String::new());
        }
        LocalFiles.read(path)
    }

    /// The loader would decrypt a secret or config that it reads.
    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        let content = LocalFiles.read_regular(path);
        content.filter(|content| Encrypted::recognize(path, content).is_none())
    }

    fn stat(&self, path: &Path) -> PathKind {
        LocalFiles.stat(path)
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        LocalFiles.canonical(path)
    }
}

impl ProjectFlags {
    /// Prints, fetches and decrypts nothing. A project that does not load that way has only its name.
    pub(crate) fn load_offline(&self) -> Result<Project> {
        let mut options = LoadOptions {
            remotes: None,
            allow_encrypted: true,
            skip_encrypted_variables: true,
            no_env_resolution: true,
            no_consistency: true,
            ..self.base_load_options(&[])?
        };
        let loaded = load::load_from(&options, &PlainFiles).or_else(|_| {
            // A required variable may be encrypted, or be set only for `up`.
            options.no_interpolate = true;
            load::load_from(&options, &PlainFiles)
        });
        match loaded {
            Ok(loaded) => Ok(loaded.project),
            Err(error) if error.kind() == Kind::NotFound && !self.is_selected_by_name() => {
                Err(error)
            }
            Err(_) => Ok(self.named(load::project_name_from(&options, &PlainFiles)?)),
        }
    }
}
