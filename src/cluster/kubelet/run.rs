//! The [`Agent`] type, which spawns and owns the agent's background tasks.

use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::{Duty, supervise};
use orc_base::task::Tasks;
use orc_base::{Error, Result, Time};
use orc_host::Host;
use orc_reconcile::events::EventQueue;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::config::{AgentDeps, Manifests};
use crate::pod_workers::PodWorkers;
use crate::shared::{RecordedEvent, Shared};
use crate::snapshot::PodSnapshot;
use crate::{api_watch, engine_state, engine_watch, eviction, node, statics};

/// How long Events are batched. No decision depends on them, and batched writes are cheaper.
const EVENT_BATCH_DELAY: Duration = Duration::from_millis(500);
/// The delay before retrying an unreachable engine.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The node agent.
pub struct Agent {
    shared: Arc<Shared>,
    event_receiver: Mutex<Option<mpsc::Receiver<RecordedEvent>>>,
}

impl Agent {
    /// Creates an agent. It does nothing until [`Agent::run`] is called.
    pub fn new(deps: AgentDeps) -> Arc<Self> {
        let (shared, event_receiver) = Shared::new(deps);
        Arc::new(Self {
            shared: Arc::new(shared),
            event_receiver: Mutex::new(Some(event_receiver)),
        })
    }

    /// Runs until the future is dropped, even while the API or the engine is unreachable. `Conflict` if the
    /// agent is already running.
    ///
    /// `manifests` must be resent periodically: a changed static pod starts only once the old one is gone.
    pub async fn run(&self, manifests: mpsc::Receiver<Manifests>) -> Result<()> {
        let event_receiver = self.event_receiver.lock().take();
        let event_receiver =
            event_receiver.ok_or_else(|| Error::conflict("the node agent is already running"))?;
        let shared = &self.shared;
        let host = shared.deps.host.clone();
        let tasks = Tasks::default();
        let changed = Arc::new(Notify::new());
        tasks.supervise("node-lease", {
            let shared = shared.clone();
            move || node::lease::renew(shared.clone())
        });
        tasks.spawn("released volumes", crate::claims::reclaim(shared.clone()));
        tasks.spawn("kept layers", crate::execute::layers::collect(host.clone()));
        tasks.spawn("events", write_events(shared.clone(), event_receiver));
        // Observe the existing containers before making any decision.
        let (events, existing) = Duty::new("agent-start", RETRY_DELAY)
            .retry(|| self.observe())
            .await;
        tasks.spawn(
            "node",
            node::report::report(shared.clone(), changed.clone()),
        );
        tasks.supervise("node-reclaim", {
            let (shared, changed) = (shared.clone(), changed.clone());
            move || node::reclaim::run(shared.clone(), changed.clone())
        });
        if let Some(services) = shared.deps.services.clone() {
            let changed = changed.clone();
            tasks.spawn("devices", async move {
                supervise::<(), _>("device-watch", || async {
                    loop {
                        services.devices_changed().await;
                        changed.notify_one();
                    }
                })
                .await;
            });
        }
        tasks.spawn("CSI drivers", node::csi::run(shared.clone()));
        let pods = Arc::new(PodWorkers::new(shared.clone()));
        tasks.spawn(
            "disk limits",
            eviction::enforce(shared.clone(), pods.disk_limited.clone()),
        );
        for (uid, observed) in existing {
            pods.send(&uid, |inbox| inbox.observed = Some(observed));
        }
        tasks.spawn(
            "machine",
            engine_watch::watch(host, events, pods.clone(), changed),
        );
        tasks.spawn(
            "static pods",
            statics::apply::watch_manifests(shared.clone(), pods.clone(), manifests),
        );
        tasks.spawn("mirror pods", statics::mirror::sync(shared.clone()));
        api_watch::watch(shared.clone(), pods).await;
        Ok(())
    }

    /// Records that an image was built or pulled only for a deployment, so that it can be collected later.
    pub async fn adopt_image(&self, name: &str) -> Result<()> {
        let image = self.host().inspect_image(name).await?;
        self.shared.images.ledger.add(&image, true, self.now());
        Ok(())
    }

    /// Another node that `caller` should ask for an image, if this one has sent it often enough.
    pub async fn image_referral(&self, name: &str, caller: &str) -> Result<Option<String>> {
        self.shared.images.referral(name, caller).await
    }

    /// Fetches an image that a pod is about to need.
    pub async fn prefetch_image(&self, name: &str) -> Result<()> {
        self.shared.images.prefetch(name).await
    }

    /// Call this after a deployment. Until then, adopted images are kept even if nothing refers to them.
    pub async fn confirm_deployed_images(&self) -> Result<()> {
        crate::images::gc::confirm_deployed(&self.shared).await
    }

    /// The pods that are bound to this node.
    pub fn pods(&self) -> Vec<PodSnapshot> {
        self.shared.pods().values().cloned().collect()
    }

    pub(crate) fn host(&self) -> &Arc<dyn Host> {
        &self.shared.deps.host
    }

    pub(crate) fn now(&self) -> Time {
        self.shared.now()
    }

    async fn observe(&self) -> Result<InitialState> {
        let host = &*self.shared.deps.host;
        node::report::observe(&self.shared).await?;
        // Subscribe first: a change during the listing is then seen twice instead of being missed.
        let events = engine_watch::subscribe(host).await?;
        Ok((events, engine_state::observe(host).await?))
    }
}

/// The engine's event stream, and its existing pods by UID.
type InitialState = (
    orc_host::stream::Stream<orc_host::event::Event>,
    std::collections::BTreeMap<String, crate::mailbox::ObservedPod>,
);

/// Writes Events to the API in batches.
async fn write_events(shared: Arc<Shared>, mut event_receiver: mpsc::Receiver<RecordedEvent>) {
    let mut duty = Duty::new("node-events", RETRY_DELAY);
    loop {
        let write = async {
            let mut queue = EventQueue::default();
            while let Some((origin, event, at)) = event_receiver.recv().await {
                queue.push_from("kubelet", origin, event, at);
                tokio::time::sleep(EVENT_BATCH_DELAY).await;
                while let Ok((origin, event, at)) = event_receiver.try_recv() {
                    queue.push_from("kubelet", origin, event, at);
                }
                while queue.flush(&*shared.deps.objects).await {}
            }
            Ok(())
        };
        if duty.attempt(write).await.is_some() {
            return;
        }
    }
}
