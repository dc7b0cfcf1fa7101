//! Runs builds with the engine's step runner and streams their events.
//!
//! A build lives as long as its client: when the event stream is dropped, the build's processes are killed
//! first, and then the rest of it is cancelled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::stream;
use orc_base::{Error, Result};
use orc_builder::request::{Events, Request};
use orc_builder::source::contexts::ContextArchive;
use orc_host::event::Subject;
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_host::stream::{Output, Stream};
use orc_image::images::Images;
use tokio::sync::mpsc;

use crate::builder::steps::{Settings, Steps};
use crate::core::Core;
use crate::image::images::reader;
use crate::network::overlays;

/// Above this many unread events, output and progress are dropped. Step status events are always delivered.
const MAX_QUEUED_EVENTS: usize = 4096;
/// Inserted where output was dropped.
const CLIPPED_NOTICE: &[u8] = b"[output clipped: it came faster than it was read]\n";

/// Starts a build and returns its event stream.
pub(crate) async fn build(core: &Arc<Core>, request: BuildRequest) -> Result<Stream<BuildEvent>> {
    let BuildRequest {
        spec,
        archive,
        session,
    } = request;
    let settings = Settings {
        extra_hosts: spec.extra_hosts.clone(),
        shm_bytes: core.host_limits.defaults.shm_bytes(spec.shm_bytes),
        ulimits: spec.ulimits.clone(),
        resources: spec.resources.clone(),
    };
    settings.validate()?;
    let predefined = ["", "default", "bridge", "none", "host"];
    let network = spec.network.clone();
    let network = network.filter(|name| !predefined.contains(&name.as_str()));
    if let Some(name) = &network {
        overlays::check_local(core, name).await?;
        core.networks.find(name)?;
    }
    let steps = Arc::new(Steps::new(core.clone(), settings, network));
    let request = Request::new(spec)?.with_session(session);
    let archive = archive.map(|tar| Box::new(reader(tar)) as ContextArchive);
    let (events, receiver) = mpsc::unbounded_channel();
    let sender = Arc::new(EventSender {
        events,
        queued: Arc::default(),
        clipped: AtomicBool::new(false),
    });
    let queued = sender.queued.clone();
    let images = core.request_images();
    let build = run(core.clone(), images, request, archive, steps, sender);
    core.builds.spawn(build);
    Ok(Box::pin(stream::unfold(
        (receiver, queued),
        |(mut receiver, queued)| async move {
            let event = receiver.recv().await?;
            queued.fetch_sub(1, Ordering::Relaxed);
            Some((event, (receiver, queued)))
        },
    )))
}

async fn run(
    core: Arc<Core>,
    images: Images,
    request: Request,
    archive: Option<ContextArchive>,
    steps: Arc<Steps>,
    sender: Arc<EventSender>,
) {
    let tags = request.tags().to_vec();
    let shutdown = core.builds.shutdown_token();
    let result = tokio::select! {
        result = core.builder.build(&images, request, archive, steps.clone(), sender.clone()) => result,
        () = sender.events.closed() => {
            steps.cancel().await;
            return;
        }
        () = shutdown.cancelled() => {
            steps.cancel().await;
            return sender.send(Err(Error::unavailable("the build was cancelled because the daemon is shutting down")));
        }
    };
    steps.wait_for_cleanup().await;
    match result {
        Err(error) => sender.send(Err(error)),
        // A check or a cache-only build.
        Ok(None) => {}
        Ok(Some(image)) => {
            for tag in tags {
                let name = tag.familiar();
                core.emit_for(Subject::Image, "tag", image.id.as_str(), &[("name", &name)]);
            }
            let image = image.id.to_string();
            sender.send(Ok(BuildEvent::Built { image }));
        }
    }
}

/// Forwards events to the client, dropping output if the client falls behind.
struct EventSender {
    events: mpsc::UnboundedSender<Result<BuildEvent>>,
    queued: Arc<AtomicUsize>,
    /// Output was dropped, and the notice has not been sent yet.
    clipped: AtomicBool,
}

impl EventSender {
    fn send(&self, event: Result<BuildEvent>) {
        self.queued.fetch_add(1, Ordering::Relaxed);
        // A closed receiver cancels the build, so the error can be ignored.
        let _ = self.events.send(event);
    }

    fn is_full(&self) -> bool {
        self.queued.load(Ordering::Relaxed) >= MAX_QUEUED_EVENTS
    }

    fn output(&self, step: usize, output: Output, bytes: Vec<u8>) {
        if self.is_full() {
            self.clipped.store(true, Ordering::Relaxed);
            return;
        }
        let event = |bytes| {
            Ok(BuildEvent::Output {
                step,
                output,
                bytes,
            })
        };
        if self.clipped.swap(false, Ordering::Relaxed) {
            self.send(event(CLIPPED_NOTICE.to_vec()));
        }
        self.send(event(bytes));
    }
}

impl Events for EventSender {
    fn report(&self, event: BuildEvent) {
        match event {
            BuildEvent::Output {
                step,
                output,
                bytes,
            } => self.output(step, output, bytes),
            BuildEvent::Progress { .. } if self.is_full() => {}
            event => self.send(Ok(event)),
        }
    }
}
