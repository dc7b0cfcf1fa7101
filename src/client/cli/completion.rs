//! `completion` and `man`: shell completions and man pages, generated from the command tree.

use std::path::PathBuf;

use clap::{Args, Command, ValueEnum};
use orc_base::Context;
use orc_commands::exit::{OK, Outcome};
use orc_terminal::out;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    source <(orc completion bash)\n  \
    orc completion zsh > \"${fpath[1]}/_orc\"\n  \
    orc completion fish > ~/.config/fish/completions/orc.fish")]
pub(crate) struct Completion {
    /// Shell to generate the script for
    shell: Shell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Completion {
    pub(crate) fn run(self, command: Command) -> Outcome {
        let shell = match self.shell {
            Shell::Bash => clap_complete::Shell::Bash,
            Shell::Zsh => clap_complete::Shell::Zsh,
            Shell::Fish => clap_complete::Shell::Fish,
        };
        // `orc help …` would repeat the whole command tree in the script.
        let mut command = command.disable_help_subcommand(true);
        // The generator panics on a write error, such as a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, "orc", &mut script);
        out::bytes(&script);
        Ok(OK)
    }
}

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
