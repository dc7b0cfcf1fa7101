//! Collects the nodes' confirmations on a manager.
//!
//! Each node has one connection, which is open only while pods stop, and one query at a time, which covers all
//! pods that wait for that node. Nobody waits for a node that is down or stalled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_apiserver::node_rpc::ProgressQuery;
use orc_base::task::Tasks;
use orc_base::{Error, Result};
use orc_kube::kinds::NODE;
use orc_kube::withdrawal::{MAX_DRAIN_TIME, Progress, Withdrawal};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::adapters::address;
use crate::peers::{Peers, is_down};

/// A node that has been silent or behind for this long is stalled, until it catches up.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting pod checks for nodes that have gone down or stalled.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum time between two queries to a node, and between two connections.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Only a pod on the host's network names its ports, each for both IP families.
const MAX_ENDPOINTS: usize = 4096;

#[async_trait]
pub(crate) trait Nodes: Send + Sync {
    /// The nodes that have a daemon and are not down.
    async fn live(&self) -> Result<Vec<String>>;

    async fn connect(&self, node: &str) -> Result<Box<dyn ProgressQuery>>;
}

#[async_trait]
impl Nodes for Peers {
    async fn live(&self) -> Result<Vec<String>> {
        let mut nodes = self.list(&NODE, "").await?;
        nodes.retain(|node| address(node).is_some() && !is_down(node));
        Ok(nodes.iter().map(|node| node.name().to_owned()).collect())
    }

    async fn connect(&self, node: &str) -> Result<Box<dyn ProgressQuery>> {
        self.node_client.withdrawal_progress(node).await
    }
}

/// Dropping it releases the pod.
struct Waiter {
    withdrawal: Arc<Withdrawal>,
    pod: oneshot::Sender<()>,
}

struct Link {
    /// Holds what arrives during one query, which `STALL_TIMEOUT` bounds.
    waiters: mpsc::UnboundedSender<Waiter>,
    behind_since: watch::Receiver<Option<Instant>>,
    _task: Tasks,
}

impl Link {
    fn open(nodes: Arc<dyn Nodes>, node: String) -> Self {
        let (waiters, queue) = mpsc::unbounded_channel();
        let (sender, behind_since) = watch::channel(None);
        let task = Tasks::default();
        task.spawn("confirm withdrawals", serve(nodes, node, queue, sender));
        Self {
            waiters,
            behind_since,
            _task: task,
        }
    }

    fn is_stalled(&self) -> bool {
        let since = *self.behind_since.borrow();
        since.is_some_and(|since| since.elapsed() >= STALL_TIMEOUT)
    }
}

#[derive(Default)]
struct Links {
    by_node: BTreeMap<String, Link>,
    listed: Option<Instant>,
}

pub(crate) struct Collector {
    nodes: Arc<dyn Nodes>,
    links: Mutex<Links>,
}

impl Collector {
    pub(crate) fn new(nodes: Arc<dyn Nodes>) -> Self {
        let links = Mutex::default();
        Self { nodes, links }
    }

    /// Returns when all nodes that can confirm the withdrawal have done so.
    pub(crate) async fn confirm(&self, withdrawal: Withdrawal) -> Result<()> {
        if withdrawal.endpoints.len() > MAX_ENDPOINTS {
            return Err(Error::invalid(format!(
                "cannot withdraw more than {MAX_ENDPOINTS} endpoints at once"
            )));
        }
        let (withdrawal, started) = (Arc::new(withdrawal), Instant::now());
        let mut pending = Vec::new();
        for (node, link) in &self.links().await?.by_node {
            let (withdrawal, (pod, released)) = (withdrawal.clone(), oneshot::channel());
            let _ = link.waiters.send(Waiter { withdrawal, pod });
            pending.push((node.clone(), released));
        }
        while let Some((node, released)) = pending.last_mut() {
            if timeout(RECHECK_INTERVAL, released).await.is_ok() {
                pending.pop();
            } else if started.elapsed() >= MAX_DRAIN_TIME {
                return Err(Error::timeout(format!("node {node} still uses the pod")));
            } else {
                let links = self.links().await?;
                pending.retain(|(node, _)| !links.by_node.get(node).is_none_or(Link::is_stalled));
            }
        }
        Ok(())
    }

