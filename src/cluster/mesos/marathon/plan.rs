//! Plans the writes of one deployment. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_kube::kinds::{DEPLOYMENT, SERVICE};
use orc_kube::{Object, Patch, Target, Write};
use orc_marathon::app::App;
use orc_marathon::id::PathId;
use orc_marathon::input::{Invalid, ensure};
use orc_marathon::lower::{VERSION, lower};
use serde_json::json;

use crate::marathon::state::{Action, Apps, HISTORY, History, Revision, STEP, Step, StoredApp};
use crate::pods;

const MAX_VERSIONS: usize = 10;
/// Half of the limit on an object's annotations.
const MAX_HISTORY_BYTES: usize = 128 << 10;

pub(super) enum Change {
    /// Replaces the tasks only if their settings change.
    Set(App),
    Restart(App),
    /// Keeps the tasks of that revision that still run.
    Restore(Revision),
    Remove(PathId),
}

impl Change {
    pub(super) fn id(&self) -> &PathId {
        match self {
            Self::Set(app) | Self::Restart(app) | Self::Restore(Revision { app, .. }) => &app.id,
            Self::Remove(id) => id,
        }
    }

    fn app(&self) -> Option<&App> {
        match self {
            Self::Set(app) | Self::Restart(app) | Self::Restore(Revision { app, .. }) => Some(app),
            Self::Remove(_) => None,
        }
    }
}

pub(super) struct Planner<'a> {
    pub(super) apps: &'a Apps,
    pub(super) namespace: &'a str,
    pub(super) deployment_id: &'a str,
    pub(super) version: &'a str,
}

impl Planner<'_> {
    pub(super) fn writes(&self, changes: &[Change]) -> Result<Vec<Write>, Invalid> {
        self.check_ids(changes)?;
        let order = dependencies(changes)?;
        let mut writes = Vec::new();
        for change in changes {
            let old = self.apps.get(change.id());
            let desired = match change.app() {
                Some(app) => self.objects(app, change, old, &order[&app.id])?,
                None => Vec::new(),
            };
            let kind = |object: &Object| {
                if object.kind() == SERVICE.kind {
                    &SERVICE
                } else {
                    &DEPLOYMENT
                }
            };
            let existing = old
                .into_iter()
                .flat_map(|old| old.services.iter().chain([&old.workload]));
            let obsolete =
                existing.filter(|object| desired.iter().all(|new| new.name() != object.name()));
            writes.extend(obsolete.map(|object| pods::deletion(kind(object), object, None)));
            writes.extend(desired.into_iter().map(|object| Write::Patch {
                target: Target::for_object(kind(&object), &object),
                patch: Patch::Apply(object.into_value()),
            }));
        }
        Ok(writes)
    }

    fn check_ids(&self, changes: &[Change]) -> Result<(), Invalid> {
        let untouched = self
            .apps
            .keys()
            .filter(|id| changes.iter().all(|change| change.id() != *id));
        let mut others = Vec::from_iter(untouched.map(|id| (id, id.object_name())));
        for App { id, .. } in changes.iter().filter_map(Change::app) {
            let name = id.object_name();
            if let Some((other, _)) = others
                .iter()
                .find(|(other, taken)| other.contains(id) || id.contains(other) || *taken == name)
            {
                return Err(Invalid::new(
                    "id",
                    format!("{id} conflicts with app {other}"),
                ));
            }
            others.push((id, name));
        }
        Ok(())
    }

    fn objects(
        &self,
        app: &App,
        change: &Change,
        old: Option<&StoredApp>,
        after: &BTreeSet<PathId>,
    ) -> Result<Vec<Object>, Invalid> {
        let mut objects = lower(app, self.namespace)?;
        let workload = &mut objects[0];
        let template = ["spec", "template"];
        let has_same_tasks = |old: &StoredApp| {
            lower(&old.app, self.namespace)
                .is_ok_and(|old| old[0].at(&template) == workload.at(&template))
        };
        let (action, tasks_version) = match (change, old) {
            (_, None) => (Action::Start, Some(self.version)),
            (Change::Set(_) | Change::Restore(_), Some(old)) if has_same_tasks(old) => {
                (Action::Scale, old.tasks_version())
            }
            (Change::Restore(revision), _) => (Action::Restart, revision.tasks.as_deref()),
            _ => (Action::Restart, Some(self.version)),
        };
        if let Some(version) = tasks_version {
            workload.set(
                &["spec", "template", "metadata", "annotations", VERSION],
                version,
            );
        }
        let mut history = History {
            version: self.version.into(),
            action: Some(action),
            previous: Vec::new(),
        };
        if let Some(old) = old {
            workload.set(
                &["metadata", "resourceVersion"],
                old.workload.resource_version(),
            );
            history.previous.extend(old.revisions().take(MAX_VERSIONS));
        }
        while json!(history).to_string().len() > MAX_HISTORY_BYTES {
            history.previous.pop();
        }
        let step = Step {
            id: self.deployment_id.into(),
            after: after.clone(),
        };
        if !after.is_empty() {
            workload.set(&["spec", "paused"], true);
        }
        workload.set(
            &["metadata", "annotations", STEP.name],
            json!(step).to_string(),
        );
        workload.set(
            &["metadata", "annotations", HISTORY.name],
            json!(history).to_string(),
        );
        Ok(objects)
    }
}

/// For each app of the deployment, the others that it waits for.
fn dependencies(changes: &[Change]) -> Result<BTreeMap<&PathId, BTreeSet<PathId>>, Invalid> {
    let apps = changes.iter().filter_map(Change::app);
    let graph = BTreeMap::from_iter(apps.clone().map(|app| {
        let needed = apps
            .clone()
            .filter(|other| app.dependencies.iter().any(|path| path.contains(&other.id)));
        (
            &app.id,
            BTreeSet::from_iter(needed.map(|other| other.id.clone())),
        )
    }));
    let mut waiting = BTreeSet::from_iter(graph.keys().copied());
    while let Some(&free) = waiting
        .iter()
        .find(|id| graph[**id].iter().all(|other| !waiting.contains(other)))
    {
        waiting.remove(free);
    }
    ensure(
        waiting.is_empty(),
        "dependencies",
        "the dependency graph has a cycle",
    )?;
    Ok(graph)
}
