//! Restores data into claims whose storage only a pod can reach.
//!
//! For each claim, a pod that never starts has the volume provisioned, attached and mounted. Until
//! [`MountedClaims::install`], only what is missing is created, and only an empty, unused volume is written to.

use std::collections::BTreeSet;
use std::time::Instant;

use orc_apply::send;
use orc_base::{Context, Error, Id, Kind, Result};
use orc_compose::document::remove;
use orc_host::swarm::claims::{StorageRequest, claim_name};
use orc_host::swarm::{NodeState, STACK};
use orc_host::volume::snapshot::{Destination, Source};
use orc_host::volume::{VolumeSpec, csi};
use orc_kube::kinds::{NAMESPACE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, STORAGE_CLASS};
use orc_kube::volume_keys::LOCAL_PROVISIONER;
use orc_kube::{DeleteOptions, Object, Objects, Reason, Scope, Target};
use orc_reconcile::volume::mounted::{self, RESTORE_POD, is_restore_pod};
use orc_swarm::keys::{CREATED_FOR, NAME};
use orc_swarm::names::NamespacedName;
use orc_terminal::{escape, out};
use serde_json::{Value, json};

use crate::backup::objects::{POLL_INTERVAL, TIMEOUT, create, exists, find, merge, pods, text};
use crate::backup::session::{Finished, Session};
use crate::connection::Connection;

pub(super) const RECLAIM_POLICY: &str = "persistentVolumeReclaimPolicy";
/// The pod of an abandoned restore releases its volume after this time.
const POD_DEADLINE_SECONDS: u32 = 24 * 3600;

pub(super) struct Claim {
    pub(super) item: usize,
    /// As in `--volume`.
    pub(super) name: String,
    /// The claim and its PersistentVolume, in case the cluster lacks the claim.
    pub(super) object: Value,
    pub(super) volume: Option<Value>,
    /// Where its workloads can run.
    pub(super) nodes: Vec<String>,
    pub(super) preferred: String,
    pub(super) force: bool,
    pub(super) keep_as: Option<String>,
}

impl Claim {
    fn target(&self) -> Target {
        Target::new(
            &PERSISTENT_VOLUME_CLAIM,
            text(&self.object, "/metadata/namespace"),
            text(&self.object, "/metadata/name"),
        )
    }

    fn refusal(&self) -> String {
        format!(
            "cannot restore {0} into its claim (`--volume {0} --as NAME` copies it to a local volume)",
            escape::line(&self.name)
        )
    }

    /// Decides which PersistentVolume a missing claim gets. Changes nothing.
    pub(super) async fn check(mut self, api: &dyn Objects) -> Result<Self> {
        let target = self.target();
        if exists(api, &target).await? {
            return Ok(self);
        }
        if let Some(stored) = &self.volume {
            let name = text(stored, "/metadata/name");
            let is_reused = match find(api, &Target::new(&PERSISTENT_VOLUME, "", name)).await? {
                Some(current) => {
                    let owner = current.get(&["spec", "claimRef"]);
                    if !owner.is_null()
                        && (owner["namespace"] != target.namespace || owner["name"] != target.name)
                    {
                        return Err(Error::conflict(format!(
                            "persistentvolume {name} belongs to another claim"
                        ))
                        .within(self.refusal()));
                    }
                    !is_provisioned(stored) || current.text(&["spec", RECLAIM_POLICY]) != "Delete"
                }
                // A provisioned volume was deleted, or belongs to another cluster.
                None => !is_provisioned(stored),
            };
            if is_reused {
                return Ok(self);
            }
        }
        self.volume = None;
        unbind(&mut self.object);
        remove(&mut self.object["spec"], &["dataSource", "dataSourceRef"]);
        let class = text(&self.object, "/spec/storageClassName");
        if class.is_empty() || !exists(api, &Target::new(&STORAGE_CLASS, "", class)).await? {
            return Err(
                Error::not_found(format!("storage class {class:?} does not exist"))
                    .within(self.refusal()),
            );
        }
        Ok(self)
    }

    /// Returns whether the claim gets a new volume.
    async fn create_missing(&self, api: &dyn Objects) -> Result<bool> {
        let target = self.target();
        if exists(api, &target).await? {
            return Ok(false);
        }
        if !exists(api, &Target::new(&NAMESPACE, "", &target.namespace)).await? {
            let mut namespace = Object::new("v1", NAMESPACE.kind, "", &target.namespace);
            namespace.set(&["metadata", "annotations", CREATED_FOR], "stack");
            create(api, namespace.into_value()).await?;
        }
        if let Some(volume) = &self.volume {
            let target = Target::new(&PERSISTENT_VOLUME, "", text(volume, "/metadata/name"));
            if exists(api, &target).await? {
                let mut owner = volume["spec"]["claimRef"].clone();
                owner["uid"] = Value::Null;
                merge(api, &target, json!({ "spec": { "claimRef": owner } })).await?;
            } else {
                create(api, volume.clone()).await?;
            }
        }
        create(api, self.object.clone()).await?;
        Ok(self.volume.is_none())
    }

