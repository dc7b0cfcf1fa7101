//! `orc doctor`. The daemon runs the checks, so the client needs no privileges and the results reflect the
//! daemon's environment.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::ufw;
use orc_compose::state::loss;
use orc_docker_api::health::Health as _;
use orc_host::swarm::LocalState;
use orc_host::system::doctor::{Check, Status};
use orc_host::volume::snapshot::Snapshots as _;
use orc_terminal::out;
use orc_terminal::views::info::{lost_address_warning, two_managers_warning};

use crate::deadline::{self, bounded};
use crate::session::Session;

/// Check that this host can run containers, and print the fix if not
#[derive(Debug, Args)]
pub(crate) struct Doctor {}

impl Doctor {
    /// Exits with 1 if a check fails, meaning that containers would not work or that a part of orc does not respond.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut checks = match daemon_checks(session).await {
            Ok(checks) => checks,
            Err(error) => offline_checks(session, error)?,
        };
        let endpoint = &session.endpoint;
        if matches!(endpoint.remote(), Ok(None)) {
            let docker_host = crate::dockerd::endpoint(None).map(|found| found.host).ok();
            checks.extend(
                endpoint
                    .local
                    .check_as_docker(endpoint, docker_host.as_deref()),
            );
        }
        for Check {
            name,
            status,
            detail,
        } in &checks
        {
            let mark = match status {
                Status::Ok => "ok",
                Status::Warning => "warn",
                Status::Failed => "FAIL",
            };
            let colon = if detail.is_empty() { "" } else { ": " };
            out::finding(&format!("{mark:8}{name}{colon}{detail}"));
        }
        if checks.iter().any(|check| check.status == Status::Failed) {
            return Err(Failure::silent(1));
        }
        Ok(OK)
    }
}

/// Fails only if there is no connection. A request that fails or hangs is a failed check, and hides no other.
async fn daemon_checks(session: &Session) -> Result<Vec<Check>> {
    deadline::connect(session).await?;
    let (host, ports, attention, cluster) = tokio::join!(
        bounded(host_checks(session)),
        bounded(port_checks(session)),
        bounded(attention_checks(session)),
        bounded(cluster_checks(session)),
    );
    let mut checks = Vec::new();
    for (name, found) in [
        ("host checks", host),
        ("published ports", ports),
        ("problems", attention),
        ("cluster", cluster),
    ] {
        match found {
            Ok(found) => checks.extend(found),
            Err(error) => checks.push(Check::new(name, Status::Failed, Err(error))),
        }
    }
    Ok(checks)
}

async fn host_checks(session: &Session) -> Result<Vec<Check>> {
    session.host().await?.diagnose().await
}

async fn port_checks(session: &Session) -> Result<Vec<Check>> {
    let blocked = session.host().await?.blocked_ports().await?;
    Ok(Vec::from_iter(ufw::advice(&blocked).map(|detail| Check {
        name: "published ports".into(),
        status: Status::Warning,
        detail,
    })))
}

async fn cluster_checks(session: &Session) -> Result<Vec<Check>> {
    let state = session.membership().await?.state().await?;
    let mut checks = Vec::from_iter(lost_address_warning(&state).map(|detail| Check {
        name: "cluster address".into(),
        status: Status::Warning,
        detail,
    }));
    checks.extend(orc_commands::cluster_port::check(&*session.membership().await?, &state).await);
    checks.extend(redundancy_checks(session, &state).await?);
    if state == LocalState::Inactive && session.endpoint.remote()?.is_none() {
        checks.extend(session.endpoint.local.check_cluster_ports());
    }
    Ok(checks)
}

async fn redundancy_checks(session: &Session, state: &LocalState) -> Result<Vec<Check>> {
    let mut warnings = match session.membership().await {
        Ok(membership) => loss::of_each_node(&*membership, |_| true).await,
        Err(_) => Vec::new(),
    };
    warnings.extend(two_managers_warning(state).map(str::to_owned));
    let mut checks = Vec::from_iter(warnings.into_iter().map(|detail| Check {
        name: "redundancy".into(),
        status: Status::Warning,
        detail,
    }));
    let copies = session.client().await?.standby_generations().await?;
    if !copies.is_empty() {
        let detail = "`orc volume ls --standby` lists them, and `orc up --failover` uses them";
        checks.push(Check {
            name: "standby copies".into(),
            status: Status::Ok,
            detail: detail.into(),
        });
    }
    Ok(checks)
}

/// Reports all that needs attention. Only a node's condition and orc's own trouble are failures, because containers
/// work despite the rest.
async fn attention_checks(session: &Session) -> Result<Vec<Check>> {
    let problems = session.client().await?.attention().await?;
    let checks = problems.iter().map(|problem| Check {
        name: problem.subject(),
        status: if problem.is_own_failure()
            || problem.kind == "node" && problem.cluster && problem.status != "Down"
        {
            Status::Failed
        } else {
            Status::Warning
        },
        detail: problem.detail(),
    });
    Ok(checks.collect())
}

/// Runs the local host checks, which may show why the daemon does not start.
fn offline_checks(session: &Session, error: Error) -> Result<Vec<Check>> {
    let mut checks = vec![Check::new("daemon", Status::Failed, Err(error))];
    checks.extend(
        session
            .endpoint
            .local
            .check_host(&session.endpoint, session.now())?,
    );
    Ok(checks)
}
