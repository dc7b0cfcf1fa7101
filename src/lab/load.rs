//! Copies images from the host to the nodes of a lab, without a registry.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use orc_base::{Context, Error, Name, Result};
use orc_host::Host;

use crate::node::{Nodes, Power};
use crate::record::{Node, Shelf};
use crate::site::client;
use crate::target::{self, Target};

/// Loads `images` into the named nodes, or into all running nodes, and returns their names. `host` is
/// awaited only after the nodes are validated.
pub async fn load_images(
    shelf: &Shelf,
    names: &[String],
    host: impl Future<Output = Result<Arc<dyn Host>>>,
    images: &[String],
    skipped: impl Fn(&Node, &Power),
) -> Result<Vec<Name>> {
    let target = Target::parse(names)?;
    let labs = shelf.all()?;
    let record = target::lab(&labs, target.lab.as_deref())?;
    let places = shelf.places(&record.name);
    let nodes = Nodes::open(record, &places)?;
    let mut on = Vec::new();
    for node in &record.nodes {
        let asked = target.nodes.iter().any(|name| name == node.name.as_str());
        if !asked && !target.nodes.is_empty() {
            continue;
        }
        match nodes.look(node).await? {
            Power::On(_) => on.push(node),
            _ if asked => {
                return Err(Error::conflict(format!(
                    "node `{}` is not running",
                    node.name
                )));
            }
            other => skipped(node, &other),
        }
    }
    target
        .nodes
        .iter()
        .try_for_each(|name| record.node(name).map(drop))?;
    let host = host.await?;
    let loads = on.iter().map(|node| async {
        let there = client(&nodes, &places, node).await?;
        load(&*host, &*there, images, node).await
    });
    try_join_all(loads).await?;
    Ok(on.iter().map(|node| node.name.clone()).collect())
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
