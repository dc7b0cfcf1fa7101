//! Implements [`VolumeData`] for the engine: backups, and replicas for moving a volume between nodes.
//!
//! Incoming data is staged next to the volumes, in a directory without a record. It can therefore be
//! installed with one rename, and the next daemon removes it after a crash.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures_util::TryStreamExt;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Id, Name, Result, fs};
use orc_host::container::Mount;
use orc_host::stream::{Bytes, Stream, lease};
use orc_host::volume::snapshot::{Snapshots as _, StandbyAction};
use orc_host::volume::{LOCAL, Volume, VolumeData, VolumeSpec};
use orc_image::archive::volume::{self, Changes, Manifest};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use crate::core::{Core, blocking};
use crate::engine::Engine;
use crate::volume::lease::MountLease;
use crate::volume::replica::Replica;
use crate::volume::sent;
use orc_archive::pipe::tar_stream;

impl Engine {
    pub(super) fn replica(&self, id: &str) -> Result<Arc<Replica>> {
        let replicas = self.core.replicas.lock();
        let replicas = replicas;
        let found = replicas.get(id).and_then(Weak::upgrade);
        found.ok_or_else(|| Error::not_found("the partial copy no longer exists"))
    }

    /// See [`orc_host::volume::project_files::ProjectFiles::seed_volume`] for `version`.
    pub(super) async fn import(
        &self,
        name: &str,
        version: &str,
        tar: Stream<Bytes>,
        replace: bool,
    ) -> Result<()> {
        let mut spec = VolumeSpec {
            name: name.parse::<Name>()?.to_string(),
            ..VolumeSpec::default()
        };
        if let Ok(volume) = self.core.volumes.get(name) {
            check_import(&self.core, &volume, replace)?;
        }
        let replica = Replica::create(&self.core.store.dirs().volumes())?;
        volume::import(
            replica.data(),
            self.core.images.unpack_limits(),
            reader(tar),
        )
        .await?;
        if !version.is_empty() {
            let (directory, version) = (replica.data(), version.to_owned());
            spec.labels = blocking(move || sent::receive(&directory, &version)).await?;
        }
        failpoint("import", "unpacked");
        let check = move |core: &Core, volume: &Volume| check_import(core, volume, replace);
        self.install(replica, spec, check).await?;
        if version.is_empty() {
            return Ok(());
        }
        let (core, name) = (self.core.clone(), name.to_owned());
        blocking(move || sent::keep_first(&core, &name)).await
    }

    pub(super) async fn install(
        &self,
        replica: Arc<Replica>,
        spec: VolumeSpec,
        replace: impl FnOnce(&Core, &Volume) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let core = self.core.clone();
        blocking(move || {
            let replace = |volume: &Volume| replace(&core, volume);
            if core
                .volumes
                .local
                .install(&replica.directory, &spec, core.now(), replace)?
            {
                core.emit_volume("create", &spec.name, LOCAL);
            }
            Ok(())
        })
        .await
    }
}

#[async_trait]
impl VolumeData for Engine {
    async fn export_volume(&self, name: &str) -> Result<Stream<Bytes>> {
        let (core, name) = (self.core.clone(), name.to_owned());
        let (lease, directory) = blocking(move || {
            let lease = MountLease::new(&core);
            let directory = File::open(core.volumes.mount(&name, &lease.id)?)?;
            Ok((lease, directory))
        })
        .await?;
        Ok(tar_stream(|out| async move {
            let exported = volume::export(directory, out).await;
            drop(lease);
            log_error(exported)
        }))
    }

    async fn import_volume(&self, name: &str, tar: Stream<Bytes>, replace: bool) -> Result<()> {
        self.import(name, "", tar, replace).await
    }

