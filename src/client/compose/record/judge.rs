//! Decides whether a revision works, from what its services do after the release. Does no I/O.
//!
//! A service that a release has changed is on [`Trial`] until it has worked for a minute. The verdict depends only on the
//! [`Evidence`], so every command, the daemon's watch and a reader of the history come to the same one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::time::Duration;

use orc_base::Time;
use orc_host::container::restarts::Restarts;
use orc_host::container::{Container, HealthStatus, RestartPolicy, State};
use serde::{Deserialize, Serialize};

use crate::model::Project;
use crate::model::service::Service;
use crate::record::{NORMAL_EXITS, Outcome, Record, Revision, Running, ServiceRevision};

/// A container without a health check counts as ready at once, so it must also run for this long.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);
/// A service may crash until its database is up.
pub const CRASH_TIME: Duration = Duration::from_secs(30);
/// Also how long a service without a health check may take to listen, and how long a job is awaited.
pub const TRIAL_TIME: Duration = Duration::from_mins(1);
/// An alert waits no longer for a verdict, whose daemon may have stopped.
pub const VERDICT_TIME: Duration = Duration::from_mins(2);
/// What runs for longer is no job.
pub const JOB_TIME: Duration = Duration::from_mins(30);

/// A version of a service that has yet to show that it works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub since: Time,
    pub role: Role,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_route: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It must not end, not even with status 0.
    Server,
    /// It is expected to end.
    Job,
    Either,
}

/// Worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Failed,
    /// It does not work now, but may only be waiting for something else.
    Failing,
    Pending,
    /// Someone has ended it, so nothing more can be learned.
    Stopped,
    /// It works so far.
    Settled,
    Proven,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verdict {
    pub standing: Standing,
    /// Empty unless it fails.
    pub reason: String,
    /// The name of the replica whose state and log explain the reason.
    pub replica: Option<String>,
}

/// What keeps a service's routes from answering.
#[derive(Debug, Clone, Default)]
pub struct RouteFaults {
    pub refusal: Option<String>,
    /// Such as a certificate that clients reject, or a port that the proxy cannot open.
    pub outage: Option<String>,
}

#[derive(Clone, Copy)]
pub struct Evidence<'a> {
    pub running: &'a Running,
    /// By service. It needs only those of [`Revision::routes_on_trial`].
    pub routes: &'a BTreeMap<String, RouteFaults>,
    pub now: Time,
}

impl From<Standing> for Verdict {
    fn from(standing: Standing) -> Self {
        Self {
            standing,
            reason: String::new(),
            replica: None,
        }
    }
}

impl Standing {
    /// Whether a command that waits for the verdict can end.
    pub fn is_decided(self) -> bool {
        !matches!(self, Self::Failing | Self::Pending)
    }

    fn after(age: Duration, patience: Duration) -> Self {
        if age >= patience {
            Self::Failed
        } else {
            Self::Failing
        }
    }
}

impl Trial {
    /// `None` for a service that runs only on its schedule. `has_completed` is about its previous version.
    pub fn new(
        project: &Project,
        service: &Service,
        (was_up, has_completed): (bool, bool),
        since: Time,
    ) -> Option<Self> {
        let restarts = |service: &Service| {
            service
                .restart
                .as_deref()
                .is_some_and(|policy| policy != "no")
        };
        // Compose has no key for a job. Where the others restart, one that does not and serves nothing is probably one.
        let looks_like_job = !was_up
            && !restarts(service)
            && service.ports.is_empty()
            && service.route.is_none()
            && service.healthcheck.is_none()
            && (has_completed
                || service.restart.is_some()
                || project.services.values().any(restarts));
        let role = if project.must_keep_running(service, was_up) {
            Role::Server
        } else if project.runs_to_completion(service) || looks_like_job {
            Role::Job
        } else {
            Role::Either
        };
        service.schedule.is_none().then_some(Self {
            since,
            role,
            has_route: service.route.is_some(),
        })
    }

    fn judge(self, service: &str, evidence: Evidence<'_>) -> Verdict {
        let containers = evidence
            .running
            .services
            .get(service)
            .map_or(&[][..], |found| &found.containers);
        let replicas = containers
            .iter()
            .map(|replica| self.judge_replica(replica, evidence.now))
            .min();
        let replicas = replicas.unwrap_or(Standing::Stopped.into());
        let refusal = evidence
            .routes
            .get(service)
            .and_then(|routes| routes.refusal.as_ref());
        match refusal.filter(|_| replicas.standing >= Standing::Settled) {
            Some(reason) => {
                let patience = listen_time(containers);
                let standing = Standing::after(evidence.now.since(self.since), patience);
                Verdict {
                    reason: format!("route of {service}: {reason}"),
                    ..standing.into()
                }
            }
            None => replicas,
        }
    }

