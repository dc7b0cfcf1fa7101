//! Serves this host's images to other nodes.
//!
//! A worker gets an image that is not from a registry only if a manager confirms that it needs it. The leader sends
//! the second copy itself, so that is no request of the worker.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use orc_apiserver::node_rpc::{Images, NodeClient};
use orc_base::{Context as _, Error, Kind, Result};
use orc_engine::Engine;
use orc_host::{Host, image_owner};
use orc_kube::streams::LogStream;
use orc_kubelet::Agent;
use orc_volumes::image_need::is_needed;

use crate::manager::Manager;
use crate::peers::with_timeout;
use crate::record::Identity;

pub(crate) struct LocalImages {
    pub(crate) engine: Arc<Engine>,
    pub(crate) agent: Arc<Agent>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) node_client: NodeClient,
    pub(crate) manager: Option<Manager>,
}

#[async_trait]
impl Images for LocalImages {
    async fn image(&self, name: &str, present: &[String]) -> Result<LogStream> {
        self.engine.save_for_peer(name, present).await
    }

    async fn authorize(&self, name: &str, worker: &str) -> Result<()> {
        let host: &dyn Host = &*self.engine;
        let image = host.inspect_image(name).await?;
        if !image.digests.is_empty() {
            return Ok(());
        }
        let (names, managers) = (image_owner::names(&image), self.identity.managers());
        // Only one manager knows of a prefetch, and any may lag behind.
        let mut answers = FuturesUnordered::new();
        for manager in &managers {
            let request = self
                .node_client
                .check_image_need(&manager.node, &names, worker);
            answers.push(with_timeout(request));
        }
        let mut errors = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        without_confirmation(errors).context(|| format!("send image {name} to node {worker}"))
    }

    async fn check_need(&self, names: &[String], node: &str) -> Result<()> {
        let Some(manager) = &self.manager else {
            return Err(Error::unavailable("the node is not a manager"));
        };
        if is_needed(&*manager.objects, node, names, manager.prefetches.of(node)).await? {
            return Ok(());
        }
        Err(Error::denied("no pod of that node uses the image"))
    }

    async fn referral(&self, name: &str, caller: &str) -> Result<Option<String>> {
        self.agent.image_referral(name, caller).await
    }
}

/// The outcome if all managers answered with `errors`. Until one that can decide is upgraded, the rule of 0.4.0 holds.
fn without_confirmation(mut errors: Vec<Error>) -> Result<()> {
    errors.sort_by_key(|error| {
        (
            error.kind() == Kind::Denied,
            error.kind() == Kind::Unsupported,
        )
    });
    match errors.pop() {
        Some(error) if error.kind() == Kind::Unsupported => Ok(()),
        Some(error) => Err(error),
        None => Err(Error::unavailable("no manager is known")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_managers_of_the_previous_release_waive_the_check() {
        let (old, down) = (|| Error::unsupported("old"), || Error::unavailable("down"));
        assert!(without_confirmation(vec![old(), down()]).is_ok());
        assert!(without_confirmation(vec![Error::denied("no"), old()]).is_err());
        assert!(without_confirmation(vec![down()]).is_err());
        assert!(without_confirmation(Vec::new()).is_err());
    }
}
