//! Builds and groups problems.

use std::collections::BTreeMap;

use orc_base::Error;
use orc_docker_api::health::Problem;

use crate::redact::redact_text;

const MAX_REASON_BYTES: usize = 500;
pub(crate) const CRASH_LOOP: &str = "CrashLoop";
pub(crate) const UNCHECKED: &str = "Unchecked";

pub(crate) fn new(kind: &str, project: &str, name: &str, status: &str, reason: &str) -> Problem {
    let mut reason = reason.to_owned();
    redact_text(&mut reason);
    reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
    Problem {
        kind: kind.to_owned(),
        project: project.to_owned(),
        name: name.to_owned(),
        status: status.to_owned(),
        reason,
        count: 1,
        ..Problem::default()
    }
}

/// Stands for the problems of a kind whose source could not be read.
pub(crate) fn unchecked(kind: &str, cluster: bool, error: &Error) -> Problem {
    Problem {
        cluster,
        ..new(kind, "", "status", UNCHECKED, &error.to_string())
    }
}

/// An identity that is stable while a crashing service changes its status and instances. For a node, an image or
/// a route's certificates it includes the status, because they can have several problems.
pub(crate) fn key(problem: &Problem) -> String {
    let status = if matches!(problem.kind.as_str(), "node" | "certificate" | "image") {
        problem.status.as_str()
    } else {
        ""
    };
    format!(
        "{}/{}/{}/{status}",
        problem.kind, problem.project, problem.name
    )
}

/// Whether a problem that was reported fires again. Whoever pushes a fix has to hear that it failed too.
pub(crate) fn is_news(problem: &Problem, reported: &Problem) -> bool {
    problem.kind == "source"
        && matches!(problem.status.as_str(), "Failed" | "Blocked")
        && problem.reason != reported.reason
}

/// Merges the instances of each service, and puts nodes first.
pub(crate) fn grouped(problems: Vec<Problem>) -> Vec<Problem> {
    let mut groups = BTreeMap::<_, Problem>::new();
    for problem in problems {
        let group = groups.entry((problem.kind != "node", key(&problem), problem.cluster));
        group
            .and_modify(|first| {
                if !problem.instance.is_empty() {
                    first.count += 1;
                    first.other_instances.push(problem.instance.clone());
                }
            })
            .or_insert(problem);
    }
    groups.into_values().collect()
}