    /// The links to the live nodes. All waiting pods share one listing.
    async fn links(&self) -> Result<tokio::sync::MutexGuard<'_, Links>> {
        let mut links = self.links.lock().await;
        if links
            .listed
            .is_none_or(|time| time.elapsed() >= RECHECK_INTERVAL)
        {
            let live = self.nodes.live().await?;
            let mut old = std::mem::take(&mut links.by_node);
            for node in live {
                let link = old.remove(&node).filter(|link| !link.waiters.is_closed());
                let link = link.unwrap_or_else(|| Link::open(self.nodes.clone(), node.clone()));
                links.by_node.insert(node, link);
            }
            links.listed = Some(Instant::now());
        }
        Ok(links)
    }
}

/// Queries one node while pods wait for it.
async fn serve(
    nodes: Arc<dyn Nodes>,
    node: String,
    mut queue: mpsc::UnboundedReceiver<Waiter>,
    behind_since: watch::Sender<Option<Instant>>,
) {
    let mut waiters: Vec<Waiter> = Vec::new();
    let (mut connection, mut has_warned) = (None, false);
    loop {
        while waiters.is_empty() {
            tokio::select! {
                waiter = queue.recv() => match waiter {
                    Some(waiter) => waiters.push(waiter),
                    None => return,
                },
                () = tokio::time::sleep(IDLE_TIMEOUT), if connection.is_some() => connection = None,
            }
        }
        while let Ok(waiter) = queue.try_recv() {
            waiters.push(waiter);
        }
        let (batch, started) = (merge(&waiters), Instant::now());
        let since = behind_since.borrow().unwrap_or(started);
        behind_since.send_replace(Some(since));
        let response = timeout(
            STALL_TIMEOUT,
            query(&*nodes, &node, &mut connection, &batch),
        )
        .await;
        let problem = match response.unwrap_or_else(|_| Err(Error::timeout("no response"))) {
            Ok(progress) if progress.revision < batch.revision => {
                Some(Error::unavailable("its service rules are out of date"))
            }
            Ok(progress) => {
                waiters.retain(|waiter| !progress.confirms(&waiter.withdrawal));
                None
            }
            Err(error) => Some(error),
        };
        let interval = if connection.is_some() {
            QUERY_INTERVAL
        } else {
            CONNECT_INTERVAL
        };
        if problem.is_none() {
            behind_since.send_replace(None);
            has_warned = false;
        }
        sleep_until(started + interval).await;
        if let Some(error) = problem.filter(|_| !has_warned && since.elapsed() >= STALL_TIMEOUT) {
            tracing::warn!(%node, %error, "tasks stop without this node's confirmation");
            has_warned = true;
        }
        waiters.retain(|waiter| !waiter.pod.is_closed());
    }
}

/// Has the lowest revision, so that the node responds as soon as it can release a pod.
fn merge(waiters: &[Waiter]) -> Withdrawal {
    let mut batch = Withdrawal {
        revision: u64::MAX,
        ..Withdrawal::default()
    };
    for Waiter { withdrawal, .. } in waiters {
        batch.revision = batch.revision.min(withdrawal.revision);
        batch.endpoints.extend(&withdrawal.endpoints);
    }
    batch
}

/// A query that fails or is cancelled closes the connection.
async fn query(
    nodes: &dyn Nodes,
    node: &str,
    connection: &mut Option<Box<dyn ProgressQuery>>,
    batch: &Withdrawal,
) -> Result<Progress> {
    let mut open = match connection.take() {
        Some(open) => open,
        None => nodes.connect(node).await?,
    };
    let progress = open.query(batch).await?;
    *connection = Some(open);
    Ok(progress)
}
