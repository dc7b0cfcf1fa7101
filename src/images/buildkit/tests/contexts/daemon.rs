//! A builder with its store and mirrors, and the connection of orc's client to it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::clock::SystemClock;
use orc_base::fs::Durability;
use orc_base::{Clock, Error, Name, Result, Time};
use orc_builder::builder::Builder;
use orc_builder::request::{Events, Request};
use orc_builder::runner::{RunStep, StepOutput, StepRunner};
use orc_commands::build::session::Session;
use orc_docker_api::storage::{MirrorUpdate, SessionEvent, StagingDirectory, Storage};
use orc_host::image::build::{BuildEvent, BuildSpec, ContextSource, DockerfileSource};
use orc_host::image::build_session::BuildSession;
use orc_host::stream::{Bytes, Stream};
use orc_image::images::Images;
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

use super::project::{Disturbance, Project, SOURCE_DATE_EPOCH, USER, is_directory, walk};
use crate::Mirrors;
use crate::tests::session::connect_with_key;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Orc,
    Buildx,
    InPlace,
}

/// Watches and disturbs the transfers of one build, apart from that of the ignore file.
pub(super) struct Wire {
    pub(super) root: PathBuf,
    disturbance: Mutex<Option<Disturbance>>,
    pub(super) sent: Mutex<BTreeSet<String>>,
}

impl Wire {
    /// Applies the disturbance, once. Returns after how many packets or blocks to cut the connection.
    pub(super) fn disturb(&self) -> Option<usize> {
        let disturbance = self.disturbance.lock().take()?;
        disturbance.apply(&self.root);
        match disturbance {
            Disturbance::Cut(count) => Some(count),
            _ => None,
        }
    }
}

pub(super) struct Daemon {
    pub(super) images: Images,
    pub(super) mirrors: Arc<Mirrors>,
    builder: Builder,
    directory: tempfile::TempDir,
}

impl Daemon {
    pub(super) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            images: Images::open_with(directory.path(), Default::default(), Durability::Process)
                .unwrap(),
            mirrors: Arc::default(),
            builder: Builder::open(directory.path()).unwrap(),
            directory,
        }
    }

    /// What any mirror holds, except for directories.
    pub(super) fn files(&self) -> BTreeSet<String> {
        let mirrors = orc_base::fs::list(&self.directory.path().join("cache-mounts")).unwrap();
        let files = |mirror: &PathBuf| {
            let root = mirror.join("files");
            walk(&root)
                .into_iter()
                .filter(move |name| !is_directory(&root.join(name)))
        };
        mirrors.iter().flat_map(files).collect()
    }

    /// Returns the image's ID, and the names of the entries that were sent.
    pub(super) fn build(
        &self,
        transport: Transport,
        project: &Project,
        disturbance: Option<Disturbance>,
    ) -> (Result<Digest>, BTreeSet<String>) {
        let wire = Arc::new(Wire {
            root: project.root.clone(),
            disturbance: Mutex::new(disturbance),
            sent: Mutex::default(),
        });
        // Dropping a runtime waits for its threads, so nothing of this build holds a mirror afterwards.
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let image = match transport {
            Transport::InPlace => {
                let (path, identity) = (project.root.clone(), None);
                runtime.block_on(self.run(
                    project,
                    ContextSource::Directory { path, identity },
                    None,
                ))
            }
            Transport::Buildx => runtime.block_on(async {
                let handler = super::buildx::handler(wire.clone());
                let (client, _session) = connect_with_key(handler, Some("context".into())).await;
                let context = ContextSource::Session("context".into());
                self.run(project, context, Some(Arc::new(client))).await
            }),
            Transport::Orc => self.build_from_orc(project, wire.clone(), runtime.handle()),
        };
        drop(runtime);
        // It is undone afterwards, also if the build has sent nothing.
        wire.disturb();
        (image, std::mem::take(&mut wire.sent.lock()))
    }

    fn build_from_orc(
        &self,
        project: &Project,
        wire: Arc<Wire>,
        daemon: &Handle,
    ) -> Result<Digest> {
        let client = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(|| {
                rustix::thread::set_thread_uid(rustix::fs::Uid::from_raw(USER)).unwrap();
            })
            .build()?;
        let connection = Arc::new(Connection {
            mirrors: self.mirrors.clone(),
            daemon: daemon.clone(),
            wire,
            transfers: Mutex::new(0),
        });
        daemon.block_on(async {
            let mut session = Session::open(connection, Arc::new(AnHourAhead)).await?;
            let context = session.share(&project.root, None, project.ignore());
            let remote = self.mirrors.session(session.name())?;
            let (sender, mut queue) = tokio::sync::mpsc::unbounded_channel();
            let mut events =
                session.serve(Box::pin(stream::poll_fn(move |cx| queue.poll_recv(cx))));
            let result = client.spawn(async move { events.next().await.unwrap() });
            let _ = sender.send(self.run(project, context, Some(remote)).await);
            result.await.unwrap()
        })
    }

    async fn run(
        &self,
        project: &Project,
        context: ContextSource,
        session: Option<Arc<dyn BuildSession>>,
    ) -> Result<Digest> {
        let request = Request::new(BuildSpec {
            context,
            dockerfile: DockerfileSource::Text {
                name: project.dockerfile_name.into(),
                text: project.dockerfile.clone(),
                ignore: None,
            },
            args: [("SOURCE_DATE_EPOCH".into(), SOURCE_DATE_EPOCH.to_string())].into(),
            // A cached step would hide wrong times and hard links, which are not in its key.
            no_cache: true,
            compression: Some("uncompressed".into()),
            ..BuildSpec::default()
        })?;
        let (request, unused) = (request.with_session(session), Arc::new(Unused));
        let image = self
            .builder
            .build(&self.images, request, None, unused.clone(), unused);
        Ok(image.await?.unwrap().id)
    }
}

