//! The revisions and operations of Compose projects, through the same code as the commands.
//!
//! Those operations are not `Send`, so they are queued for the task that runs the dashboard.

use futures_util::{StreamExt as _, stream};
use orc_base::{Error, Result};
use orc_compose::converge::MAX_CONCURRENCY;
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Up};
use orc_compose::record::Record;
use orc_compose::yaml::documents::{self, Document};
use orc_deploy::connection::Connection;
use orc_deploy::containers::names;
use orc_deploy::deploy::options::RunOptions;
use orc_deploy::deploy::{record, rollback};
use orc_deploy::source::control;
use orc_deploy::target::{commands, select};
use orc_terminal::progress::Mode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::backups;

/// How many operations run at once, and how many more wait.
const MAX_OPERATIONS: usize = 16;

#[derive(Deserialize)]
#[serde(tag = "verb", rename_all = "camelCase")]
pub(crate) enum Operation {
    Scale {
        service: String,
        replicas: u64,
    },
    Rollback {
        revision: u64,
    },
    /// After `down`, deploys the last good revision again.
    Start,
    Stop,
    Restart,
    Redeploy,
    /// Deploys the commit of its source.
    Sync,
    Pause,
    BackUp,
    Verify,
    /// Not an action: it has its own route, which a read-only dashboard serves too.
    #[serde(skip)]
    Revisions,
    #[serde(skip)]
    Outdated,
    /// Not an action either: when a scheduled service runs next.
    #[serde(skip)]
    NextRun {
        service: String,
    },
}

type Job = (String, Operation, oneshot::Sender<Result<Value>>);

pub(crate) struct Projects(mpsc::Sender<Job>);
pub(crate) struct Queue(mpsc::Receiver<Job>);

pub(crate) fn queue() -> (Projects, Queue) {
    let (sender, receiver) = mpsc::channel(MAX_OPERATIONS);
    (Projects(sender), Queue(receiver))
}

impl Projects {
    pub(crate) async fn perform(&self, project: String, operation: Operation) -> Result<Value> {
        let (done, result) = oneshot::channel();
        // If the queue is closed, the job is dropped and awaiting `result` fails.
        let _ = self.0.send((project, operation, done)).await;
        result
            .await
            .map_err(|_| Error::unavailable("the dashboard is stopping"))?
    }
}

impl Queue {
    pub(crate) async fn run(mut self, session: &dyn Connection) {
        let options = RunOptions {
            progress: Mode::Quiet,
            ansi: Default::default(),
            dry_run: false,
            parallel: MAX_CONCURRENCY,
            events: Default::default(),
        };
        let perform = |(project, operation, done): Job| async move {
            let mut named = Project::default();
            named.name = project;
            let result = async {
                let work = select::open(session, options, &named, None).await?;
                match operation {
                    Operation::Revisions => {
                        return revisions(record::read(&work).await?, &named.name);
                    }
                    Operation::Outdated => {
                        return Ok(json!(orc_deploy::images::outdated::list(&work, &[]).await?));
                    }
                    Operation::NextRun { service } => {
                        let containers = work.target.containers(&work, &[]).await?;
                        let own = containers
                            .iter()
                            .filter(|one| names::service(one) == service);
                        return Ok(
                            json!({ "time": own.filter_map(|one| one.details.next_run).min() }),
                        );
                    }
                    Operation::Scale { service, replicas } => {
                        rollback::scale(&work, &service, replicas).await?;
                    }
                    Operation::Start if work.target.containers(&work, &[]).await?.is_empty() => {
                        let last = record::read(&work)
                            .await?
                            .good()
                            .next()
                            .map(|last| last.number);
                        rollback::roll_back(&work, last, Up::default()).await?;
                    }
                    Operation::Start => {
                        commands::change_recorded_state(
                            &work,
                            &Goal::Start(Default::default()),
                            "start",
                        )
                        .await?;
                    }
                    Operation::Stop => {
                        commands::change_recorded_state(
                            &work,
                            &Goal::Stop(Default::default()),
                            "stop",
                        )
                        .await?;
                    }
                    Operation::Restart => {
                        commands::change_recorded_state(
                            &work,
                            &Goal::Restart(Default::default()),
                            "restart",
                        )
                        .await?;
                    }
                    Operation::Redeploy => {
                        Box::pin(rollback::redeploy(
                            &work,
                            Up {
                                wait: true,
                                ..Up::default()
                            },
                        ))
                        .await?;
                    }
                    Operation::Sync => {
                        let (sources, name) = (session.sources().await?, named.name.parse()?);
                        return Ok(control::run(&*sources, &name, Default::default(), |_| {})
                            .await?
                            .into());
                    }
                    Operation::Pause => {
                        session
                            .sources()
                            .await?
                            .pause(&named.name.parse()?, "source pause")
                            .await?;
                    }
                    Operation::BackUp => return Ok(backups::create(&work).await?.into()),
                    Operation::Verify => return Ok(Box::pin(backups::verify(&work)).await?.into()),
                    Operation::Rollback { revision } => {
                        rollback::roll_back(&work, Some(revision), Up::default()).await?;
                    }
                }
                Ok(Value::Null)
            };
            // The result of an action is its warnings, as about the files that a rollback does not restore.
            let (result, notes) = orc_terminal::out::collect_notes(result).await;
            let _ = done.send(result.map(|value| {
                if value.is_null() {
                    notes.trim_end().into()
                } else {
                    value
                }
            }));
        };
        stream::poll_fn(|context| self.0.poll_recv(context))
            .for_each_concurrent(MAX_OPERATIONS, perform)
            .await;
    }
}

/// The revisions of a project, oldest first. The Compose file is parsed so that its values can be
/// hidden.
fn revisions(record: Record, project: &str) -> Result<Value> {
    let mut revisions = Vec::new();
    for revision in record.revisions {
        let file = documents::read(project, &revision.text)?
            .first()
            .map(Document::json)
            .unwrap_or_default();
        let images = revision
            .services
            .into_iter()
            .map(|(name, service)| (name, Value::from(service.image_id)));
        revisions.push(json!({
            "number": revision.number,
            "time": revision.time,
            "by": revision.by,
        "commit": revision.commit,
            "status": revision.outcome.as_str(),
            "file": file,
            "images": Value::from_iter(images),
        }));
    }
    Ok(revisions.into())
}
