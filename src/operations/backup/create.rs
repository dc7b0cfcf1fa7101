//! Makes one backup.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use orc_archive::pipe;
use orc_base::task::blocking;
use orc_base::units::format_bytes;
use orc_base::{Context, Error, Id, Kind, Result, fs, os};
use orc_host::backup::{Backup, ItemKind, Keep, Location, MAX_DOCUMENT_BYTES, Policy};
use orc_host::journal::Access;
use orc_host::progress::Silent;
use orc_host::stream::Stream;
use orc_host::volume::snapshot::{Source, copy_windows};
use orc_records::Daemon;
use orc_snapshot::{check_space, frames};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Handle;
use tokio_util::io::StreamReader;

use crate::deployments::Deployments;
use crate::inventory::identity;
use crate::live::{LiveData, MANIFEST_FILE, SnapshotSource};
use crate::progress::Reporter;
use crate::restic::lock::{Holder, STALE_AGE};
use crate::restic::repository::Repository;
use crate::restic::writer::{Author, Input, Writer};
use crate::secrets;

/// For one part of a file from another node.
const READ_TIMEOUT: Duration = Duration::from_mins(2);
const PART_BYTES: u64 = 2 << 20;

pub(crate) struct Creation<'a> {
    pub(crate) daemon: &'a Arc<Daemon>,
    pub(crate) deployments: &'a Deployments,
    pub(crate) policy: &'a Policy,
    pub(crate) reporter: &'a Reporter,
    pub(crate) author: Author,
}

