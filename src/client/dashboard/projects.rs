//! The revisions and operations of Compose projects, through the same code as the commands.
//!
//! The daemon carries out the changes. Submitting one is not `Send`, so each has a thread that waits for it.

use std::sync::Arc;

use orc_base::{Error, Result};
use orc_compose::converge::MAX_CONCURRENCY;
use orc_compose::job::request::{Change, Replay};
use orc_compose::model::Project;
use orc_compose::plan::{Down, Restart, Start, Stop, Up};
use orc_compose::record::{Location, Record, ServiceRevision};
use orc_compose::state::names;
use orc_compose::yaml::documents::{self, Document};
use orc_deploy::connection::Connection;
use orc_deploy::options::RunOptions;
use orc_deploy::source::control;
use orc_deploy::{commands, select};
use orc_terminal::progress::Mode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use crate::backups;

/// How many operations run at once.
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
    /// Deploys again what the last good revision has and the project lacks.
    Start(Selection),
    Stop(Selection),
    Restart(Selection),
    Remove(Selection),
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

#[derive(Deserialize)]
pub(crate) struct Selection {
    /// Empty for all.
    #[serde(default)]
    services: Vec<String>,
}

/// A verification has deep futures.
const STACK_BYTES: usize = 16 << 20;

/// Opens a connection to the daemon on the calling thread.
pub type Connect = Arc<dyn Fn() -> Box<dyn Connection> + Send + Sync>;

pub(crate) struct Projects {
    connect: Connect,
    running: Arc<Semaphore>,
}

impl Projects {
    pub(crate) fn new(connect: Connect) -> Self {
        Self {
            connect,
            running: Arc::new(Semaphore::new(MAX_OPERATIONS)),
        }
    }

    pub(crate) async fn perform(&self, project: String, operation: Operation) -> Result<Value> {
        let permit = self.running.clone().acquire_owned().await;
        let (connect, runtime, (done, result)) =
            (self.connect.clone(), Handle::current(), oneshot::channel());
        std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || {
                let (_permit, session) = (permit, connect());
                // The result of an action is its warnings, as about the files that a rollback does not restore.
                let (result, notes) = runtime.block_on(orc_terminal::out::collect_notes(perform(
                    &*session, project, operation,
                )));
                let _ = done.send(result.map(|value| {
                    if value.is_null() {
                        notes.trim_end().into()
                    } else {
                        value
                    }
                }));
            })?;
        result
            .await
            .map_err(|_| Error::unavailable("the dashboard is stopping"))?
    }
}

async fn perform(session: &dyn Connection, project: String, operation: Operation) -> Result<Value> {
    let options = RunOptions {
        progress: Mode::Quiet,
        ansi: Default::default(),
        dry_run: false,
        parallel: MAX_CONCURRENCY,
        events: Default::default(),
    };
    let mut named = Project::default();
    named.name = project;
    let work = select::open(session, options, &named, None).await?;
    let waiting = Up {
        wait: true,
        ..Up::default()
    };
    match operation {
        Operation::Revisions => {
            return revisions(&work.record().await?, &named.name);
        }
        Operation::Outdated => {
            return Ok(json!(orc_deploy::images::outdated::list(&work, &[]).await?));
        }
        Operation::NextRun { service } => {
            let containers = work.containers(&[]).await?;
            let own = containers
                .iter()
                .filter(|one| names::service(one) == service);
            return Ok(json!({ "time": own.filter_map(|one| one.details.next_run).min() }));
        }
        Operation::Scale { service, replicas } => {
            commands::replay(&work, Replay::Scale(service, replicas), Up::default()).await?;
        }
        Operation::Start(Selection { services }) => {
            let record = work.record().await?;
            let existing: Vec<String> = match work.location {
                Location::Host => work
                    .containers(&[])
                    .await?
                    .iter()
                    .map(|one| format!("{}_{}", named.name, names::service(one)))
                    .collect(),
                Location::Cluster => session
                    .membership()
                    .await?
                    .services()
                    .await?
                    .list_services()
                    .await?
                    .into_iter()
                    .map(|one| one.spec.name)
                    .collect(),
            };
            let is_missing = |(name, service): (&String, &ServiceRevision)| {
                !service.stopped
                    && service.replicas != Some(0)
                    && !existing.contains(&format!("{}_{name}", named.name))
            };
            match record.good().next().or(record.revisions.last()) {
                Some(last) if services.is_empty() && last.services.iter().any(is_missing) => {
                    commands::replay(&work, Replay::Rollback(Some(last.number)), Up::default())
                        .await?;
                }
                _ => {
                    commands::change_recorded_state(
                        &work,
                        Change::Start(Start {
                            services,
                            ..Start::default()
                        }),
                    )
                    .await?;
                }
            }
        }
        Operation::Stop(Selection { services }) => {
            commands::change_recorded_state(
                &work,
                Change::Stop(Stop {
                    services,
                    timeout: None,
                }),
            )
            .await?;
        }
        Operation::Restart(Selection { services }) => {
            commands::change_recorded_state(
                &work,
                Change::Restart(Restart {
                    services,
                    ..Restart::default()
                }),
            )
            .await?;
        }
        Operation::Remove(Selection { services }) => {
            work.submit(Change::Down(Down {
                services,
                ..Down::default()
            }))
            .await?;
        }
        Operation::Redeploy => {
            commands::replay(&work, Replay::Redeploy, waiting).await?;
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
            commands::replay(&work, Replay::Rollback(Some(revision)), waiting).await?;
        }
    }
    Ok(Value::Null)
}

/// The revisions of a project, oldest first. The Compose file is parsed so that its values can be
/// hidden.
fn revisions(record: &Record, project: &str) -> Result<Value> {
    let mut revisions = Vec::new();
    for (index, revision) in record.revisions.iter().enumerate() {
        let changes =
            revision.changes(index.checked_sub(1).map(|before| &record.revisions[before]));
        let dormant = revision
            .services
            .iter()
            .filter(|(_, service)| service.replicas == Some(0));
        let file = documents::read(project, &revision.text)?
            .first()
            .map(Document::json)
            .unwrap_or_default();
        let images = revision
            .services
            .iter()
            .map(|(name, service)| (name, Value::from(&*service.image_id)));
        revisions.push(json!({
            "number": revision.number,
            "time": revision.time,
            "by": revision.by,
        "commit": revision.commit,
            "status": revision.outcome.as_str(),
            "file": file,
            "changes": Vec::from_iter(changes.iter().map(|(name, reasons)| json!({ "name": name, "type": reasons.join(", ") }))),
            "dormant": Vec::from_iter(dormant.map(|(name, _)| json!({ "name": name }))),
            "images": Value::from_iter(images),
        }));
    }
    Ok(revisions.into())
}
