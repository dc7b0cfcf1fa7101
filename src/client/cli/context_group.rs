//! Runs a command on every member of a context group.

use clap::ArgMatches;
use futures_util::future::join_all;
use orc_base::{Error, Kind};
use orc_commands::exit::{Failure, INTERRUPTED, OK, Outcome, or_interrupted};
use orc_deploy::group::{Group, Member};
use orc_host::swarm::LocalState;
use orc_terminal::{error, out};

use crate::endpoint::DaemonEndpoint;
use crate::session::Session;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Order {
    /// One member after another, until the first failure.
    Release,
    /// One member after another, regardless of failures.
    Each,
    /// All at once, with the member's name before each line.
    Concurrent,
}

impl Order {
    /// `None` if the command does not act on groups.
    pub(crate) fn of(matches: &ArgMatches) -> Option<Self> {
        let (command, inner) = matches.subcommand()?;
        match (command, inner.subcommand_name()) {
            ("up" | "apply", _) | ("compose", Some("up")) => Some(Self::Release),
            ("plan" | "ps" | "down" | "delete", _)
            | ("compose", Some("plan" | "ps" | "ls" | "down")) => Some(Self::Each),
            ("logs", _) | ("compose", Some("logs")) => Some(Self::Concurrent),
            _ => None,
        }
    }
}

enum MemberResult {
    Exited(u8),
    Unreachable,
    Failed,
    Interrupted,
}

/// Exits with 1 if any member failed or was unreachable, and otherwise with the highest code.
pub(crate) async fn run(
    endpoint: &DaemonEndpoint,
    members: Vec<String>,
    order: Order,
    command: impl AsyncFn(&Session) -> Outcome,
) -> Outcome {
    let group = Group::new(members);
    let run_on = async |name: &str| {
        run_on_member(
            &Session::for_member(endpoint, Member::new(name, &group)),
            name,
            &command,
        )
        .await
    };
    let mut results = Vec::new();
    if order == Order::Concurrent {
        let width = group.members.iter().map(String::len).max().unwrap_or(0);
        let all = group
            .members
            .iter()
            .map(|name| out::with_prefix(format!("{name:width$} | "), run_on(name)));
        or_interrupted(async {
            results = join_all(all).await;
            Ok(OK)
        })
        .await?;
    } else {
        for name in &group.members {
            out::note(&format!("Member {name}"));
            match results.push_mut(run_on(name).await) {
                MemberResult::Interrupted => break,
                MemberResult::Failed if order == Order::Release => break,
                _ => {}
            }
        }
    }
    let (mut code, mut problems) = (OK, Vec::new());
    for (index, name) in group.members.iter().enumerate() {
        match results.get(index) {
            Some(MemberResult::Exited(own)) => code = code.max(*own),
            Some(MemberResult::Interrupted) => return Err(Failure::silent(INTERRUPTED)),
            Some(MemberResult::Unreachable) => problems.push(format!(
                "{name} is unreachable (run the command again when it is back)"
            )),
            Some(MemberResult::Failed) => problems.push(format!("{name} failed")),
            None => problems.push(format!("{name} was not changed")),
        }
    }
    if problems.is_empty() {
        Ok(code)
    } else {
        Err(Error::unavailable(format!(
            "group {}: {}",
            endpoint.context_name(),
            problems.join(", ")
        ))
        .into())
    }
}

/// A locked manager answers, but its cluster does not.
async fn connect(session: &Session) -> Outcome {
    match session.membership().await?.state().await {
        Ok(LocalState::Error { node, .. }) if node.is_locked => Err(Error::unavailable(
            "the manager is locked: run `orc swarm unlock` on this member",
        )
        .into()),
        _ => Ok(OK),
    }
}

async fn run_on_member(
    session: &Session,
    name: &str,
    command: &impl AsyncFn(&Session) -> Outcome,
) -> MemberResult {
    // An earlier member's command has replaced the default signal handlers.
    let connected = or_interrupted(connect(session)).await;
    let (outcome, on_error) = match connected {
        Ok(_) => (Box::pin(command(session)).await, MemberResult::Failed),
        // Waiting does not bring a refused credential back.
        Err(failure)
            if session.endpoint.kubeconfig().is_some()
                && failure
                    .error
                    .iter()
                    .any(|error| error.kind() == Kind::Denied) =>
        {
            (Err(failure), MemberResult::Failed)
        }
        failure => (failure, MemberResult::Unreachable),
    };
    match outcome {
        Ok(INTERRUPTED)
        | Err(Failure {
            code: INTERRUPTED, ..
        }) => MemberResult::Interrupted,
        Ok(code) => MemberResult::Exited(code),
        Err(failure) => {
            failure
                .error
                .into_iter()
                .for_each(|error| error::print(&error.within(format!("member {name}"))));
            on_error
        }
    }
}
