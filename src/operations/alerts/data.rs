//! Derives the problems of backups and standby copies from their status, without I/O.

use orc_docker_api::health::Problem;
use orc_host::backup::PolicyStatus;
use orc_host::swarm::standby::Standby;

use crate::problem;

pub(crate) fn backup_problem(policy: &PolicyStatus) -> Option<Problem> {
    let (status, reason) = match (&policy.error, policy.last_success) {
        _ if policy.is_idle => return None,
        _ if policy.paused.is_some() => ("Paused", policy.paused.clone()?),
        (Some(error), _) => ("Failed", error.clone()),
        (None, _) if !policy.is_overdue && !policy.missing.is_empty() => {
            ("Partial", policy.missing.join("; "))
        }
        (None, _) if !policy.is_overdue => ("Not restorable", policy.verify_error.clone()?),
        (None, Some(time)) => (
            "Overdue",
            format!("the last backup is from {}", orc_kube::format_time(time)),
        ),
        (None, None) => ("Overdue", "no backup has been made yet".to_owned()),
    };
    Some(Problem {
        cluster: policy.cluster,
        ..problem::new("backup", "", &policy.subject, status, &reason)
    })
}

pub(crate) fn standby_problem(standby: &Standby) -> Option<Problem> {
    Some(Problem {
        cluster: true,
        ..problem::new(
            "volume",
            &standby.project,
            &standby.volume,
            "Standby degraded",
            standby.error.as_ref()?,
        )
    })
}
