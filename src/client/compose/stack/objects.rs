//! Matches a stack's networks, secrets and configs with those of the cluster, and finds the unused ones.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::swarm::{STACK, ServiceSpec, Services, TaskState};

use crate::plan::cluster_action::ClusterAction;
use crate::plan::{Action, Plan};
use crate::stack::model::{Semantics, Stack};
use crate::stack::{resources, sources};
use crate::state::deployed::{Deployed, use_network_ids};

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

/// Plans the removal of superseded versions of secrets and configs, unless a service or its rollback spec uses them.
pub async fn plan_old_versions(stack: &str, services: &dyn Services) -> Result<Plan> {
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
        return Ok(Plan::default());
    }
    // A task that an update has not replaced yet may use any version.
    let tasks = Deployed::read(services, stack).await?.tasks;
    if tasks
        .iter()
        .any(|task| !task.is_current && task.desired != TaskState::Shutdown)
    {
        return Ok(Plan::default());
    }
    let (running, mut removals) = (services.list_services().await?, Vec::new());
    for (kind, source) in old {
        let mut specs = running
            .iter()
            .flat_map(|item| item.previous.iter().chain([&item.spec]));
        if !specs.any(|spec| sources::is_used_by(spec, *kind, &source.spec.name)) {
            removals.push(ClusterAction::RemoveSource(*kind, source.spec.name.clone()));
        }
    }
    Ok(in_sequence(removals))
}

/// Plans the removal of the stack's networks, secrets and configs that no service uses or could roll back to.
pub async fn plan_prune(stack: &str, cluster: &dyn Services) -> Result<Plan> {
    plan_removals(stack, cluster, false).await
}

/// Plans `stack rm`. Returns `NotFound` if the stack has no objects.
pub async fn plan_removal(stack: &str, cluster: &dyn Services) -> Result<Plan> {
    let plan = plan_removals(stack, cluster, true).await?;
    if plan.is_empty() {
        return Err(Error::not_found(format!("nothing found in stack: {stack}")));
    }
    Ok(plan)
}

async fn plan_removals(stack: &str, cluster: &dyn Services, with_services: bool) -> Result<Plan> {
    let is_own = |labels: &BTreeMap<String, String>| stack_of(labels) == Some(stack);
    let (sources, mut services) = (
        sources::list(cluster).await?,
        cluster.list_services().await?,
    );
    services.retain(|service| service.parent_service().is_none());
    let removed = services.extract_if(.., |service| with_services && is_own(&service.spec.labels));
    let mut actions =
        Vec::from_iter(removed.map(|service| ClusterAction::Remove(service.spec.name)));
    let specs: Vec<&ServiceSpec> = services
        .iter()
        .flat_map(|service| service.previous.iter().chain([&service.spec]))
        .collect();
    for (kind, source) in sources {
        if is_own(&source.spec.labels)
            && !specs
                .iter()
                .any(|spec| sources::is_used_by(spec, kind, &source.spec.name))
        {
            actions.push(ClusterAction::RemoveSource(kind, source.spec.name));
        }
    }
    for network in cluster.list_networks().await? {
        let mut endpoints = specs.iter().flat_map(|spec| &spec.task.container.networks);
        if is_own(&network.spec.labels)
            && !endpoints
                .any(|endpoint| [&network.spec.name, &network.id].contains(&&endpoint.network))
        {
            actions.push(ClusterAction::RemoveNetwork(network.spec.name));
        }
    }
    Ok(in_sequence(actions))
}

fn in_sequence(removals: Vec<ClusterAction>) -> Plan {
    let (mut plan, mut after) = (Plan::default(), Vec::new());
    for action in removals {
        after = vec![plan.add(
            None,
            Action::Cluster(Box::new(action)),
            "no longer in use",
            after,
        )];
    }
    plan
}

/// Returns the name of the stack that an object belongs to.
pub fn stack_of(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(STACK).map(String::as_str)
}
