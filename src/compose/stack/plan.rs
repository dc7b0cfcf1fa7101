//! What has to change in a cluster for a stack to be as its files say. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orc_host::network::Network;
use orc_host::swarm::autoscale::Autoscale;
use orc_host::swarm::{STACK, Service, ServiceMode, ServiceSpec, Source, SourceKind};

use crate::stack::sources::is_used_by;
use crate::state::labels;

/// One change, and why.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// What is done.
    pub change: Change,
    /// Why, in few words.
    pub cause: String,
}

/// What is done.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Makes a service.
    Create(ServiceSpec),
    /// Makes a service another one.
    Update {
        /// Unless it has changed since.
        version: u64,
        /// What it is to be.
        spec: ServiceSpec,
    },
    /// Nothing: it is as wanted.
    Leave(String),
    /// Ends a service.
    RemoveService(String),
    /// Removes a secret or config.
    RemoveSource(SourceKind, String),
    /// Removes a network.
    RemoveNetwork(String),
}

impl Change {
    /// What it is about: `Service shop_web`.
    pub fn subject(&self) -> String {
        match self {
            Self::Create(spec) | Self::Update { spec, .. } => format!("Service {}", spec.name),
            Self::Leave(name) | Self::RemoveService(name) => format!("Service {name}"),
            Self::RemoveSource(SourceKind::Secret, name) => format!("Secret {name}"),
            Self::RemoveSource(SourceKind::Config, name) => format!("Config {name}"),
            Self::RemoveNetwork(name) => format!("Network {name}"),
        }
    }

    /// While it is done, and when it is done.
    pub fn words(&self) -> (&'static str, &'static str) {
        match self {
            Self::Create(_) => ("Creating", "Created"),
            Self::Update { .. } => ("Updating", "Updated"),
            Self::Leave(_) => ("Unchanged", "Unchanged"),
            Self::RemoveService(_) | Self::RemoveSource(..) | Self::RemoveNetwork(_) => {
                ("Removing", "Removed")
            }
        }
    }
}

/// `update Service shop_web  (another task)`.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match &self.change {
            Change::Create(_) => "create",
            Change::Update { .. } => "update",
            Change::Leave(_) => "keep",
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

/// What the services of a stack take. `seen` are all services of the cluster; `anew` replaces all tasks.
pub fn services(wanted: &[ServiceSpec], seen: &[Service], anew: bool) -> Vec<Step> {
    let own = |service: &&Service| service.part_of().is_none();
    let found = |name: &str| {
        let mut own = seen.iter().filter(own);
        own.find(|service| service.spec.name == name)
    };
    let mut changed = BTreeSet::new();
    let mut steps: BTreeMap<&str, Step> = BTreeMap::new();
    for spec in wanted {
        let mut spec_now = spec.clone();
        let step = match found(&spec.name) {
            None => step(Change::Create(spec_now), "does not exist"),
            Some(service) => {
                keep_live_settings(&mut spec_now, &service.spec);
                spec_now.task.force_update += u64::from(anew);
                let difference = difference(&service.spec, &spec_now);
                if difference.is_some() {
                    changed.insert(spec.name.as_str());
                }
                // Credentials cannot be read back, and sending them again restarts nothing.
                let refresh = spec.task.credentials.is_some();
                match difference.or(refresh.then_some("refreshing registry credentials")) {
                    None => step(Change::Leave(spec.name.clone()), "up to date"),
                    Some(cause) => {
                        let change = Change::Update {
                            version: service.version,
                            spec: spec_now,
                        };
                        step(change, cause)
                    }
                }
            }
        };
        steps.insert(&spec.name, step);
    }
    for spec in wanted {
        let other = restarted_with(spec).find(|other| changed.contains(other.as_str()));
        let (Some(other), Some(service)) = (other, found(&spec.name)) else {
            continue;
        };
        let mut again = spec.clone();
        again.task.force_update = service.spec.task.force_update + 1;
        let change = Change::Update {
            version: service.version,
            spec: again,
        };
        let cause = format!("restarts with {other}");
        steps.insert(&spec.name, step(change, &cause));
    }
    // Who gives a container away comes first: its name is free then.
    let names: BTreeSet<&str> = wanted.iter().map(|spec| spec.name.as_str()).collect();
    let gives = |spec: &&ServiceSpec| {
        let before = found(&spec.name).map(|service| &service.spec.task.beside);
        let mut before = before.into_iter().flatten();
        !before.any(|one| names.contains(one.name.as_str()))
    };
    let mut wanted: Vec<&ServiceSpec> = wanted.iter().collect();
    wanted.sort_by_key(gives);
    let mut all = Vec::new();
    for spec in wanted {
        let moved = spec.task.beside.iter().map(|one| &one.name);
        all.extend(moved.filter(|name| found(name).is_some()).map(|name| {
            let cause = format!("now runs in the tasks of {}", spec.name);
            step(Change::RemoveService(name.clone()), &cause)
        }));
        all.extend(steps.remove(spec.name.as_str()));
    }
    all
}

