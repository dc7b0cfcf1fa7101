//! Tests of the collector against real responders, in virtual time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::{pending, ready, try_join_all};
use orc_apiserver::node_rpc::{ProgressQuery, Withdrawals as _};
use orc_base::{Error, Kind, Result};
use orc_kube::withdrawal::{Progress, Withdrawal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::withdrawal::collector::{Collector, Nodes, RECHECK_INTERVAL, STALL_TIMEOUT};
use crate::withdrawal::responder::{ProxyEndpoints, Responder};
use crate::withdrawal_client::{HEDGE_DELAY, first_success};

const DELAY: Duration = Duration::from_secs(3);

/// A node's name selects its fault.
#[derive(Default)]
struct Cluster {
    live: watch::Sender<Vec<String>>,
    applied: watch::Sender<u64>,
    proxied: watch::Sender<Vec<SocketAddr>>,
    queries: Arc<AtomicUsize>,
}

struct Connection(Responder, Arc<AtomicUsize>);

#[async_trait]
impl ProgressQuery for Connection {
    async fn query(&mut self, withdrawal: &Withdrawal) -> Result<Progress> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.progress(withdrawal).await
    }
}

#[async_trait]
impl Nodes for Cluster {
    async fn live(&self) -> Result<Vec<String>> {
        Ok(self.live.borrow().clone())
    }

    async fn connect(&self, node: &str) -> Result<Box<dyn ProgressQuery>> {
        match node {
            "refusing" => return Err(Error::unavailable("connection refused")),
            "silent" => pending::<()>().await,
            _ => {}
        }
        let (proxy, proxied) = (ProxyEndpoints::default(), self.proxied.subscribe());
        proxy.set(move || ready(proxied.borrow().clone()).boxed());
        let responder = Responder {
            applied: self.applied.subscribe(),
            proxy,
            collector: None,
        };
        Ok(Box::new(Connection(responder, self.queries.clone())))
    }
}

fn start(node: &str) -> (Arc<Cluster>, Collector) {
    let cluster = Arc::new(Cluster::default());
    cluster.live.send_replace(vec![node.to_owned()]);
    (cluster.clone(), Collector::new(cluster))
}

fn withdrawal(revision: u64) -> Withdrawal {
    let endpoints = [SocketAddr::from(([10, 0, 0, 2], 0))].into();
    Withdrawal {
        revision,
        endpoints,
    }
}

async fn wait(collector: &Collector, revision: u64) -> Duration {
    let started = Instant::now();
    collector.confirm(withdrawal(revision)).await.unwrap();
    started.elapsed()
}

async fn assert_released_by<T>(collector: &Collector, revision: u64, event: impl FnOnce() -> T) {
    let (waited, _) = tokio::join!(wait(collector, revision), sleep(DELAY).map(|()| event()));
    assert_eq!(waited.as_secs(), DELAY.as_secs());
}

#[tokio::test(start_paused = true)]
async fn waits_for_the_rules_and_the_proxy_of_live_nodes() {
    let (cluster, collector) = start("n1");
    assert_released_by(&collector, 7, || cluster.applied.send_replace(7)).await;
    let route_to = |host: u8| {
        cluster
            .proxied
            .send_replace(vec![SocketAddr::from(([10, 0, 0, host], 80))])
    };
    route_to(2);
    assert_released_by(&collector, 7, || route_to(3)).await;
    assert_released_by(&collector, 8, || cluster.live.send_replace(Vec::new())).await;
}

#[tokio::test(start_paused = true)]
async fn a_faulty_node_delays_only_the_first_stop() {
    for node in ["silent", "refusing", "behind"] {
        let (_cluster, collector) = start(node);
        assert_eq!(
            wait(&collector, 1).await.as_secs(),
            STALL_TIMEOUT.as_secs(),
            "{node}"
        );
        sleep(Duration::from_secs(100)).await;
        assert!(wait(&collector, 2).await < RECHECK_INTERVAL * 2, "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn waits_again_for_a_node_that_has_caught_up() {
    let (cluster, collector) = start("n1");
    wait(&collector, 1).await;
    cluster.applied.send_replace(2);
    wait(&collector, 2).await;
    assert_released_by(&collector, 3, || cluster.applied.send_replace(3)).await;
}

#[tokio::test(start_paused = true)]
async fn pods_share_their_queries() {
    let (cluster, collector) = start("n1");
    cluster
        .live
        .send_replace((0..100).map(|index| format!("n{index}")).collect());
    cluster.applied.send_replace(2000);
    let pods = (0..2000).map(|revision| collector.confirm(withdrawal(revision)));
    tokio::task::unconstrained(try_join_all(pods))
        .await
        .unwrap();
    assert!((100..=300).contains(&cluster.queries.load(Ordering::Relaxed)));
}

#[tokio::test(start_paused = true)]
async fn any_manager_will_do() {
    let fails = |kind: Kind| ready(Err::<String, _>(Error::new(kind, "failed"))).boxed();
    let responds = ready(Ok("m3".to_owned())).boxed();
    let started = Instant::now();
    let managers = vec![fails(Kind::Timeout), pending().boxed(), responds];
    assert_eq!(first_success(managers).await.unwrap(), "m3");
    assert_eq!(started.elapsed().as_secs(), HEDGE_DELAY.as_secs());
    let managers = vec![fails(Kind::Timeout), fails(Kind::Unavailable)];
    assert_eq!(
        first_success(managers).await.unwrap_err().kind(),
        Kind::Unavailable
    );
}
