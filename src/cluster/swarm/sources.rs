//! Secrets, configs and networks made, listed and removed.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::cluster::AttachedContainer;
use orc_host::ingress::settings::{ROUTE, secret_names};
use orc_host::network::{Network, NetworkSpec};
use orc_host::swarm::{ServiceSpec, Source, SourceKind, SourceSpec, TaskSpec};
use orc_kube::kinds::{CONFIG_MAP, NODE};
use orc_kube::node_keys::ATTACHED;
use orc_kube::{Object, Objects, Scope, WriteOptions};

use crate::operation::Action;
use crate::swarm::commit::{BY, commit};
use crate::swarm::find::find;
use crate::swarm::revise::{change, delete};
use crate::swarm::view::Group;
use crate::swarm::{read, room};
use orc_swarm::references::{SourceObject, word};
use orc_swarm::{network, source};

/// Makes a secret or a config; its id.
pub(crate) async fn make(
    objects: &dyn Objects,
    kind: SourceKind,
    spec: &SourceSpec,
) -> Result<String> {
    let object = source::object(kind, spec)?;
    if list(objects, kind)
        .await?
        .iter()
        .any(|one| one.spec.name == spec.name)
    {
        return Err(taken(word(kind), &spec.name));
    }
    create(objects, object).await
}

/// All secrets or configs, in order of name.
pub(crate) async fn list(objects: &dyn Objects, kind: SourceKind) -> Result<Vec<Source>> {
    let found = found(objects, kind).await?;
    Ok(found.into_iter().map(|(source, _)| source).collect())
}

/// Gives a secret or a config other labels.
pub(crate) async fn update(
    objects: &dyn Objects,
    kind: SourceKind,
    name: &str,
    version: u64,
    spec: &SourceSpec,
) -> Result<()> {
    let found = found(objects, kind).await?;
    let (own, object) = one(kind, name, &found)?;
    if own.version != version {
        return Err(Error::conflict("update out of sequence"));
    }
    let same = spec.data.0.is_empty()
        || source::data(object).as_ref() == Some(&spec.data.0)
            && own.spec.is_template == spec.is_template;
    if !same || own.spec.name != spec.name {
        return Err(Error::invalid("only updates to Labels are allowed"));
    }
    let mut labelled = object.clone();
    source::label(&mut labelled, &spec.labels)?;
    let (from, to) = (object.clone().into_value(), labelled.into_value());
    let actions: Vec<Action> = change(object, &from, &to)?.into_iter().collect();
    commit(objects, &actions).await.map(drop)
}

/// Removes a secret or a config, and the copies that other namespaces have of it.
pub(crate) async fn remove(objects: &dyn Objects, kind: SourceKind, name: &str) -> Result<()> {
    let found = found(objects, kind).await?;
    let (own, object) = one(kind, name, &found)?;
    let groups = read::groups(objects).await?;
    let files = |task: &TaskSpec| match kind {
        SourceKind::Secret => task.secrets.clone(),
        SourceKind::Config => task.configs.clone(),
    };
    let uses = |service: &ServiceSpec| {
        let label = service
            .labels
            .get(ROUTE)
            .filter(|_| kind == SourceKind::Secret);
        let mut routes = label
            .and_then(|text| orc_kube::json::from_yaml(text).ok())
            .unwrap_or_default();
        let is_routed = secret_names(&mut routes).any(|name| *name == own.spec.name);
        is_routed
            || files(&service.task)
                .iter()
                .any(|file| file.source == own.spec.name)
    };
    unused(word(kind), &own.spec.name, &groups, uses)?;
    let held = SourceObject {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        keys: Vec::new(),
        is_template: own.spec.is_template,
    };
    let copy = source::name_of_copy(&held);
    let mut actions = vec![delete(object)?];
    for other in read::list(objects, source::row(kind)).await? {
        if other.name() == copy {
            actions.push(delete(&other)?);
        }
    }
    commit(objects, &actions).await.map(drop)
}

/// Makes a network; its id.
pub(crate) async fn make_network(objects: &dyn Objects, spec: &NetworkSpec) -> Result<String> {
    let object = network::object(spec)?;
    if networks(objects)
        .await?
        .iter()
        .any(|one| one.spec.name == spec.name)
    {
        return Err(Error::conflict(format!(
            "network with name {} already exists",
            spec.name
        )));
    }
    create(objects, object).await
}

