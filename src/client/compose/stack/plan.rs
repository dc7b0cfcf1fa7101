//! Computes the changes that `stack deploy` applies to a cluster. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orc_host::network::Network;
use orc_host::swarm::autoscale::Autoscale;
use orc_host::swarm::{STACK, Service, ServiceMode, ServiceSpec, Source, SourceKind};

use crate::stack::sources::is_used_by;
use crate::state::labels;

/// One change and its cause.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    pub change: Change,
    /// A short reason, shown to the user.
    pub cause: String,
}

/// A change to a cluster object.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Creates a service.
    Create(ServiceSpec),
    /// Updates a service.
    Update {
        /// The update fails if the service's version is no longer this one.
        version: u64,
        spec: ServiceSpec,
    },
    /// Leaves an up-to-date service unchanged.
    Keep(String),
    /// Removes a service.
    RemoveService(String),
    /// Removes a secret or config.
    RemoveSource(SourceKind, String),
    /// Removes a network.
    RemoveNetwork(String),
}

impl Change {
    /// The affected object, such as `Service shop_web`.
    pub fn subject(&self) -> String {
        match self {
            Self::Create(spec) | Self::Update { spec, .. } => format!("Service {}", spec.name),
            Self::Keep(name) | Self::RemoveService(name) => format!("Service {name}"),
            Self::RemoveSource(SourceKind::Secret, name) => format!("Secret {name}"),
            Self::RemoveSource(SourceKind::Config, name) => format!("Config {name}"),
            Self::RemoveNetwork(name) => format!("Network {name}"),
        }
    }

    /// The progress labels while the change is applied and once it is done.
    pub fn progress_labels(&self) -> (&'static str, &'static str) {
        match self {
            Self::Create(_) => ("Creating", "Created"),
            Self::Update { .. } => ("Updating", "Updated"),
            Self::Keep(_) => ("Unchanged", "Unchanged"),
            Self::RemoveService(_) | Self::RemoveSource(..) | Self::RemoveNetwork(_) => {
                ("Removing", "Removed")
            }
        }
    }
}

/// Formats a step as `update Service shop_web  (image changed)`.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match &self.change {
            Change::Create(_) => "create",
            Change::Update { .. } => "update",
            Change::Keep(_) => "keep",
            _ => "remove",
        };
        write!(f, "{verb} {}  ({})", self.change.subject(), self.cause)
    }
}

fn step(change: Change, cause: &str) -> Step {
    Step {
        change,
        cause: cause.to_owned(),
    }
}

/// Plans the services of a stack. `existing` holds all services of the cluster, and `force` replaces all
/// tasks.
pub fn plan_services(desired: &[ServiceSpec], existing: &[Service], force: bool) -> Vec<Step> {
    let is_workload = |service: &&Service| service.parent_service().is_none();
    let find_existing = |name: &str| {
        let mut is_workload = existing.iter().filter(is_workload);
        is_workload.find(|service| service.spec.name == name)
    };
    let mut changed = BTreeSet::new();
    let mut steps: BTreeMap<&str, Step> = BTreeMap::new();
    for spec in desired {
        let mut updated = spec.clone();
        let step = match find_existing(&spec.name) {
            None => step(Change::Create(updated), "does not exist"),
            Some(service) => {
                keep_live_settings(&mut updated, &service.spec);
                updated.task.force_update += u64::from(force);
                let difference = difference(&service.spec, &updated);
                if difference.is_some() {
                    changed.insert(spec.name.as_str());
                }
                // Credentials cannot be read back, and sending them again restarts nothing.
                let refresh = spec.task.credentials.is_some();
                match difference.or(refresh.then_some("refreshing registry credentials")) {
                    None => step(Change::Keep(spec.name.clone()), "up to date"),
                    Some(cause) => {
                        let change = Change::Update {
                            version: service.version,
                            spec: updated,
                        };
                        step(change, cause)
                    }
                }
            }
        };
        steps.insert(&spec.name, step);
    }
    for spec in desired {
        let other = restart_triggers(spec).find(|other| changed.contains(other.as_str()));
        let (Some(other), Some(service)) = (other, find_existing(&spec.name)) else {
            continue;
        };
        let mut restarted = spec.clone();
        keep_live_settings(&mut restarted, &service.spec);
        restarted.task.force_update += 1;
        let change = Change::Update {
            version: service.version,
            spec: restarted,
        };
        let cause = format!("restarts with {other}");
        steps.insert(&spec.name, step(change, &cause));
    }
    // Services that give up a sidecar go first, to free its name.
    let names: BTreeSet<&str> = desired.iter().map(|spec| spec.name.as_str()).collect();
    let releases_no_sidecar = |spec: &&ServiceSpec| {
        let before = find_existing(&spec.name).map(|service| &service.spec.task.sidecars);
        let mut before = before.into_iter().flatten();
        !before.any(|item| names.contains(item.name.as_str()))
    };
    let mut desired: Vec<&ServiceSpec> = desired.iter().collect();
    desired.sort_by_key(releases_no_sidecar);
    let mut all = Vec::new();
    for spec in desired {
        let moved = spec.task.sidecars.iter().map(|item| &item.name);
        all.extend(
            moved
                .filter(|name| find_existing(name).is_some())
                .map(|name| {
                    let cause = format!("now runs in the tasks of {}", spec.name);
                    step(Change::RemoveService(name.clone()), &cause)
                }),
        );
        all.extend(steps.remove(spec.name.as_str()));
    }
    all
}

