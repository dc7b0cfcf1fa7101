//! Restores a project or single services from the revision history.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Up as Wanted};
use orc_compose::state::history::Revision;
use orc_compose::state::observe::observe;
use orc_ui::out;

use crate::connection::Connection;
use crate::execute::Work;
use crate::options::environment;
use crate::revisions;

/// The project as it was at `revision`, with the images that ran then.
pub async fn as_it_was(
    host: &dyn orc_host::Host,
    name: &str,
    revision: &Revision,
) -> Result<Project> {
    let observed = observe(host, name).await?;
    revision.project(name, &environment(), &observed)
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
    let wanted = Wanted {
        services: vec![service.to_owned()],
        no_deps: true,
        back: true,
        ..Wanted::default()
    };
    out::note(&format!(
        "Rolling back {service} to revision {}",
        revision.number
    ));
    before.reach(&Goal::Up(wanted), "rollback").await?;
    Ok(revision.number)
}
