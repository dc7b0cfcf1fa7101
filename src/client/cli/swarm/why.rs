//! `orc why`: explains the state of a service, and the placement of its pods.

use clap::Args;
use orc_base::{Context as _, Error, Kind, Result};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_deploy::connection::Connection;
use orc_deploy::containers::diagnosis::{Report, explain};
use orc_deploy::containers::related::Related;
use orc_docker_api::health::{Health as _, Problem};
use orc_scheduler::why::Placement;
use orc_terminal::{escape, hints, out};

use crate::deadline::{self, bounded};
use crate::kube::flags::ClusterFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Explain the state and placement of a service, container or pod
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc why web-0                 show which nodes reject a pod, or its startup progress\n  \
    orc why web                   show a service's exit code, failed probe and last log lines\n  \
    orc why -n shop deploy/web    use kubectl's TYPE/NAME form")]
pub(crate) struct Why {
    /// Namespace to search [default: the context's namespace, then all namespaces]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Name of a container, pod, workload, service or task
    name: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Why {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        // A user of a kubeconfig may have no access to a daemon.
        let has_daemon = self.cluster.kubeconfig.is_none()
            && match deadline::connect(session).await {
                Err(error) if error.kind() == Kind::Timeout => {
                    return Err(error.within("connect to the daemon").into());
                }
                connected => connected.is_ok(),
            };
        let attention = async {
            if !has_daemon || Connection::is_scoped(session) {
                return Ok(Vec::new());
            }
            session.client().await?.attention().await
        };
        let (related, problems) = tokio::join!(
            bounded(self.explain(session, has_daemon)),
            bounded(attention)
        );
        match related {
            Ok(related) => print_problems(problems, &related),
            Err(error) if error.kind() == Kind::Timeout => {
                // They may say what hangs.
                let _ = print_problems(problems, &Related::default());
                Err(error.within(format!("examine {}", self.name)).into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Prints the state and the placement.
    async fn explain(&self, session: &Session, has_daemon: bool) -> Result<Related> {
        let mut report = Report::default();
        let mut is_on_host = false;
        if self.namespace.is_none() && has_daemon {
            let flags = ProjectFlags::for_daemon(&session.endpoint);
            let loaded = flags
                .load_options(&[])
                .and_then(|options| {
                    load(&LoadOptions {
                        allow_encrypted: true,
                        ..options
                    })
                })
                .map(|loaded| loaded.project);
            let project = flags.or_running(session, loaded).await.ok();
            report = explain(
                session,
                project.as_ref().map(|project| project.name.as_str()),
                &self.name,
            )
            .await?;
            if let Some(project) = project.as_ref().filter(|project| !project.files.is_empty()) {
                let old = old_code(session, project, &report).await;
                // The diagnosis stands without it.
                report.findings.extend(old.unwrap_or_default());
            }
            is_on_host = report.cluster_service.is_none()
                && project
                    .is_some_and(|project| report.related.projects.contains(project.name.as_str()));
        }
        report
            .findings
            .iter()
            .for_each(|text| out::line(&escape::text(&hints::complete(text))));
        // Whatever has that name in the cluster belongs to another project.
        if !is_on_host {
            match self
                .placement(
                    session,
                    report.cluster_service.as_ref().unwrap_or(&self.name),
                )
                .await
            {
                Err(_) if !report.findings.is_empty() => {}
                placement => {
                    let placement = placement?;
                    placement
                        .texts
                        .iter()
                        .for_each(|text| out::line(&hints::complete(text)));
                    report.related.projects.extend(placement.namespaces);
                    report.related.workloads = placement.workloads;
                    report.related.nodes = placement.nodes;
                }
            }
        }
        Ok(report.related)
    }

    /// Returns one explanation per pod, problems first.
    async fn placement(&self, session: &Session, name: &str) -> Result<Placement> {
        let missing = || {
            Error::not_found(format!(
                "no container or running service is named {name}, and this host is not part of a cluster"
            ))
        };
        let cluster = self.cluster.connect(session).await?.ok_or_else(missing)?;
        let namespace = self.namespace.as_ref().unwrap_or(&cluster.namespace);
        orc_scheduler::why::explain_placement(
            &*cluster.objects,
            name,
            namespace,
            self.namespace.is_some(),
            session.now(),
        )
        .await
        .map_err(|error| match error.kind() {
            Kind::Denied => error.within(
                "a placement depends on the nodes and on all namespaces (`orc kube describe` needs only this one)",
            ),
            _ => error,
        })
    }
}

/// What the services of `report` have that is older than the files of `project`.
async fn old_code(session: &Session, project: &Project, report: &Report) -> Result<Vec<String>> {
    let own = report.services.iter().filter(|it| it.0 == project.name);
    let services = Vec::from_iter(own.map(|(_, service)| service.clone()));
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let location = match report.cluster_service {
        Some(_) => Location::Cluster,
        None => Location::Host,
    };
    let options = ProjectFlags::default().run_options();
    let context = orc_deploy::select::open_at(session, options, project, location).await?;
    orc_deploy::old_code::explain(&context, &services).await
}

/// Fails if a part of orc does not work, since the explanation may then be incomplete.
fn print_problems(problems: Result<Vec<Problem>>, related: &Related) -> Outcome {
    let mut problems = problems.context(|| "list what needs attention")?;
    problems.retain(|problem| problem.is_own_failure() || related.includes(problem));
    for problem in &problems {
        let text = format!("{}: {}", problem.subject(), problem.detail());
        out::finding(&text);
    }
    if problems.iter().any(Problem::is_own_failure) {
        return Err(Failure::silent(1));
    }
    Ok(OK)
}