impl Creation<'_> {
    /// Returns the backup and what it lacks.
    pub(crate) async fn run(&self, may_create: bool) -> Result<(Backup, Vec<String>)> {
        let Self {
            daemon,
            policy,
            reporter,
            ..
        } = *self;
        let mut data = LiveData::find(daemon, &policy.scope, false, &[], reporter).await?;
        if let Some(warning) =
            secrets::remove_other_password(&mut data.manifest.scope, &policy.repository)
        {
            reporter.warn(warning);
        }
        for item in data.manifest.items.clone() {
            if let Some(source) = item.source()
                && let Err(error) =
                    check_outside(daemon, &policy.repository.location, &source).await
            {
                if !data.manifest.left_behind.remove(&item.path) {
                    return Err(error);
                }
                reporter.warn(format!(
                    "{source} is not copied, because it has the repository"
                ));
                data.manifest.items.retain(|other| *other != item);
            }
        }
        data.identities = identity::of_items(daemon, &data.manifest, &self.author.deployment).await;
        let (settings, holder, progress) = (
            policy.repository.clone(),
            Holder::of(daemon).await?,
            reporter.clone(),
        );
        let repository = blocking(move || Repository::open(&settings, may_create, holder, progress)).await.map_err(|error| match error.kind() {
            Kind::NotFound if !may_create => Error::not_found(format!("{error}: mount its disk, or start a new one with `orc backup unschedule` and `orc up`")),
            _ => error,
        })?;
        let (backup, lost) = match self.write(&repository, &mut data).await {
            Err(error) if error.kind() == Kind::Exhausted => {
                reporter.step(format!("Freeing space: {error}"));
                self.expire(&repository, true)
                    .await
                    .context(|| error.to_string())?;
                self.write(&repository, &mut data).await?
            }
            result => result?,
        };
        let missing = std::mem::take(&mut data.manifest.missing);
        drop(data);
        let id = backup.short_id();
        reporter.step(format!(
            "Saved {}backup {id}: {}, {} added",
            if backup.is_partial { "partial " } else { "" },
            format_bytes(backup.bytes),
            format_bytes(backup.added_bytes)
        ));
        if lost > 0 {
            return Err(Error::internal(format!(
                "backup {id} is saved, but the repository had lost {lost} of its packs, so earlier backups may be damaged: see `orc backup check`"
            )));
        }
        if policy.keep != Keep::default() {
            self.expire(&repository, false)
                .await
                .context(|| format!("backup {id} is saved, but removing old backups failed"))?;
        }
        repository
            .check_locks_removed()
            .context(|| format!("backup {id} is saved"))?;
        Ok((backup, missing))
    }

    /// Unless the repository `is_full`, a later prune frees the space if another host is using it.
    async fn expire(&self, repository: &Repository, is_full: bool) -> Result<()> {
        let (repository, deployment, retention, now) = (
            repository.clone(),
            self.deployments.register(&self.policy.scope).await?,
            self.policy.retention(),
            self.daemon.clock.now(),
        );
        blocking(move || {
            if !repository.expire(&deployment, retention, now)? && !is_full {
                return Ok(());
            }
            match repository.prune(if is_full { STALE_AGE } else { Duration::ZERO }) {
                Err(error) if error.kind() == Kind::Conflict && !is_full => Ok(()),
                result => result,
            }
        })
        .await
    }

    /// Also returns the number of lost packs, whose data it has stored again.
    async fn write(&self, repository: &Repository, data: &mut LiveData) -> Result<(Backup, usize)> {
        let locked = repository.clone();
        let (lock, lost) = blocking(move || {
            let (mut lock, lost) = (locked.lock(false, STALE_AGE)?, locked.lost_packs()?);
            if lost > 0 {
                lock.release();
                locked.repair_index()?;
                lock = locked.lock(false, STALE_AGE)?;
            }
            Ok((lock, lost))
        })
        .await?;
        let mut attempt = 0;
        let result = loop {
            match self.attempt(repository, data, attempt).await {
                Err(error)
                    if error.kind() == Kind::Expired && attempt + 1 < copy_windows(None).len() =>
                {
                    self.reporter.step(format!("Starting again: {error}"));
                }
                result => break result,
            }
            attempt += 1;
        };
        blocking(move || {
            lock.release();
            Ok((result?, lost))
        })
        .await
    }

    async fn attempt(
        &self,
        repository: &Repository,
        data: &mut LiveData,
        attempt: usize,
    ) -> Result<Backup> {
        let (repository, author) = (repository.clone(), self.author.clone());
        let items = data.manifest.items.clone();
        let (mut writer, stored_sizes) = blocking(move || {
            let writer = Writer::new(&repository, &author)?;
            let sizes = items.iter().map(|item| {
                (attempt == 0 && matches!(item.kind, ItemKind::Image { .. }))
                    .then(|| writer.size_in_parent(&item.path))?
            });
            let sizes = Vec::from_iter(sizes);
            Ok((writer, sizes))
        })
        .await?;
        let time = self.daemon.clock.now();
        let copy_within =
            copy_windows(writer.parent_time().map(|parent| time.since(parent)))[attempt];
        data.capture(
            self.daemon,
            copy_within,
            self.policy.freeze_timeout,
            self.reporter,
        )
        .await?;
        // A restore may have begun since the backup did.
        self.deployments
            .read(&self.policy.scope.subject())
            .await?
            .check(Access::Copy)?;
        let mut inputs = BTreeMap::new();
        for (index, item) in data.manifest.items.iter().enumerate() {
            let input = match (data.snapshots.get(&index), stored_sizes[index]) {
                (Some(source), _) => tree_input(source.clone(), item.title()).await,
                (None, Some(size)) => Ok(Input::file(
                    size,
                    true,
                    Arc::new(|_, _| {
                        Err(Error::new(
                            Kind::Expired,
                            "the repository has lost an image",
                        ))
                    }),
                )),
                (None, None) => {
                    self.spool(
                        data.read(self.daemon, index).await?,
                        matches!(item.kind, ItemKind::Image { .. }),
                    )
                    .await
                }
            };
            inputs.insert(
                PathBuf::from(&item.path),
                input.context(|| format!("read {}", item.title()))?,
            );
        }
        let manifest = Bytes::from(serde_json::to_vec(&data.manifest)?);
        if manifest.len() >= MAX_DOCUMENT_BYTES {
            return Err(Error::exhausted(format!(
                "the definition and objects exceed {MAX_DOCUMENT_BYTES} bytes"
            )));
        }
        inputs.insert(
            MANIFEST_FILE.into(),
            Input::file(
                manifest.len() as u64,
                false,
                Arc::new(move |_, _| Ok(manifest.clone())),
            ),
        );
        self.reporter
            .step(format!("Writing to {}", self.policy.repository.location));
        writer.tag(
            &self.author,
            !data.manifest.missing.is_empty(),
            &data.identities,
        );
        blocking(move || writer.write(inputs, time)).await
    }

    /// A file's size must be known before it is stored.
    async fn spool(&self, mut content: Stream<Bytes>, is_immutable: bool) -> Result<Input> {
        let directory = self.daemon.data_root.join("backups");
        fs::create_dir_all(&directory, 0o700)?;
        let path = directory.join(format!("{}.tmp", Id::random().short()));
        let mut file = tokio::fs::File::from_std(
            os::private_file_options()
                .read(true)
                .create_new(true)
                .open(&path)?,
        );
        fs::remove_file(&path)?;
        while let Some(part) = content.try_next().await? {
            self.reporter.check_cancelled()?;
            check_space(&file, part.len() as u64)?;
            file.write_all(&part).await?;
        }
        file.flush().await?;
        let file = file.into_std().await;
        let size = file.metadata()?.len();
        Ok(Input::file(
            size,
            is_immutable,
            Arc::new(move |_, offset| {
                let mut part = vec![0; (size - offset).min(PART_BYTES) as usize];
                file.read_exact_at(&mut part, offset)?;
                Ok(part.into())
            }),
        ))
    }
}

