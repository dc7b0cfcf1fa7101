//! `swarm unlock` and `swarm unlock-key`.

use std::io::IsTerminal;

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_commands::input;
use orc_host::swarm::{LocalState, Membership, Rotate};
use orc_notation::flags::env;
use orc_terminal::{out, terminal};

use crate::session::Session;

/// Unlock this manager after a restart
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc swarm unlock         ask for the key\n  \
    orc swarm unlock <key    read it from standard input")]
pub(crate) struct Unlock {}

impl Unlock {
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        match membership.state().await? {
            LocalState::Error { node, .. } if node.is_locked => {}
            LocalState::Inactive => {
                return Err(Error::unavailable("This node is not part of a swarm").into());
            }
            _ => return Err(Error::conflict("swarm is not locked").into()),
        }
        let key = if std::io::stdin().is_terminal() {
            terminal::read_password("Enter unlock key: ")?
        } else {
            String::from_utf8_lossy(&input::read("-", env::MAX_FILE_BYTES)?).into_owned()
        };
        membership.unlock(key.trim()).await?;
        Ok(OK)
    }
}

/// Show or rotate the key that unlocks managers
#[derive(Debug, Args)]
pub(crate) struct UnlockKey {
    /// Print only the key
    #[arg(short, long)]
    quiet: bool,
    /// Generate a new key; keep the old one until every manager has been online
    #[arg(long)]
    rotate: bool,
}

impl UnlockKey {
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if self.rotate {
            membership.rotate(Rotate::UnlockKey).await?;
            if !self.quiet {
                out::line("Successfully rotated manager unlock key.\n");
            }
        }
        if self.quiet {
            out::line(&require_unlock_key(&*membership).await?);
        } else {
            print_instructions(&*membership).await?;
        }
        Ok(OK)
    }
}

async fn require_unlock_key(membership: &dyn Membership) -> Result<String> {
    let key = membership.unlock_key().await?;
    key.ok_or_else(|| {
        Error::not_found("no unlock key is set: run `orc swarm update --autolock` to create one")
    })
}

pub(super) async fn print_instructions(membership: &dyn Membership) -> Result<()> {
    out::line(&format!(
        "To unlock a swarm manager after it restarts, run the `orc swarm unlock`\n\
         command and provide the following key:\n\n    {}\n\n\
         Remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager.",
        require_unlock_key(membership).await?
    ));
    Ok(())
}
