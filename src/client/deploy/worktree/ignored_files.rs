//! Gives a new worktree the files that its project reads and Git does not check out, such as `.env`. Without them, the copy
//! would not start, or be another project than the one that the user runs.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use orc_base::{Context, Result};
use orc_compose::load::consulted::Consulted;
use orc_compose::load::files::{LocalFiles, MAX_FILE_BYTES, relative};
use orc_compose::load::{self, LoadOptions};
use orc_compose::record::paths::{binds, is_database};
use orc_compose::worktree::Stored;
use orc_compose::worktree::checkout::Checkout;
use orc_terminal::{escape, out};

use crate::worktree::repository::{in_main, main_root};

/// A copied file can name further ones: `.env` an override file, and that an `env_file`.
const MAX_ROUNDS: usize = 5;

/// Dropping it removes the files again.
#[derive(Default)]
pub struct Copied {
    paths: Vec<PathBuf>,
    /// For each, the outermost path that did not exist.
    created: Vec<PathBuf>,
    root: PathBuf,
}

impl Copied {
    /// Copies nothing once the worktree has a copy, so a file that the user removes stays away.
    pub fn from_main(options: &LoadOptions) -> Result<Self> {
        let mut copied = Self::default();
        let given = options.project_directory.iter().chain(&options.files);
        let place = given.map(|path| options.working_dir.join(path)).next();
        let place = place.unwrap_or_else(|| options.working_dir.clone());
        // A pipe can be read only once.
        let is_regular = |file: &PathBuf| options.working_dir.join(file).is_file();
        let Some(checkout) = Checkout::containing(&LocalFiles, &place)
            .filter(|_| options.files.iter().all(is_regular))
        else {
            return Ok(copied);
        };
        let (Some(own), Some(main)) = (&checkout.linked, main_root(&checkout)) else {
            return Ok(copied);
        };
        if !Stored::read(&LocalFiles, own)?.copies.is_empty() {
            return Ok(copied);
        }
        copied.root.clone_from(&checkout.root);
        for _ in 0..MAX_ROUNDS {
            let (count, consulted) = (copied.paths.len(), Arc::new(Consulted::default()));
            // The real load reports the errors.
            let loaded = load::load(&LoadOptions {
                consulted: Some(consulted.clone()),
                allow_encrypted: true,
                active_profiles: vec!["*".into()],
                ..options.clone()
            });
            let project = loaded.map(|loaded| loaded.project).unwrap_or_default();
            for path in consulted.unread() {
                let source = in_main(&checkout, &main, &path);
                let mounts = project
                    .services
                    .values()
                    .flat_map(|service| binds(&project, service));
                let is_read_only = mounts
                    .filter(|(mounted, _)| *mounted == path)
                    .map(|(_, mount)| mount.read_only)
                    .min();
                let is_needed = if source.is_dir() {
                    is_read_only == Some(true) && copied.is_ignored(&path.join(""))
                } else {
                    is_setting(&source) && copied.is_ignored(&path)
                };
                if is_needed && path.symlink_metadata().is_err() {
                    copied.add(&source, &path)?;
                }
            }
            if copied.paths.len() == count {
                break;
            }
        }
        Ok(copied)
    }

    fn is_ignored(&self, path: &Path) -> bool {
        let mut git = Command::new("git");
        git.current_dir(&self.root).stderr(Stdio::null());
        git.args(["-c", "core.fsmonitor=", "check-ignore", "--quiet"]);
        git.arg(path).status().is_ok_and(|status| status.success())
    }

    fn add(&mut self, source: &Path, path: &Path) -> Result<()> {
        let missing = path.ancestors().take_while(|parent| !parent.exists());
        self.created.extend(missing.last().map(Path::to_owned));
        self.paths.push(path.to_owned());
        std::fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| copy(source, path))
            .context(|| format!("copy {}", source.display()))
    }

    pub fn keep(mut self) {
        self.created.clear();
        for path in &self.paths {
            out::note(&escape::line(&format!(
                "Copied {} from the main checkout, because Git ignores it",
                relative(&self.root, path)
            )));
        }
    }
}

/// Only a snapshot gives a consistent copy of data.
fn is_setting(path: &Path) -> bool {
    let is_small = |file: std::fs::Metadata| file.is_file() && file.len() <= MAX_FILE_BYTES;
    !is_database(path) && path.metadata().is_ok_and(is_small)
}

/// Below `source`, a link to a file becomes that file, and other links and special files are left out.
fn copy(source: &Path, destination: &Path) -> std::io::Result<()> {
    if source.is_file() {
        return std::fs::copy(source, destination).map(drop);
    }
    std::fs::create_dir(destination)?;
    for entry in std::fs::read_dir(source)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() || entry.path().is_file() {
            copy(&entry.path(), &destination.join(entry.file_name()))?;
        }
    }
    std::fs::set_permissions(destination, source.metadata()?.permissions())
}

impl Drop for Copied {
    fn drop(&mut self) {
        for path in &self.created {
            // The error that has ended the command is the one to report.
            let _ = std::fs::remove_file(path).or_else(|_| std::fs::remove_dir_all(path));
        }
    }
}
