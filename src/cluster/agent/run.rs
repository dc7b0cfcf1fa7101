//! An agent as a whole: who follows what.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use orc_base::task::Tasks;
use orc_base::{Error, Result, Time};
use orc_host::Host;
use tokio::sync::{Notify, mpsc};

use crate::agent::parts::{Manifests, Parts};
use crate::agent::pods::Pods;
use crate::agent::shared::Shared;
use crate::agent::{cluster, eviction, machine, node, statics};
use crate::events::EventQueue;
use crate::operation::EventSpec;

/// How long events wait for others: nobody decides by them, and many in one write are cheap.
const GATHERS: Duration = Duration::from_millis(500);
/// How long to wait before the machine is asked again that did not answer.
const AGAIN: Duration = Duration::from_secs(1);

/// The agent of a node.
pub struct Agent {
    shared: Arc<Shared>,
    notes: Mutex<Option<mpsc::Receiver<(EventSpec, Time)>>>,
}

impl Agent {
    /// An agent that does nothing yet.
    pub fn new(parts: Parts) -> Arc<Self> {
        let (shared, notes) = Shared::new(parts);
        Arc::new(Self {
            shared: Arc::new(shared),
            notes: Mutex::new(Some(notes)),
        })
    }

    /// Works until it is dropped, whatever cannot be reached. `Conflict` when it does already.
    /// `manifests` must repeat itself: a changed static pod starts once the old one has gone.
    pub async fn run(&self, manifests: mpsc::Receiver<Manifests>) -> Result<()> {
        let notes = self
            .notes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let notes = notes.ok_or_else(|| Error::conflict("the node agent is already running"))?;
        let shared = &self.shared;
        let host = shared.parts.host.clone();
        let tasks = Tasks::default();
        let changed = Arc::new(Notify::new());
        tasks.spawn("lease", node::lease::renew(shared.clone()));
        tasks.spawn(
            "released volumes",
            crate::agent::claims::reclaim(shared.clone()),
        );
        tasks.spawn("events", tell(shared.clone(), notes));
        // What runs is known before anything is decided.
        let (events, found) = loop {
            match self.observe().await {
                Ok(found) => break found,
                Err(error) => tracing::warn!(%error, "cannot reach the container engine"),
            }
            tokio::time::sleep(AGAIN).await;
        };
        tasks.spawn(
            "node",
            node::report::report(shared.clone(), changed.clone()),
        );
        tasks.spawn(
            "reclaim",
            node::reclaim::run(shared.clone(), changed.clone()),
        );
        let pods = Arc::new(Pods::new(shared.clone()));
        tasks.spawn(
            "disk limits",
            eviction::enforce(shared.clone(), pods.limited.clone()),
        );
        for (uid, observed) in found {
            pods.tell(&uid, |mail| mail.observed = Some(observed));
        }
        tasks.spawn(
            "machine",
            machine::follow(host, events, pods.clone(), changed),
        );
        tasks.spawn(
            "static pods",
            statics::apply::follow(shared.clone(), pods.clone(), manifests),
        );
        tasks.spawn("mirror pods", statics::mirror::sync(shared.clone()));
        cluster::follow(shared.clone(), pods).await;
        Ok(())
    }

    /// Records that an image was built or pulled only for a deployment, so that it can be collected later.
    pub async fn adopt_image(&self, name: &str) -> Result<()> {
        let image = self.host().inspect_image(name).await?;
        self.shared.images.ledger.add(&image, true, self.now());
        Ok(())
    }

    /// Call it after a deployment: until then, adopted images are kept although nothing refers to them.
    pub async fn confirm_deployed_images(&self) -> Result<()> {
        crate::agent::images::collect::confirm_deployed(&self.shared).await
    }

    /// The machine.
    pub(crate) fn host(&self) -> &Arc<dyn Host> {
        &self.shared.parts.host
    }

    /// The time.
    pub(crate) fn now(&self) -> Time {
        self.shared.now()
    }

    async fn observe(&self) -> Result<Beginning> {
        let host = &*self.shared.parts.host;
        node::report::observe(&self.shared).await?;
        // Events first: what happens while one looks is told twice, not never.
        let events = machine::events(host).await?;
        Ok((events, machine::observe(host).await?))
    }
}

/// What follows, and what is there.
type Beginning = (
    orc_host::stream::Stream<orc_host::event::Event>,
    std::collections::BTreeMap<String, crate::agent::mailbox::Observed>,
);

/// Tells events, many at once.
async fn tell(shared: Arc<Shared>, mut notes: mpsc::Receiver<(EventSpec, Time)>) {
    let mut waiting = EventQueue::default();
    while let Some((note, at)) = notes.recv().await {
        waiting.push("kubelet", note, at);
        tokio::time::sleep(GATHERS).await;
        while let Ok((note, at)) = notes.try_recv() {
            waiting.push("kubelet", note, at);
        }
        while waiting.flush(&*shared.parts.objects).await {}
    }
}
