//! Restores a project or single services from the revision history.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Recreate, Up};
use orc_compose::state::history::Revision;
use orc_compose::state::observe::Observed;
use orc_compose::state::replay;
use orc_host::ingress::replacement;
use orc_ui::out;

use crate::execute::Work;
use crate::location::Location;
use crate::options::environment;
use crate::scoped::confined::Confined;
use crate::{providers, revisions};

/// The project as it was at `revision`, with the images that ran then.
pub(crate) async fn as_it_was(work: &Work<'_>, revision: &Revision) -> Result<Project> {
    if work.session.is_scoped() {
        let deployed = work.services().await?.list_services().await?;
        return replay::project(
            revision,
            work.project,
            &deployed,
            &work.target.observe(work).await?,
        );
    }
    revision.project(
        &work.project.name,
        &environment(),
        &work.target.observe(work).await?,
    )
}

/// `work` with no more rights than the author of `revision` had. `connection` keeps what it borrows.
async fn with_rights_of<'a>(
    work: &Work<'a>,
    revision: &Revision,
    connection: &'a mut Option<Confined>,
) -> Result<Work<'a>> {
    let mut work = work.clone();
    if revision.author.is_some()
        && !work.session.is_scoped()
        && work.target.location() == Location::Cluster
    {
        work.session = &*connection.insert(Confined::open(work.session, &work.project.name).await?);
        work.host = work.session.host().await?;
    }
    Ok(work)
}

/// Rolls a project back to a revision, by default the previous one, and returns its number.
pub async fn roll_back(work: &Work<'_>, number: Option<u64>, wanted: Up) -> Result<u64> {
    let _lock = work.lock().await?;
    let history = revisions::read(work).await?;
    let revision = history.find(number)?;
    let mut connection = None;
    let work = &with_rights_of(work, revision, &mut connection).await?;
    let mut project = reach(
        work,
        revision,
        Up {
            back: true,
            ..wanted
        },
        "rollback",
    )
    .await?;
    if !work.options.dry_run {
        // The paths in the recorded file are still those of the revision.
        project.working_dir.clone_from(&revision.working_dir);
        revisions::record(
            &work.with(&project),
            &format!("rollback to {}", revision.number),
            false,
        )
        .await;
    }
    Ok(revision.number)
}

/// Scales a service of the last revision, for a client that does not have the project's files.
pub async fn scale(work: &Work<'_>, service: &str, replicas: u64) -> Result<()> {
    let _lock = work.lock().await?;
    let history = revisions::read(work).await?;
    let revision = history.revisions.last().ok_or_else(|| {
        Error::not_found(format!(
            "project {} has no recorded revision: run `orc up` in its directory once",
            work.project.name
        ))
    })?;
    let wanted = Up {
        services: vec![service.to_owned()],
        scale: [(service.to_owned(), replicas)].into(),
        no_deps: true,
        recreate: Recreate::Never,
        ..Up::default()
    };
    let mut connection = None;
    let work = &with_rights_of(work, revision, &mut connection).await?;
    reach(work, revision, wanted, "scale").await.map(drop)
}

async fn reach(work: &Work<'_>, revision: &Revision, wanted: Up, verb: &str) -> Result<Project> {
    let mut project = as_it_was(work, revision).await?;
    if !work.options.dry_run && providers::has_providers(&project) {
        providers::run_all(work, &mut project, &wanted, verb).await?;
    }
    work.with(&project).reach(&Goal::Up(wanted), verb).await?;
    Ok(project)
}

/// Takes the failed update of single services back: each becomes what it was, as `rollback_config`
/// says. The answer is the failure of the update, and what came of going back.
pub(crate) async fn take_back(
    work: &Work<'_>,
    before: &Observed,
    services: &[(String, Option<String>)],
    failure: Error,
) -> Error {
    let mut failure = failure;
    for (service, was) in services {
        failure = match one_back(work, service, was.as_deref()).await {
            Ok(number) => failure.within(format!("{service} was rolled back to revision {number}")),
            Err(_) if is_untouched(work, before, service).await => {
                failure.within(format!("{service} keeps its previous version"))
            }
            Err(error) => {
                let text = format!("cannot roll back {service}: {error}");
                Error::new(failure.kind(), format!("{failure}\n{text}"))
            }
        };
    }
    failure
}

/// Whether a service still runs the same containers, as after a failed canary. It then needs no revision.
async fn is_untouched(work: &Work<'_>, before: &Observed, service: &str) -> bool {
    let running = |seen: &Observed| -> Vec<String> {
        let all = seen.of_service(service).into_iter();
        all.filter(|one| one.state.is_active() && !replacement::is_pending(one))
            .map(|one| one.id.clone())
            .collect()
    };
    let stable = running(before);
    !stable.is_empty()
        && work
            .target
            .observe(work)
            .await
            .is_ok_and(|now| running(&now) == stable)
}

async fn one_back(work: &Work<'_>, service: &str, was: Option<&str>) -> Result<u64> {
    let unknown = || Error::not_found("previous revision not found (see `orc compose history`)");
    let history = revisions::read(work).await?;
    let hash = was.ok_or_else(unknown)?;
    let revision = history.with_service(service, hash).ok_or_else(unknown)?;
    let mut project = as_it_was(work, revision).await?;
    project.provided.clone_from(&work.project.provided);
    let before = work.with(&project);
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
