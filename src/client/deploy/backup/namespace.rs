//! Creates a Kubernetes namespace from a backup or snapshot.
//!
//! Each claim gets a new volume, which is complete before any existing object is touched.

use std::time::Duration;

use orc_apply::{connect, custom, kubeconfig, send};
use orc_base::{Context, Error, Id, Result};
use orc_compose::record::definition::{items_mut, members_mut, remove};
use orc_host::backup::ItemKind;
use orc_host::volume::VolumeSpec;
use orc_host::volume::snapshot::{Destination, Source};
use orc_kube::kinds::{self, CRD, NAMESPACE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD};
use orc_kube::volume_keys::{INITIALIZED, NODE_LABEL};
use orc_kube::{
    DeleteOptions, ListOptions, Object, Objects, Patch, Propagation, Reason, Scope, Target,
    WriteOptions,
};
use orc_terminal::out;
use serde_json::{Value, json};

use crate::backup::namespace_guards::{Existing, outside_addresses, reason_to_skip};
use crate::backup::series::{Phase, RestoreJournal};
use crate::backup::session::{Session, choose_node};
use crate::connection::Connection;
use crate::target::location::active_node;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POD_SPECS: [&str; 3] = [
    "/spec",
    "/spec/template/spec",
    "/spec/jobTemplate/spec/template/spec",
];
const ROUTE_KINDS: [&str; 7] = [
    "Gateway",
    "GRPCRoute",
    "HTTPRoute",
    "Ingress",
    "TCPRoute",
    "TLSRoute",
    "UDPRoute",
];
/// A pod's other volumes may hold the original's data.
const PRIVATE_VOLUMES: [&str; 8] = [
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub struct NamespaceRestore<'a> {
    pub namespace: &'a str,
    pub is_clone: bool,
    pub force: bool,
    /// `None` for a clone.
    pub journal: Option<RestoreJournal>,
}

