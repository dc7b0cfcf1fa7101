//! Makes a cluster run a stack, and ends one.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context, Error, Kind, Result};
use orc_host::ingress::settings::{ROUTE, secret_names};
use orc_host::swarm::{STACK, Service, ServiceSpec, Services, Source, SourceKind, TaskSpec};

use crate::converge::{Observer, OperationEvent, Phase};
use crate::stack::model::{Stack, StackSource};
use crate::stack::plan::{self, Change, Step};

/// How many versions of a secret or config there may be at once.
const MAX_VERSIONS: usize = 100;

/// How a stack is deployed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// What belongs to the stack and is not in the files goes.
    pub prune: bool,
    /// All tasks are replaced, also where nothing changed.
    pub anew: bool,
}

/// Makes the cluster run the stack. What is as wanted stays untouched. The answer is the services as they
/// were asked for.
pub async fn deploy(
    stack: &Stack,
    services: &dyn Services,
    options: Options,
    observer: &dyn Observer,
) -> Result<Vec<ServiceSpec>> {
    let mut teller = Teller { observer, next: 0 };
    let networks = networks(stack, services, &mut teller).await?;
    let names = sources(stack, services, &mut teller).await?;
    let wanted: Vec<ServiceSpec> = stack
        .services
        .iter()
        .map(|spec| referring(spec, &names, &networks))
        .collect();
    let seen = services.list_services().await?;
    for step in plan::services(&wanted, &seen, options.anew) {
        carry_out(&step, services, &mut teller).await?;
    }
    if options.prune {
        let steps = leftovers(&stack.name, &wanted, services).await?;
        for step in steps {
            carry_out(&step, services, &mut teller).await?;
        }
    }
    Ok(wanted)
}

/// Ends some services of a stack, by their names in the cluster; fine when one is not there, or goes with another.
pub async fn end(names: &[String], services: &dyn Services, observer: &dyn Observer) -> Result<()> {
    let mut teller = Teller { observer, next: 0 };
    let seen = services.list_services().await?;
    let goes_with_another = |name: &&String| {
        let found = seen.iter().find(|one| one.spec.name == **name);
        let main = found.and_then(Service::part_of);
        main.is_some_and(|main| names.iter().any(|name| name == main))
    };
    for name in names.iter().filter(|name| !goes_with_another(name)) {
        let step = Step {
            change: Change::RemoveService(name.clone()),
            cause: "removal requested".to_owned(),
        };
        carry_out(&step, services, &mut teller).await?;
    }
    Ok(())
}

/// Ends all services of a stack, and removes what is its own. `NotFound` when there is nothing of it.
pub async fn remove(stack: &str, services: &dyn Services, observer: &dyn Observer) -> Result<()> {
    let mut teller = Teller { observer, next: 0 };
    let steps = leftovers(stack, &[], services).await?;
    if steps.is_empty() {
        return Err(Error::not_found(format!("nothing found in stack: {stack}")));
    }
    for step in steps {
        carry_out(&step, services, &mut teller).await?;
    }
    Ok(())
}

async fn leftovers(stack: &str, wanted: &[ServiceSpec], on: &dyn Services) -> Result<Vec<Step>> {
    let mut sources: Vec<(SourceKind, Source)> = Vec::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        let all = on.list_sources(kind).await?;
        sources.extend(all.into_iter().map(|source| (kind, source)));
    }
    let (services, networks) = (on.list_services().await?, on.list_networks().await?);
    Ok(plan::leftovers(
        stack, wanted, &services, &sources, &networks,
    ))
}

/// Says what happens, each thing with a number of its own.
struct Teller<'a> {
    observer: &'a dyn Observer,
    next: usize,
}

impl Teller<'_> {
    /// Does something and tells it.
    async fn tell<T>(
        &mut self,
        subject: String,
        (doing, done): (&str, &str),
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let id = self.next;
        self.next += 1;
        let event = |text: &str, phase| OperationEvent {
            id,
            subject: subject.clone(),
            text: text.to_owned(),
            phase,
        };
        self.observer.event(event(doing, Phase::Started));
        match work.await {
            Ok(result) => {
                self.observer.event(event(done, Phase::Done));
                Ok(result)
            }
            Err(error) => {
                self.observer
                    .event(event("Error", Phase::Failed(error.to_string())));
                Err(error.within(subject))
            }
        }
    }

    fn warn(&mut self, subject: &str, texts: &[String]) {
        for text in texts {
            self.observer.event(OperationEvent {
                id: self.next,
                subject: subject.to_owned(),
                text: String::new(),
                phase: Phase::Warning(format!("{subject}: {text}")),
            });
        }
    }
}

/// Makes the networks that are missing. The answer is the ids of all, by name.
async fn networks(
    stack: &Stack,
    services: &dyn Services,
    teller: &mut Teller<'_>,
) -> Result<BTreeMap<String, String>> {
    let seen = services.list_networks().await?;
    let mut ids: BTreeMap<String, String> = seen
        .into_iter()
        .map(|network| (network.spec.name, network.id))
        .collect();
    for spec in &stack.networks {
        if !ids.contains_key(&spec.name) {
            let subject = format!("Network {}", spec.name);
            let work = services.create_network(spec);
            let id = teller.tell(subject, ("Creating", "Created"), work).await?;
            ids.insert(spec.name.clone(), id);
        }
    }
    Ok(ids)
}

