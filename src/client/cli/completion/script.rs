//! `completion`: prints the script that makes a shell ask orc for candidates.

use clap::{Args, ValueEnum};
use clap_complete::env::{EnvCompleter as _, Fish, Zsh};
use orc_base::Context;
use orc_commands::exit::{OK, Outcome};
use orc_terminal::out;

use crate::completion::{SHELL_VARIABLE, bash};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    source <(orc completion bash)\n  \
    orc completion zsh > \"${fpath[1]}/_orc\"\n  \
    orc completion fish > ~/.config/fish/completions/orc.fish\n\n\
    Besides commands and flags, the shell completes services, profiles, projects, containers, images,\n\
    volumes, networks, nodes and contexts. It never starts a daemon, waits at most a second for one,\n\
    and asks none over SSH, with a kubeconfig or with --env-name.")]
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
    /// The script finds the program in `PATH`, because a package installs it on another machine.
    pub(crate) fn run(self, as_docker: bool) -> Outcome {
        let name = if as_docker { "docker" } else { "orc" };
        let mut script = Vec::new();
        match self.shell {
            Shell::Bash => script.extend(bash::script(name).bytes()),
            Shell::Zsh => {
                Zsh.write_registration(SHELL_VARIABLE, name, name, name, &mut script)
                    .context(|| "write the script")?;
                // From `fpath`, the script runs at the first Tab, and has to answer that too.
                let call =
                    format!("if [[ $funcstack[1] == _{name} ]]; then $_comps[{name}] \"$@\"; fi\n");
                script.extend(call.bytes());
            }
            Shell::Fish => {
                Fish.write_registration(SHELL_VARIABLE, name, name, name, &mut script)
                    .context(|| "write the script")?;
            }
        }
        out::bytes(&script);
        Ok(OK)
    }
}
