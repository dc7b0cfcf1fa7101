//! Presents the builds for several platforms, which run in turn, as one sequence of steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_host::image::build::{BuildEvent, BuildStep};
use orc_registry::oci::platform::Platform;
use parking_lot::Mutex;

use crate::request::Events;

/// Renumbers steps, prefixes their stages with the platform, and reports each warning once.
pub(crate) struct PlatformEvents {
    inner: Arc<dyn Events>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    platform: String,
    /// The steps of all platforms so far.
    steps: Vec<BuildStep>,
    /// How many of them belong to earlier platforms.
    offset: usize,
    warnings: BTreeSet<String>,
}

impl PlatformEvents {
    pub(crate) fn new(inner: Arc<dyn Events>) -> Self {
        Self {
            inner,
            state: Mutex::default(),
        }
    }

    /// Attributes the following events to `platform`.
    pub(crate) fn begin(&self, platform: &Platform) {
        let mut state = self.state.lock();
        state.platform = platform.to_string();
        state.offset = state.steps.len();
    }
}

impl Events for PlatformEvents {
    fn report(&self, mut event: BuildEvent) {
        let state = &mut *self.state.lock();
        match &mut event {
            BuildEvent::Planned(steps) => {
                for step in steps.iter_mut() {
                    let stage = format!("{} {}", state.platform, step.stage);
                    step.stage = stage.trim_end().to_owned();
                }
                state.steps.truncate(state.offset);
                state.steps.append(steps);
                steps.clone_from(&state.steps);
            }
            BuildEvent::Step { step, .. }
            | BuildEvent::CacheMiss { step, .. }
            | BuildEvent::Output { step, .. }
            | BuildEvent::Progress { step, .. } => *step += state.offset,
            BuildEvent::Warning(text) => {
                if !state.warnings.insert(text.clone()) {
                    return;
                }
            }
            BuildEvent::Dockerfile { .. } | BuildEvent::Shell { .. } | BuildEvent::Built { .. } => {
            }
        }
        self.inner.report(event);
    }
}
