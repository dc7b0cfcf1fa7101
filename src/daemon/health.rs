//! Connects the health API and the alerts to the daemon.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_alerts::{Listeners, Notifier, Sources, Webhook};
use orc_base::Result;
use orc_base::clock::SystemClock;
use orc_base::task::Tasks;
use orc_docker_api::health::{Health, ProbeResult, ProbeTarget, Problem};
use orc_engine::Engine;
use orc_host::backup::Backups;
use orc_host::ingress::LocalIngress;
use orc_membership::Member;
use tokio::sync::watch;

struct Daemon {
    engine: Arc<Engine>,
    sources: Sources,
    webhook_failure: Option<watch::Receiver<Option<Problem>>>,
}

pub(super) fn start(
    engine: Arc<Engine>,
    member: Arc<Member>,
    ingress: Arc<dyn LocalIngress>,
    backups: Arc<dyn Backups>,
    git: Arc<orc_source::Service>,
    webhook: Option<Webhook>,
    tasks: &Tasks,
) -> Result<Arc<dyn Health>> {
    let sources = Sources {
        host: engine.clone(),
        listeners: Arc::new(Listeners::new(orc_net::doctor::trace::sockets)),
        clock: Arc::new(SystemClock),
        membership: member.clone(),
        ingress,
        backups,
        git,
        objects: Arc::new(move || member.clone().cluster_objects().boxed()),
    };
    let mut webhook_failure = None;
    if let Some(webhook) = webhook {
        let path = engine.dirs().data().join("alerts.json");
        let notifier = Notifier::open(sources.clone(), webhook, path, Arc::new(SystemClock))?;
        webhook_failure = Some(notifier.failure());
        tasks.spawn("alerts", notifier.run());
    }
    Ok(Arc::new(Daemon {
        engine,
        sources,
        webhook_failure,
    }))
}

#[async_trait]
impl Health for Daemon {
    async fn attention(&self) -> Result<Vec<Problem>> {
        let mut problems = self.sources.problems().await?;
        problems.extend(
            self.webhook_failure
                .as_ref()
                .and_then(|failure| failure.borrow().clone()),
        );
        Ok(problems)
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>> {
        orc_membership::probe_peers(&self.engine, targets).await
    }
}