/// Keeps what the files do not decide: earlier forced updates, and the autoscaler's replica count.
pub(super) fn keep_live_settings(desired: &mut ServiceSpec, live: &ServiceSpec) {
    desired.task.force_update = live.task.force_update;
    if let (ServiceMode::Replicated(_), ServiceMode::Replicated(1..)) = (desired.mode, live.mode)
        && Autoscale::from_labels(&desired.labels).is_ok_and(|found| found.is_some())
    {
        desired.mode = live.mode;
    }
}

/// Describes how two specs differ, or returns `None` if they are equivalent.
pub fn difference(existing: &ServiceSpec, desired: &ServiceSpec) -> Option<&'static str> {
    // Ignore the verbatim form in which a Docker client wrote the task, and the credentials.
    let mut existing = existing.clone();
    existing.task.verbatim.clone_from(&desired.task.verbatim);
    existing
        .task
        .credentials
        .clone_from(&desired.task.credentials);
    // Ignore platforms if one side does not have them, as after an upgrade.
    if !existing.has_platforms() || !desired.has_platforms() {
        existing.task.platforms.clone_from(&desired.task.platforms);
        for (existing, desired) in existing
            .task
            .sidecars
            .iter_mut()
            .zip(&desired.task.sidecars)
        {
            existing.task.platforms.clone_from(&desired.task.platforms);
        }
    }
    let with_desired_task = ServiceSpec {
        task: desired.task.clone(),
        ..existing.clone()
    };
    match existing == *desired {
        true => None,
        false if existing.task.container.image != desired.task.container.image => {
            Some("image changed")
        }
        false if with_desired_task != *desired => Some("ports, scale or update settings changed"),
        false => Some("task template changed"),
    }
}

/// Returns the cluster names of the dependencies whose update restarts this service (`depends_on.restart`).
fn restart_triggers(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let stack = spec.labels.get(STACK).cloned().unwrap_or_default();
    let all = spec.task.container.labels.get(labels::DEPENDS_ON);
    let all = all.into_iter().flat_map(|text| text.split(','));
    all.filter_map(move |text| {
        let (name, rest) = text.split_once(':')?;
        rest.ends_with(":true").then(|| format!("{stack}_{name}"))
    })
}

/// Plans the removal of the stack's objects that are no longer needed. Secrets and configs are kept while a
/// service could roll back to them.
pub fn plan_prune(
    stack: &str,
    desired: &[ServiceSpec],
    services: &[Service],
    sources: &[(SourceKind, Source)],
    networks: &[Network],
) -> Vec<Step> {
    let is_own =
        |labels: &BTreeMap<String, String>| labels.get(STACK).is_some_and(|own| own == stack);
    let is_wanted = |name: &str| desired.iter().any(|spec| spec.name == name);
    let cause = "no longer in the Compose files";
    let (removed, kept): (Vec<&Service>, Vec<&Service>) = services
        .iter()
        .filter(|item| item.parent_service().is_none())
        .partition(|item| is_own(&item.spec.labels) && !is_wanted(&item.spec.name));
    let mut steps: Vec<Step> = removed
        .iter()
        .map(|item| step(Change::RemoveService(item.spec.name.clone()), cause))
        .collect();
    let specs = kept
        .iter()
        .flat_map(|item| [Some(&item.spec), item.previous.as_ref()]);
    let specs: Vec<&ServiceSpec> = specs.flatten().chain(desired).collect();
    let uses = |kind, name: &str| specs.iter().any(|spec| is_used_by(spec, kind, name));
    for (kind, source) in sources {
        if is_own(&source.spec.labels) && !uses(*kind, &source.spec.name) {
            let change = Change::RemoveSource(*kind, source.spec.name.clone());
            steps.push(step(change, "no longer in use"));
        }
    }
    let is_in_use = |network: &Network| {
        let endpoints = specs.iter().flat_map(|spec| &spec.task.container.networks);
        let mut names = endpoints.map(|endpoint| endpoint.network.as_str());
        names.any(|name| name == network.spec.name || name == network.id)
    };
    for network in networks {
        if is_own(&network.spec.labels) && !is_in_use(network) {
            let change = Change::RemoveNetwork(network.spec.name.clone());
            steps.push(step(change, "no longer in use"));
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use orc_base::Time;
    use orc_host::swarm::autoscale::LABEL_PREFIX;

    use super::*;

    fn spec(name: &str) -> ServiceSpec {
        ServiceSpec {
            name: format!("shop_{name}"),
            labels: [(STACK.into(), "shop".into())].into(),
            mode: ServiceMode::Replicated(1),
            ..ServiceSpec::default()
        }
    }

    fn deployed(spec: &ServiceSpec) -> Service {
        Service {
            id: spec.name.clone(),
            version: 1,
            created: Time::EPOCH,
            updated: Time::EPOCH,
            spec: spec.clone(),
            previous: None,
            address: None,
            virtual_ip: None,
            ports: Vec::new(),
            update: None,
            running: 0,
            desired: 0,
            completed: 0,
        }
    }

    #[test]
    fn restart_with_a_dependency_keeps_the_autoscaled_replica_count() {
        let (mut db, mut web) = (spec("db"), spec("web"));
        web.labels.insert(format!("{LABEL_PREFIX}max"), "10".into());
        web.task.container.labels =
            [(labels::DEPENDS_ON.into(), "db:service_started:true".into())].into();
        let mut existing = [deployed(&db), deployed(&web)];
        existing[1].spec.mode = ServiceMode::Replicated(7);
        existing[1].spec.task.force_update = 2;
        db.task.container.image = "postgres:18".into();

        let steps = plan_services(&[db, web], &existing, false);
        assert_eq!(steps[1].cause, "restarts with shop_db");
        let Change::Update { spec, .. } = &steps[1].change else {
            panic!("{}", steps[1]);
        };
        assert_eq!(spec.mode, ServiceMode::Replicated(7));
        assert_eq!(spec.task.force_update, 3);
    }
}
