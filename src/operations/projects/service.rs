//! Accepts requests, and runs a job for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};
use orc_compose::job::reply::{Event, Located, Reply};
use orc_compose::job::request::{Locate, Request};
use orc_compose::record::{Location, Record};
use orc_docker_api::projects::{Caller, Jobs, Projects};
use orc_host::stream::Stream;
use orc_records::ProjectRecords;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::job::Job;
use crate::release::verdict;
use crate::target::location;
use crate::turn::Turns;
use crate::world::{Platform, World};
use crate::{change, record, trial};

/// Each has a thread, also while it waits for a lock. The users of kubeconfigs have a limit of their own.
const MAX_JOBS: usize = 256;

/// Further events are dropped until the client has read some, so that a slow client never slows a job.
const MAX_PENDING_EVENTS: usize = 1 << 16;

pub struct Service {
    records: Arc<ProjectRecords>,
    platform: Arc<dyn Platform>,
    turns: Arc<Turns>,
    /// At most one for each project.
    watches: Mutex<BTreeMap<String, JoinSet<()>>>,
    administrators: Arc<Semaphore>,
    tenants: Arc<Semaphore>,
    is_stopping: tokio::sync::watch::Sender<bool>,
}

impl Service {
    pub fn new(records: ProjectRecords, platform: Arc<dyn Platform>) -> Self {
        Self {
            records: Arc::new(records),
            platform,
            turns: Arc::default(),
            watches: Mutex::default(),
            administrators: Arc::new(Semaphore::new(MAX_JOBS)),
            tenants: Arc::new(Semaphore::new(MAX_JOBS)),
            is_stopping: tokio::sync::watch::Sender::new(false),
        }
    }

    /// Ends all jobs where they are, so that they do not fail on a daemon that is stopping. See [`crate::resume`].
    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
        self.watches.lock().clear();
    }

    fn watch(&self, world: &World, project: &str, location: Location) {
        let (world, mut watch) = (
            World {
                job: Arc::new(Job::silent()),
                ..world.clone()
            },
            JoinSet::new(),
        );
        watch.spawn(trial::watch(world, project.to_owned(), location));
        let mut watches = self.watches.lock();
        watches.retain(|_, watch| watch.try_join_next().is_none());
        watches.insert(project.to_owned(), watch);
    }
}

impl Jobs for Service {
    fn for_caller(self: Arc<Self>, caller: Caller) -> Arc<dyn Projects> {
        Arc::new(Session {
            service: self,
            caller,
        })
    }
}

struct Session {
    service: Arc<Service>,
    caller: Caller,
}

impl Session {
    fn world(&self, job: Job) -> World {
        World::new(
            self.caller.clone(),
            self.service.records.clone(),
            self.service.platform.clone(),
            Arc::new(job),
        )
    }
}

#[async_trait]
impl Projects for Session {
    async fn locate(&self, project: &str, question: Locate) -> Result<Located> {
        location::choose(&self.world(Job::silent()), project, &question).await
    }

    async fn record(&self, project: &str, location: Location) -> Result<Record> {
        let (world, project, (end, ended)) = (
            self.world(Job::silent()),
            project.to_owned(),
            oneshot::channel(),
        );
        let record = record::read_at(&world, &project, location).await?;
        if !verdict::is_open(&record, location) {
            return Ok(record);
        }
        self.service.platform.spawn(Box::new(move || {
            Box::pin(async move {
                _ = end.send(trial::as_of_now(&world, &project, record, location).await);
            })
        }))?;
        ended
            .await
            .map_err(|_| Error::internal("the job that watches the revision has died"))
    }

    async fn submit(&self, project: &str, mut request: Request) -> Result<Stream<Event>> {
        let (service, tenant) = (&self.service, self.caller.tenant.as_ref());
        let limit = if tenant.is_some() {
            &service.tenants
        } else {
            &service.administrators
        };
        let permit = limit.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            Error::exhausted(format!(
                "the daemon already runs {MAX_JOBS} jobs: try again"
            ))
        })?;
        let (id, turn) = service.turns.of(
            project,
            &request,
            tenant.map(|tenant| &tenant.user),
            service.records.clock.now(),
        )?;
        let (events, mut received) = mpsc::channel(MAX_PENDING_EVENTS);
        let (end, ended) = oneshot::channel();
        let world = self.world(Job::new(
            std::mem::take(&mut request.inputs),
            request.outlives_client && tenant.is_none(),
            events.clone(),
        ));
        let span = tracing::info_span!("job", project, user = ?turn.holder.user);
        let (own, superseded, daemon) = (turn.clone(), turn.supersede(), service.clone());
        service.platform.spawn(Box::new(move || {
            let job = async move {
                let _running = (permit, own.running.lock().await);
                let abandoned = async {
                    events.closed().await;
                    // A revoked kubeconfig loses its connection, and must lose its job too.
                    if world.job.outlives_client {
                        own.is_orphaned.store(true, Ordering::Relaxed);
                        std::future::pending::<()>().await;
                    }
                };
                let mut is_stopping = daemon.is_stopping.subscribe();
                let result = tokio::select! {
                    biased;
                    _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return,
                    () = superseded => return,
                    () = abandoned => return,
                    error = own.cancelled() => Err(error),
                    result = Box::pin(change::run(&world, &own, &request)) => result,
                };
                let needs = world.job.needs();
                if needs.is_empty() && !request.keeps_lock {
                    own.unlock();
                }
                if needs.is_empty() && !request.options.dry_run && request.change.starts_services()
                {
                    daemon.watch(&world, &own.project, request.target);
                }
                let _ = end.send(if needs.is_empty() {
                    result
                } else {
                    Ok(Reply::Needs(needs))
                });
            };
            Box::pin(job.instrument(span))
        }))?;
        let progress = stream::poll_fn(move |context| received.poll_recv(context));
        // A job that has died has no result, and its stream ends. Otherwise that stays open, and keeps the turn.
        let last = stream::once(ended).flat_map(move |result| match result {
            Ok(result) => orc_host::stream::lease(Event::Ended(Box::new(result)), turn.clone()),
            Err(_) => stream::empty().boxed(),
        });
        Ok(stream::iter([Event::Accepted(id)])
            .chain(progress)
            .map(Ok)
            .chain(last)
            .boxed())
    }
}
