//! All changes that the web app can make, except through a terminal.

use futures_util::{StreamExt as _, stream};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Error, Kind, Result, units};
use orc_docker_api::Client;
use orc_host::container::RemoveOptions;
use orc_host::container::stop::StopOptions;
use orc_host::storage::CachePrune;
use orc_host::storage::unused::{PruneFilter, PruneKind, PruneRequest};
use orc_host::swarm::{Availability, Membership as _};
use orc_host::{Containers as _, Images as _, System as _, Volumes as _};
use orc_kube::kinds::{
    CONTROLLER_REVISION, DAEMON_SET, DEPLOYMENT, JOB, POD, REPLICA_SET, STATEFUL_SET,
};
use orc_kube::{DeleteOptions, Objects, Patch, Propagation, Target, WriteOptions};
use serde::Deserialize;
use serde_json::json;

use crate::backend::Backend;
use crate::holdings::Holdings;
use crate::projects::Operation;

/// How many containers are started or stopped at the same time.
const MAX_CONCURRENCY: usize = 16;

#[derive(Deserialize)]
#[serde(tag = "on", rename_all = "camelCase")]
pub(crate) enum Action {
    Containers {
        ids: Vec<String>,
        verb: ContainerVerb,
    },
    Project {
        name: String,
        #[serde(flatten)]
        operation: Operation,
    },
    /// A Swarm service, which keeps its own update policy and previous spec.
    Service {
        name: String,
        #[serde(flatten)]
        verb: WorkloadVerb,
    },
    Object {
        kind: String,
        namespace: String,
        name: String,
        #[serde(flatten)]
        verb: WorkloadVerb,
    },
    Node {
        name: String,
        availability: Availability,
    },
    RemoveImage {
        names: Vec<String>,
    },
    RemoveVolume {
        name: String,
    },
    Prune {
        #[serde(rename = "what")]
        target: PruneTarget,
    },
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ContainerVerb {
    Start,
    Stop,
    Restart,
    Unpause,
    Remove,
}

#[derive(Deserialize)]
#[serde(tag = "verb", rename_all = "camelCase")]
pub(crate) enum WorkloadVerb {
    Scale {
        replicas: u64,
    },
    Restart,
    /// `revision` names a ReplicaSet or ControllerRevision. A Swarm service can return only to its previous
    /// spec.
    Rollback {
        #[serde(default)]
        revision: String,
    },
    Remove,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum PruneTarget {
    Containers,
    Images,
    Volumes,
    BuildCache,
}

/// Performs an action. Returns a message for the user, which is empty if there is nothing to add.
pub(crate) async fn perform(backend: &Backend, action: Action) -> Result<String> {
    let daemon = &*backend.daemon;
    match action {
        Action::Containers { ids, verb } => {
            let results = stream::iter(ids)
                .map(|id| container_action(daemon, id, verb))
                .buffer_unordered(MAX_CONCURRENCY);
            let errors = results
                .collect::<Vec<_>>()
                .await
                .into_iter()
                .filter_map(Result::err);
            Error::all(errors.filter(|error| error.kind() != Kind::Unchanged))?;
        }
        Action::Project { name, operation } => {
            return Ok(serde_json::from_value(
                backend.projects.perform(name, operation).await?,
            )?);
        }
        Action::Service { name, verb } => {
            return Ok(as_warnings(&service_action(daemon, &name, verb).await?));
        }
        Action::Object {
            kind,
            namespace,
            name,
            verb,
        } => {
            let mut kinds = [&DEPLOYMENT, &STATEFUL_SET, &DAEMON_SET, &JOB, &POD].into_iter();
            let kind = kinds
                .find(|candidate| candidate.kind == kind)
                .ok_or_else(|| Error::invalid("only workloads and pods have actions"))?;
            let target = Target::new(kind, &namespace, &name);
            backend
                .kube(|objects| async move { object_action(&*objects, &target, verb).await })
                .await?;
        }
        Action::Node { name, availability } => {
            let mut node = orc_commands::cluster::find_nodes(daemon, &[name])
                .await?
                .remove(0)?;
            node.spec.availability = availability;
            daemon.update_node(&node.id, &node.spec).await?;
            if availability == Availability::Drain {
                let stranded =
                    orc_commands::cluster::stranded_volume_warnings(daemon, &node.name, false);
                return Ok(as_warnings(&stranded.await));
            }
        }
        Action::RemoveImage { names } => {
            let held = Holdings::read(daemon).await?;
            for name in names {
                held.check_image(&daemon.inspect_image(&name).await?.id, &name)?;
                daemon.remove_image(&name, false).await?;
            }
        }
        Action::RemoveVolume { name } => {
            Holdings::read(daemon).await?.check_volume(&name)?;
            daemon.remove_volume(&name, false).await?;
        }
        Action::Prune { target } => {
            return Ok(format!(
                "Reclaimed {}",
                units::format_bytes(prune(daemon, target).await?)
            ));
        }
    }
    Ok(String::new())
}

/// The page keeps a message with such a line until it is dismissed.
fn as_warnings(texts: &[String]) -> String {
    Vec::from_iter(texts.iter().map(|text| format!("warning: {text}"))).join("\n")
}

async fn container_action(daemon: &Client, id: String, verb: ContainerVerb) -> Result<()> {
    let options = StopOptions::default();
    match verb {
        ContainerVerb::Start => daemon.start_container(&id).await,
        ContainerVerb::Stop => daemon.stop_container(&id, &options).await,
        ContainerVerb::Restart => daemon.restart_container(&id, &options).await,
        ContainerVerb::Unpause => daemon.unpause_container(&id).await,
        ContainerVerb::Remove => {
            // Stop gracefully first, as `orc down` does. If that fails, the removal fails too and reports the
            // error.
            let _ = daemon.stop_container(&id, &options).await;
            match daemon.remove_container(&id, RemoveOptions::default()).await {
                // The container was started with `--rm`.
                Err(error) if error.kind() == Kind::NotFound => Ok(()),
                removed => removed,
            }
        }
    }
}

async fn service_action(daemon: &Client, name: &str, verb: WorkloadVerb) -> Result<Vec<String>> {
    let services = daemon.services().await?;
    let mut found = services.inspect_service(name).await?;
    match verb {
        WorkloadVerb::Scale { replicas } => {
            orc_commands::cluster::scale(&*services, name, replicas).await
        }
        WorkloadVerb::Restart => {
            found.spec.task.force_update += 1;
            services
                .update_service(&found.id, found.version, &found.spec)
                .await
        }
        WorkloadVerb::Rollback { .. } => services.roll_back_service(&found.id, found.version).await,
        WorkloadVerb::Remove => services
            .remove_service(&found.id)
            .await
            .map(|()| Vec::new()),
    }
}

/// Implements `kubectl scale`, `rollout restart`, `rollout undo` and `delete`.
async fn object_action(objects: &dyn Objects, target: &Target, verb: WorkloadVerb) -> Result<()> {
    let patch = match verb {
        WorkloadVerb::Scale { replicas } => {
            Patch::Merge(json!({ "spec": { "replicas": replicas } }))
        }
        WorkloadVerb::Restart => {
            let annotations = json!({ "kubectl.kubernetes.io/restartedAt": SystemClock.now() });
            Patch::Merge(
                json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } }),
            )
        }
        WorkloadVerb::Rollback { revision } => {
            let kind = if target.kind == &DEPLOYMENT {
                &REPLICA_SET
            } else {
                &CONTROLLER_REVISION
            };
            let mut revision = objects
                .get(&Target::new(kind, &target.namespace, &revision), "")
                .await?;
            let owner = objects.get(target, "").await?;
            if !revision
                .list(&["metadata", "ownerReferences"])
                .iter()
                .any(|reference| reference["uid"] == owner.uid())
            {
                return Err(Error::invalid(format!(
                    "{revision} is not a revision of {owner}"
                )));
            }
            if kind == &REPLICA_SET {
                revision.remove(&[
                    "spec",
                    "template",
                    "metadata",
                    "labels",
                    "pod-template-hash",
                ]);
                let template = revision.get(&["spec", "template"]);
                Patch::Json(
                    json!([{ "op": "replace", "path": "/spec/template", "value": template }]),
                )
            } else {
                Patch::Strategic(revision.get(&["data"]).clone())
            }
        }
        WorkloadVerb::Remove => {
            // A Job would orphan its pods by default.
            let options = DeleteOptions {
                propagation: Some(Propagation::Background),
                ..DeleteOptions::default()
            };
            return Ok(objects.delete(target, &options).await.map(drop)?);
        }
    };
    Ok(objects
        .patch(target, &patch, &WriteOptions::by("orc-ui"))
        .await
        .map(drop)?)
}

/// Named volumes are never pruned: their data cannot be pulled or built again.
async fn prune(daemon: &Client, target: PruneTarget) -> Result<u64> {
    let target = match target {
        PruneTarget::Containers => PruneKind::Containers,
        PruneTarget::Images => PruneKind::Images { named: true },
        PruneTarget::Volumes => PruneKind::Volumes { named: false },
        PruneTarget::BuildCache => {
            let all = CachePrune {
                all: true,
                ..CachePrune::default()
            };
            return Ok(daemon.prune_build_cache(&all).await?.bytes);
        }
    };
    Ok(daemon
        .prune(&PruneRequest {
            kind: target,
            filter: PruneFilter::default(),
        })
        .await?
        .bytes)
}
