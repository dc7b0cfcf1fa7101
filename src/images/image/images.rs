//! [`Images`], the crate's public API, which ties together the store, snapshots, transfers and archives.
//!
//! Methods that are not `async` block, usually briefly, although [`Images::remove`] and
//! [`Images::remove_snapshot`] may delete many files. All state is consistent after a crash at any point.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use orc_base::clock::SystemClock;
use orc_base::fs::Durability;
use orc_base::{Clock, Context, Error, Id, Kind, Result};
use orc_host::image::registry::{
    Artifact, KnownImage, PulledArtifact, RemoteManifest, TagComparison,
};
use orc_host::image::{Credentials, Progress, Removal};
use orc_host::storage::{CheckOptions, CheckReport};
use orc_host::system::proxy::Proxies;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::archive::commit::{self, CommitOptions};
use crate::archive::import::{self, ImportOptions};
use crate::archive::load::{self, LoadedImage};
use crate::archive::save::PreparedSave;
use crate::image::Image;
use crate::pack::mount_stubs::MountStubs;
use crate::serve::options::ServeOptions;
use crate::serve::server::Server;
use crate::store::check::{self, ImageUser};
use crate::store::snapshot::{self, Snapshot, Snapshots};
use crate::store::usage::Usage;
use crate::store::{Ingest, Store};
use crate::transfer::artifact;
use crate::transfer::pull::{self, PullOptions};
use crate::transfer::push::{self, Push, Pushed};
use orc_archive::limits::Limits;
use orc_archive::pipe;
use orc_host::progress::{ProgressSink, Silent};
use orc_registry::client::config::{RegistryConfig, check_host};
use orc_registry::client::http::HttpClient;
use orc_registry::client::realms::Realms;
use orc_registry::client::session::{Access, Session};
use orc_registry::fetch;

/// The images stored under one directory. Clones share all state.
#[derive(Clone)]
pub struct Images(Arc<Inner>, Arc<HttpClient>);

struct Inner {
    store: Store,
    snapshots: Snapshots,
}

impl fmt::Debug for Images {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Images").field(&self.0.store).finish()
    }
}

impl Images {
    /// Opens the image store in `directory` exclusively, and recovers from any earlier crash.
    pub fn open(directory: &Path, registries: RegistryConfig, limits: Limits) -> Result<Self> {
        let store = Store::with_limits(directory, Durability::Synced, limits)?;
        Self::from_store(store, directory, registries)
    }

    /// Like [`Images::open`], but lets the caller choose whether new images must survive a power loss
    /// immediately.
    pub fn open_with(
        directory: &Path,
        registries: RegistryConfig,
        durability: Durability,
    ) -> Result<Self> {
        Self::from_store(Store::open(directory, durability)?, directory, registries)
    }

    fn from_store(store: Store, directory: &Path, registries: RegistryConfig) -> Result<Self> {
        let http = HttpClient::new(registries, Realms(Some(directory.join("realms"))));
        let inner = Inner {
            store,
            snapshots: Snapshots::open(&directory.join("snapshots"))?,
        };
        Ok(Self(Arc::new(inner), Arc::new(http)))
    }

    pub fn store(&self) -> &Store {
        &self.0.store
    }

    /// The HTTP clients, with the proxies of this handle.
    pub fn http(&self) -> &Arc<HttpClient> {
        &self.1
    }

    pub fn proxies(&self) -> &Proxies {
        &self.http().config.proxies
    }

    /// Returns a handle to the same images that uses a client's proxy settings, where it has set any.
    #[must_use]
    pub fn with_proxies(&self, client: Proxies) -> Self {
        let mut config = self.http().config.clone();
        config.proxies = config.proxies.overridden_by(client);
        let http = HttpClient::new(config, self.http().realms.clone());
        Self(Arc::clone(&self.0), Arc::new(http))
    }

    /// The limits applied to every unpacked archive.
    pub fn unpack_limits(&self) -> Limits {
        self.0.store.layers().limits
    }

    /// Pulls an image from its registry and tags it.
    pub async fn pull(
        &self,
        reference: &Reference,
        options: &PullOptions,
        progress: &dyn ProgressSink,
    ) -> Result<Image> {
        let store = &self.0.store;
        let before = store.id_for_tag(reference);
        let image = pull::pull(self.http(), store, reference, options, progress).await?;
        let state = match before.as_ref() == Some(&image.id) {
            true => "Image is up to date for",
            false => "Downloaded newer image for",
        };
        let name = reference.familiar();
        progress.report(Progress::message(format!("Status: {state} {name}")));
        Ok(image)
    }

