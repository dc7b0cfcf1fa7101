//! Connects the health API and the alerts to the daemon.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_alerts::{Listeners, Projects, Receivers, Sources, Webhook};
use orc_base::Result;
use orc_base::clock::SystemClock;
use orc_base::task::Tasks;
use orc_docker_api::health::{Delivery, Health, ProbeResult, ProbeTarget, Problem};
use orc_engine::Engine;
use orc_host::backup::Backups;
use orc_host::ingress::LocalIngress;
use orc_membership::Member;
use orc_records::{Document, ProjectRecords};

use crate::daemon::self_check;

struct Daemon {
    engine: Arc<Engine>,
    sources: Sources,
    receivers: Receivers,
}

pub(super) fn start(
    engine: Arc<Engine>,
    member: Arc<Member>,
    ingress: Arc<dyn LocalIngress>,
    (backups, git): (Arc<dyn Backups>, Arc<orc_source::Service>),
    daemon: &Arc<orc_records::Daemon>,
    webhooks: Vec<Webhook>,
    tasks: &Tasks,
) -> Result<Arc<dyn Health>> {
    let sources = Sources {
        host: engine.clone(),
        host_name: (rustix::system::uname().nodename().to_string_lossy()).into_owned(),
        node_check: self_check::node_check(engine.dirs()),
        listeners: Arc::new(Listeners::new(orc_net::doctor::trace::sockets)),
        clock: Arc::new(SystemClock),
        membership: member.clone(),
        ingress,
        backups,
        git,
        objects: Arc::new(move || member.clone().cluster_objects().boxed()),
    };
    let projects = Projects::new(
        daemon.data_root.join(Document::Record.directory()),
        ProjectRecords::new(daemon),
    );
    let receivers = Receivers::start(&sources, projects, webhooks, engine.dirs().data(), tasks)?;
    Ok(Arc::new(Daemon {
        engine,
        sources,
        receivers,
    }))
}

#[async_trait]
impl Health for Daemon {
    async fn attention(&self) -> Result<Vec<Problem>> {
        let mut problems = self.sources.problems().await;
        problems.extend(self.receivers.problems());
        Ok(problems)
    }

    async fn test_alerts(&self, receiver: &str) -> Result<Vec<Delivery>> {
        self.receivers.test(&self.sources, receiver).await
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>> {
        orc_membership::probe_peers(&self.engine, targets).await
    }
}
