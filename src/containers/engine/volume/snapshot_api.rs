//! Implements [`Snapshots`] for the engine.

use std::fs::File;
use std::io::Write;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures_util::StreamExt;
use orc_archive::limits::Limits;
use orc_archive::pipe;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Result, fs};
use orc_host::progress::Silent;
use orc_host::stream::{Bytes, Stream, lease};
use orc_host::volume::project_files::SENT_LABEL;
use orc_host::volume::snapshot::{
    Destination, Generations, SnapshotInfo, SnapshotRequest, Snapshots, Source, StandbyAction,
};
use orc_host::volume::{LOCAL, Volume};
use orc_image::archive::volume;
use orc_snapshot::{check_space, delta, frames};

use crate::core::{Core, blocking};
use crate::engine::Engine;
use crate::volume::replica::{Base, HeldSnapshot, Replica};
use crate::volume::snapshot;
use crate::volume::standby::{self, StandbyCopy};
use crate::volume::volume_data::{check_import, log_error, reader};
use crate::volume::{in_place, replaced};

impl Engine {
    fn snapshot(&self, id: &str) -> Result<Arc<HeldSnapshot>> {
        let snapshots = self.core.snapshots.lock();
        snapshots
            .get(id)
            .and_then(Weak::upgrade)
            .ok_or_else(|| Error::not_found("the snapshot no longer exists"))
    }

    async fn with_standby<T: Send + 'static>(
        &self,
        volume: &str,
        work: impl FnOnce(StandbyCopy<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (core, volume) = (self.core.clone(), volume.to_owned());
        blocking(move || standby::locked(&core, &volume, work)).await
    }
}

fn stream(write: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static) -> Stream<Bytes> {
    pipe::tar_stream(|out| pipe::drain(out, |mut out| log_error(write(&mut out))))
}

#[async_trait]
impl Snapshots for Engine {
    async fn create_snapshot(&self, request: &SnapshotRequest) -> Result<Stream<SnapshotInfo>> {
        let held = Arc::new(
            snapshot::take(self.core.clone(), request.clone())
                .await
                .context(|| "take a snapshot")?,
        );
        let mut snapshots = self.core.snapshots.lock();
        snapshots.retain(|_, snapshot| snapshot.strong_count() > 0);
        snapshots.insert(held.info.id.clone(), Arc::downgrade(&held));
        Ok(lease(held.info.clone(), held))
    }

    async fn snapshot_entries(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        let held = self.snapshot(id)?;
        Ok(stream(move |out| {
            frames::write_list(out, held.snapshot.entries(source)?)
        }))
    }

    async fn read_snapshot(
        &self,
        id: &str,
        source: usize,
        entry: usize,
        offset: u64,
    ) -> Result<Bytes> {
        let held = self.snapshot(id)?;
        blocking(move || Ok(held.snapshot.read(source, entry, offset)?.into())).await
    }

    async fn export_snapshot(&self, id: &str, source: usize) -> Result<Stream<Bytes>> {
        let held = self.snapshot(id)?;
        Ok(stream(move |out| held.snapshot.export(source, out)))
    }

    async fn replica_signature(&self, replica: &str) -> Result<Stream<Bytes>> {
        let replica = self.replica(replica)?;
        Ok(stream(move |out| {
            frames::write_list(
                out,
                replica
                    .base
                    .blocking_lock()
                    .iter()
                    .flat_map(|base| &base.signature),
            )
        }))
    }

    async fn snapshot_delta(
        &self,
        id: &str,
        source: usize,
        signature: Stream<Bytes>,
    ) -> Result<Stream<Bytes>> {
        let held = self.snapshot(id)?;
        let signature = pipe::feed(reader(signature), &Silent, |mut input, _| {
            frames::read_list(&mut input)
        })
        .await?;
        Ok(stream(move |out| {
            delta::send(&held.snapshot, source, signature, out)
        }))
    }

    async fn patch_replica(&self, replica: &str, delta: Stream<Bytes>) -> Result<u64> {
        let (replica, next) = (
            self.replica(replica)?,
            Replica::create(&self.core.store.dirs().volumes())?,
        );
        pipe::feed(reader(delta), &Silent, move |mut input, _| {
            let mut base = replica.base.blocking_lock();
            let empty = Base {
                directory: replica.data(),
                signature: delta::Signature::new(),
            };
            let old = base.as_ref().unwrap_or(&empty);
            let delta::Received { signature, bytes } =
                delta::receive(&old.directory, &old.signature, &next.data(), &mut input)?;
            replica.manifest.blocking_lock().retain(|path| {
                signature
                    .get(path)
                    .zip(old.signature.get(path))
                    .is_some_and(|(new, old)| new.is_same_version(old))
            });
            *base = None;
            fs::remove_dir_all(&replica.data())?;
            std::fs::rename(next.data(), replica.data())?;
            *base = Some(Base {
                directory: replica.data(),
                signature,
            });
            Ok(bytes)
        })
        .await
    }