    /// Pushes a local image to the registry in its name. Returns the pushed manifest's details.
    pub async fn push(
        &self,
        reference: &Reference,
        credentials: Option<Credentials>,
        progress: &dyn ProgressSink,
    ) -> Result<Pushed> {
        let store = &self.0.store;
        // The ingest protects the blobs from garbage collection during the push.
        let ingest = store.begin_ingest();
        let (image, manifest) = store
            .find_manifest(&reference.to_string())
            .map_err(|error| not_found_locally(error, reference))?;
        let known: Vec<Reference> = image
            .repo_digests
            .iter()
            .filter_map(|name| Reference::parse(name).ok())
            .collect();
        let index = store.index_for_tag(reference);
        let manifest = index.map_or(manifest, |index| index.descriptor.digest);
        let push = Push {
            reference,
            manifest: &manifest,
            known: &known,
            credentials,
        };
        let pushed = push::push(self.http(), store.content(), push, progress).await?;
        let (store, id, reference) = (store.clone(), image.id, reference.clone());
        ingest.mark_finished();
        ingest.end().await;
        pipe::blocking(move || {
            store.add_repo_digest(id.as_str(), &reference, &pushed.digest)?;
            Ok(pushed)
        })
        .await
    }

    /// Checks credentials against a registry; `Denied` if they are rejected. Returns the origin of the token
    /// service, if it is a separate one.
    pub async fn log_in(&self, registry: &str, credentials: Credentials) -> Result<Option<String>> {
        check_host(registry)?;
        Session::with_registry(self.http(), registry, credentials)
            .await?
            .check_login()
            .await
            .context(|| format!("log in to {registry}"))
    }

    /// The tags of a repository on its registry.
    pub async fn list_tags(
        &self,
        reference: &Reference,
        credentials: Option<Credentials>,
    ) -> Result<Vec<String>> {
        let list = async {
            Session::open(self.http(), reference, Access::Pull, &[], credentials)
                .await?
                .tags(reference)
                .await
        };
        list.await
            .context(|| format!("list tags of {}", reference.familiar_name()))
    }

    /// Resolves a reference on its registry.
    pub async fn resolve_manifest(
        &self,
        reference: &Reference,
        credentials: Option<Credentials>,
    ) -> Result<RemoteManifest> {
        artifact::resolve_manifest(self.http(), reference, credentials).await
    }

    /// Succeeds if the registry would serve the image.
    pub async fn check_manifest(
        &self,
        reference: &Reference,
        credentials: Option<Credentials>,
    ) -> Result<()> {
        artifact::check_manifest(self.http(), reference, credentials).await
    }

    /// Compares a tag on its registry with an image.
    pub async fn compare_tag(
        &self,
        reference: &Reference,
        known: &KnownImage,
        credentials: Option<Credentials>,
    ) -> Result<TagComparison> {
        artifact::compare_tag(self.http(), reference, known, credentials).await
    }

    /// Pushes an OCI artifact.
    pub async fn push_artifact(
        &self,
        reference: &Reference,
        artifact: &Artifact,
        credentials: Option<Credentials>,
    ) -> Result<Pushed> {
        artifact::push(self.http(), reference, artifact, credentials).await
    }

    /// Pulls an OCI artifact into memory. From an index, selects the entry with `media_type`.
    pub async fn pull_artifact(
        &self,
        reference: &Reference,
        media_type: &str,
        credentials: Option<Credentials>,
    ) -> Result<PulledArtifact> {
        artifact::pull(self.http(), reference, media_type, credentials).await
    }

    /// Serves the local images as a registry, accepting pushes if the options allow it, until the server is
    /// dropped.
    pub async fn serve_registry(&self, options: ServeOptions) -> Result<Server> {
        Server::start(&self.0.store, options).await
    }

    /// Verifies the store and optionally repairs it. Reads every byte of every image unless the check is
    /// quick.
    pub async fn check(&self, options: CheckOptions, users: Vec<ImageUser>) -> Result<CheckReport> {
        check::check(self.http(), &self.0.store, options, users).await
    }

    /// The disk usage of a container's writable layer, in allocated blocks.
    pub fn snapshot_usage(&self, container: &Id) -> Result<Usage> {
        self.0.snapshots.usage(container)
    }

    /// All images, newest first.
    pub fn list(&self) -> Result<Vec<Image>> {
        let mut images = self.0.store.list()?;
        images.sort_by(|a, b| b.created.cmp(&a.created).then_with(|| a.id.cmp(&b.id)));
        Ok(images)
    }

    /// Finds an image by name, `name@digest`, ID or ID prefix.
    pub fn find(&self, name: &str) -> Result<Image> {
        self.0.store.find(name)
    }

    /// Adds a tag to an image, moving it from any image that has it.
    pub fn tag(&self, name: &str, target: &Reference) -> Result<()> {
        self.0.store.tag(name, target)
    }

    /// Removes a tag, and the image with its last tag. `in_use` returns a container that uses the given image
    /// ID, if any. Such an image is kept, and so is its last tag unless `force` is set.
    pub fn remove(
        &self,
        name: &str,
        force: bool,
        in_use: &dyn Fn(&Digest) -> Option<String>,
    ) -> Result<Vec<Removal>> {
        self.0.store.remove(name, force, in_use)
    }