    /// A node mounts a pod's volumes while it waits for the image, which does not exist.
    fn pod(&self, name: &str, nodes: &[String]) -> Value {
        let term = |node: &String| json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
        let (claim, (label, value)) = (self.target(), RESTORE_POD);
        let affinity = json!({
            "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": Vec::from_iter(nodes.iter().map(term)) },
            "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "preference": term(&self.preferred) }],
        });
        let container = json!({
            "name": "mount",
            "image": "orc.invalid/restore",
            "imagePullPolicy": "Never",
            "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        });
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": { "namespace": claim.namespace, "name": name, "labels": { label: value } },
            "spec": {
                "activeDeadlineSeconds": POD_DEADLINE_SECONDS,
                "affinity": { "nodeAffinity": affinity },
                "automountServiceAccountToken": false,
                "containers": [container],
                "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
                "tolerations": [{ "operator": "Exists" }],
                "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim.name } }],
            },
        })
    }

    /// Has a node mount the claim, and returns that node and where the data will be.
    async fn mount(
        &self,
        connection: &dyn Connection,
        api: &dyn Objects,
    ) -> Result<(String, Destination)> {
        let (target, mut nodes) = (self.target(), connection.membership().await?.nodes().await?);
        let all = pods(api, &target.namespace).await?;
        let used = BTreeSet::from_iter(
            mounted::users(&all, &target.name)
                .into_iter()
                .map(|pod| pod.text(&["spec", "nodeName"])),
        );
        nodes.retain(|node| node.state == NodeState::Ready && used.contains(node.name.as_str()));
        // Only the node that installs the data can tell that the writers have stopped.
        let allowed = match &nodes[..] {
            [] => self.nodes.clone(),
            [node] => vec![node.name.clone()],
            _ => {
                return Err(Error::conflict(
                    "pods on several nodes use it: stop them first",
                ));
            }
        };
        let name = format!("orc-restore-{:.12}", Id::random().as_str());
        let mut pod = self.pod(&name, &allowed);
        let (scope, options) = (
            Scope::namespaced(&POD, &target.namespace),
            send::options(false, false),
        );
        let deadline = Instant::now() + TIMEOUT;
        while let Err(status) = api
            .create(&scope, Object::from_value(pod.clone())?, &options)
            .await
        {
            if status.reason() != Reason::Forbidden || Instant::now() > deadline {
                return Err(status.into());
            }
            // A quota may require limits, and a new namespace has no service account yet.
            pod["spec"]["containers"][0]["resources"] =
                json!({ "limits": { "cpu": "10m", "memory": "16Mi" } });
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        while Instant::now() < deadline {
            let pod = api
                .get(&Target::new(&POD, &target.namespace, &name), "")
                .await?;
            let (node, claim) = (pod.text(&["spec", "nodeName"]), api.get(&target, "").await?);
            if node.is_empty() || claim.text(&["status", "phase"]) != "Bound" {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let volume = api
                .get(
                    &Target::new(&PERSISTENT_VOLUME, "", claim.text(&["spec", "volumeName"])),
                    "",
                )
                .await?;
            let source = mounted::source(pod.uid(), &volume).ok_or_else(|| {
                Error::unsupported("it is neither a CSI file system nor a data directory of a node")
            })?;
            if matches!(source, Source::Path(_))
                && volume.at(&["spec", "nodeAffinity"]).is_none()
                && self.nodes != [node]
            {
                return Err(Error::conflict(format!(
                    "its pods could start on a node without the data: give persistentvolume {} a nodeAffinity",
                    volume.name()
                )));
            }
            let mut destination = destination(source);
            if volume.text(&["spec", "csi", "driver"]) != LOCAL_PROVISIONER {
                // Until the pod has its volume, this fails instead of creating a local one of that name.
                destination.spec.driver = csi::DRIVER.to_owned();
            }
            return Ok((node.to_owned(), destination));
        }
        Err(Error::timeout(format!(
            "no node could mount it within {TIMEOUT:?}: see `kubectl get events -n {}`",
            target.namespace
        )))
    }

    /// `None` if the volume was empty and unused, and now has the data.
    async fn stage(
        &self,
        connection: &dyn Connection,
        api: &dyn Objects,
        session: &Session,
    ) -> Result<Option<Staged>> {
        out::note(&escape::line(&format!("Mounting {}", self.name)));
        let is_new = self.create_missing(api).await?;
        let (node, mut destination) = self.mount(connection, api).await?;
        let replica = session.stage(self.item, &node).await?;
        let not_mounted = [Kind::Invalid, Kind::Unavailable];
        match install(connection, &node, &replica.id, &destination, &not_mounted).await {
            // A new file system has `lost+found`.
            Err(error) if error.kind() == Kind::Conflict && (self.force || is_new) => {
                destination.keep_as.clone_from(&self.keep_as);
                Ok(Some(Staged {
                    name: self.name.clone(),
                    node,
                    replica,
                    destination,
                }))
            }
            result => result.map(|()| None).context(|| format!("node {node}")),
        }
    }
}

struct Staged {
    name: String,
    node: String,
    replica: Finished,
    destination: Destination,
}

/// Claims of one namespace that are mounted, each with its new data on the same node.
#[derive(Default)]
pub(super) struct MountedClaims {
    /// `None` without claims.
    namespace: Option<String>,
    staged: Vec<Staged>,
}

impl MountedClaims {
    pub(super) async fn prepare(
        connection: &dyn Connection,
        session: &Session,
        claims: Vec<Claim>,
    ) -> Result<Self> {
        let Some(namespace) = claims.first().map(|claim| claim.target().namespace) else {
            return Ok(Self::default());
        };
        let (api, mut staged) = (connection.objects().await?, Vec::new());
        unmount(&*api, &namespace).await?;
        for claim in claims {
            let result = Box::pin(claim.stage(connection, &*api, session)).await;
            if result.is_err()
                && let Err(error) = unmount(&*api, &namespace).await
            {
                out::warning(&error.to_string());
            }
            staged.extend(result.context(|| claim.refusal())?);
        }
        Ok(Self {
            namespace: Some(namespace),
            staged,
        })
    }

    /// The claims' workloads must have been told to stop.
    pub(super) async fn install(self, connection: &dyn Connection) -> Result<()> {
        let Some(namespace) = self.namespace else {
            return Ok(());
        };
        for Staged {
            name,
            node,
            replica,
            destination,
        } in self.staged
        {
            replace(connection, &node, &replica.id, destination.clone())
                .await
                .context(|| name.clone())?;
            if let Some(kept) = destination.keep_as {
                out::note(&escape::line(&format!(
                    "Kept what {name} had in volume {kept}"
                )));
            }
        }
        unmount(&*connection.objects().await?, &namespace).await
    }
}

/// Also removes the pods of an interrupted restore.
async fn unmount(api: &dyn Objects, namespace: &str) -> Result<()> {
    for pod in pods(api, namespace).await? {
        if is_restore_pod(&pod)
            && let Err(status) = api
                .delete(&Target::for_object(&POD, &pod), &DeleteOptions::default())
                .await
            && status.reason() != Reason::NotFound
        {
            return Err(Error::from(status).within(format!("delete pod {}", pod.name())));
        }
    }
    Ok(())
}

pub(super) fn is_provisioned(volume: &Value) -> bool {
    volume["spec"]["csi"].is_object()
        && (volume["spec"][RECLAIM_POLICY] == "Delete"
            || volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"].is_string())
}

pub(super) fn unbind(claim: &mut Value) {
    remove(&mut claim["spec"], &["volumeName"]);
    if let Some(Value::Object(annotations)) = claim.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| {
            !key.starts_with("pv.kubernetes.io/") && !key.ends_with("/storage-provisioner")
        });
    }
}

