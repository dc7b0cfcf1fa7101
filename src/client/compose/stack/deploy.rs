//! Deploys a stack to a cluster, and removes it.

use std::collections::BTreeMap;

use orc_base::{Error, Kind, Result};
use orc_host::swarm::{STACK, ServiceSpec, Services, TaskState};

use crate::converge::{Observer, OperationEvent, Phase};
use crate::stack::model::{Semantics, Stack};
use crate::stack::plan::{self, Change, Step};
use crate::stack::{resources, sources};
use crate::state::deployed::{Deployed, use_network_ids};

/// Options of `stack deploy`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Remove objects of the stack that are no longer in the files.
    pub prune: bool,
    /// Replace all tasks, even those of unchanged services.
    pub force: bool,
}

/// Deploys the stack, leaving up-to-date objects untouched. Returns the desired service specs.
pub async fn deploy(
    stack: &Stack,
    services: &dyn Services,
    options: Options,
    observer: &dyn Observer,
) -> Result<Vec<ServiceSpec>> {
    let mut reporter = ProgressReporter { observer, next: 0 };
    remove_old_versions(&stack.name, services).await?;
    let mut stack = stack.clone();
    resolve(&mut stack, services, true).await?;
    let progress_labels = ("Creating", "Created");
    for spec in &stack.networks {
        reporter
            .track(
                format!("Network {}", spec.name),
                progress_labels,
                services.create_network(spec),
            )
            .await?;
    }
    for source in &stack.sources {
        let subject = Change::RemoveSource(source.kind, source.spec.name.clone()).subject();
        reporter
            .track(
                subject,
                progress_labels,
                services.create_source(source.kind, &source.spec),
            )
            .await?;
    }
    let (mut desired, networks) = (stack.services, services.list_networks().await?);
    desired
        .iter_mut()
        .for_each(|spec| use_network_ids(spec, &networks));
    let existing = services.list_services().await?;
    for step in plan::plan_services(&desired, &existing, options.force) {
        execute(&step, services, &mut reporter).await?;
    }
    if options.prune {
        let steps = plan_prune(&stack.name, &desired, services).await?;
        for step in steps {
            execute(&step, services, &mut reporter).await?;
        }
    }
    Ok(desired)
}

/// Points the services at the existing networks, secrets and configs, and leaves only the missing ones in the
/// stack. See [`sources::resolve`] for `relabel`.
pub async fn resolve(stack: &mut Stack, services: &dyn Services, relabel: bool) -> Result<()> {
    let mut networks = services.list_networks().await?;
    if stack.semantics == Semantics::Compose {
        stack.changed_networks = resources::changed_networks(stack, &networks);
    }
    stack
        .networks
        .retain(|spec| networks.iter().all(|item| item.spec.name != spec.name));
    networks.retain(|network| !stack.changed_networks.contains_key(&network.id));
    stack
        .services
        .iter_mut()
        .for_each(|spec| use_network_ids(spec, &networks));
    sources::resolve(stack, services, relabel).await
}

/// Removes superseded versions of secrets and configs, unless a service or its rollback spec uses them.
pub async fn remove_old_versions(stack: &str, services: &dyn Services) -> Result<()> {
    let mut all = sources::list(services).await?;
    all.retain(|(_, item)| stack_of(&item.spec.labels) == Some(stack));
    let is_replaced = |kind, name: &str| {
        let mut later = all
            .iter()
            .filter(|(item_kind, _)| *item_kind == kind)
            .map(|(_, item)| &item.spec.name);
        later.any(|other| {
            let base_name = other
                .rsplit_once(".v")
                .map_or("", |(base_name, _)| base_name);
            let versions =
                sources::version(base_name, name).zip(sources::version(base_name, other));
            versions.is_some_and(|(version, other)| version < other)
        })
    };
    let old = Vec::from_iter(
        all.iter()
            .filter(|(kind, item)| is_replaced(*kind, &item.spec.name)),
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
            .flat_map(|item| item.previous.iter().chain([&item.spec]));
        if !specs.any(|spec| sources::is_used_by(spec, *kind, &source.spec.name)) {
            ignore_not_found(services.remove_source(*kind, &source.spec.name).await)?;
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
    let mut reporter = ProgressReporter { observer, next: 0 };
    let running = Vec::from_iter(
        services
            .list_services()
            .await?
            .into_iter()
            .map(|item| item.spec),
    );
    for step in plan_prune(stack, &running, services).await? {
        execute(&step, services, &mut reporter).await?;
    }
    Ok(())
}

/// Removes all services and resources of a stack. Returns `NotFound` if it has none.
pub async fn remove(stack: &str, services: &dyn Services, observer: &dyn Observer) -> Result<()> {
    let mut reporter = ProgressReporter { observer, next: 0 };
    let steps = plan_prune(stack, &[], services).await?;
    if steps.is_empty() {
        return Err(Error::not_found(format!("nothing found in stack: {stack}")));
    }
    for step in steps {
        execute(&step, services, &mut reporter).await?;
    }
    Ok(())
}

async fn plan_prune(
    stack: &str,
    desired: &[ServiceSpec],
    cluster: &dyn Services,
) -> Result<Vec<Step>> {
    let sources = sources::list(cluster).await?;
    let (services, networks) = (
        cluster.list_services().await?,
        cluster.list_networks().await?,
    );
    Ok(plan::plan_prune(
        stack, desired, &services, &sources, &networks,
    ))
}

/// Reports operations to an observer, giving each a sequential ID.
struct ProgressReporter<'a> {
    observer: &'a dyn Observer,
    next: usize,
}

impl ProgressReporter<'_> {
    /// Runs `work` and reports its start and result.
    async fn track<T>(
        &mut self,
        subject: String,
        (running_label, done_label): (&str, &str),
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
        self.observer.event(event(running_label, Phase::Started));
        match work.await {
            Ok(result) => {
                self.observer.event(event(done_label, Phase::Done));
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

async fn execute(
    step: &Step,
    services: &dyn Services,
    reporter: &mut ProgressReporter<'_>,
) -> Result<()> {
    let (subject, progress_labels) = (step.change.subject(), step.change.progress_labels());
    let work = async {
        match &step.change {
            Change::Create(spec) => Ok(services.create_service(spec).await?.warnings),
            Change::Update { version, spec } => {
                services.update_service(&spec.name, *version, spec).await
            }
            Change::Keep(_) => Ok(Vec::new()),
            Change::RemoveService(name) => ignore_not_found(services.remove_service(name).await),
            Change::RemoveSource(kind, name) => {
                ignore_not_found(services.remove_source(*kind, name).await)
            }
            Change::RemoveNetwork(name) => ignore_not_found(services.remove_network(name).await),
        }
    };
    let warnings = reporter
        .track(subject.clone(), progress_labels, work)
        .await?;
    reporter.warn(&subject, &warnings);
    Ok(())
}

/// Another client may already have removed the object.
fn ignore_not_found(removed: Result<()>) -> Result<Vec<String>> {
    match removed {
        Err(error) if error.kind() != Kind::NotFound => Err(error),
        _ => Ok(Vec::new()),
    }
}

/// Returns the name of the stack that an object belongs to.
pub fn stack_of(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(STACK).map(String::as_str)
}
