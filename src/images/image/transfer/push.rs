//! Pushes a local image to a registry.
//!
//! Blobs go first and the manifest last, so a concurrent pull gets either the old image or the new one. A
//! blob is uploaded only if the registry does not have it and cannot mount it from another repository.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use orc_base::{Context, Error, Kind, Result};
use orc_host::image::{Credentials, Progress};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::store::content::Content;
use crate::transfer::relay::{self, LayerProgress};
use orc_host::progress::ProgressSink;
use orc_registry::client::http::HttpClient;
use orc_registry::client::session::{Access, Session};
use orc_registry::client::upload::LocalBlob;
use orc_registry::oci::manifest::{Descriptor, Document, MAX_DOCUMENT_BYTES, Manifest};

/// How often upload progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// What to push, and where.
#[derive(Debug, Clone)]
pub struct Push<'a> {
    /// The destination, which must have a tag.
    pub reference: &'a Reference,
    /// The image's manifest or index.
    pub manifest: &'a Digest,
    /// References under which registries are known to have the image's blobs.
    pub known: &'a [Reference],
    /// If `None`, credentials are looked up when the registry asks for them.
    pub credentials: Option<Credentials>,
}

/// The manifest that was pushed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pushed {
    pub digest: Digest,
    pub size_bytes: u64,
}

/// Pushes the blobs, then the manifest. The caller reports the final status.
pub async fn push(
    http: &Arc<HttpClient>,
    content: &Content,
    push: Push<'_>,
    progress: &dyn ProgressSink,
) -> Result<Pushed> {
    let reference = push.reference;
    let without_mounts = Push {
        known: &[],
        ..push.clone()
    };
    let has_mounts = !find_mount_sources(reference, push.known).is_empty();
    match send(http, content, push, progress).await {
        // Some token services refuse the whole request if the user has no access to a mount's source.
        Err(error) if has_mounts && error.kind() == Kind::Denied => {
            send(http, content, without_mounts, progress).await
        }
        result => result,
    }
    .context(|| format!("push {}", reference.familiar()))
}

async fn send(
    http: &Arc<HttpClient>,
    content: &Content,
    push: Push<'_>,
    progress: &dyn ProgressSink,
) -> Result<Pushed> {
    let tag = match (push.reference.tag(), push.reference.digest()) {
        (Some(tag), None) => tag,
        _ => {
            return Err(Error::invalid(
                "cannot push an image by digest: specify a tag",
            ));
        }
    };
    let bytes = content.read(push.manifest, MAX_DOCUMENT_BYTES)?;
    let document = Document::parse(&bytes, &[])?;
    let pushed = Pushed {
        digest: push.manifest.clone(),
        size_bytes: bytes.len() as u64,
    };
    progress.report(Progress::message(format!(
        "The push refers to repository [{}]",
        push.reference.name()
    )));
    let mount_sources = find_mount_sources(push.reference, push.known);
    let extra_repositories: Vec<&str> = mount_sources.iter().map(String::as_str).collect();
    let session = Session::open(
        http,
        push.reference,
        Access::Push,
        &extra_repositories,
        push.credentials,
    )
    .await?;
    let session = Arc::new(session);
    match &document {
        Document::Manifest(manifest) => {
            send_blobs(&session, content, manifest, &mount_sources, progress).await?;
        }
        Document::Index(index) => {
            for entry in &index.manifests {
                let manifest = content.manifest(&entry.digest)?;
                send_blobs(&session, content, &manifest, &mount_sources, progress).await?;
                let bytes = content.read(&entry.digest, MAX_DOCUMENT_BYTES)?;
                session
                    .put_manifest(entry.digest.as_str(), &manifest.media_type, bytes.into())
                    .await
                    .context(|| format!("upload manifest {}", entry.digest.short()))?;
            }
        }
    }
    session
        .put_manifest(tag, document.media_type(), bytes.into())
        .await
        .context(|| "upload the manifest")?;
    Ok(pushed)
}