/// Keeps what the files do not decide: earlier forced updates, and the autoscaler's replica count.
pub(super) fn keep_live_settings(wanted: &mut ServiceSpec, live: &ServiceSpec) {
    wanted.task.force_update = live.task.force_update;
    if let (ServiceMode::Replicated(_), ServiceMode::Replicated(1..)) = (wanted.mode, live.mode)
        && Autoscale::of(&wanted.labels).is_ok_and(|found| found.is_some())
    {
        wanted.mode = live.mode;
    }
}

/// In which part two specs differ; `None` when they are the same.
pub fn difference(seen: &ServiceSpec, wanted: &ServiceSpec) -> Option<&'static str> {
    // How a Docker client wrote the task is no difference.
    let mut seen = seen.clone();
    seen.task.verbatim.clone_from(&wanted.task.verbatim);
    seen.task.credentials.clone_from(&wanted.task.credentials);
    // Nor are platforms that one side does not know, as after an upgrade.
    if !seen.has_platforms() || !wanted.has_platforms() {
        seen.task.platforms.clone_from(&wanted.task.platforms);
        for (seen, wanted) in seen.task.beside.iter_mut().zip(&wanted.task.beside) {
            seen.task.platforms.clone_from(&wanted.task.platforms);
        }
    }
    let same = ServiceSpec {
        task: wanted.task.clone(),
        ..seen.clone()
    };
    match seen == *wanted {
        true => None,
        false if seen.task.container.image != wanted.task.container.image => Some("image changed"),
        false if same != *wanted => Some("ports, scale or update settings changed"),
        false => Some("task template changed"),
    }
}

/// The services with which this one restarts (`depends_on.restart`), by their names in the cluster.
fn restarted_with(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let stack = spec.labels.get(STACK).cloned().unwrap_or_default();
    let all = spec.task.container.labels.get(labels::DEPENDS_ON);
    let all = all.into_iter().flat_map(|text| text.split(','));
    all.filter_map(move |text| {
        let (name, rest) = text.split_once(':')?;
        rest.ends_with(":true").then(|| format!("{stack}_{name}"))
    })
}

/// What belongs to a stack and is not wanted any more. Secrets and configs stay as long as a service may go
/// back to them.
pub fn leftovers(
    stack: &str,
    wanted: &[ServiceSpec],
    services: &[Service],
    sources: &[(SourceKind, Source)],
    networks: &[Network],
) -> Vec<Step> {
    let is_own =
        |labels: &BTreeMap<String, String>| labels.get(STACK).is_some_and(|own| own == stack);
    let is_wanted = |name: &str| wanted.iter().any(|spec| spec.name == name);
    let cause = "no longer in the Compose files";
    let (gone, stay): (Vec<&Service>, Vec<&Service>) = services
        .iter()
        .filter(|one| one.part_of().is_none())
        .partition(|one| is_own(&one.spec.labels) && !is_wanted(&one.spec.name));
    let mut steps: Vec<Step> = gone
        .iter()
        .map(|one| step(Change::RemoveService(one.spec.name.clone()), cause))
        .collect();
    let specs = stay
        .iter()
        .flat_map(|one| [Some(&one.spec), one.previous.as_ref()]);
    let specs: Vec<&ServiceSpec> = specs.flatten().chain(wanted).collect();
    let uses = |kind, name: &str| specs.iter().any(|spec| is_used_by(spec, kind, name));
    for (kind, source) in sources {
        if is_own(&source.spec.labels) && !uses(*kind, &source.spec.name) {
            let change = Change::RemoveSource(*kind, source.spec.name.clone());
            steps.push(step(change, "no longer in use"));
        }
    }
    let joins = |network: &Network| {
        let places = specs.iter().flat_map(|spec| &spec.task.container.networks);
        let mut names = places.map(|place| place.network.as_str());
        names.any(|name| name == network.spec.name || name == network.id)
    };
    for network in networks {
        if is_own(&network.spec.labels) && !joins(network) {
            let change = Change::RemoveNetwork(network.spec.name.clone());
            steps.push(step(change, "no longer in use"));
        }
    }
    steps
}
