//! Accepts requests, and runs a job for each.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::{Error, Id, Result};
use orc_compose::job::reply::{Event, Located, Reply};
use orc_compose::job::request::{JobId, Locate, Request};
use orc_compose::record::{Location, Record};
use orc_docker_api::projects::{Caller, Jobs, Projects};
use orc_host::stream::Stream;
use orc_records::ProjectRecords;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tracing::Instrument as _;

use crate::job::Job;
use crate::target::location;
use crate::turn::Turn;
use crate::world::{Platform, World};
use crate::{change, record};

/// Each has a thread, also while it waits for a lock. The users of kubeconfigs have a limit of their own.
const MAX_JOBS: usize = 256;

/// Further events are dropped until the client has read some, so that a slow client never slows a job.
const MAX_PENDING_EVENTS: usize = 1 << 16;

pub struct Service {
    records: Arc<ProjectRecords>,
    platform: Arc<dyn Platform>,
    turns: Mutex<BTreeMap<JobId, Weak<Turn>>>,
    administrators: Arc<Semaphore>,
    tenants: Arc<Semaphore>,
}

impl Service {
    pub fn new(records: ProjectRecords, platform: Arc<dyn Platform>) -> Self {
        Self {
            records: Arc::new(records),
            platform,
            turns: Mutex::default(),
            administrators: Arc::new(Semaphore::new(MAX_JOBS)),
            tenants: Arc::new(Semaphore::new(MAX_JOBS)),
        }
    }

    /// The turn that a request continues, or else a new one.
    fn turn(&self, project: &str, after: Option<&JobId>) -> Result<(JobId, Arc<Turn>)> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        if let Some(id) = after {
            let turn = turns
                .get(id)
                .and_then(Weak::upgrade)
                .filter(|turn| turn.project == project);
            return Ok((id.clone(), turn.ok_or_else(crate::lock::lost)?));
        }
        let (id, turn) = (
            Id::random().to_string(),
            Arc::new(Turn::new(project, self.records.clock.now())),
        );
        turns.insert(id.clone(), Arc::downgrade(&turn));
        Ok((id, turn))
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
        record::read_at(&self.world(Job::silent()), project, location).await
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
        let (id, turn) = service.turn(project, request.after.as_ref())?;
        let (events, mut received) = mpsc::channel(MAX_PENDING_EVENTS);
        let (end, ended) = oneshot::channel();
        let world = self.world(Job::new(
            std::mem::take(&mut request.inputs),
            events.clone(),
        ));
        let user = tenant
            .map(|tenant| &tenant.user)
            .or(request.options.user.as_ref());
        let span = tracing::info_span!("job", project, user = ?user);
        let (own, superseded) = (turn.clone(), turn.supersede());
        service.platform.spawn(Box::new(move || {
            let job = async move {
                let _running = (permit, own.running.lock().await);
                let result = tokio::select! {
                    biased;
                    () = superseded => return,
                    () = events.closed() => return,
                    result = Box::pin(change::run(&world, &own, &request)) => result,
                };
                let needs = world.job.needs();
                if needs.is_empty() && !request.keeps_lock {
                    own.unlock();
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