    /// Creates a single-layer image from a root filesystem archive, compressed or not.
    pub async fn import(
        &self,
        tar: impl AsyncRead + Send + Unpin,
        options: ImportOptions,
    ) -> Result<Image> {
        let ingest = self.0.store.begin_ingest();
        let now = SystemClock.now();
        let inner = ingest.clone();
        let work = move |tar, _| import::import(&inner, tar, &options, now);
        finish_ingest(ingest, pipe::feed(tar, &Silent, work).await).await
    }

    /// Like [`Images::import`], but streams the archive from `url`.
    pub async fn import_url(
        &self,
        url: &str,
        mut options: ImportOptions,
        progress: &dyn ProgressSink,
    ) -> Result<Image> {
        let display_url = fetch::redact_url(url);
        progress.report(Progress::message(format!("Downloading from {display_url}")));
        let opened = async { fetch::open(self.http(), fetch::parse(url)?).await };
        let response = opened.await.context(|| format!("download {display_url}"))?;
        let from = || format!("Imported from {display_url}");
        options.message.get_or_insert_with(from);
        self.import(fetch::reader(response, progress), options)
            .await
            .context(|| format!("import {display_url}"))
    }

    /// Writes images as one archive in both Docker's format and the OCI layout, which Docker, Podman and
    /// others can load. The output is reproducible.
    pub async fn save(&self, names: &[String], out: impl AsyncWrite + Send + Unpin) -> Result<()> {
        self.prepare_save(names).await?.write(out).await
    }

    /// The first half of [`Images::save`]: resolves the images and checks that all their blobs exist.
    pub async fn prepare_save(&self, names: &[String]) -> Result<PreparedSave> {
        let (ingest, names) = (self.0.store.begin_ingest(), names.to_vec());
        pipe::blocking(move || PreparedSave::prepare(ingest, &names)).await
    }

    /// Loads all images from an archive saved by orc, Docker or another tool.
    pub async fn load(
        &self,
        tar: impl AsyncRead + Send + Unpin,
        progress: &dyn ProgressSink,
    ) -> Result<Vec<LoadedImage>> {
        let ingest = self.0.store.begin_ingest();
        let inner = ingest.clone();
        let work = move |tar, reports| load::load(&inner, tar, &reports);
        finish_ingest(ingest, pipe::feed(tar, progress, work).await).await
    }

    /// Creates an image from `container`'s changes on top of `parent`, excluding mount stubs. The container
    /// must not write in the meantime.
    pub async fn commit(
        &self,
        container: &Id,
        parent: &Digest,
        stubs: MountStubs,
        options: CommitOptions,
    ) -> Result<Image> {
        let upper = self.snapshot(container, parent)?.upper;
        let ingest = self.0.store.begin_ingest();
        let now = SystemClock.now();
        let (inner, parent) = (ingest.clone(), parent.clone());
        let work = move || commit::commit(&inner, &parent, &upper, &stubs, &options, now);
        finish_ingest(ingest, pipe::blocking(work).await).await
    }

    /// Creates a container's writable directories on top of an image's layers.
    pub fn create_snapshot(&self, container: &Id, image: &Digest) -> Result<Snapshot> {
        let layers = self.0.store.diff_ids(image)?;
        let store = self.0.store.layers();
        self.0.snapshots.create(container, store, &layers)
    }

    /// Returns a container's existing snapshot.
    pub fn snapshot(&self, container: &Id, image: &Digest) -> Result<Snapshot> {
        if !self.0.snapshots.contains(container) {
            return Err(Error::not_found(format!(
                "container {} has no root filesystem",
                container.short()
            )));
        }
        let layers = self.0.store.diff_ids(image)?;
        self.0
            .snapshots
            .get(container, self.0.store.layers(), &layers)
    }

    /// Returns an image's layer directories, topmost first. They are read-only, and the caller must ensure
    /// that the image is not removed while they are in use.
    pub fn layers(&self, image: &Digest) -> Result<Vec<PathBuf>> {
        let layers = self.0.store.diff_ids(image)?;
        snapshot::lowers(self.0.store.layers(), &layers)
    }

    /// Removes a container's snapshot. Succeeds if it is already gone.
    pub fn remove_snapshot(&self, container: &Id) -> Result<()> {
        self.0.snapshots.remove(container)
    }

    /// For passing snapshots on from one container to the next.
    pub fn snapshot_store(&self) -> &Snapshots {
        &self.0.snapshots
    }

    /// Lists the containers that have a snapshot.
    pub fn snapshots(&self) -> Result<Vec<Id>> {
        self.0.snapshots.list()
    }
}

/// Ends an ingest that cannot be resumed, on success or failure, and garbage-collects what it left.
async fn finish_ingest<T>(ingest: Ingest, result: Result<T>) -> Result<T> {
    ingest.discard_leftovers();
    ingest.end().await;
    result
}

fn not_found_locally(error: Error, reference: &Reference) -> Error {
    match error.kind() {
        Kind::NotFound => Error::not_found(format!(
            "An image does not exist locally with the tag: {}",
            reference.familiar()
        )),
        _ => error,
    }
}
