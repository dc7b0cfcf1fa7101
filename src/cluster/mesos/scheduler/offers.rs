//! One allocation round: rescinds the offers that expired or no longer fit, and makes new ones.

use std::collections::{BTreeMap, BTreeSet};

use orc_kube::{Object, node_keys};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::scheduler::allocator::{Agent, Client, allocate};
use crate::scheduler::cluster::{Capacity, Cluster};
use crate::scheduler::framework::{Framework, Offer, Subscription};
use crate::scheduler::resources::NAMES;
use crate::scheduler::settings::Settings;

pub(super) fn round(
    cluster: &Cluster,
    frameworks: &mut BTreeMap<String, Framework>,
    settings: &Settings,
) {
    let mut nodes = cluster.capacities();
    for subscription in frameworks
        .values_mut()
        .flat_map(|framework| &mut framework.subscription)
    {
        check_outstanding(subscription, &mut nodes, settings);
    }
    for (id, offers) in new_offers(cluster, &nodes, frameworks, settings) {
        let Some(Framework {
            info,
            subscription: Some(subscription),
            ..
        }) = frameworks.get_mut(&id)
        else {
            continue;
        };
        let has_role_field = !info.has_capability("RESERVATION_REFINEMENT");
        let mut messages = Vec::new();
        for offer in offers {
            let offer_id = orc_kube::meta::uid();
            let mut message = to_json(&offer, &cluster.nodes[&offer.agent], has_role_field);
            message["id"] = json!({ "value": offer_id });
            message["framework_id"] = json!({ "value": id });
            messages.push(message);
            subscription.offers.insert(offer_id, offer);
        }
        subscription.send("OFFERS", json!({ "offers": messages }));
    }
}

/// Subtracts the valid offers from `nodes`, and rescinds the others.
fn check_outstanding(
    subscription: &mut Subscription,
    nodes: &mut BTreeMap<&str, Capacity>,
    settings: &Settings,
) {
    let now = Instant::now();
    subscription.filters.retain(|filter| filter.expires > now);
    for (id, offer) in std::mem::take(&mut subscription.offers) {
        if offer.expires <= now {
            // Gives the other frameworks a turn.
            subscription.refuse(offer, settings.offer_timeout);
        } else if let Some(node) = nodes.get_mut(offer.agent.as_str())
            && node.free.contains(offer.scalars)
            && node.used_ports.is_disjoint(&offer.ports)
        {
            node.free = node.free - offer.scalars;
            node.used_ports.extend(&offer.ports);
            subscription.offers.insert(id, offer);
            continue;
        }
        subscription.send("RESCIND", json!({ "offer_id": { "value": id } }));
    }
}

/// Returns the offers by framework ID.
fn new_offers(
    cluster: &Cluster,
    nodes: &BTreeMap<&str, Capacity>,
    frameworks: &BTreeMap<String, Framework>,
    settings: &Settings,
) -> BTreeMap<String, Vec<Offer>> {
    let mut clients = BTreeMap::new();
    for (id, framework) in frameworks {
        for role in framework.info.roles() {
            clients.insert((id.as_str(), role), client(framework, role, settings));
        }
    }
    for (task, size) in cluster.tasks() {
        if let Some(client) = clients.get_mut(&(task.framework.as_str(), task.record.role.as_str()))
            && task.belongs_to(&frameworks[&task.framework].object)
        {
            client.allocated = client.allocated + size;
        }
    }
    let (keys, mut clients): (Vec<_>, Vec<_>) = clients.into_iter().unzip();
    let mut agents = Vec::from_iter(nodes.iter().map(|(name, node)| Agent {
        name,
        free: node.free,
        offers: BTreeMap::new(),
    }));
    allocate(
        nodes.values().map(|node| node.total).sum(),
        &mut agents,
        &mut clients,
    );

    let mut offers = BTreeMap::<String, Vec<Offer>>::new();
    for agent in agents.iter().filter(|agent| !agent.offers.is_empty()) {
        let used = &nodes[agent.name].used_ports;
        let ports = Vec::from_iter(settings.ports.clone().filter(|port| !used.contains(port)));
        let mut ports = ports.chunks(ports.len().div_ceil(agent.offers.len()).max(1));
        for (index, scalars) in &agent.offers {
            let (framework, role) = keys[*index];
            offers.entry(framework.into()).or_default().push(Offer {
                agent: agent.name.into(),
                role: role.into(),
                scalars: *scalars,
                ports: ports.next().unwrap_or_default().iter().copied().collect(),
                expires: Instant::now() + settings.offer_timeout,
            });
        }
    }
    offers
}

fn client<'a>(framework: &'a Framework, role: &'a str, settings: &Settings) -> Client<'a> {
    let weight = settings.weights.get(role).copied().unwrap_or(1.0);
    let mut client = Client {
        role,
        weight,
        ..Client::default()
    };
    if let Some(subscription) = &framework.subscription {
        let offers = subscription
            .offers
            .values()
            .filter(|offer| offer.role == role);
        client.allocated = offers.map(|offer| offer.scalars).sum();
        client.wants_offers = !subscription.suppressed.contains(role);
        client.task_size = subscription.last_task_size;
        for filter in subscription
            .filters
            .iter()
            .filter(|filter| filter.role == role)
        {
            client
                .refused
                .entry(&filter.agent)
                .or_default()
                .push(filter.scalars);
        }
    }
    client
}

fn to_json(offer: &Offer, node: &Object, has_role_field: bool) -> Value {
    let allocation = json!({ "role": offer.role });
    let resource = |name: &str, kind: &str, value: Value| {
        json!({
            "name": name,
            "type": kind.to_ascii_uppercase(),
            kind: value,
            "role": has_role_field.then_some("*"),
            "allocation_info": allocation,
        })
    };
    let scalars = NAMES
        .into_iter()
        .zip(offer.scalars.values())
        .filter(|(_, value)| *value > 0.0);
    let scalars = scalars.map(|(name, value)| resource(name, "scalar", json!({ "value": value })));
    let ports = (!offer.ports.is_empty())
        .then(|| resource("ports", "ranges", json!({ "range": ranges(&offer.ports) })));
    let labels = orc_swarm::node_labels::read(node).into_iter();
    let attributes = labels
        .map(|(name, value)| json!({ "name": name, "type": "TEXT", "text": { "value": value } }));
    // Frameworks connect to this name, and node names need not resolve.
    let address = node
        .annotation(node_keys::ADDRESS.name)
        .and_then(|address| address.rsplit_once(':'));
    json!({
        "agent_id": { "value": offer.agent },
        "hostname": address.map_or(node.name(), |(ip, _)| ip),
        "allocation_info": allocation,
        "resources": Vec::from_iter(scalars.chain(ports)),
        "attributes": Vec::from_iter(attributes),
    })
}

fn ranges(ports: &BTreeSet<u16>) -> Vec<Value> {
    let ports = Vec::from_iter(ports);
    let runs = ports.chunk_by(|before, after| **before + 1 == **after);
    runs.map(|run| json!({ "begin": run.first(), "end": run.last() }))
        .collect()
}
