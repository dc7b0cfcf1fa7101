//! Creates a Kubernetes namespace from a backup or snapshot.
//!
//! Each local claim gets a new volume, and any other is refilled where it is. All data is on its node before any
//! existing workload is touched.

use orc_apply::connect;
use orc_base::{Context, Error, Result};
use orc_compose::document::{items_mut, remove};
use orc_kube::kinds::{self, NAMESPACE, PERSISTENT_VOLUME_CLAIM, POD};
use orc_kube::{DeleteOptions, ListOptions, Objects, Propagation, Reason, Scope, Target};
use orc_reconcile::volume::mounted::is_restore_pod;
use orc_swarm::keys::ALLOWED_PORTS;
use orc_terminal::{escape, out};
use serde_json::Value;

use crate::backup::claims::MountedClaims;
use crate::backup::namespace_guards::{Existing, outside_addresses, reason_to_skip};
use crate::backup::namespace_isolation::isolate;
use crate::backup::namespace_outbound;
use crate::backup::namespace_preflight::{self, workloads};
use crate::backup::objects::{
    POLL_INTERVAL, TIMEOUT, builtin_target, create, exists, find, is_workload, pod_spec, pods,
    target, text, title,
};
use crate::backup::series::{Phase, RestoreJournal};
use crate::backup::session::Session;
use crate::connection::Connection;

const ROUTE_KINDS: [&str; 7] = [
    "Gateway",
    "GRPCRoute",
    "HTTPRoute",
    "Ingress",
    "TCPRoute",
    "TLSRoute",
    "UDPRoute",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Restore,
    Clone { allows_outbound: bool },
}

pub struct NamespaceRestore<'a> {
    pub namespace: &'a str,
    pub purpose: Purpose,
    pub force: bool,
    pub keeps_replaced: bool,
    /// `None` for a clone.
    pub journal: Option<RestoreJournal>,
}

