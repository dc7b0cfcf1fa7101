//! Runs the programs that stand for services and models, until all that they give is known.
//!
//! Round after round: what one needs runs before it. Containers are made from what they give, so this
//! comes before anybody looks which containers differ.

use std::borrow::Cow;

use orc_base::{Error, Result};
use orc_client::exit::{Failure, OK, or_interrupted};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Up};
use orc_compose::provider::given::give;
use orc_ui::out;

use crate::execute::Work;

/// Whether any service has a provider or a model.
pub(crate) fn has_providers(project: &Project) -> bool {
    let mut all = project.services.values().chain(project.disabled.values());
    all.any(|one| one.provider.is_some() || !one.models.is_empty())
}

/// The project with the variables of its providers and models. A dry run starts none.
pub(crate) async fn provide<'a>(
    work: &Work<'a>,
    wanted: &Up,
    verb: &str,
) -> std::result::Result<Cow<'a, Project>, Failure> {
    let mut project = Cow::Borrowed(work.project);
    if !work.options.dry_run && has_providers(&project) {
        or_interrupted(async {
            Ok(run_all(work, project.to_mut(), wanted, verb)
                .await
                .map(|()| OK)?)
        })
        .await?;
    }
    Ok(project)
}

/// Runs providers and models until all their variables are in `project`.
pub(crate) async fn run_all(
    work: &Work<'_>,
    project: &mut Project,
    wanted: &Up,
    verb: &str,
) -> Result<()> {
    // Each round runs at least one program that no earlier one has run.
    let most = project.services.len() + project.disabled.len() + project.models.len();
    for _ in 0..=most {
        let work = work.with(project);
        let plan = work.plan(&Goal::Provide(wanted.clone())).await?;
        if plan.is_empty() {
            return Ok(());
        }
        let outcome = work.outcome(&plan, verb).await;
        outcome.done?;
        for warning in give(project, outcome.given) {
            out::warning(&warning);
        }
    }
    Err(Error::internal("the project's providers did not converge"))
}
