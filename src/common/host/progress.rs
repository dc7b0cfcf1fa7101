//! Progress reporting for pulls, pushes, imports and loads.
//!
//! Events are hints for people: they may be dropped, and nothing may depend on them.

use tokio::sync::mpsc;

use crate::image::Progress;

/// The status of a layer that is being downloaded.
pub const DOWNLOADING: &str = "Downloading";
/// The status of a layer that is being unpacked.
pub const EXTRACTING: &str = "Extracting";

/// Takes the events of one operation; called from any thread, and never for long.
pub trait ProgressSink: Send + Sync {
    /// Something moved.
    fn report(&self, event: Progress);
}

/// Carries events from a worker to the task that holds the [`ProgressSink`].
pub type Reports = mpsc::UnboundedSender<Progress>;

/// Tells nobody.
#[derive(Debug, Clone, Copy, Default)]
pub struct Silent;

impl ProgressSink for Silent {
    fn report(&self, _: Progress) {}
}