    pub fn judge_replica(self, replica: &Container, now: Time) -> Verdict {
        let (age, health) = (now.since(self.since), replica.regular_health());
        let crashing = Standing::after(age, CRASH_TIME);
        let ended = if replica.spec.restart == RestartPolicy::No {
            Standing::Failed
        } else {
            crashing
        };
        let fails = |standing, what: &str| Verdict {
            standing,
            reason: format!("{} {what}", replica.name),
            replica: Some(replica.name.clone()),
        };
        let uptime = match &replica.state {
            _ if replica.details.is_stopped => return Standing::Stopped.into(),
            State::Running { started_at, .. } => now.since(*started_at),
            State::Created { exit: None } => return Standing::Pending.into(),
            State::Created { .. } => return fails(ended, "does not start"),
            State::Restarting { .. } => return fails(crashing, "does not keep running"),
            State::Exited { exit } => {
                return match (exit.code, self.role) {
                    (0, Role::Server) => fails(Standing::Failed, "does not keep running"),
                    (0, _) => Standing::Proven.into(),
                    // A process that ends itself or is ended by `timeout` has such a status too, but no error.
                    (code, _)
                        if NORMAL_EXITS.contains(&code)
                            && !exit.oom_killed
                            && exit.error.is_some() =>
                    {
                        Standing::Stopped.into()
                    }
                    (_, Role::Job) => fails(ended, "did not complete"),
                    _ => fails(ended, "does not keep running"),
                };
            }
            _ => return Standing::Stopped.into(),
        };
        let restarts = replica.details.restarts;
        let may_loop = restarts.is_some_and(|restarts| restarts.is_crash_loop(uptime));
        match (restarts, health) {
            (Some(restarts), _) if may_loop && !has_recovered(restarts, uptime) => {
                fails(crashing, "does not keep running")
            }
            (Some(_), _) if uptime < SETTLE_TIME => Standing::Pending.into(),
            (_, Some(HealthStatus::Unhealthy)) => fails(Standing::Failed, "fails its health check"),
            (_, Some(HealthStatus::Starting)) => Standing::Pending.into(),
            _ => {
                let (settled, proven) = if self.role == Role::Job {
                    (TRIAL_TIME, JOB_TIME)
                } else {
                    (SETTLE_TIME, TRIAL_TIME)
                };
                // The start time of a task is by the clock of its node, which may be ahead.
                if age < settled || uptime < SETTLE_TIME && age < CRASH_TIME {
                    Standing::Pending.into()
                } else if age < proven || may_loop {
                    Standing::Settled.into()
                } else {
                    Standing::Proven.into()
                }
            }
        }
    }
}

/// How long these replicas may refuse connections on the port of a route. One that has passed its check has no excuse.
pub fn listen_time(replicas: &[Container]) -> Duration {
    if replicas.iter().all(|replica| replica.health.is_some()) {
        2 * SETTLE_TIME
    } else {
        TRIAL_TIME
    }
}

/// Whether a replica has clearly outlasted the run in which it crashed, as one does once its database is up.
pub fn has_recovered(restarts: Restarts, uptime: Duration) -> bool {
    uptime >= restarts.run_time + SETTLE_TIME
}

impl Revision {
    pub fn trials(&self) -> impl Iterator<Item = (&String, Trial)> {
        self.services
            .iter()
            .filter_map(|(name, service)| Some((name, service.trial?)))
    }

    /// When the latest of its trials began.
    pub fn on_trial_since(&self) -> Option<Time> {
        self.trials().map(|(_, trial)| trial.since).max()
    }

    pub fn routes_on_trial(&self) -> Vec<&str> {
        self.trials()
            .filter(|(_, trial)| trial.has_route)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// The worst verdict about its services, which are taken to run as it defines them.
    pub fn verdict(&self, evidence: Evidence<'_>) -> Verdict {
        let services = self
            .trials()
            .map(|(name, trial)| trial.judge(name, evidence));
        services
            .chain(self.judge_outages(evidence))
            .min()
            .unwrap_or(Standing::Proven.into())
    }

    fn judge_outages(&self, evidence: Evidence<'_>) -> Option<Verdict> {
        self.trials().find_map(|(name, trial)| {
            let error = evidence.routes.get(name)?.outage.as_ref()?;
            // A cluster may still report the certificate that was just replaced.
            let standing = if evidence.now.since(trial.since) < SETTLE_TIME {
                Standing::Pending
            } else {
                Standing::Failed
            };
            Some(Verdict {
                reason: format!("route of {name}: {error}"),
                ..standing.into()
            })
        })
    }

    fn has_started(&self, running: &Running) -> bool {
        self.services.iter().all(|(name, service)| {
            !service.is_wanted()
                || running.services.get(name).is_some_and(|found| {
                    found.is_up
                        || !found.containers.is_empty()
                            && !matches!(found.container.state, State::Created { .. })
                })
        })
    }
}

impl ServiceRevision {
    fn is_wanted(&self) -> bool {
        !self.stopped && self.replicas != Some(0)
    }
}

impl Record {
    /// Puts the `deployed` services of `intent` on trial, unless they run as `before`. Those keep the trial that they have.
    pub fn carry_trials(
        &self,
        intent: &mut Revision,
        deployed: &BTreeSet<String>,
        (before, after): (&Running, &Running),
        now: Time,
    ) {
        for (name, service) in &mut intent.services {
            let is_changed = before.fingerprint(name) != after.fingerprint(name);
            let good = self
                .version_of(name, before)
                .filter(|version| !is_changed && version.outcome.is_good());
            // A fingerprint does not cover the files that a host mounts.
            let good = good.filter(|version| {
                !deployed.contains(name)
                    || service
                        .changes(&version.services[name])
                        .all(|reason| reason == "replicas")
            });
            service.trial = match good {
                _ if !is_changed && !deployed.contains(name)
                    || !service.is_wanted()
                    || !after.services.contains_key(name) =>
                {
                    None
                }
                Some(version) => version.services[name].trial,
                None => service.trial.map(|trial| Trial {
                    since: now,
                    ..trial
                }),
            };
        }
    }