/// All networks, in order of name.
pub(crate) async fn networks(objects: &dyn Objects) -> Result<Vec<Network>> {
    let mut all: Vec<Network> = read::list(objects, &CONFIG_MAP)
        .await?
        .iter()
        .filter_map(network::read)
        .collect();
    all.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(all)
}

/// Removes a network.
pub(crate) async fn remove_network(objects: &dyn Objects, name: &str) -> Result<()> {
    let maps = read::list(objects, &CONFIG_MAP).await?;
    let all: Vec<Network> = maps.iter().filter_map(network::read).collect();
    let own = find("network", name, &all)?;
    let groups = read::groups(objects).await?;
    let uses = |service: &ServiceSpec| {
        let mut places = service.task.container.networks.iter();
        places.any(|place| place.network == own.id || place.network == own.spec.name)
    };
    unused("network", &own.spec.name, &groups, uses)?;
    wait_for_containers(objects, &own.spec.name).await?;
    let object = maps
        .iter()
        .find(|map| network::read(map).is_some_and(|one| one.id == own.id));
    match object {
        Some(object) => commit(objects, &[delete(object)?]).await.map(drop),
        None => Ok(()),
    }
}

/// `Invalid` while standalone containers are on a network. Nodes report them a moment after they stop.
async fn wait_for_containers(objects: &dyn Objects, network: &str) -> Result<()> {
    let user = |node: &Object| {
        let conditions = node.at(&["status", "conditions"])?.as_array()?;
        conditions
            .iter()
            .find(|one| one["type"] == "Ready" && one["status"] == "True")?;
        let all: Vec<AttachedContainer> = serde_json::from_str(node.annotation(ATTACHED)?).ok()?;
        let container = all.into_iter().find(|one| one.network == network)?;
        Some(format!(
            "{} on node {}",
            container.names.first()?,
            node.name()
        ))
    };
    let mut tries = 0;
    while let Some(user) = read::list(objects, &NODE).await?.iter().find_map(user) {
        tries += 1;
        if tries > 10 {
            return Err(Error::invalid(format!(
                "network {network} is in use by container {user}"
            )));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn create(objects: &dyn Objects, object: Object) -> Result<String> {
    room::enter(objects, object.namespace()).await?;
    let row = orc_kube::kinds::by_kind(object.api_version(), object.kind());
    let row = row.ok_or_else(|| Error::internal("unknown resource kind"))?;
    let scope = Scope::inside(row, object.namespace());
    let made = objects.create(&scope, object, &WriteOptions::by(BY)).await;
    Ok(orc_swarm::id::of(made.map_err(Error::from)?.object.uid()))
}

/// Secrets or configs by name, with their objects.
async fn found(objects: &dyn Objects, kind: SourceKind) -> Result<Vec<(Source, Object)>> {
    let all = read::list(objects, source::row(kind)).await?;
    let own = all.into_iter().filter(|one| source::is_source(kind, one));
    let by_name: BTreeMap<(String, String), (Source, Object)> = own
        .map(|object| (source::source(kind, &object), object))
        .map(|(source, object)| {
            let key = (source.spec.name.clone(), source.id.clone());
            (key, (source, object))
        })
        .collect();
    Ok(by_name.into_values().collect())
}

fn one<'f>(
    kind: SourceKind,
    name: &str,
    found: &'f [(Source, Object)],
) -> Result<&'f (Source, Object)> {
    find(word(kind), name, found)
}

impl crate::swarm::find::Named for (Source, Object) {
    fn name(&self) -> &str {
        &self.0.spec.name
    }

    fn id(&self) -> &str {
        &self.0.id
    }
}

fn taken(word: &str, name: &str) -> Error {
    Error::conflict(format!(
        "name conflicts with an existing object: {word} {name} already exists"
    ))
}

/// `Invalid` while services use it, with their names.
fn unused(
    word: &str,
    name: &str,
    groups: &[Group],
    uses: impl Fn(&ServiceSpec) -> bool,
) -> Result<()> {
    let users: Vec<&str> = groups
        .iter()
        .filter(|group| uses(&group.service.spec))
        .map(|group| group.service.spec.name.as_str())
        .collect();
    if users.is_empty() {
        return Ok(());
    }
    let services = match users.len() {
        1 => "service",
        _ => "services",
    };
    Err(Error::invalid(format!(
        "{word} '{name}' is in use by the following {services}: {}",
        users.join(", ")
    )))
}
