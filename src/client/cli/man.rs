//! `man`: writes the man pages, which are generated from the command tree.

use std::path::PathBuf;

use clap::{Args, Command};
use orc_base::Context;
use orc_commands::exit::{OK, Outcome};

#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Output directory; created if missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(self, command: Command) -> Outcome {
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(command, &self.directory))
            .context(|| format!("write man pages to {}", self.directory.display()))?;
        Ok(OK)
    }
}