async fn tree_input(source: SnapshotSource, title: String) -> Result<Input> {
    let SnapshotSource {
        node,
        snapshot,
        index,
    } = source;
    let list = StreamReader::new(
        node.snapshot_entries(&snapshot.value.id, index)
            .await?
            .map_err(std::io::Error::other),
    );
    let runtime = Handle::current();
    Ok(Input {
        entries: pipe::feed(list, &Silent, |mut list, _| frames::read_list(&mut list)).await?,
        read: Arc::new(move |entry, offset| {
            let part = runtime.block_on(async {
                tokio::time::timeout(
                    READ_TIMEOUT,
                    node.read_snapshot(&snapshot.value.id, index, entry, offset),
                )
                .await
            });
            part.unwrap_or_else(|_| Err(Error::timeout("its node does not respond")))
                .context(|| title.clone())
        }),
    })
}

/// A backup would contain the repository, and a restore would delete it.
pub(crate) async fn check_outside(
    daemon: &Daemon,
    location: &Location,
    source: &Source,
) -> Result<()> {
    let (repository, directory) = match (location, source) {
        (Location::Directory(repository), Source::Path(path)) => (repository, path.clone()),
        (Location::Directory(repository), Source::Volume { name, subpath }) => {
            match daemon.host.inspect_volume(name).await {
                Ok(volume) => (repository, Path::new(&volume.mountpoint).join(subpath)),
                Err(_) => return Ok(()),
            }
        }
        _ => return Ok(()),
    };
    let existing = repository
        .ancestors()
        .find_map(|path| path.canonicalize().ok())
        .unwrap_or_default();
    if directory
        .canonicalize()
        .is_ok_and(|directory| existing.starts_with(directory))
    {
        return Err(Error::invalid(format!(
            "the repository is inside {source}, which is part of the backup: move the repository"
        )));
    }
    Ok(())
}

/// A warning if losing one disk would lose both the data and its backups.
pub(crate) async fn same_disk_warning(daemon: &Daemon, location: &Location) -> Option<String> {
    let Location::Directory(repository) = location else {
        return None;
    };
    let device = |path: &Path| {
        path.ancestors()
            .find_map(|path| path.metadata().ok())
            .map(|found| found.dev())
    };
    let host = Holder::of(daemon).await.ok()?.hostname;
    (device(repository) == device(&daemon.data_root)).then(|| format!("repository {location} is a directory on host {host}, on the same disk as its volumes: use another disk, or s3:URL"))
}