/// Makes the client trust the change times of files that were just edited.
struct AnHourAhead;

impl Clock for AnHourAhead {
    fn now(&self) -> Time {
        SystemClock.now().plus(Duration::from_secs(3600))
    }
}

struct Unused;

fn unused<T>() -> Result<T> {
    Err(Error::internal("these builds do not need this"))
}

impl Events for Unused {
    fn report(&self, _: BuildEvent) {}
}

#[async_trait]
impl StepRunner for Unused {
    async fn run(&self, _: &RunStep, _: &StepOutput<'_>) -> Result<i32> {
        unused()
    }

    fn settings(&self) -> String {
        String::new()
    }
}

/// Takes the place of HTTP between the client's runtime and the daemon's.
struct Connection {
    mirrors: Arc<Mirrors>,
    daemon: Handle,
    wire: Arc<Wire>,
    transfers: Mutex<usize>,
}

#[async_trait]
impl Storage for Connection {
    async fn open_build_session(&self) -> Result<Stream<SessionEvent>> {
        self.mirrors.open_session()
    }

    async fn update_mirror(
        &self,
        name: &Name,
        update: MirrorUpdate,
        mut tar: Stream<Bytes>,
    ) -> Result<()> {
        let is_ignore_file = {
            let mut transfers = self.transfers.lock();
            *transfers += 1;
            *transfers == 1
        };
        let cut = if is_ignore_file {
            None
        } else {
            // The client's threads may not do that.
            let wire = self.wire.clone();
            let disturbed = self.daemon.spawn(async move { wire.disturb() });
            disturbed.await.unwrap()
        };
        let (mut bytes, mut failure) = (Vec::new(), None);
        while let Some(chunk) = tar.next().await {
            match chunk {
                Ok(chunk) => bytes.extend(chunk),
                Err(error) => failure = Some(error),
            }
        }
        let mut reader = orc_archive::reader::Reader::new(&bytes[..]);
        while !is_ignore_file && let Ok(Some(entry)) = reader.next_entry() {
            let name = String::from_utf8(entry.name).unwrap();
            self.wire
                .sent
                .lock()
                .insert(name.trim_end_matches('/').into());
        }
        if let Some(blocks) = cut {
            bytes.truncate(blocks * 512);
            failure = Some(Error::unavailable("the connection was cut"));
        }
        let tar = Box::pin(stream::iter(
            [Ok(bytes.into())].into_iter().chain(failure.map(Err)),
        ));
        let (mirrors, name) = (self.mirrors.clone(), name.clone());
        let updated = self
            .daemon
            .spawn(async move { mirrors.update(&name, update, tar).await });
        updated.await.unwrap()
    }

    async fn directory_identity(&self, _: &Path) -> Result<Option<(u64, u64)>> {
        unused()
    }
    async fn upload(&self, _: Stream<Bytes>) -> Result<Stream<StagingDirectory>> {
        unused()
    }
    async fn download(&self, _: &Name) -> Result<Stream<Bytes>> {
        unused()
    }
}
