//! Derives Docker's Swarm events from changes of the cluster's objects.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::event::Subject;
use orc_host::swarm::{Node, ServiceMode, SourceKind};
use orc_kube::kinds::{CONFIG_MAP, NODE, SECRET};
use orc_kube::{Object, Objects};
use orc_reconcile::informer::{CacheUpdate, Informers, WatchSpec, object_ref};
use orc_reconcile::reference::Kind;
use orc_swarm::{network, source};
use serde_json::{Value, json};

use crate::view::{ServiceGroup, WORKLOAD_KINDS, is_workload};

type Attributes = BTreeMap<String, String>;

/// The part of an object whose change is an event.
#[derive(PartialEq)]
struct Summary {
    subject: Subject,
    id: String,
    name: String,
    version: u64,
    /// Reported as `KEY.old` and `KEY.new`.
    fields: Vec<(&'static str, Option<String>)>,
}

/// Calls `emit` with the subject, action, ID and attributes of each event. Returns only on failure.
pub async fn watch(
    objects: &dyn Objects,
    to_node: impl Fn(&Object) -> Node + Sync,
    emit: impl Fn(Subject, &str, &str, Attributes),
) -> Result<()> {
    let entry = |kind, value: Value| (object_ref(kind, &value), summarize(kind, value, &to_node));
    let specs = Vec::from_iter(
        [&NODE, &SECRET, &CONFIG_MAP]
            .into_iter()
            .chain(WORKLOAD_KINDS)
            .map(WatchSpec::all),
    );
    let mut known = BTreeMap::new();
    let mut informers = Informers::open(objects, specs, |kind, value| {
        let (target, summary) = entry(kind, value);
        known.extend(summary.map(|summary| (target, summary)));
    })
    .await?;
    loop {
        let event = informers.wait().await;
        for update in informers.read(objects, event).await? {
            let (target, new) = match update {
                CacheUpdate::Upsert(kind, value) => entry(kind, value),
                CacheUpdate::Deleted { target, .. } => (target, None),
            };
            let report = |action, old: &Summary, new: &Summary| {
                emit(new.subject, action, &new.id, attributes(old, new));
            };
            match (known.remove(&target), &new) {
                (Some(old), Some(new)) if old == *new => {}
                (Some(old), Some(new)) if old.id == new.id => report("update", &old, new),
                (old, new) => {
                    old.iter().for_each(|old| report("remove", old, old));
                    new.iter().for_each(|new| report("create", new, new));
                }
            }
            known.extend(new.map(|summary| (target, summary)));
        }
    }
}

fn attributes(old: &Summary, new: &Summary) -> Attributes {
    let mut all = Attributes::from([("name".to_owned(), new.name.clone())]);
    for ((key, old), (_, new)) in old
        .fields
        .iter()
        .zip(&new.fields)
        .filter(|(old, new)| old != new)
    {
        all.extend(old.clone().map(|value| (format!("{key}.old"), value)));
        all.extend(new.clone().map(|value| (format!("{key}.new"), value)));
    }
    all
}

fn summarize(kind: Kind, mut value: Value, to_node: impl Fn(&Object) -> Node) -> Option<Summary> {
    (value["kind"], value["apiVersion"]) = (kind.name.into(), kind.api_version().into());
    let object = Object::from_value(value).ok()?;
    let summary = |subject, id, name, version, fields| Summary {
        subject,
        id,
        name,
        version,
        fields,
    };
    let source = |subject, kind| {
        let found = source::is_source(kind, &object).then(|| source::from_object(kind, &object))?;
        Some(summary(
            subject,
            found.id,
            found.spec.name,
            found.version,
            Vec::new(),
        ))
    };
    match kind.name {
        "Secret" => source(Subject::Secret, SourceKind::Secret),
        "ConfigMap" => match network::from_config_map(&object) {
            Some(found) => Some(summary(
                Subject::Network,
                found.id,
                found.spec.name,
                0,
                Vec::new(),
            )),
            None => source(Subject::Config, SourceKind::Config),
        },
        "Node" => {
            let node = to_node(&object);
            let fields = [
                ("availability", json!(node.spec.availability)),
                (
                    "role",
                    json!(if node.spec.is_manager {
                        "manager"
                    } else {
                        "worker"
                    }),
                ),
                ("state", json!(node.state)),
            ];
            let fields = fields.map(|(key, value)| (key, value.as_str().map(str::to_lowercase)));
            Some(summary(
                Subject::Node,
                node.id,
                node.name,
                node.version,
                fields.into(),
            ))
        }
        _ => is_workload(&object).then(|| {
            let service = ServiceGroup::new(object.clone(), &[]).service;
            let replicas = match service.spec.mode {
                ServiceMode::Replicated(count) => Some(count.to_string()),
                _ => None,
            };
            let fields = vec![
                ("image", Some(service.spec.task.container.image)),
                ("replicas", replicas),
                (
                    "updatestate",
                    service
                        .update
                        .map(|update| update.state.as_str().to_owned()),
                ),
            ];
            summary(
                Subject::Service,
                service.id,
                service.spec.name,
                service.version,
                fields,
            )
        }),
    }
}