/// Other repositories on the same registry from which the image's blobs can be mounted.
fn find_mount_sources(reference: &Reference, known: &[Reference]) -> Vec<String> {
    let mut mount_sources: Vec<String> = known
        .iter()
        .filter(|other| other.registry() == reference.registry())
        .map(|other| other.repository().to_owned())
        .filter(|repository| repository != reference.repository())
        .collect();
    mount_sources.sort();
    mount_sources.dedup();
    mount_sources.truncate(4);
    mount_sources
}

async fn send_blobs(
    session: &Arc<Session>,
    content: &Content,
    manifest: &Manifest,
    mount_sources: &[String],
    progress: &dyn ProgressSink,
) -> Result<()> {
    let (reports, events) = mpsc::unbounded_channel();
    let permits = Arc::new(Semaphore::new(session.http().limits().parallel.max(1)));
    let mount_sources: Arc<[String]> = mount_sources.into();
    let mut tasks = JoinSet::new();
    let mut seen = HashSet::new();
    let layers = manifest.layers.iter().map(|layer| (layer, true));
    for (blob, is_layer) in layers.chain([(&manifest.config, false)]) {
        if !seen.insert(blob.digest.clone()) {
            continue;
        }
        let line = is_layer.then(|| LayerProgress::new(blob.digest.short(), &reports));
        let job = BlobUpload {
            session: Arc::clone(session),
            content: content.clone(),
            blob: blob.clone(),
            mount_sources: Arc::clone(&mount_sources),
            progress: line,
        };
        let permits = Arc::clone(&permits);
        tasks.spawn(async move {
            job.report_status("Preparing");
            let _permit = permits.acquire_owned().await;
            let blob = job.blob.clone();
            job.run()
                .await
                .context(|| format!("layer {}", blob.digest.short()))
        });
    }
    drop(reports);
    relay::run(tasks, events, progress).await?;
    Ok(())
}

/// The upload of one blob.
struct BlobUpload {
    session: Arc<Session>,
    content: Content,
    blob: Descriptor,
    mount_sources: Arc<[String]>,
    /// `None` for the config, whose progress is not shown.
    progress: Option<LayerProgress>,
}

impl BlobUpload {
    fn report_status(&self, status: &str) {
        if let Some(line) = &self.progress {
            line.report_status(status);
        }
    }

    async fn run(self) -> Result<()> {
        let Descriptor { digest, size, .. } = &self.blob;
        if self.session.has_blob(digest, *size).await? {
            self.report_status("Layer already exists");
            return Ok(());
        }
        for source in self.mount_sources.iter() {
            if self.session.mount_blob(digest, source).await? {
                self.report_status(&format!("Mounted from {source}"));
                return Ok(());
            }
        }
        let path = self.local_path()?;
        self.send(&path).await?;
        self.report_status("Pushed");
        Ok(())
    }

    fn local_path(&self) -> Result<PathBuf> {
        let Descriptor { digest, size, .. } = &self.blob;
        match self.content.size(digest) {
            Ok(found) if found == *size => Ok(self.content.path(digest)),
            Ok(_) => Err(Error::internal(
                "corrupt on disk: remove the image and pull it again",
            )),
            Err(error) if error.kind() == Kind::NotFound => Err(Error::not_found(
                "missing from the local store: pull the image again",
            )),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, path: &std::path::Path) -> Result<()> {
        let Descriptor { digest, size, .. } = &self.blob;
        let sent = Arc::new(AtomicU64::new(0));
        let local = LocalBlob {
            digest,
            path,
            size: *size,
        };
        let sending = self.session.send_blob(&local, &sent);
        tokio::pin!(sending);
        loop {
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut sending).await {
                return result;
            }
            if let Some(line) = &self.progress {
                line.send("Pushing", Some((sent.load(Ordering::Relaxed), *size)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_only_from_other_repositories_on_same_registry() {
        let reference = |text: &str| Reference::parse(text).unwrap();
        let known = [
            "localhost:5000/a:1",
            "localhost:5000/b:1",
            "localhost:5000/b:2",
            "localhost:5001/c:1",
            "busybox",
        ];
        let known: Vec<_> = known.iter().map(|text| reference(text)).collect();
        assert_eq!(
            find_mount_sources(&reference("localhost:5000/a:2"), &known),
            ["b"]
        );
        assert_eq!(
            find_mount_sources(&reference("user/x"), &known),
            ["library/busybox"]
        );
    }
}