impl NamespaceRestore<'_> {
    pub async fn run(&self, connection: &dyn Connection, session: &Session) -> Result<()> {
        let (membership, namespace) = (connection.membership().await?, self.namespace);
        connect::ensure_cluster(&*membership).await?;
        let api = connection.objects().await?;
        let mut objects = Vec::from_iter(
            session
                .manifest
                .objects
                .iter()
                .filter_map(|object| self.prepare(object.clone())),
        );
        let has_objects = self.check(&*api, &objects).await?;
        objects = self
            .without_guards(&*api, objects, has_objects, &session.manifest.objects)
            .await?;
        if let Purpose::Clone { allows_outbound } = self.purpose {
            if allows_outbound {
                namespace_outbound::open(&mut objects);
            } else {
                for note in namespace_outbound::close(&mut objects, namespace)? {
                    out::note(&format!("In the clone, {note}"));
                }
            }
        }
        let record = async |phase| match &self.journal {
            Some(journal) => journal.record(connection, true, phase).await,
            None => Ok(()),
        };
        let volumes = self
            .plan_volumes(connection, &*api, session, &mut objects)
            .await?;
        namespace_preflight::check(&*api, namespace, &mut objects, &volumes.claims)
            .await
            .context(|| "nothing was changed")?;
        self.remove_abandoned(&*api, &volumes.claims).await?;
        record(Phase::Copying).await?;
        volumes.create_local(connection, session).await?;
        // Workloads and custom objects come last, so that nothing provisions an empty volume first.
        objects.sort_by_key(|object| {
            (
                object["metadata"].get("namespace").is_some(),
                is_workload(object) || builtin_target(object).is_none(),
                object["kind"] != "ServiceAccount",
            )
        });
        if !has_objects && !volumes.mounted.is_empty() {
            // Mounting needs the namespace, and may need its Secrets.
            for object in &objects {
                if builtin_target(object).is_some() && !is_workload(object) && !is_storage(object) {
                    // It is applied again below, which reports a failure.
                    let _ = create(&*api, object.clone()).await;
                }
            }
        }
        let mounted = MountedClaims::prepare(connection, session, volumes.mounted).await?;
        record(Phase::Replacing).await?;
        let replaced = self
            .retain_volumes(&*api, &objects, &volumes.claims)
            .await?;
        let removed =
            tokio::time::timeout(TIMEOUT, self.remove_old(&*api, &objects, &volumes.claims)).await;
        removed.map_err(|_| Error::timeout(format!("the old workloads and claims of namespace {namespace} are still there after {TIMEOUT:?}")))??;
        mounted.install(connection).await?;
        self.set_aside(connection, &*api, replaced).await;
        let mut errors = Vec::new();
        for object in objects {
            let title = title(&object);
            // No workload may start without its data, or in a clone that is still open.
            let is_required =
                is_storage(&object) || self.is_clone() && namespace_outbound::is_policy(&object);
            match create(&*api, object).await.context(|| title.clone()) {
                Ok(()) => out::note(&format!("{title} applied")),
                Err(error) if is_required => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        record(Phase::Done).await?;
        Error::all(errors)
    }

    pub(super) fn is_clone(&self) -> bool {
        self.purpose != Purpose::Restore
    }

    async fn without_guards(
        &self,
        api: &dyn Objects,
        objects: Vec<Value>,
        has_objects: bool,
        stored: &[Value],
    ) -> Result<Vec<Value>> {
        let current = find(api, &Target::new(&NAMESPACE, "", self.namespace)).await?;
        let former = stored
            .iter()
            .find(|object| object["kind"] == NAMESPACE.kind)
            .map_or(&Value::Null, |object| &object["metadata"]);
        // On a new cluster, the administrator may have prepared some objects.
        let deployment = current
            .as_ref()
            .is_some_and(|current| former["uid"] == current.uid())
            || has_objects
                && !(self
                    .journal
                    .as_ref()
                    .is_some_and(RestoreJournal::is_foreign)
                    && workloads(api, self.namespace).await?.is_empty());
        let other_ports = current.is_some_and(|current| {
            current.annotation(ALLOWED_PORTS) != former["annotations"][ALLOWED_PORTS].as_str()
        });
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
                    other_ports,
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
            let matters = if self.is_clone() {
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
        match (existing.is_empty() || self.force, self.is_clone()) {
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
            "PersistentVolume" => {
                object["spec"]["claimRef"]["namespace"] = self.namespace.into();
                remove(&mut object["spec"]["claimRef"], &["uid", "resourceVersion"]);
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
        if self.is_clone() && ROUTE_KINDS.contains(&kind.as_str()) {
            out::note(&format!(
                "{} is left out, because it would use the original's host names or ports",
                title(&object)
            ));
            return None;
        }
        if self.is_clone() && matches!(&*kind, "Endpoints" | "EndpointSlice") {
            out::note(&format!(
                "{} is left out, because it could reach the original",
                title(&object)
            ));
            return None;
        }
        if self.is_clone() {
            for access in isolate(&kind, &mut object) {
                out::note(&escape::line(&format!(
                    "{}: {access} is left out, because it could reach the original",
                    title(&object)
                )));
            }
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
            for pod in pods(api, self.namespace).await? {
                let uses_claim = pod
                    .list(&["spec", "volumes"])
                    .iter()
                    .any(|volume| claims.contains(&volume["persistentVolumeClaim"]["claimName"]));
                // A StatefulSet never replaces a pod that is not ready.
                let set = pod
                    .label("statefulset.kubernetes.io/pod-name")
                    .and_then(|name| name.rsplit_once('-'));
                let is_orphaned = set.is_some_and(|(set, _)| {
                    objects.iter().any(|object| {
                        object["kind"] == "StatefulSet" && object["metadata"]["name"] == set
                    })
                });
                if is_orphaned
                    || uses_claim
                        && !is_restore_pod(&pod)
                        && pod.at(&["spec", "nodeName"]).is_some()
                {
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

fn is_storage(object: &Value) -> bool {
    text(object, "/kind").starts_with("PersistentVolume")
}
