//! `orc lab load`: copies images from the host to lab nodes without a registry.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_lab::load::load_images;
use orc_lab::node::PowerState;
use orc_lab::record::{LabStore, Node};
use orc_terminal::out;

use orc_cli::session::Session;

/// Load images from the host into lab nodes
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  orc build -t web . && orc lab load web")]
pub(crate) struct Load {
    /// Limit to these nodes: n1, or n1,n2, or LAB/n1
    #[arg(short, long, value_name = "[LAB/]NODE")]
    node: Vec<String>,
    /// Images to load
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

impl Load {
    /// Prints the names of the nodes that received the images.
    pub(crate) async fn run(self, session: &Session, store: &LabStore) -> Outcome {
        let skipped = |node: &Node, power: &PowerState| {
            out::note(&format!("Skipping {}: node is {}", node.name, power.name()));
        };
        for node in load_images(store, &self.node, session.host(), &self.images, skipped).await? {
            out::line(node.as_str());
        }
        Ok(OK)
    }
}
