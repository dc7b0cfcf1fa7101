//! Creates, lists, updates and removes secrets and configs.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::ingress::settings::{ROUTE, secret_names};
use orc_host::swarm::{ServiceSpec, Source, SourceKind, SourceSpec, TaskSpec};
use orc_kube::{Object, Objects};
use orc_reconcile::commit::commit;
use orc_reconcile::operation::Action;
use orc_swarm::references::{SourceObject, kind_name};
use orc_swarm::source;

use crate::find::find;
use crate::plan::{delete, patch_if_changed};
use crate::read;
use crate::resource::{check_unused, create_object};

/// Creates a secret or config and returns its ID.
pub(crate) async fn create_source(
    objects: &dyn Objects,
    kind: SourceKind,
    spec: &SourceSpec,
) -> Result<String> {
    let object = source::to_object(kind, spec)?;
    if list(objects, kind)
        .await?
        .iter()
        .any(|item| item.spec.name == spec.name)
    {
        return Err(name_conflict(kind_name(kind), &spec.name));
    }
    create_object(objects, object, &spec.labels).await
}

/// All secrets or configs, sorted by name.
pub(crate) async fn list(objects: &dyn Objects, kind: SourceKind) -> Result<Vec<Source>> {
    let found = list_with_objects(objects, kind).await?;
    Ok(found.into_iter().map(|(source, _)| source).collect())
}

/// Updates the labels of a secret or config.
pub(crate) async fn update(
    objects: &dyn Objects,
    kind: SourceKind,
    name: &str,
    version: u64,
    spec: &SourceSpec,
) -> Result<()> {
    let found = list_with_objects(objects, kind).await?;
    let (existing, object) = find_source(kind, name, &found)?;
    if existing.version != version {
        return Err(Error::conflict("update out of sequence"));
    }
    let is_same_data = spec.data.0.is_empty()
        || source::data(object).as_ref() == Some(&spec.data.0)
            && existing.spec.is_template == spec.is_template;
    if !is_same_data || existing.spec.name != spec.name {
        return Err(Error::invalid("only updates to Labels are allowed"));
    }
    let mut labelled = object.clone();
    source::set_labels(&mut labelled, &spec.labels)?;
    let (from, to) = (object.clone().into_value(), labelled.into_value());
    let actions: Vec<Action> = patch_if_changed(object, &from, &to)?.into_iter().collect();
    commit(objects, &actions).await.map(drop)
}

/// Removes a secret or config, and its copies in other namespaces.
pub(crate) async fn remove(objects: &dyn Objects, kind: SourceKind, name: &str) -> Result<()> {
    let found = list_with_objects(objects, kind).await?;
    let (existing, object) = find_source(kind, name, &found)?;
    let groups = read::service_groups(objects).await?;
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
        let is_routed = secret_names(&mut routes).any(|name| *name == existing.spec.name);
        is_routed
            || files(&service.task)
                .iter()
                .any(|file| file.source == existing.spec.name)
    };
    check_unused(kind_name(kind), &existing.spec.name, &groups, uses)?;
    let original = SourceObject {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        keys: Vec::new(),
        is_template: existing.spec.is_template,
    };
    let copy = source::copy_name(&original);
    let mut actions = vec![delete(object)?];
    for other in read::list(objects, source::object_kind(kind)).await? {
        if other.name() == copy {
            actions.push(delete(&other)?);
        }
    }
    commit(objects, &actions).await.map(drop)
}

/// All secrets or configs with their objects, sorted by name.
async fn list_with_objects(
    objects: &dyn Objects,
    kind: SourceKind,
) -> Result<Vec<(Source, Object)>> {
    let all = read::list(objects, source::object_kind(kind)).await?;
    let matching = all.into_iter().filter(|item| source::is_source(kind, item));
    let by_name: BTreeMap<(String, String), (Source, Object)> = matching
        .map(|object| (source::from_object(kind, &object), object))
        .map(|(source, object)| {
            let key = (source.spec.name.clone(), source.id.clone());
            (key, (source, object))
        })
        .collect();
    Ok(by_name.into_values().collect())
}

fn find_source<'f>(
    kind: SourceKind,
    name: &str,
    found: &'f [(Source, Object)],
) -> Result<&'f (Source, Object)> {
    find(kind_name(kind), name, found)
}

impl crate::find::Named for (Source, Object) {
    fn name(&self) -> &str {
        &self.0.spec.name
    }

    fn id(&self) -> &str {
        &self.0.id
    }
}

fn name_conflict(kind_name: &str, name: &str) -> Error {
    Error::conflict(format!(
        "name conflicts with an existing object: {kind_name} {name} already exists"
    ))
}
