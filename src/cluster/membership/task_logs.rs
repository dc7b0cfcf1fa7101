//! Collects task log tails from all nodes into a manager's archive. Every manager keeps its own archive, so
//! losing a manager loses no logs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use orc_base::duty::Duty;
use orc_base::{Clock, Result};
use orc_engine::Engine;
use orc_host::telemetry::Telemetry as _;
use orc_kube::kinds::NODE;
use orc_kube::{Scope, WatchEvent, WatchOptions};
use orc_telemetry::logs::{Archive, watch_tails};
use tokio_util::task::AbortOnDropHandle;

use crate::adapters::address;
use crate::peers::Peers;

/// The archive directory, relative to the cluster directory.
pub(crate) const DIRECTORY: &str = "task-logs";
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct LogCollector {
    pub(crate) archive: Arc<Archive>,
    pub(crate) peers: Peers,
    pub(crate) engine: Arc<Engine>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LogCollector {
    /// Follows each node for as long as it is in the cluster.
    pub(crate) async fn run(self) {
        let mut followers = HashMap::new();
        let options = WatchOptions {
            version: "0".into(),
            ..WatchOptions::default()
        };
        let mut duty = Duty::new("task-logs", RETRY_DELAY);
        loop {
            duty.tick(async {
                let mut watch = self
                    .peers
                    .objects
                    .watch(&Scope::all(&NODE), &options)
                    .await?;
                while let Some(event) = watch.try_next().await? {
                    let node = event.object().name();
                    if matches!(event, WatchEvent::Deleted(_)) {
                        followers.remove(node);
                        self.mark_disconnected(node);
                    } else if !followers.contains_key(node) && address(event.object()).is_some() {
                        let follower = tokio::spawn(self.clone().follow_node(node.to_owned()));
                        followers.insert(node.to_owned(), AbortOnDropHandle::new(follower));
                    }
                }
                Ok(())
            })
            .await;
        }
    }

    async fn follow_node(self, node: String) {
        let follow = || async {
            // A node that is down is reported as such.
            if let Err(error) = self.collect(&node).await {
                tracing::debug!(%error, node, "collect the last log lines");
            }
            self.mark_disconnected(&node);
            Ok(())
        };
        Duty::new("task-log-follower", RETRY_DELAY)
            .repeat(follow)
            .await;
    }

    async fn collect(&self, node: &str) -> Result<()> {
        let mut updates = if node == self.peers.local_node {
            watch_tails(self.engine.clone())
        } else {
            self.peers.client(node).log_tails().await?
        };
        while let Some(update) = updates.try_next().await? {
            warn_on_error(self.archive.update(node, update, self.clock.now()));
        }
        Ok(())
    }

    fn mark_disconnected(&self, node: &str) {
        warn_on_error(self.archive.on_node_lost(node, self.clock.now()));
    }
}

fn warn_on_error(saved: Result<()>) {
    if let Err(error) = saved {
        tracing::warn!(%error, "save the last log lines of a task");
    }
}
