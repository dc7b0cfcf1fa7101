//! `load`: images of this machine for the machines of a lab, without a registry.

use clap::Args;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use orc_base::{Context, Error, Result};
use orc_host::Host;

use crate::cli::failure::{OK, Outcome};
use crate::cli::lab::machine::{Machines, Power};
use crate::cli::lab::record::{Node, Shelf};
use crate::cli::lab::site::client;
use crate::cli::lab::target::{self, Target};
use crate::cli::session::Session;
use crate::ui::out;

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
    /// Prints the names of the machines that have the images now.
    pub(crate) async fn run(self, session: &Session, shelf: &Shelf) -> Outcome {
        let target = Target::parse(&self.node)?;
        let labs = shelf.all()?;
        let record = target::lab(&labs, target.lab.as_deref())?;
        let places = shelf.places(&record.name);
        let machines = Machines::open(record, &places)?;
        let mut on = Vec::new();
        for node in &record.nodes {
            let asked = target.nodes.iter().any(|name| name == node.name.as_str());
            if !asked && !target.nodes.is_empty() {
                continue;
            }
            match machines.look(node).await? {
                Power::On(_) => on.push(node),
                _ if asked => {
                    return Err(
                        Error::conflict(format!("node `{}` is not running", node.name)).into(),
                    );
                }
                other => out::note(&format!("Skipping {}: node is {}", node.name, other.name())),
            }
        }
        target
            .nodes
            .iter()
            .try_for_each(|name| record.node(name).map(drop))?;
        let host = session.host().await?;
        let loads = on.iter().map(|node| async {
            let there = client(&machines, &places, node).await?;
            load(&*host, &*there, &self.images, node).await
        });
        try_join_all(loads).await?;
        on.iter().for_each(|node| out::line(node.name.as_str()));
        Ok(OK)
    }
}

async fn load(from: &dyn Host, to: &dyn Host, images: &[String], node: &Node) -> Result<()> {
    let archive = from.save_images(images).await?;
    let what = || format!("load images into node `{}`", node.name);
    let mut steps = to.load_images(archive).await.context(what)?;
    while let Some(step) = steps.next().await {
        step.context(what)?;
    }
    Ok(())
}
