//! Restores a project or single services from the revision history.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Recreate, Up};
use orc_compose::state::history::Revision;
use orc_compose::state::observe::observe;
use orc_ui::out;

use crate::connection::Connection;
use crate::execute::{ProjectLock, Work};
use crate::options::{RunOptions, environment};
use crate::providers::{has_providers, provide};
use crate::revisions;

/// The project as it was at `revision`, with the images that ran then.
async fn as_it_was(host: &dyn orc_host::Host, name: &str, revision: &Revision) -> Result<Project> {
    let observed = observe(host, name).await?;
    revision.project(name, &environment(), &observed)
}

/// Rolls a project back to a revision, by default the previous one, and returns its number.
pub async fn roll_back(
    session: &dyn Connection,
    options: RunOptions,
    name: &str,
    number: Option<u64>,
    wanted: Up,
) -> Result<u64> {
    let history = revisions::read(session, name).await?;
    let revision = history.find(number)?;
    let mut project = as_it_was(&*session.host().await?, name, revision).await?;
    let _lock = reach(
        session,
        options,
        &mut project,
        Up {
            back: true,
            ..wanted
        },
        "rollback",
    )
    .await?;
    if !options.dry_run {
        revisions::record(
            session,
            &project,
            &format!("rollback to {}", revision.number),
        )
        .await;
    }
    Ok(revision.number)
}

/// Scales a service of the last revision, for a client that does not have the project's files.
pub async fn scale(
    session: &dyn Connection,
    options: RunOptions,
    name: &str,
    service: &str,
    replicas: u64,
) -> Result<()> {
    let history = revisions::read(session, name).await?;
    let revision = history.revisions.last().ok_or_else(|| {
        Error::not_found(format!(
            "project {name} has no recorded revision: run `orc up` in its directory once"
        ))
    })?;
    let mut project = as_it_was(&*session.host().await?, name, revision).await?;
    let wanted = Up {
        services: vec![service.to_owned()],
        scale: [(service.to_owned(), replicas)].into(),
        no_deps: true,
        recreate: Recreate::Never,
        ..Up::default()
    };
    reach(session, options, &mut project, wanted, "scale")
        .await
        .map(drop)
}

async fn reach(
    session: &dyn Connection,
    options: RunOptions,
    project: &mut Project,
    wanted: Up,
    verb: &str,
) -> Result<ProjectLock> {
    let host = session.host().await?;
    if !options.dry_run && has_providers(project) {
        provide(&host, options, project, &wanted, verb).await?;
    }
    let work = Work {
        options,
        project,
        host,
    };
    let lock = work.lock(session).await?;
    work.reach(&Goal::Up(wanted), verb).await?;
    Ok(lock)
}

/// Takes the failed update of single services back: each becomes what it was, as `rollback_config`
/// says. The answer is the failure of the update, and what came of going back.
pub(crate) async fn take_back(
    work: &Work<'_>,
    session: &dyn Connection,
    services: &[(String, Option<String>)],
    failure: Error,
) -> Error {
    let mut failure = failure;
    for (service, was) in services {
        failure = match one_back(work, session, service, was.as_deref()).await {
            Ok(number) => failure.within(format!("{service} was rolled back to revision {number}")),
            Err(error) => {
                let text = format!("cannot roll back {service}: {error}");
                Error::new(failure.kind(), format!("{failure}\n{text}"))
            }
        };
    }
    failure
}

async fn one_back(
    work: &Work<'_>,
    session: &dyn Connection,
    service: &str,
    was: Option<&str>,
) -> Result<u64> {
    let unknown = || Error::not_found("previous revision not found (see `orc compose history`)");
    let history = revisions::read(session, &work.project.name).await?;
    let hash = was.ok_or_else(unknown)?;
    let revision = history.with_service(service, hash).ok_or_else(unknown)?;
    let mut project = as_it_was(&*work.host, &work.project.name, revision).await?;
    project.provided.clone_from(&work.project.provided);
    let before = Work {
        options: work.options,
        project: &project,
        host: work.host.clone(),
    };
    let wanted = Up {
        services: vec![service.to_owned()],
        no_deps: true,
        back: true,
        ..Up::default()
    };
    out::note(&format!(
        "Rolling back {service} to revision {}",
        revision.number
    ));
    before.reach(&Goal::Up(wanted), "rollback").await?;
    Ok(revision.number)
}
