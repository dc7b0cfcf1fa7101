//! The decisions of `up`, `run` and `stack deploy`, for a host and for a cluster. Does no I/O.
//!
//! A target describes what it has in an [`Observation`], and turns the [`Decisions`] into its own steps: `up.rs` for
//! containers, and `stack/release.rs` for the services of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;

use crate::model::Project;
use crate::plan::claims::{self, Claim, Claims, Fate};
use crate::plan::observation::{Activity, Observation, Resource, Workload};
use crate::plan::writers::{self, Overlap};
use crate::plan::{Plan, Recreate, Up, graph, orphans, preflight, rolling};
use crate::state::usage::Usage;

/// What becomes of a workload whose service is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    UpToDate,
    /// The record says that it is up to date, although the client may lack its inputs.
    Recorded,
    /// The user does not want it recreated.
    Pinned,
    /// It differs from the file, for this reason.
    Outdated(&'static str),
    /// It is replaced even if it does not differ.
    Forced(&'static str),
}

#[derive(Debug, Default)]
pub(crate) struct Decisions {
    /// The services to deploy, each after its dependencies.
    pub(crate) order: Vec<String>,
    /// By the name of the workload.
    pub(crate) verdicts: BTreeMap<String, Verdict>,
    /// The names of the workloads whose services are gone.
    pub(crate) removed: BTreeSet<String>,
    /// Their users stop first. All of them are deployed or removed.
    pub(crate) recreated: BTreeSet<Resource>,
    /// The services that must stop before each service starts.
    pub(crate) predecessors: BTreeMap<String, BTreeSet<String>>,
    /// The services whose running version must stop before their next one starts.
    pub(crate) overlaps: BTreeMap<String, Overlap>,
    /// The dependencies with which each service restarts.
    restarts_with: BTreeMap<String, Vec<String>>,
}

impl Decisions {
    /// The dependency that makes an unchanged service restart, given the services that are `replaced` before it.
    pub(crate) fn restart_trigger(
        &self,
        service: &str,
        replaced: &BTreeSet<String>,
    ) -> Option<String> {
        let mut dependencies = self.restarts_with.get(service)?.iter();
        dependencies
            .find(|other| replaced.contains(*other))
            .cloned()
    }
}

/// Adds its warnings to `plan`. After an error, nothing may be executed.
pub(crate) fn decide(
    project: &Project,
    found: &Observation<'_>,
    options: &Up,
    plan: &mut Plan,
) -> Result<Decisions> {
    preflight::check(project, found, options, plan)?;
    let scope = found
        .desired
        .keys()
        .map(|name| (*name).to_owned())
        .collect();
    let mut decisions = Decisions {
        order: graph::topological_sort(&scope, |name| {
            found.desired[name].after.keys().copied().collect()
        })?,
        ..Decisions::default()
    };
    for (name, desired) in &found.desired {
        let restarting = desired.after.iter().filter(|(_, restarts)| **restarts);
        decisions.restarts_with.insert(
            (*name).to_owned(),
            restarting.map(|(other, _)| (*other).to_owned()).collect(),
        );
    }
    let rules = Rules {
        project,
        found,
        options,
    };
    for resource in &found.changed {
        if resource.is_recreated(options) {
            rules.check_users(resource)?;
            decisions.recreated.insert(resource.clone());
        } else {
            plan.warn(format!("{resource} does not match the Compose file: `orc up -y` recreates it and deletes its data"));
        }
    }
    let mut kept_orphans = Vec::new();
    for workload in &found.workloads {
        if rules.is_removed(workload) {
            decisions.removed.insert(workload.name.to_owned());
        } else if let Some(verdict) = rules.verdict(workload) {
            decisions.verdicts.insert(workload.name.to_owned(), verdict);
        } else if orphans::is_orphan(project, workload) && !options.swarm_semantics {
            kept_orphans.push(workload);
        }
    }
    let wanted = found
        .desired
        .iter()
        .map(|(name, desired)| (*name, desired.claims.clone()));
    let holders = rules.holders();
    decisions.predecessors =
        claims::predecessors(&holders, &wanted.chain(found.one_off.clone()).collect());
    decisions.overlaps = rules.check_writers(&holders, plan)?;
    if options.swarm_semantics {
        // `service rollback` would return to the stopped version.
        decisions.predecessors.clear();
    }
    orphans::warn(kept_orphans, project, plan);
    if let Some(service) = rules.coupled_rollback(&decisions) {
        plan.warn(format!("service {service}: a failure rolls back the whole deployment, because a network, port or volume is recreated or moves to another service"));
        plan.rolls_back_for = Some(service.to_owned());
    }
    Ok(decisions)
}

struct Rules<'a> {
    project: &'a Project,
    found: &'a Observation<'a>,
    options: &'a Up,
}

