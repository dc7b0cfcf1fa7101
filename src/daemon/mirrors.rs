//! The mirrors of build contexts that clients have open.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::TryStreamExt;
use orc_archive::limits::Limits;
use orc_archive::linux::files::{self, ExtractOptions};
use orc_archive::linux::mirror::Mirror;
use orc_archive::linux::unpack::Unpacker;
use orc_archive::pipe::{self, blocking};
use orc_base::{Error, Id, Name, Result};
use orc_docker_api::storage::{MirrorUpdate, StagingDirectory};
use orc_host::progress::Silent;
use orc_host::stream::{Bytes, Stream, lease};
use orc_image::store::cache_mount::CacheMount;
use orc_image::store::{Ingest, Store};
use tokio::sync::Mutex;
use tokio_util::io::StreamReader;

#[derive(Default)]
pub(super) struct Mirrors(Mutex<BTreeMap<Name, Weak<OpenMirror>>>);

struct OpenMirror {
    /// `None` once it has been updated.
    mirror: Mutex<Option<Mirror>>,
    guards: Option<(CacheMount, Ingest)>,
}

impl Drop for OpenMirror {
    fn drop(&mut self) {
        // The end of an ingest measures and trims the build cache.
        let guards = self.guards.take();
        tokio::task::spawn_blocking(move || drop(guards));
    }
}

impl Mirrors {
    pub(super) async fn open(&self, store: &Store, key: &str) -> Result<Stream<StagingDirectory>> {
        let ingest = store.begin_ingest();
        ingest.mark_finished();
        let directory = store
            .context_mirror(&ingest, &format!("upload {key}"))
            .await?;
        let (mirror, directory) =
            blocking(move || Ok((Mirror::open(&directory.path())?, directory))).await?;
        let staged = StagingDirectory {
            name: Id::random().as_str().parse()?,
            path: Mirror::files(&directory.path()),
            versions: mirror.versions().values().copied().collect(),
        };
        let open = Arc::new(OpenMirror {
            mirror: Mutex::new(Some(mirror)),
            guards: Some((directory, ingest)),
        });
        let mut all = self.0.lock().await;
        all.retain(|_, open| open.strong_count() > 0);
        all.insert(staged.name.clone(), Arc::downgrade(&open));
        Ok(lease(staged, open))
    }

    pub(super) async fn update(
        &self,
        name: &Name,
        update: MirrorUpdate,
        tar: Stream<Bytes>,
    ) -> Result<()> {
        let open = self.0.lock().await.get(name).and_then(Weak::upgrade);
        let open = open.ok_or_else(|| Error::not_found(format!("mirror {name} is not open")))?;
        let mirror = open.mirror.lock().await.take();
        let mirror =
            mirror.ok_or_else(|| Error::conflict(format!("mirror {name} was already updated")))?;
        let MirrorUpdate { stale, added } = update;
        pipe::feed(
            StreamReader::new(tar.map_err(std::io::Error::other)),
            &Silent,
            move |tar, _| {
                // No other build may get the directory before this thread ends, even if the client disconnects.
                let (_open, limits) = (open, Limits::default());
                let added = added
                    .into_iter()
                    .map(|(path, version)| (path.into_bytes(), version))
                    .collect();
                mirror.update(
                    |version| stale.contains(&version),
                    added,
                    |root| {
                        files::extract(
                            Unpacker::for_files(root, ExtractOptions::default(), limits),
                            &limits,
                            tar,
                            false,
                        )
                    },
                )
            },
        )
        .await
    }
}