impl NamespaceRestore<'_> {
    pub async fn run(&self, connection: &dyn Connection, session: &Session) -> Result<()> {
        let (membership, namespace) = (connection.membership().await?, self.namespace);
        connect::ensure_cluster(&*membership).await?;
        let config = connect::with_forwarded_server(
            connect::local_config(&*membership).await?,
            &*membership,
        )
        .await?;
        let api = connect::objects(&kubeconfig::access(&config.config, None)?).await?;
        let mut objects = Vec::from_iter(
            session
                .manifest
                .objects
                .iter()
                .filter_map(|object| self.prepare(object.clone())),
        );
        let has_objects = self.check(&api, &objects).await?;
        objects = self
            .without_guards(&api, objects, has_objects, &session.manifest.objects)
            .await?;
        let record = async |phase| match &self.journal {
            Some(journal) => journal.record(connection, true, phase).await,
            None => Ok(()),
        };
        record(Phase::Copying).await?;

        let (nodes, local, mut staged) = (
            membership.nodes().await?,
            active_node(connection).await?.name,
            Vec::new(),
        );
        for (index, item) in session.manifest.items.iter().enumerate() {
            if let ItemKind::Volume { spec, .. } = &item.kind {
                let node = choose_node(&nodes, &item.node, &local);
                staged.push((spec, session.stage(index, &node).await?, node));
            }
        }
        let mut claims = Vec::new();
        for (old, replica, node) in &staged {
            let spec = VolumeSpec {
                name: format!("pvc-{:.32}", Id::random().as_str()),
                ..(*old).clone()
            };
            claims.extend(
                objects
                    .iter_mut()
                    .filter_map(|object| self.rebind(object, &old.name, &spec.name, node)),
            );
            let destination = Destination {
                source: Source::volume(&spec.name),
                is_file: false,
                spec,
                anonymous: false,
                replace: false,
                keep_as: None,
            };
            connection
                .backups()
                .await?
                .install(node, &replica.id, destination)
                .await?;
        }
        for claim in objects.iter_mut().filter(|object| {
            self.is_clone
                && object["kind"] == PERSISTENT_VOLUME_CLAIM.kind
                && !claims.contains(&object["metadata"]["name"])
        }) {
            remove(&mut claim["spec"], &["volumeName"]);
        }
        // Workloads and custom objects come last, so that nothing provisions an empty volume first.
        objects.sort_by_key(|object| {
            (
                object["metadata"].get("namespace").is_some(),
                is_workload(object) || builtin_target(object).is_none(),
            )
        });
        record(Phase::Replacing).await?;
        let removed = tokio::time::timeout(TIMEOUT, self.remove_old(&api, &objects, &claims)).await;
        removed.map_err(|_| Error::timeout(format!("the old workloads and claims of namespace {namespace} are still there after {TIMEOUT:?}")))??;
        let mut errors = Vec::new();
        for object in objects {
            let (title, is_storage) = (
                title(&object),
                object["kind"]
                    .as_str()
                    .is_some_and(|kind| kind.starts_with("PersistentVolume")),
            );
            match create(&api, object).await.context(|| title.clone()) {
                Ok(()) => out::note(&format!("{title} applied")),
                Err(error) if is_storage => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        record(Phase::Done).await?;
        Error::all(errors)
    }

    async fn without_guards(
        &self,
        api: &dyn Objects,
        objects: Vec<Value>,
        has_objects: bool,
        stored: &[Value],
    ) -> Result<Vec<Value>> {
        let uid = api
            .get(&Target::new(&NAMESPACE, "", self.namespace), "")
            .await
            .map(|namespace| namespace.get(&["metadata", "uid"]).clone());
        let deployment = has_objects
            || uid.is_ok_and(|uid| stored.iter().any(|object| object["metadata"]["uid"] == uid));
        let network_policies = !api
            .list(
                &Scope::namespaced(&kinds::NETWORK_POLICY, self.namespace),
                &ListOptions::default(),
            )
            .await?
            .items
            .is_empty();
        let mut kept = Vec::new();
        for object in objects {
            let is_there = match builtin_target(&object) {
                Some(target) => exists(api, &target).await?,
                None => false,
            };
            match reason_to_skip(
                &object,
                Existing {
                    object: is_there,
                    deployment,
                    network_policies,
                },
            ) {
                Some(reason) => out::note(&format!("{} {reason}", title(&object))),
                None => kept.push(object),
            }
        }
        Ok(kept)
    }

    /// Returns whether some of the objects exist.
    async fn check(&self, api: &dyn Objects, objects: &[Value]) -> Result<bool> {
        let mut existing = Vec::new();
        for object in objects {
            // Every namespace has this account.
            let matters = if self.is_clone {
                object["kind"] == NAMESPACE.kind
            } else {
                object["metadata"].get("namespace").is_some()
                    && title(object) != "serviceaccount/default"
            };
            if matters
                && let Some(target) = target(api, object).await?
                && exists(api, &target).await?
            {
                existing.push(title(object));
            }
        }
        match (existing.is_empty() || self.force, self.is_clone) {
            (true, _) => Ok(!existing.is_empty()),
            (false, true) => Err(Error::conflict(format!(
                "namespace {} already exists",
                self.namespace
            ))),
            (false, false) => Err(Error::conflict(format!(
                "this would replace {}: add --force to do that",
                existing.join(", ")
            ))),
        }
    }

    /// Removes what the server assigns. `None` for an object that a clone leaves out.
    fn prepare(&self, mut object: Value) -> Option<Value> {
        let (kind, old) = (
            object["kind"].as_str()?.to_owned(),
            object["metadata"].take(),
        );
        object["metadata"] = old
            .as_object()?
            .iter()
            .filter(|(key, _)| ["name", "labels", "annotations"].contains(&key.as_str()))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        remove(&mut object, &["status"]);
        if old.get("namespace").is_some() {
            object["metadata"]["namespace"] = self.namespace.into();
        }
        let mut remove_at = |pointer: &str, keys: &[&str]| {
            object
                .pointer_mut(pointer)
                .map(|parent| remove(parent, keys))
        };
        remove_at(
            "/metadata/annotations",
            &[
                orc_kube::kinds::VIRTUAL_IP,
                "volume.kubernetes.io/selected-node",
            ],
        );
        match kind.as_str() {
            "Namespace" => {
                remove_at("/metadata/labels", &["kubernetes.io/metadata.name"]);
                object["metadata"]["name"] = self.namespace.into();
            }
            "Pod" => drop(remove_at("/spec", &["nodeName", "ephemeralContainers"])),
            "Job" => {
                remove_at("/spec", &["selector", "manualSelector"]);
                for pointer in ["/metadata/labels", "/spec/template/metadata/labels"] {
                    remove_at(
                        pointer,
                        &["controller-uid", "batch.kubernetes.io/controller-uid"],
                    );
                }
            }
            "Service" if object["spec"]["clusterIP"] != "None" => {
                remove(&mut object["spec"], &["clusterIP", "clusterIPs"]);
            }
            _ => {}
        }
        for subject in items_mut(&mut object, "/subjects")
            .filter(|subject| subject["namespace"] == old["namespace"])
        {
            subject["namespace"] = self.namespace.into();
        }
        if self.is_clone && ROUTE_KINDS.contains(&kind.as_str()) {
            out::note(&format!(
                "{} is left out, because it would take over host names or ports",
                title(&object)
            ));
            return None;
        }
        if self.is_clone {
            isolate(&kind, &mut object);
            let names = outside_addresses(
                &object,
                pod_spec(&object).and_then(|pointer| object.pointer(pointer)),
            );
            if !names.is_empty() {
                out::warning(&format!(
                    "{} names outside addresses, which may be the original's: {}",
                    title(&object),
                    names.join(", ")
                ));
            }
        }
        Some(object)
    }

    /// Points a PersistentVolume or its claim to the new volume. Returns the claim's name.
    fn rebind(&self, object: &mut Value, old: &str, new: &str, node: &str) -> Option<Value> {
        if object["kind"] == PERSISTENT_VOLUME_CLAIM.kind && object["spec"]["volumeName"] == old {
            object["spec"]["volumeName"] = new.into();
            return Some(object["metadata"]["name"].clone());
        }
        if object["kind"] == PERSISTENT_VOLUME.kind && object["metadata"]["name"] == old {
            object["metadata"] = json!({ "name": new, "labels": { NODE_LABEL: node }, "annotations": { INITIALIZED: "true" } });
            let spec = &mut object["spec"];
            spec["csi"]["volumeHandle"] = new.into();
            spec["claimRef"] =
                json!({ "namespace": self.namespace, "name": spec["claimRef"]["name"] });
            spec["nodeAffinity"]["required"]["nodeSelectorTerms"] = json!([{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] }]);
        }
        None
    }

    /// Deletes the workloads and claims that are restored. Their pods get no grace period: the data is replaced,
    /// and their node may be gone.
    async fn remove_old(
        &self,
        api: &dyn Objects,
        objects: &[Value],
        claims: &[Value],
    ) -> Result<()> {
        let is_replaced = |object: &&Value| {
            is_workload(object)
                || object["kind"] == PERSISTENT_VOLUME_CLAIM.kind
                    && claims.contains(&object["metadata"]["name"])
        };
        loop {
            let mut targets = Vec::from_iter(
                objects
                    .iter()
                    .rev()
                    .filter(is_replaced)
                    .filter_map(builtin_target),
            );
            for pod in api
                .list(
                    &Scope::namespaced(&POD, self.namespace),
                    &ListOptions::default(),
                )
                .await?
                .items
            {
                let uses_claim = pod
                    .list(&["spec", "volumes"])
                    .iter()
                    .any(|volume| claims.contains(&volume["persistentVolumeClaim"]["claimName"]));
                if uses_claim && pod.at(&["spec", "nodeName"]).is_some() {
                    targets.push(Target::for_object(&POD, &pod));
                }
            }
            let mut is_done = true;
            for target in targets {
                // A StatefulSet may own claims whose data is not in the backup.
                let propagation = if target.kind.kind == "StatefulSet" {
                    Propagation::Orphan
                } else {
                    Propagation::Background
                };
                match api
                    .delete(
                        &target,
                        &DeleteOptions {
                            grace_period_seconds: Some(0),
                            propagation: Some(propagation),
                            ..DeleteOptions::default()
                        },
                    )
                    .await
                {
                    Err(status) if status.reason() == Reason::NotFound => {}
                    deleted => is_done = deleted.map(|_| false)?,
                }
            }
            if is_done {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Keeps a clone from taking over ports and host names, running jobs, or writing to the original's data.
fn isolate(kind: &str, object: &mut Value) {
    if let Some(annotations) = object.pointer_mut("/metadata/annotations") {
        remove(
            annotations,
            &[
                orc_host::ingress::settings::ROUTE,
                "kubectl.kubernetes.io/last-applied-configuration",
            ],
        );
    }
    match kind {
        "CronJob" | "Job" => object["spec"]["suspend"] = true.into(),
        "Service" if object["spec"]["type"] != "ExternalName" => {
            let external = [
                "type",
                "externalIPs",
                "externalTrafficPolicy",
                "healthCheckNodePort",
                "allocateLoadBalancerNodePorts",
                "loadBalancerClass",
                "loadBalancerIP",
                "loadBalancerSourceRanges",
            ];
            remove(&mut object["spec"], &external);
            items_mut(object, "/spec/ports").for_each(|port| _ = remove(port, &["nodePort"]));
        }
        _ => {}
    }
    let Some(pod) = pod_spec(object).and_then(|pointer| object.pointer_mut(pointer)) else {
        return;
    };
    remove(pod, &["hostNetwork"]);
    let shared = items_mut(pod, "/volumes").filter(|volume| {
        PRIVATE_VOLUMES
            .iter()
            .all(|kind| volume.get(kind).is_none())
    });
    let shared = Vec::from_iter(shared.map(|volume| volume["name"].clone()));
    for (_, list) in members_mut(pod, "")
        .filter(|(key, _)| matches!(key.as_str(), "containers" | "initContainers"))
    {
        for container in items_mut(list, "") {
            items_mut(container, "/ports")
                .for_each(|port| _ = remove(port, &["hostPort", "hostIP"]));
            items_mut(container, "/volumeMounts")
                .filter(|mount| shared.contains(&mount["name"]))
                .for_each(|mount| mount["readOnly"] = true.into());
        }
    }
}

fn pod_spec(object: &Value) -> Option<&'static str> {
    POD_SPECS.into_iter().find(|pointer| {
        object
            .pointer(pointer)
            .is_some_and(|spec| spec["containers"].is_array())
    })
}

fn is_workload(object: &Value) -> bool {
    pod_spec(object).is_some()
}

fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

fn title(object: &Value) -> String {
    format!(
        "{}/{}",
        text(object, "/kind").to_lowercase(),
        orc_terminal::escape::line(text(object, "/metadata/name"))
    )
}

fn builtin_target(object: &Value) -> Option<Target> {
    let kind = kinds::by_kind(text(object, "/apiVersion"), text(object, "/kind"))?;
    Some(Target::new(
        kind,
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name"),
    ))
}

/// `None` if the cluster does not have the object's kind.
async fn target(api: &dyn Objects, object: &Value) -> Result<Option<Target>> {
    if let Some(target) = builtin_target(object) {
        return Ok(Some(target));
    }
    let kind = custom::in_cluster(api).await?.into_iter().find(|kind| {
        object["kind"] == kind.kind
            && object["apiVersion"] == format!("{}/{}", kind.group, kind.version)
    });
    Ok(kind.map(|kind| {
        Target::new(
            kind,
            text(object, "/metadata/namespace"),
            text(object, "/metadata/name"),
        )
    }))
}

async fn exists(api: &dyn Objects, target: &Target) -> Result<bool> {
    match api.get(target, "").await {
        Err(status) if status.reason() == Reason::NotFound => Ok(false),
        found => Ok(found.map(|_| true)?),
    }
}

async fn create(api: &dyn Objects, object: Value) -> Result<()> {
    let target = target(api, &object)
        .await?
        .ok_or_else(|| Error::not_found("the cluster does not serve this kind and version"))?;
    let is_definition = object["kind"] == CRD.kind;
    // Other namespaces depend on the cluster's own definition.
    if !(is_definition && exists(api, &target).await?) {
        let (patch, mut options) = (Patch::Apply(object), send::options(false, true));
        match api.patch(&target, &patch, &options).await {
            Err(status) if status.reason() == Reason::Invalid => {
                options.manager = WriteOptions::RESTORE_MANAGER.into();
                api.patch(&target, &patch, &options).await?;
                out::warning(&format!("restored as it was stored: {}", status.message()));
            }
            result => drop(result?),
        }
    }
    let is_established = |definition: Object| {
        orc_kube::custom::has_condition(definition.get(&["status"]), "Established")
    };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while is_definition
        && !is_established(api.get(&target, "").await?)
        && tokio::time::Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