impl Rules<'_> {
    fn is_removed(&self, workload: &Workload<'_>) -> bool {
        self.options.remove_orphans && orphans::is_orphan(self.project, workload)
            || workload.is_service() && self.options.remove.contains(workload.service)
    }

    /// `None` unless its service is deployed.
    fn verdict(&self, workload: &Workload<'_>) -> Option<Verdict> {
        let options = self.options;
        if !workload.is_service() || !self.found.desired.contains_key(workload.service) {
            return None;
        }
        let mut changed = workload.resources.intersection(&self.found.changed);
        if let Some(volume) =
            changed.find(|used| matches!(used, Resource::Volume(_)) && used.is_recreated(options))
        {
            return Some(Verdict::Forced(volume.cause()));
        }
        let services = || workload.sidecars.iter().copied().chain([workload.service]);
        let named = services().find(|name| options.services.iter().any(|other| other == name));
        Some(
            match options.recreate_of(named.unwrap_or(workload.service)) {
                Recreate::Never => Verdict::Pinned,
                Recreate::Force => Verdict::Forced("forced"),
                Recreate::Diverged if services().all(|name| options.unchanged.contains(name)) => {
                    Verdict::Recorded
                }
                Recreate::Diverged => workload
                    .difference
                    .map_or(Verdict::UpToDate, Verdict::Outdated),
            },
        )
    }

    /// Applies the rule of [`writers`].
    fn check_writers(
        &self,
        holders: &BTreeMap<&str, (Fate, Claims)>,
        plan: &mut Plan,
    ) -> Result<BTreeMap<String, Overlap>> {
        let found = self.found;
        let guarded = found
            .desired
            .iter()
            .map(|(name, desired)| (*name, &desired.claims - &desired.writes.concurrent));
        let guarded = guarded.chain(found.one_off.clone()).collect();
        writers::check_orphans(holders, &guarded, plan)?;
        let running = || {
            let services = found.workloads.iter().filter(|one| one.is_service());
            services.filter(|one| one.activity == Activity::Up)
        };
        let starts = |usage: &&Usage| {
            let name = usage.workload.as_str();
            let mut own = running().filter(|one| one.service == name).peekable();
            let desired = found.desired.get(name);
            self.options.start
                && desired.is_some_and(|desired| !desired.claims.is_empty())
                && (own.peek().is_none() || own.any(|one| self.fate(one) == Fate::Ends))
        };
        writers::check_projects(self.project, found.usages.iter().filter(starts))?;
        let overlaps = running().filter_map(|workload| {
            // On a cluster the order is a part of the spec, and so cannot depend on what runs.
            let held = holders.get(workload.service).filter(|_| found.is_one_host);
            let writes = &found.desired.get(workload.service)?.writes;
            let overlap = writes.overlap(workload.name, held.map(|(_, held)| held))?;
            Some((workload.service.to_owned(), overlap))
        });
        Ok(overlaps.collect())
    }

    /// Recreating a resource must not leave one of its users stopped.
    fn check_users(&self, resource: &Resource) -> Result<()> {
        let mut users = self
            .found
            .workloads
            .iter()
            .filter(|workload| workload.resources.contains(resource));
        match users.find(|user| !self.is_removed(user) && self.verdict(user).is_none()) {
            Some(user) => Err(resource.in_use(user.name)),
            None => Ok(()),
        }
    }

    /// See [`Plan::rolls_back_for`].
    fn coupled_rollback(&self, decisions: &Decisions) -> Option<&str> {
        let options = self.options;
        if options.rollback
            || options.swarm_semantics
            || !options.start
            || self.found.one_off.is_some()
        {
            return None;
        }
        let is_coupled = |workload: &Workload<'_>| {
            !workload.resources.is_disjoint(&decisions.recreated)
                || decisions.predecessors.iter().any(|(name, others)| {
                    others.contains(workload.service)
                        || name == workload.service && !others.is_empty()
                })
        };
        let coupled = self
            .found
            .workloads
            .iter()
            .filter(|workload| self.verdict(workload).is_some() && is_coupled(workload));
        coupled
            .map(|workload| workload.service)
            .find(|name| self.project.service(name).is_some_and(rolling::rolls_back))
    }

    fn fate(&self, workload: &Workload<'_>) -> Fate {
        let was_stopped =
            self.options.rollback && self.project.disabled.contains_key(workload.service);
        let is_up = |other: &Workload<'_>| {
            other.is_service()
                && other.service == workload.service
                && other.activity == Activity::Up
        };
        if self.is_removed(workload) {
            Fate::Removed
        } else if was_stopped
            || matches!(
                self.verdict(workload),
                Some(Verdict::Outdated(_) | Verdict::Forced(_))
            )
        {
            Fate::Ends
        } else if !orphans::is_orphan(self.project, workload) {
            Fate::Stays
        } else if self.options.swarm_semantics
            || orphans::are_ignored(self.project)
            || !self.found.workloads.iter().any(is_up)
        {
            Fate::Tolerated
        } else {
            Fate::Orphaned
        }
    }

    /// The ports and data that each existing service occupies.
    fn holders(&self) -> BTreeMap<&str, (Fate, Claims)> {
        let services = || {
            self.found
                .workloads
                .iter()
                .filter(|workload| workload.is_service())
        };
        let orphans = services().filter(|workload| orphans::is_orphan(self.project, workload));
        let newest_orphan = orphans.map(|orphan| orphan.created).max();
        let mut all = BTreeMap::new();
        for workload in services() {
            // A stopped service has a claim to its data only if it ran beside the orphans.
            let is_superseded = self.found.desired.contains_key(workload.service)
                && matches!(workload.activity, Activity::Stopped(since) if newest_orphan.is_some() && since <= newest_orphan);

            let (_, held) = all
                .entry(workload.service)
                .or_insert_with(|| (self.fate(workload), Claims::new()));
            held.extend(
                workload
                    .claims
                    .iter()
                    .filter(|claim| !is_superseded || matches!(claim, Claim::Port(..)))
                    .cloned(),
            );
        }
        for (service, claim) in writers::aliases(self.found.usages, &self.project.name) {
            if let Some((_, held)) = all.get_mut(service) {
                held.insert(claim);
            }
        }
        all
    }
}
