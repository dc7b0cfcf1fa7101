//! `orc doctor`. The daemon runs the checks, so the client needs no privileges and the results reflect the
//! daemon's environment.

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::ufw;
use orc_deploy::protection::loss;
use orc_docker_api::health::Health as _;
use orc_host::swarm::LocalState;
use orc_host::system::doctor::{Check, Status};
use orc_host::volume::snapshot::Snapshots as _;
use orc_terminal::views::info::{lost_address_warning, two_managers_warning};
use orc_terminal::{escape, out};

use crate::session::Session;

/// Check that this host can run containers, and print the fix if not
#[derive(Debug, Args)]
pub(crate) struct Doctor {}

impl Doctor {
    /// Exits with 1 if a check fails, meaning that containers would not work.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let checks = match daemon_checks(session).await {
            Ok(checks) => checks,
            Err(error) => offline_checks(session, error)?,
        };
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
            out::line(&escape::line(&format!("{mark:8}{name}{colon}{detail}")));
        }
        if checks.iter().any(|check| check.status == Status::Failed) {
            return Err(Failure::silent(1));
        }
        Ok(OK)
    }
}

async fn daemon_checks(session: &Session) -> Result<Vec<Check>> {
    let host = session.host().await?;
    let mut checks = match host.diagnose().await {
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unsupported) => {
            let error =
                Error::unsupported("too old to run the checks: run `sudo orc daemon restart`");
            return Ok(vec![Check::new("daemon", Status::Warning, Err(error))]);
        }
        checks => checks?,
    };
    checks.extend(
        ufw::advice(&host.blocked_ports().await?).map(|detail| Check {
            name: "published ports".into(),
            status: Status::Warning,
            detail,
        }),
    );
    let state = session.membership().await?.state().await?;
    checks.extend(lost_address_warning(&state).map(|detail| Check {
        name: "cluster address".into(),
        status: Status::Warning,
        detail,
    }));
    checks.extend(attention_checks(session).await?);
    checks.extend(redundancy_checks(session, &state).await?);
    if state == LocalState::Inactive && session.endpoint.remote()?.is_none() {
        checks.extend(session.endpoint.local.check_cluster_ports());
    }
    Ok(checks)
}

async fn redundancy_checks(session: &Session, state: &LocalState) -> Result<Vec<Check>> {
    let mut warnings = loss::of_each_node(session, |_| true).await;
    warnings.extend(two_managers_warning(state).map(str::to_owned));
    let mut checks = Vec::from_iter(warnings.into_iter().map(|detail| Check {
        name: "redundancy".into(),
        status: Status::Warning,
        detail,
    }));
    // An older daemon cannot list them.
    let copies = session.client().await?.standby_generations().await;
    if copies.is_ok_and(|copies| !copies.is_empty()) {
        let detail = "`orc volume ls --standby` lists them, and `orc up --failover` uses them";
        checks.push(Check {
            name: "standby copies".into(),
            status: Status::Ok,
            detail: detail.into(),
        });
    }
    Ok(checks)
}

/// Reports all that needs attention. Only a node's condition is a failure, because containers work despite the
/// rest.
async fn attention_checks(session: &Session) -> Result<Vec<Check>> {
    let problems = match session.client().await?.attention().await {
        Ok(problems) => problems,
        Err(error) => {
            return Ok(vec![Check::new("problems", Status::Warning, Err(error))]);
        }
    };
    let checks = problems.iter().map(|problem| Check {
        name: problem.subject(),
        status: if problem.kind == "node" && problem.cluster && problem.status != "Down" {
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
