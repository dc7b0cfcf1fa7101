//! State shared by all steps of one build.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Result};
use orc_host::image::build::{BuildEvent, StepState};
use orc_image::store::layers::Layers;
use orc_image::store::{Ingest, Store};
use orc_image::transfer::flight::Flights;
use orc_linux::root::Root;
use orc_notation::digest::Digest;
use orc_registry::client::http::HttpClient;
use orc_registry::oci::platform::Platform;

use crate::cache::blobs::{Blobs, PackSettings};
use crate::cache::remote::RemoteCache;
use crate::copy::fingerprint::Fingerprints;
use crate::executor::cancel::CancelToken;
use crate::request::{Events, Request};
use crate::rootfs::layer_chain::LayerChain;
use crate::rootfs::overlay;
use crate::rootfs::work_dir::WorkDir;
use crate::runner::StepRunner;
use crate::source::view::View;
use orc_dockerfile::graph::StepId;

pub(crate) struct BuildState {
    /// Protects the layers and blobs that the build uses from garbage collection.
    pub(crate) ingest: Ingest,
    pub(crate) work_dir: Arc<WorkDir>,
    pub(crate) empty_dir: PathBuf,
    pub(crate) runner: Arc<dyn StepRunner>,
    pub(crate) events: Arc<dyn Events>,
    /// Cache of file content digests.
    pub(crate) fingerprints: Fingerprints,
    /// One lock per cache key, shared by all builds.
    pub(crate) key_locks: Arc<Flights<Digest>>,
    pub(crate) cancel: CancelToken,
    pub(crate) blobs: Blobs,
    pub(crate) pack_settings: PackSettings,
    /// A multi-platform build has one [`BuildState`] per platform.
    pub(crate) requested_platform: Option<Platform>,
    /// The target platform, set once the plan is known.
    pub(crate) platform: OnceLock<Platform>,
    /// The number of progress steps (pulls) that precede the plan's first step.
    pub(crate) step_offset: OnceLock<usize>,
    pub(crate) dockerfile_name: OnceLock<String>,
    pub(crate) http: Arc<HttpClient>,
    /// The `--cache-from` sources.
    pub(crate) remote_caches: Vec<RemoteCache>,
    pub(crate) request: Request,
    /// Limits how many steps execute concurrently.
    pub(crate) step_permits: Semaphore,
    /// Read-only views, by the identity of their layer chain.
    pub(crate) views: Mutex<HashMap<Digest, Arc<View>>>,
    /// Prepared `RUN --mount` sources, by the digest of their contents.
    pub(crate) mount_paths: Mutex<HashMap<Digest, PathBuf>>,
    /// The cache mounts that steps of this build have used.
    pub(crate) used_caches: Mutex<HashSet<Digest>>,
}

impl BuildState {
    pub(crate) fn store(&self) -> &Store {
        self.ingest.store()
    }

    pub(crate) fn layers(&self) -> &Layers {
        self.store().layers()
    }

    /// Returns a read-only view of `chain`, mounting it on first use.
    pub(crate) fn view(&self, chain: &LayerChain) -> Result<Arc<View>> {
        let identity = chain.identity();
        if let Some(view) = self.views.lock().get(&identity) {
            return Ok(view.clone());
        }
        let lowers = chain.lowers(self.layers())?;
        let root = Root::from_fd(overlay::mount_overlay(&lowers, None, &self.empty_dir)?);
        let view = Arc::new(View::for_image(root));
        self.views.lock().insert(identity, view.clone());
        Ok(view)
    }

    /// Whether the build cache is enabled for `stage`.
    pub(crate) fn uses_cache(&self, stage: &str) -> bool {
        let same = |name: &String| name.eq_ignore_ascii_case(stage);
        !self.request.spec.no_cache && !self.request.spec.no_cache_filter.iter().any(same)
    }

    pub(crate) fn warn(&self, text: String) {
        self.events.report(BuildEvent::Warning(text));
    }

    /// `step` is the number shown in the progress output.
    pub(crate) fn report_state(&self, step: usize, state: StepState) {
        let time = SystemClock.now();
        self.events.report(BuildEvent::Step { step, state, time });
    }

    /// Maps a step of the plan to its number in the progress output.
    pub(crate) fn step_number(&self, step: StepId) -> usize {
        self.step_offset.get().copied().unwrap_or(0) + step
    }
}
