//! The stored form of apps: annotations on their Deployments.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Time;
use orc_kube::annotation::{Key, or_warn};
use orc_kube::json::text;
use orc_kube::kinds::{DEPLOYMENT, POD, SERVICE};
use orc_kube::{Object, Objects, Result};
use orc_marathon::app::App;
use orc_marathon::id::PathId;
use orc_marathon::lower::{APP, VERSION};
use serde::{Deserialize, Serialize};

use crate::pods;

/// The annotation with the [`History`].
pub(super) const HISTORY: Key<History> = Key::json("orc.dev/marathon-history");
/// The annotation with the [`Step`].
pub(super) const STEP: Key<Step> = Key::json("orc.dev/marathon-deployment");
/// That of `orc apply`, so that it and the API can update each other's apps.
pub(super) const FIELD_MANAGER: &str = "orc";

pub(super) type Apps = BTreeMap<PathId, StoredApp>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) version: String,
    /// The change that made this version. `None` if that was `orc apply`.
    pub(super) action: Option<Action>,
    /// Newest first.
    pub(super) previous: Vec<Revision>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Revision {
    pub(super) version: String,
    /// The pods' [`VERSION`].
    pub(super) tasks: Option<String>,
    pub(super) app: App,
}

/// An app's part in an unfinished deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) id: String,
    /// The Deployment is paused until these apps have finished theirs.
    pub(super) after: BTreeSet<PathId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Action {
    #[serde(rename = "StartApplication")]
    Start,
    #[serde(rename = "ScaleApplication")]
    Scale,
    #[serde(rename = "RestartApplication")]
    Restart,
}

pub(super) struct StoredApp {
    pub(super) app: App,
    pub(super) step: Option<Step>,
    pub(super) history: History,
    pub(super) workload: Object,
    pub(super) services: Vec<Object>,
    /// Those that have a node and have not terminated.
    pub(super) pods: Vec<Object>,
}

/// Marathon's timestamps have milliseconds.
pub(super) fn timestamp(time: Time) -> String {
    let micros = orc_kube::format_micro_time(time);
    format!("{}Z", &micros[..micros.len() - 4])
}

/// Whether exactly the desired tasks run, and all are healthy.
pub(super) fn is_rolled_out(workload: &Object) -> bool {
    let status = |field| workload.number(&["status", field]).unwrap_or(0);
    let desired = workload.number(&["spec", "replicas"]).unwrap_or(0);
    status("observedGeneration") >= workload.generation()
        && !workload.flag(&["spec", "paused"])
        && ["replicas", "updatedReplicas", "availableReplicas"].map(status) == [desired; 3]
}

impl StoredApp {
    pub(super) fn new(workload: Object) -> Option<Self> {
        let mut app = or_warn(Key::<App>::json(APP).get(&workload))
            .filter(|app| app.id.object_name() == workload.name())?;
        // Other clients often change these two.
        app.instances = workload.number(&["spec", "replicas"])?.try_into().ok()?;
        app.container.docker.image = text(
            pods::task_container(workload.list(&["spec", "template", "spec", "containers"])),
            "image",
        )
        .into();
        let history = or_warn(HISTORY.get(&workload)).unwrap_or_else(|| {
            let mut managers = workload.list(&["metadata", "managedFields"]).iter();
            let applied = managers
                .find(|entry| entry["manager"] == FIELD_MANAGER)
                .and_then(|entry| text(entry, "time").parse().ok());
            History {
                version: timestamp(applied.or(workload.creation_time()).unwrap_or_default()),
                action: None,
                previous: Vec::new(),
            }
        });
        Some(Self {
            app,
            step: or_warn(STEP.get(&workload)),
            history,
            workload,
            services: Vec::new(),
            pods: Vec::new(),
        })
    }

    /// The controller removes a finished step only a moment later.
    pub(super) fn active_step(&self) -> Option<&Step> {
        self.step
            .as_ref()
            .filter(|_| !is_rolled_out(&self.workload))
    }

    pub(super) fn tasks_version(&self) -> Option<&str> {
        self.workload
            .get(&["spec", "template", "metadata", "annotations", VERSION])
            .as_str()
    }

    /// Newest first, starting with the current one.
    pub(super) fn revisions(&self) -> impl Iterator<Item = Revision> {
        let current = Revision {
            version: self.history.version.clone(),
            tasks: self.tasks_version().map(str::to_owned),
            app: self.app.clone(),
        };
        [current]
            .into_iter()
            .chain(self.history.previous.iter().cloned())
    }

    pub(super) fn owns(&self, object: &Object) -> bool {
        object.label(APP) == self.workload.label(APP)
    }

    pub(super) fn task_id(&self, pod: &Object) -> String {
        format!("{}.{}", self.app.id.safe_path(), pod.name())
    }

    /// The node ports, by the index of the app's port.
    pub(super) fn node_ports(&self) -> BTreeMap<usize, u16> {
        let ports = self
            .services
            .iter()
            .flat_map(|service| service.list(&["spec", "ports"]));
        // The first of a port's protocols wins.
        let numbers = ports.rev().filter_map(|port| {
            let index: usize = text(port, "name").rsplit_once('-')?.1.parse().ok()?;
            Some((index, u16::try_from(port["nodePort"].as_u64()?).ok()?))
        });
        numbers.collect()
    }
}

/// `objects` must be limited to one namespace.
pub(super) async fn read(objects: &dyn Objects) -> Result<Apps> {
    let workloads = pods::list(objects, &DEPLOYMENT, APP)
        .await?
        .items
        .into_iter();
    let mut by_label = BTreeMap::from_iter(
        workloads
            .filter_map(StoredApp::new)
            .map(|stored| (stored.app.id.hash(), stored)),
    );
    for kind in [&SERVICE, &POD] {
        for object in pods::list(objects, kind, APP).await?.items {
            match by_label.get_mut(object.label(APP).unwrap_or_default()) {
                Some(stored) if kind == &SERVICE => stored.services.push(object),
                Some(stored)
                    if !pods::is_terminated(&object)
                        && !object.text(&["spec", "nodeName"]).is_empty() =>
                {
                    stored.pods.push(object);
                }
                _ => {}
            }
        }
    }
    Ok(by_label
        .into_values()
        .map(|stored| (stored.app.id.clone(), stored))
        .collect())
}
