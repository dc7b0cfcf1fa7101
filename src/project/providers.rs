//! Runs the programs that stand for services and models, until all that they give is known.
//!
//! Round after round: what one needs runs before it. Containers are made from what they give, so this
//! comes before anybody looks which containers differ.

use std::sync::Arc;

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Up};
use orc_compose::provider::given::give;
use orc_host::Host;
use orc_ui::out;

use crate::execute::Work;
use crate::options::RunOptions;

/// Whether any service has a provider or a model.
pub fn has_providers(project: &Project) -> bool {
    let mut all = project.services.values().chain(project.disabled.values());
    all.any(|one| one.provider.is_some() || !one.models.is_empty())
}

/// Runs providers and models until all their variables are in `project`.
pub async fn provide(
    host: &Arc<dyn Host>,
    options: RunOptions,
    project: &mut Project,
    wanted: &Up,
    verb: &str,
) -> Result<()> {
    // Each round runs at least one program that no earlier one has run.
    let most = project.services.len() + project.disabled.len() + project.models.len();
    for _ in 0..=most {
        let work = Work {
            options,
            project,
            host: Arc::clone(host),
        };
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
