//! Pulls an image from a registry.
//!
//! Resolves the name to a manifest and config, then downloads and unpacks the missing layers in parallel,
//! with bounded concurrency (see `layer`). The manifest and config are stored last, and the store makes the
//! image visible atomically. A failed pull leaves at most some layers, which the next attempt reuses or the
//! store garbage-collects.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use orc_base::failpoint::failpoint;
use orc_base::{Context, Result};
use orc_host::image::{Credentials, Progress};
use orc_notation::reference::Reference;

use crate::image::Image;
use crate::store::{Commit, Ingest, Store};
use crate::transfer::layer::LayerPull;
use crate::transfer::relay::{self, LayerProgress};
use crate::transfer::resolve::{self, Resolved};
use crate::transfer::writeback::Writeback;
use orc_archive::pipe::blocking;
use orc_host::progress::ProgressSink;
use orc_registry::client::http::HttpClient;
use orc_registry::client::session::{Access, Session};
use orc_registry::oci::platform::Platform;

#[derive(Debug, Clone, Default)]
pub struct PullOptions {
    /// Defaults to the host's platform.
    pub platform: Option<Platform>,
    /// If `None`, credentials are looked up when the registry asks for them.
    pub credentials: Option<Credentials>,
}

/// Pulls an image and makes it visible once it is complete.
pub async fn pull(
    http: &Arc<HttpClient>,
    store: &Store,
    reference: &Reference,
    options: &PullOptions,
    progress: &dyn ProgressSink,
) -> Result<Image> {
    fetch(http, store, reference, options, progress)
        .await
        .context(|| format!("pull {}", reference.familiar()))
}

/// Fetches and unpacks an image's layers without adding it to the catalog, so no tag moves. The layers are
/// kept as long as `ingest` lives.
pub async fn pull_layers(
    http: &Arc<HttpClient>,
    ingest: &Ingest,
    reference: &Reference,
    options: &PullOptions,
    progress: &dyn ProgressSink,
) -> Result<Resolved> {
    let pulled = async {
        let (credentials, platform) = (options.credentials.clone(), options.platform.as_ref());
        let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
        let image = resolve::resolve(&session, ingest.store(), reference, platform).await?;
        fetch_layers(session, ingest, &image, &Arc::default(), progress).await?;
        Ok::<_, orc_base::Error>(image)
    };
    pulled
        .await
        .context(|| format!("pull {}", reference.familiar()))
}

async fn fetch(
    http: &Arc<HttpClient>,
    store: &Store,
    reference: &Reference,
    options: &PullOptions,
    progress: &dyn ProgressSink,
) -> Result<Image> {
    let credentials = options.credentials.clone();
    let session = Session::open(http, reference, Access::Pull, &[], credentials).await?;
    progress.report(Progress::message(format!(
        "{}: Pulling from {}",
        reference.version(),
        session.repository()
    )));
    // From here on, nothing found in the store is garbage-collected.
    let ingest = store.begin_ingest();
    let platform = options.platform.as_ref();
    let image = resolve::resolve(&session, store, reference, platform).await;
    // Nothing has been written yet, so there is nothing to clean up.
    let image = image.inspect_err(|_| ingest.mark_finished())?;
    if let Some(other) = &image.mismatch {
        progress.report(Progress::message(format!(
            "WARNING: the image platform ({other}) does not match {}",
            platform.map_or_else(
                || format!("the host platform ({})", Platform::host()),
                |wanted| format!("the specified platform ({wanted})")
            )
        )));
    }
    let target = image.target.clone();
    let committed = fetch_and_commit(session, &ingest, reference, image, progress).await;
    if let Err(error) = &committed {
        ingest.mark_failed(error);
    }
    failpoint("pull", "committed");
    ingest.end().await;
    let committed = committed?;
    progress.report(Progress::message(format!("Digest: {target}")));
    Ok(committed)
}

/// Fetches the layers and commits the image.
async fn fetch_and_commit(
    session: Session,
    ingest: &Ingest,
    reference: &Reference,
    image: Resolved,
    progress: &dyn ProgressSink,
) -> Result<Image> {
    failpoint("pull", "resolved");
    let writeback = Arc::default();
    let layers = fetch_layers(session, ingest, &image, &writeback, progress);
    let sync = || {
        let store = ingest.store().clone();
        blocking(move || store.sync())
    };
    writeback.run_with_syncs(layers, sync).await?;
    failpoint("pull", "layers");
    let (ingest, reference) = (ingest.clone(), reference.clone());
    blocking(move || commit_image(&ingest, &reference, &image)).await
}

/// Stores the manifest and config and commits the image. Blocks on disk I/O.
fn commit_image(ingest: &Ingest, reference: &Reference, image: &Resolved) -> Result<Image> {
    let manifest = &image.manifest;
    let content = ingest.store().content();
    content.write_whole(&manifest.config.digest, &image.config_bytes)?;
    content.write_whole(&image.digest, &image.bytes)?;
    failpoint("pull", "manifest");
    let commit = Commit {
        reference: Some(reference),
        target: Some(&image.target),
        digest: &image.digest,
        manifest,
    };
    ingest.store().commit(ingest, &commit)
}

async fn fetch_layers(
    session: Session,
    ingest: &Ingest,
    image: &Resolved,
    writeback: &Arc<Writeback>,
    progress: &dyn ProgressSink,
) -> Result<()> {
    let (reports, events) = mpsc::unbounded_channel();
    let permits = Arc::new(Semaphore::new(session.http().limits().parallel.max(1)));
    let session = Arc::new(session);
    let mut tasks = JoinSet::new();
    let mut seen = HashSet::new();
    // Docker reports no layers for an image that it has, and clients take any for a change.
    let is_known = ingest
        .store()
        .diff_ids(&image.manifest.config.digest)
        .is_ok();
    for (blob, diff_id) in image.manifest.layers.iter().zip(&image.config.diff_ids) {
        if !seen.insert(&blob.digest) {
            continue;
        }
        let line = Arc::new(LayerProgress::new(blob.digest.short(), &reports));
        let layer = LayerPull {
            session: Arc::clone(&session),
            ingest: ingest.clone(),
            blob: blob.clone(),
            diff_id: diff_id.clone(),
            progress: line,
            writeback: Arc::clone(writeback),
        };
        if !layer.is_present() {
            layer.progress.report_status("Pulling fs layer");
        } else if is_known {
            continue;
        }
        let permits = Arc::clone(&permits);
        tasks.spawn(async move {
            let blob = layer.blob.digest.clone();
            layer
                .run(&permits)
                .await
                .context(|| format!("layer {}", blob.short()))
        });
    }
    drop(reports);
    relay::run(tasks, events, progress).await.map(|_| ())
}
