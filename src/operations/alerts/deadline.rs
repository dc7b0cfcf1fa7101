//! Bounds each source of problems, so that one that hangs is reported and hides no other.

use std::time::Duration;

use orc_base::{Error, Kind, Result};
use orc_docker_api::health::{NOT_RESPONDING, Problem};

use crate::problem;

const TIMEOUT: Duration = Duration::from_secs(8);

/// Fails with a timeout that names `source`.
pub(crate) async fn bounded<T>(source: &str, read: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::timeout(format!("{source} did not respond within {TIMEOUT:?}"));
    tokio::time::timeout(TIMEOUT, read).await.map_err(late)?
}

/// Stands for the problems of a kind whose source failed or hung.
pub(crate) fn unread(kind: &str, cluster: bool, error: &Error) -> Problem {
    let mut problem = problem::unchecked(kind, cluster, error);
    if error.kind() == Kind::Timeout {
        NOT_RESPONDING.clone_into(&mut problem.status);
    }
    problem
}

/// Whether `source` stands for a source that would have reported `problem`. Containers and pods are read together
/// with their services and nodes, and the node's state decides whether the cluster is read.
pub(crate) fn hides(source: &Problem, problem: &Problem) -> bool {
    let is_unread = source.name == "status"
        && [problem::UNCHECKED, NOT_RESPONDING].contains(&source.status.as_str());
    let covers = match (source.kind.as_str(), problem.kind.as_str()) {
        ("node", _) | ("container" | "pod", "service" | "node") => true,
        (unread, kind) => unread == kind,
    };
    is_unread && covers
}

#[tokio::test(start_paused = true)]
async fn a_source_that_hangs_is_a_failure_and_resolves_nothing() {
    let hung = bounded::<()>("the containers", std::future::pending()).await;
    let hung = unread("container", false, &hung.unwrap_err());
    assert_eq!(
        hung.detail(),
        "NotResponding: the containers did not respond within 8s"
    );
    let failed = unread("container", false, &Error::invalid("no"));
    assert!(hung.is_own_failure() && !failed.is_own_failure());
    for (kind, expected) in [("container", true), ("service", true), ("route", false)] {
        let problem = problem::new(kind, "shop", "web", "Error", "");
        assert_eq!(
            [hides(&hung, &problem), hides(&failed, &problem)],
            [expected; 2]
        );
        assert!(!hides(&problem, &problem));
    }
}
