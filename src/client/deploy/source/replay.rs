//! Deploys a stored revision of a source again: for a rollback, a redeploy, scaling, or the restore after a failure.

use orc_base::Result;
use orc_compose::job::request::Replay;
use orc_compose::plan::Up;
use orc_compose::record::Revision;
use orc_docker_api::sources::{Action, Deployed, Report, Request, Status};
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::source::checkout::{DeployedFiles, allow_flags};
use crate::source::release::{Phase, Release, latest, log_error};
use crate::{commands, select};

impl<F: AsyncFn(&str) -> Result<()>> Release<'_, F> {
    /// The newest commit of a revision comes first, and the deployed one stands in.
    fn commits<'r>(&'r self, revision: &'r Revision) -> impl Iterator<Item = &'r String> {
        let deployed = self.checkout.job.source.deployed.iter();
        let own = deployed
            .clone()
            .filter(|deployed| deployed.revision == revision.number);
        own.map(|own| &own.commit)
            .chain(&revision.commit)
            .chain(deployed.map(|deployed| &deployed.commit))
    }

    pub(super) async fn replay(
        &self,
        revision: &Revision,
        request: &Request,
        phase: &mut Phase,
    ) -> Result<Report> {
        let project = self.context.project;
        // A failed release may have moved the project.
        let location = select::open(self.context.connection, self.context.options, project, None)
            .await?
            .location;
        let context = &ProjectContext {
            location,
            ..self.context.clone()
        };
        let options = Up {
            wait: true,
            allow_empty_volumes: request.allow_empty_volumes,
            ..Up::default()
        };
        // Only the restore after a failure returns to what ran a moment ago.
        if request.revision.is_some() {
            let missing = self
                .checkout
                .missing_grants(
                    &context.with_project(&revision.definition(&project.name)?),
                    &DeployedFiles,
                )
                .await?;
            if !missing.is_empty() {
                return Ok(Report::new(
                    Status::Blocked,
                    format!(
                        "needs access to the host that the Git source no longer has: {}",
                        allow_flags(&missing)
                    ),
                ));
            }
        }
        *phase = Phase::Deploy;
        if let Some((service, replicas)) = &request.scale {
            commands::replay(
                context,
                Replay::Scale(service.clone(), *replicas),
                Up::default(),
            )
            .await?;
        } else if request.action == Action::Redeploy {
            commands::replay(context, Replay::Redeploy, options).await?;
        } else {
            commands::replay(context, Replay::Rollback(Some(revision.number)), options).await?;
        }
        let commit = self.commits(revision).next().cloned();
        let revision = latest(context).await?;
        Ok(Report {
            deployed: commit.clone().map(|commit| Deployed {
                commit,
                revision,
                digest: String::new(),
            }),
            commit,
            ..Report::new(Status::Succeeded, format!("runs as revision {revision}"))
        })
    }

    /// Returns what runs now.
    pub(super) async fn restore(&self, good: &Revision) -> String {
        out::note(&format!("Restoring revision {}", good.number));
        let request = Request {
            action: Action::Rollback,
            ..Request::default()
        };
        let restored = self
            .within_timeout(Box::pin(self.replay(good, &request, &mut Phase::Load)))
            .await;
        let verb = restored
            .inspect_err(log_error)
            .map_or("could not be", |_| "was");
        format!("revision {} {verb} restored", good.number)
    }
}