    async fn fill_replica(&self, replica: &str, tar: Stream<Bytes>) -> Result<()> {
        let replica = self.replica(replica)?;
        let disk = File::open(&replica.directory)?;
        let tar = tar.map(move |chunk| {
            chunk.and_then(|chunk| check_space(&disk, chunk.len() as u64).map(|()| chunk))
        });
        volume::import(replica.data(), Limits::UNCOMPRESSED, reader(Box::pin(tar))).await?;
        failpoint("restore", "unpacked");
        Ok(())
    }

    async fn install_replica(&self, replica: &str, destination: &Destination) -> Result<()> {
        let (replica, core, destination) = (
            self.replica(replica)?,
            self.core.clone(),
            destination.clone(),
        );
        let Some(name) = destination.source.volume_name() else {
            return blocking(move || in_place::install(&core, &replica.data(), &destination)).await;
        };
        let (mut spec, replace, anonymous) = (
            destination.spec.clone(),
            destination.replace,
            destination.anonymous,
        );
        name.clone_into(&mut spec.name);
        let existing = core.volumes.get(name).ok();
        let is_plain = matches!(spec.driver.as_str(), "" | LOCAL) && spec.options.is_empty();
        let can_swap = destination.source == Source::volume(name)
            && existing.as_ref().map_or(is_plain, Volume::owns_data);
        if existing.is_none() && (anonymous || !can_swap) {
            let (core, spec) = (core.clone(), spec.clone());
            let (volume, _) =
                blocking(move || core.volumes.create(&spec, anonymous, core.now())).await?;
            self.core.emit_volume("create", name, &volume.driver);
        }
        if let Ok(volume) = core.volumes.get(name)
            && volume.driver == LOCAL
        {
            // The directory of a bind volume may be what was lost.
            fs::create_dir_all(volume.mountpoint.as_ref(), 0o755)?;
        }
        if can_swap {
            if let Some(kept) = destination.keep_as.clone().filter(|_| replace) {
                let name = name.to_owned();
                blocking(move || replaced::move_out(&core, &name, &kept)).await?;
            }
            // This label describes the data, so an existing volume gets it too.
            let (name, sent) = (spec.name.clone(), spec.labels.get(SENT_LABEL).cloned());
            self.install(replica, spec, move |core: &Core, volume: &Volume| {
                check_import(core, volume, replace)
            })
            .await?;
            let Some(sent) = sent else {
                return Ok(());
            };
            let (core, labels) = (self.core.clone(), [(SENT_LABEL.into(), sent)].into());
            return blocking(move || core.volumes.local.add_labels(&name, labels)).await;
        }
        blocking(move || in_place::install(&core, &replica.data(), &destination)).await
    }

    async fn standby_generations(&self) -> Result<Generations> {
        let core = self.core.clone();
        blocking(move || standby::list(&core)).await
    }

    async fn export_standby(&self, name: &str) -> Result<Stream<Bytes>> {
        let path = self.with_standby(name, |copy| copy.newest_data()).await?;
        let directory = File::open(&path)?;
        Ok(pipe::tar_stream(|out| async move {
            log_error(volume::export(directory, out).await)?;
            // A generation is renamed before any of its files is removed.
            if !path.exists() {
                return log_error(Err(Error::conflict(
                    "the standby copy was updated meanwhile",
                )));
            }
            Ok(())
        }))
    }

    async fn update_standby(&self, volume: &str, action: &StandbyAction) -> Result<()> {
        match action.clone() {
            StandbyAction::Seed { replica } => {
                let replica = self.replica(&replica)?;
                self.with_standby(volume, move |copy| copy.seed(&replica))
                    .await
            }
            StandbyAction::Save {
                replica,
                generation,
                spec,
            } => {
                let replica = self.replica(&replica)?;
                self.with_standby(volume, move |copy| copy.save(&replica, generation, &spec))
                    .await
            }
            StandbyAction::Prune { before } => {
                self.with_standby(volume, move |copy| copy.prune(before))
                    .await
            }
            StandbyAction::Verify { generation } => {
                self.with_standby(volume, move |copy| copy.verify(generation))
                    .await
            }
            StandbyAction::Promote { generation, name } => {
                self.with_standby(volume, move |copy| copy.promote(generation, &name))
                    .await
            }
            StandbyAction::SetAside { name } => {
                self.with_standby(volume, move |copy| copy.set_aside(&name))
                    .await
            }
        }
    }
}
