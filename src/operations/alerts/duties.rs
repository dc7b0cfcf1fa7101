//! Reports the background work of this daemon that keeps failing. That of other nodes is a node condition.

use orc_docker_api::health::Problem;

use crate::problem;

/// While the node `is_disconnected`, errors are left out: most duties then fail for that one reason.
pub(crate) fn problems(is_disconnected: bool) -> Vec<Problem> {
    let problems = orc_base::duty::failing().into_iter().filter_map(|duty| {
        let reason = match duty.error {
            Some(_) if is_disconnected => return None,
            Some(error) => error.to_string(),
            None => "it panics, which is a bug in orc: see the daemon's log".to_owned(),
        };
        let name = format!("{} {}", duty.name, duty.subject);
        Some(problem::new(
            "duty",
            "",
            name.trim_end(),
            "Failing",
            &reason,
        ))
    });
    problems.collect()
}
