//! Runs a project's providers and models until all the variables that they supply are known.
//!
//! They run in rounds, in dependency order. Their variables are part of the containers' configuration, so
//! this must happen before containers are compared with their services.

pub mod programs;

use std::borrow::Cow;

use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, or_interrupted};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Up};
use orc_compose::provider::variables::add_outputs;
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;

/// Whether any service has a provider or a model.
pub(crate) fn has_providers(project: &Project) -> bool {
    let mut all = project.services.values().chain(project.disabled.values());
    all.any(|service| service.provider.is_some() || !service.models.is_empty())
}

/// The project with the variables of its providers and models added. A dry run starts none of them.
pub(crate) async fn resolve_variables<'a>(
    context: &ProjectContext<'a>,
    up: &Up,
    verb: &str,
) -> std::result::Result<Cow<'a, Project>, Failure> {
    let mut project = Cow::Borrowed(context.project);
    if !context.options.dry_run && has_providers(&project) {
        or_interrupted(async {
            Ok(run_all(context, project.to_mut(), up, verb)
                .await
                .map(|()| OK)?)
        })
        .await?;
    }
    Ok(project)
}

/// Runs providers and models until all their variables are in `project`.
pub(crate) async fn run_all(
    context: &ProjectContext<'_>,
    project: &mut Project,
    up: &Up,
    verb: &str,
) -> Result<()> {
    // Each round runs at least one provider or model that no earlier round has run.
    let max_rounds = project.services.len() + project.disabled.len() + project.models.len();
    for _ in 0..=max_rounds {
        let context = context.with_project(project);
        let plan = context.plan(&Goal::RunProviders(up.clone())).await?;
        if plan.is_empty() {
            return Ok(());
        }
        let outcome = context.execute_for_outcome(&plan, verb).await;
        outcome.result?;
        for warning in add_outputs(project, outcome.provider_outputs) {
            out::warning(&warning);
        }
    }
    Err(Error::internal("the project's providers did not converge"))
}
