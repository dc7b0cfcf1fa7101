//! `orc lab kubeconfig`: prints the kubeconfig of a lab's cluster.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_lab::kubeconfig;
use orc_lab::record::LabStore;
use orc_terminal::out;

/// Print the kubeconfig of the lab's cluster
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    orc lab kubeconfig > lab.yaml\n  \
    kubectl --kubeconfig lab.yaml get nodes")]
pub(crate) struct Kubeconfig {
    /// Lab name; optional if there is only one
    #[arg(value_name = "LAB")]
    lab: Option<String>,
}

impl Kubeconfig {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        let name = self.lab.as_deref().map(|name| name.trim_end_matches('/'));
        out::line(kubeconfig::fetch(store, name).await?.trim_end());
        Ok(OK)
    }
}