/// What each secret and config is called in the end.
type Names = BTreeMap<(SourceKind, String), String>;

async fn sources(stack: &Stack, services: &dyn Services, teller: &mut Teller<'_>) -> Result<Names> {
    let mut names = Names::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        let own: Vec<&StackSource> = stack
            .sources
            .iter()
            .filter(|source| source.kind == kind)
            .collect();
        if own.is_empty() {
            continue;
        }
        let seen = services.list_sources(kind).await?;
        // Names that other things of the stack have are no versions of this one.
        let taken: BTreeSet<&str> = own.iter().map(|one| one.spec.name.as_str()).collect();
        for source in own {
            let name = keep(source, &seen, &taken, services, teller).await?;
            names.insert((kind, source.spec.name.clone()), name);
        }
    }
    Ok(names)
}

/// Finds the version of a secret or config that has this content, or makes the next one: what is in them
/// never changes, and running tasks may still need the old one. The answer is its name.
async fn keep(
    source: &StackSource,
    seen: &[Source],
    taken: &BTreeSet<&str>,
    services: &dyn Services,
    teller: &mut Teller<'_>,
) -> Result<String> {
    let StackSource { kind, spec, .. } = source;
    for number in 1..=MAX_VERSIONS {
        let name = match number {
            1 => spec.name.clone(),
            number => format!("{}.v{number}", spec.name),
        };
        if number > 1 && taken.contains(name.as_str()) {
            continue;
        }
        let mut version = spec.clone();
        version.name.clone_from(&name);
        let Some(there) = seen.iter().find(|source| source.spec.name == name) else {
            let subject = Change::RemoveSource(*kind, name.clone()).subject();
            let work = services.create_source(*kind, &version);
            teller.tell(subject, ("Creating", "Created"), work).await?;
            return Ok(name);
        };
        match services
            .update_source(*kind, &name, there.version, &version)
            .await
        {
            Ok(()) => return Ok(name),
            Err(error) if error.kind() == Kind::Invalid && source.is_fixed => {
                return Err(error).context(|| {
                    format!("{name} already exists in the cluster with different content, and the Compose file sets a fixed name: change or remove `name`")
                });
            }
            Err(error) if error.kind() == Kind::Invalid => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::exhausted(format!(
        "{} has {MAX_VERSIONS} versions in the cluster: deploy with `--prune`",
        spec.name
    )))
}

/// The service with its secrets and configs by the names that they have, and its networks by their ids.
fn referring(spec: &ServiceSpec, names: &Names, ids: &BTreeMap<String, String>) -> ServiceSpec {
    let mut spec = spec.clone();
    refer(&mut spec.task, names);
    for one in &mut spec.task.beside {
        refer(&mut one.task, names);
    }
    if let Some(label) = spec.labels.get_mut(ROUTE)
        && let Ok(mut routes) = serde_json::from_str(label)
    {
        for secret in secret_names(&mut routes) {
            *secret = names
                .get(&(SourceKind::Secret, secret.clone()))
                .unwrap_or(secret)
                .clone();
        }
        *label = routes.to_string();
    }
    for place in &mut spec.task.container.networks {
        if let Some(id) = ids.get(&place.network) {
            place.network.clone_from(id);
        }
    }
    spec
}

fn refer(task: &mut TaskSpec, names: &Names) {
    for (kind, files) in [
        (SourceKind::Secret, &mut task.secrets),
        (SourceKind::Config, &mut task.configs),
    ] {
        for file in files {
            if let Some(name) = names.get(&(kind, file.source.clone())) {
                file.source.clone_from(name);
            }
        }
    }
}

async fn carry_out(step: &Step, services: &dyn Services, teller: &mut Teller<'_>) -> Result<()> {
    let (subject, words) = (step.change.subject(), step.change.words());
    let work = async {
        match &step.change {
            Change::Create(spec) => Ok(services.create_service(spec).await?.warnings),
            Change::Update { version, spec } => {
                services.update_service(&spec.name, *version, spec).await
            }
            Change::Leave(_) => Ok(Vec::new()),
            Change::RemoveService(name) => gone(services.remove_service(name).await),
            Change::RemoveSource(kind, name) => gone(services.remove_source(*kind, name).await),
            Change::RemoveNetwork(name) => gone(services.remove_network(name).await),
        }
    };
    let warnings = teller.tell(subject.clone(), words, work).await?;
    teller.warn(&subject, &warnings);
    Ok(())
}

/// Somebody else may have removed it.
fn gone(removed: Result<()>) -> Result<Vec<String>> {
    match removed {
        Err(error) if error.kind() != Kind::NotFound => Err(error),
        _ => Ok(Vec::new()),
    }
}

/// Whether something belongs to a stack.
pub fn stack_of(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(STACK).map(String::as_str)
}