/// The claim that the first task would create for a project's volume.
pub(super) fn for_project(project: &str, volume: &str, request: &StorageRequest) -> Result<Value> {
    let key =
        NamespacedName::from_docker_name(volume, &[(STACK.to_owned(), project.to_owned())].into())?;
    let mut claim = Object::new(
        "v1",
        PERSISTENT_VOLUME_CLAIM.kind,
        &key.namespace,
        &claim_name(volume),
    );
    claim.set(&["metadata", "annotations", NAME], volume);
    claim.set(&["metadata", "annotations", STACK], project);
    claim.set(&["spec", "accessModes"], vec![request.access_mode]);
    claim.set(&["spec", "storageClassName"], request.class.as_str());
    claim.set(
        &["spec", "resources", "requests", "storage"],
        request.quantity(),
    );
    Ok(claim.into_value())
}

/// For the data of a PersistentVolume.
pub(super) fn destination(source: Source) -> Destination {
    Destination {
        source,
        is_file: false,
        spec: VolumeSpec {
            labels: [(LOCAL_PROVISIONER.to_owned(), String::new())].into(),
            ..VolumeSpec::default()
        },
        anonymous: false,
        replace: false,
        keep_as: None,
        preserved: Vec::new(),
        secret_files: Vec::new(),
    }
}

/// Waits for the containers that still use the destination.
pub(super) async fn replace(
    connection: &dyn Connection,
    node: &str,
    replica: &str,
    mut destination: Destination,
) -> Result<()> {
    destination.replace = true;
    install(connection, node, replica, &destination, &[Kind::Conflict]).await
}

async fn install(
    connection: &dyn Connection,
    node: &str,
    replica: &str,
    destination: &Destination,
    retried: &[Kind],
) -> Result<()> {
    let (backups, deadline) = (connection.backups().await?, Instant::now() + TIMEOUT);
    loop {
        match backups.install(node, replica, destination.clone()).await {
            Err(error) if retried.contains(&error.kind()) && Instant::now() < deadline => {}
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
