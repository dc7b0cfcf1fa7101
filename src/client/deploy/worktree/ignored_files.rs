//! Gives a new worktree the files that Compose reads unasked and Git does not check out. Without them, the copy would be
//! another project than the one that the user runs.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use orc_base::{Context, Result};
use orc_compose::load::files::{LocalFiles, OVERRIDE_FILES};
use orc_compose::load::{self, LoadOptions};
use orc_compose::worktree::Stored;
use orc_compose::worktree::checkout::Checkout;
use orc_terminal::{escape, out};

use crate::worktree::repository::{in_main, main_root};

/// Dropping it removes the files again.
#[derive(Default)]
pub struct Copied(Vec<PathBuf>);

impl Copied {
    /// Copies nothing once the worktree has a copy, so a file that the user removes stays away.
    pub fn from_main(options: &LoadOptions) -> Result<Self> {
        let mut copied = Self::default();
        let directory = load::outline(options).map(|(project, _)| project.working_dir);
        let directory = directory.unwrap_or_else(|_| options.working_dir.clone());
        let Some(checkout) = Checkout::containing(&LocalFiles, &directory) else {
            return Ok(copied);
        };
        let (Some(own), Some(main)) = (&checkout.linked, main_root(&checkout)) else {
            return Ok(copied);
        };
        if !Stored::read(&LocalFiles, own)?.copies.is_empty() {
            return Ok(copied);
        }
        let source = in_main(&checkout, &main, &directory);
        let has_override = OVERRIDE_FILES
            .iter()
            .any(|name| directory.join(name).exists());
        let overrides = OVERRIDE_FILES.into_iter().filter(|_| !has_override);
        for name in overrides.chain([".env"]) {
            let (from, to) = (source.join(name), directory.join(name));
            let mut git = Command::new("git");
            git.current_dir(&directory).stderr(Stdio::null());
            git.args(["-c", "core.fsmonitor=", "check-ignore", "--quiet", name]);
            if from.is_file()
                && to.symlink_metadata().is_err()
                && git.status().is_ok_and(|status| status.success())
            {
                std::fs::copy(&from, &to).context(|| format!("copy {}", from.display()))?;
                copied.0.push(to);
            }
        }
        Ok(copied)
    }

    pub fn keep(mut self) {
        for path in std::mem::take(&mut self.0) {
            out::note(&escape::line(&format!(
                "Copied {} from the main checkout, because Git ignores it",
                path.file_name().unwrap_or_default().display()
            )));
        }
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        for path in &self.0 {
            // The error that has ended the command is the one to report.
            let _ = std::fs::remove_file(path);
        }
    }
}