    /// Gives the latest revision the outcome that `evidence` shows, and returns how it stands.
    pub fn judge(&mut self, evidence: Evidence<'_>) -> Standing {
        let (running, last_good) = (evidence.running, self.good().next());
        let is_new = last_good
            .is_none_or(|good| good.unchanged_services(running).len() < running.services.len());
        let Some((latest, earlier)) = self.revisions.split_last_mut() else {
            return Standing::Proven;
        };
        let deployed = latest.unchanged_services(running);
        let runs_in_full = deployed.len() == running.services.len() && latest.has_started(running);
        match latest.outcome {
            Outcome::Unfinished => return Standing::Pending,
            Outcome::Created if !runs_in_full => return Standing::Stopped,
            Outcome::Created => {
                (latest.outcome, latest.is_watched) = (Outcome::Succeeded, true);
                let trials = latest
                    .services
                    .values_mut()
                    .filter_map(|service| service.trial.as_mut());
                trials.for_each(|trial| trial.since = evidence.now);
            }
            _ => {}
        }

        let standing_of = |(name, trial): (&String, Trial)| {
            let is_linked = latest.services[name]
                .fingerprint
                .as_ref()
                .is_some_and(|own| running.fingerprint(name) == Some(own));
            (
                name.clone(),
                if is_linked {
                    trial.judge(name, evidence).standing
                } else {
                    Standing::Stopped
                },
            )
        };
        let services = BTreeMap::from_iter(latest.trials().map(standing_of));
        // The cause may be no part of a revision, so one that begins later does not count against it.
        let outages = latest
            .judge_outages(evidence)
            .filter(|_| latest.is_watched || !latest.outcome.is_good());
        let all = services
            .values()
            .copied()
            .chain(outages.map(|verdict| verdict.standing));
        let standing = all.min().unwrap_or(Standing::Proven);

        let works = |(name, service): (&String, &ServiceRevision)| {
            !service.is_wanted()
                || services.contains_key(name)
                || running
                    .services
                    .get(name)
                    .is_some_and(|found| found.is_ready)
        };
        if standing <= Standing::Failing && latest.outcome.is_good() {
            latest.outcome = Outcome::Failed;
        } else if standing >= Standing::Settled
            && !latest.outcome.is_good()
            && !latest.incomplete
            && is_new
            && runs_in_full
            && latest.services.iter().all(works)
        {
            latest.outcome = Outcome::Recovered;
        }
        latest.is_watched &= standing == Standing::Pending;

        for (name, standing) in &services {
            let fingerprint = running.fingerprint(name);
            let is_on_trial = |revision: &Revision| {
                revision.services.get(name).is_some_and(|service| {
                    service.trial.is_some() && service.fingerprint.as_ref() == fingerprint
                })
            };
            let oldest_good = earlier.iter().find(|revision| revision.outcome.is_good());
            let oldest_good = oldest_good.map(|revision| revision.number);
            for revision in earlier.iter_mut().filter(|revision| is_on_trial(revision)) {
                // The fault may be that of a service that has changed since. If none of those fails, an older revision
                // is the safer one to return to. A port that is taken is no fault of the revision.
                let has_own_fault = oldest_good < Some(revision.number)
                    && services.iter().all(|(other, standing)| {
                        let own = revision
                            .services
                            .get(other)
                            .and_then(|own| own.fingerprint.as_ref());
                        *standing > Standing::Failing || own == running.fingerprint(other)
                    });
                if *standing <= Standing::Failing
                    && runs_in_full
                    && revision.outcome.is_good()
                    && (has_own_fault || latest.is_same_state(revision, running))
                {
                    revision.outcome = Outcome::Failed;
                }
                end_trial(revision, name, *standing);
            }
            end_trial(latest, name, *standing);
        }
        standing
    }
}

fn end_trial(revision: &mut Revision, service: &str, standing: Standing) {
    if let Some(service) = revision
        .services
        .get_mut(service)
        .filter(|_| standing == Standing::Proven)
    {
        service.trial = None;
    }
}
