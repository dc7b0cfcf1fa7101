//! One look at the cluster's objects.

use orc_base::{Context as _, Error, Result};
use orc_host::swarm::SourceKind;
use orc_kube::kinds::{CONFIG_MAP, NODE, SECRET, SERVICE};
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Scope};

use crate::swarm::view::{Group, WORKLOADS, is_workload};
use orc_swarm::id;
use orc_swarm::network;
use orc_swarm::references::{Network, References, SourceObject};
use orc_swarm::source;

/// All objects of a kind.
pub(crate) async fn list(objects: &dyn Objects, kind: &'static ObjectKind) -> Result<Vec<Object>> {
    let (scope, all) = (Scope::all(kind), ListOptions::default());
    let listed = objects.list(&scope, &all).await.map_err(Error::from);
    let listed = listed.context(|| format!("list {}", kind.plural))?;
    // Objects of a list need not say what they are.
    let named = listed.items.into_iter().map(|mut object| {
        object.set(&["apiVersion"], kind.api_version());
        object.set(&["kind"], kind.kind);
        object
    });
    Ok(named.collect())
}

/// All services, in order of name.
pub(crate) async fn groups(objects: &dyn Objects) -> Result<Vec<Group>> {
    let services = list(objects, &SERVICE).await?;
    let mut groups = Vec::new();
    for kind in WORKLOADS {
        let workloads = list(objects, kind).await?.into_iter().filter(is_workload);
        for workload in workloads {
            let group = Group::new(workload, &services);
            groups.extend(group.beside());
            groups.push(group);
        }
    }
    groups.sort_by(|a, b| a.service.spec.name.cmp(&b.service.spec.name));
    Ok(groups)
}

/// What services may speak of.
pub(crate) async fn known(objects: &dyn Objects) -> Result<References> {
    let mut known = References::default();
    for node in list(objects, &NODE).await? {
        known
            .nodes
            .insert(id::of(node.name()), node.name().to_owned());
    }
    for (kind, row) in [
        (SourceKind::Secret, &SECRET),
        (SourceKind::Config, &CONFIG_MAP),
    ] {
        for object in list(objects, row).await? {
            if kind == SourceKind::Config
                && let Some(network) = network::read(&object)
            {
                let known_as = Network {
                    name: network.spec.name,
                    internal: network.spec.internal,
                    // Earlier releases stored any value.
                    path_mtu: orc_host::cluster::path_mtu(&network.spec.options)
                        .unwrap_or_default(),
                };
                known.networks.insert(network.id, known_as);
            } else if source::is_source(kind, &object) || source::is_copy(&object) {
                let held = SourceObject {
                    namespace: object.namespace().to_owned(),
                    name: object.name().to_owned(),
                    keys: source::keys(&object),
                    is_template: source::is_template(&object),
                };
                let key = (kind, source::name_of(&object));
                if known.sources.insert(key.clone(), held).is_some() {
                    known.ambiguous.insert(key);
                }
            }
        }
    }
    Ok(known)
}