    async fn retain_volume(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<()> {
        let (core, name, labels) = (self.core.clone(), name.to_owned(), labels.clone());
        blocking(move || {
            if core.volumes.local.convert_to_named(&name, labels)? {
                core.emit_volume("create", &name, LOCAL);
            }
            Ok(())
        })
        .await
    }

    async fn create_replica(&self) -> Result<Stream<String>> {
        let (id, directory) = (Id::random().to_string(), self.core.store.dirs().volumes());
        let replica = Replica::create(&directory)?;
        let replicas = self.core.replicas.lock();
        let mut replicas = replicas;
        replicas.retain(|_, replica| replica.strong_count() > 0);
        replicas.insert(id.clone(), Arc::downgrade(&replica));
        Ok(lease(id, replica))
    }

    async fn replica_manifest(&self, replica: &str) -> Result<Stream<Bytes>> {
        let replica = self.replica(replica)?;
        let manifest = blocking(move || {
            let is_patched = replica.base.blocking_lock().is_some();
            let mut manifest = replica.manifest.blocking_lock();
            if is_patched {
                *manifest = Manifest::compute(File::open(replica.data())?.as_fd(), &manifest)?;
            }
            Ok(manifest.clone())
        })
        .await?;
        Ok(tar_stream(|out| volume::send_manifest(manifest, out)))
    }

    async fn volume_changes(&self, name: &str, manifest: Stream<Bytes>) -> Result<Stream<Bytes>> {
        let directory = File::open(self.core.volumes.data_dir(name)?)?;
        let changes = Changes::find(directory, reader(manifest)).await;
        let changes = changes.context(|| format!("read volume {name}"))?;
        failpoint("replica", "compared");
        Ok(tar_stream(|out| async {
            log_error(changes.send(out).await)
        }))
    }

    async fn update_replica(
        &self,
        replica: &str,
        changes: Stream<Bytes>,
        verify: bool,
    ) -> Result<()> {
        let replica = self.replica(replica)?;
        *replica.base.lock().await = None;
        let mut manifest = replica.manifest.lock().await;
        // After a failure the directory's contents are unknown, so the manifest stays empty.
        let before: Manifest = std::mem::take(&mut manifest);
        *manifest = volume::apply(replica.data(), before, reader(changes), verify).await?;
        failpoint("replica", "applied");
        // Flush now, so that the final sync, during which the service is stopped, is short.
        let directory = File::open(&replica.directory)?;
        blocking(move || Ok(rustix::fs::syncfs(directory)?)).await
    }

    async fn commit_replica(&self, replica: &str, spec: &VolumeSpec) -> Result<()> {
        let reject = |_: &Core, volume: &Volume| {
            Err(Error::conflict(format!(
                "volume {} already exists",
                volume.name
            )))
        };
        let replica = self.replica(replica)?;
        // The replica may share files with the standby copy, which writes to the volume would corrupt.
        self.update_standby(&spec.name, &StandbyAction::Prune { before: i64::MAX })
            .await?;
        self.install(replica, spec.clone(), reject).await
    }
}

/// A response that has begun cannot carry an error, so the client sees only a broken connection and the cause
/// must be logged.
pub(super) fn log_error(result: Result<()>) -> Result<()> {
    result.inspect_err(|error| tracing::warn!(%error, "cannot send a volume"))
}

pub(super) fn reader(bytes: Stream<Bytes>) -> impl AsyncRead + Unpin {
    StreamReader::new(bytes.map_err(std::io::Error::other))
}

pub(super) fn check_import(core: &Core, volume: &Volume, replace: bool) -> Result<()> {
    let name = &volume.name;
    if !volume.owns_data() {
        return Err(Error::unsupported(format!(
            "volume {name} has a plugin or driver options, so its data is stored outside orc: extract the archive there with tar"
        )));
    }
    let mounts = |mount: &Mount| matches!(mount, Mount::Volume { name: used, .. } if used == name);
    let mut containers = core.containers.all().into_iter();
    let user = containers.find(|container| {
        !container.phase().is_stopped() && container.record().mounts.iter().any(mounts)
    });
    if let Some(user) = user {
        return Err(Error::conflict(format!(
            "volume {name} is in use by running container {}: stop it first",
            user.record().name
        )));
    }
    if !replace && !fs::list(Path::new(&volume.mountpoint))?.is_empty() {
        return Err(Error::conflict(format!(
            "volume {name} is not empty: use --force to replace its contents"
        )));
    }
    Ok(())
}
