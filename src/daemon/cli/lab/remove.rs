//! `orc lab rm`: removes labs and all their data.

use clap::Args;
use orc_base::Result;
use orc_commands::exit::{OK, Outcome};
use orc_lab::handle::Lab;
use orc_lab::record::{LabRecord, LabStore};
use orc_lab::target;
use orc_terminal::out;

/// Remove labs and all their data
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Remove all labs
    #[arg(short, long, conflicts_with = "labs")]
    all: bool,
    /// Lab names; optional if there is only one lab
    #[arg(value_name = "LAB")]
    labs: Vec<String>,
}

impl Remove {
    /// Prints the names of the removed labs.
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        store.remove_orphaned_dirs()?;
        let labs = store.list()?;
        let found: Result<Vec<&LabRecord>> = match (self.all, self.labs.as_slice()) {
            (true, _) => Ok(labs.iter().collect()),
            (false, []) => target::find_lab(&labs, None).map(|lab| vec![lab]),
            (false, names) => {
                let names = names.iter().map(|name| name.trim_end_matches('/'));
                names
                    .map(|name| target::find_lab(&labs, Some(name)))
                    .collect()
            }
        };
        for lab in found? {
            Lab::open(store, &lab.name)?.remove().await?;
            out::line(lab.name.as_str());
        }
        Ok(OK)
    }
}
