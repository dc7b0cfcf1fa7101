//! Makes a cluster run a stack, and ends one.

use std::collections::BTreeMap;

use orc_base::{Error, Kind, Result};
use orc_host::swarm::{STACK, ServiceSpec, Services, TaskState};

use crate::converge::{Observer, OperationEvent, Phase};
use crate::stack::model::Stack;
use crate::stack::plan::{self, Change, Step};
use crate::stack::sources;
use crate::state::deployed::{Deployed, use_network_ids};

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
    remove_old_versions(&stack.name, services).await?;
    let mut stack = stack.clone();
    resolve(&mut stack, services, true).await?;
    let words = ("Creating", "Created");
    for spec in &stack.networks {
        teller
            .tell(
                format!("Network {}", spec.name),
                words,
                services.create_network(spec),
            )
            .await?;
    }
    for source in &stack.sources {
        let subject = Change::RemoveSource(source.kind, source.spec.name.clone()).subject();
        teller
            .tell(
                subject,
                words,
                services.create_source(source.kind, &source.spec),
            )
            .await?;
    }
    let (mut wanted, networks) = (stack.services, services.list_networks().await?);
    wanted
        .iter_mut()
        .for_each(|spec| use_network_ids(spec, &networks));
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

/// Makes the services refer to the networks, secrets and configs that exist, and leaves only the
/// missing ones in the stack. See [`sources::resolve`] for `relabel`.
pub async fn resolve(stack: &mut Stack, services: &dyn Services, relabel: bool) -> Result<()> {
    let networks = services.list_networks().await?;
    stack
        .networks
        .retain(|spec| networks.iter().all(|one| one.spec.name != spec.name));
    stack
        .services
        .iter_mut()
        .for_each(|spec| use_network_ids(spec, &networks));
    sources::resolve(stack, services, relabel).await
}

/// Removes the versions of secrets and configs that a later one replaced, unless a service or its
/// rollback needs them.
pub async fn remove_old_versions(stack: &str, services: &dyn Services) -> Result<()> {
    let mut all = sources::list(services).await?;
    all.retain(|(_, one)| stack_of(&one.spec.labels) == Some(stack));
    let is_replaced = |kind, name: &str| {
        let mut later = all
            .iter()
            .filter(|(of, _)| *of == kind)
            .map(|(_, one)| &one.spec.name);
        later.any(|other| {
            let first = other.rsplit_once(".v").map_or("", |(first, _)| first);
            let versions = sources::version(first, name).zip(sources::version(first, other));
            versions.is_some_and(|(own, other)| own < other)
        })
    };
    let old = Vec::from_iter(
        all.iter()
            .filter(|(kind, one)| is_replaced(*kind, &one.spec.name)),
    );
    if old.is_empty() {
        return Ok(());
    }
    // A task that an update has not replaced yet may use any version.
    let tasks = Deployed::read(services, stack).await?.tasks;
    if tasks
        .iter()
        .any(|task| !task.is_current && task.desired != TaskState::Shutdown)
    {
        return Ok(());
    }
    let running = services.list_services().await?;
    for (kind, source) in old {
        let mut specs = running
            .iter()
            .flat_map(|one| one.previous.iter().chain([&one.spec]));
        if !specs.any(|spec| sources::is_used_by(spec, *kind, &source.spec.name)) {
            gone(services.remove_source(*kind, &source.spec.name).await)?;
        }
    }
    Ok(())
}

/// Removes the stack's networks, secrets and configs that no service uses.
pub async fn remove_unused(
    stack: &str,
    services: &dyn Services,
    observer: &dyn Observer,
) -> Result<()> {
    let mut teller = Teller { observer, next: 0 };
    let running = Vec::from_iter(
        services
            .list_services()
            .await?
            .into_iter()
            .map(|one| one.spec),
    );
    for step in leftovers(stack, &running, services).await? {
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
    let sources = sources::list(on).await?;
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
