//! Plans the writes of one deployment. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_kube::kinds::{DEPLOYMENT, SERVICE};
use orc_kube::{Object, Patch, Target, Write};
use orc_marathon::app::App;
use orc_marathon::id::PathId;
use orc_marathon::input::{Invalid, ensure};
use orc_marathon::limits::Budget;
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

    pub(super) fn app(&self) -> Option<&App> {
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

pub(super) struct Plan {
    pub(super) writes: Vec<Write>,
    pub(super) warnings: Vec<String>,
}

impl Planner<'_> {
    pub(super) fn plan(&self, changes: &[Change]) -> Result<Plan, Invalid> {
        self.check_ids(changes)?;
        let mut budget = Budget::for_request();
        let order = dependencies(changes, &mut budget)?;
        let (mut writes, mut warnings) = (Vec::new(), Vec::new());
        for change in changes {
            let old = self.apps.get(change.id());
            let mut desired = Vec::new();
            if let Some(app) = change.app() {
                let lowered = lower(app, self.namespace, &mut budget).map_err(Invalid::first)?;
                // An ID can be far longer than its name.
                let name = app.id.object_name();
                warnings.extend(
                    lowered
                        .warnings
                        .iter()
                        .map(|text| format!("{name}: {text}")),
                );
                desired = lowered.objects;
                self.annotate(&mut desired[0], change, old, &order[&app.id]);
                budget.spend_on(desired[0].get(&["metadata", "annotations", HISTORY.name]))?;
            }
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
        Ok(Plan { writes, warnings })
    }

    fn check_ids(&self, changes: &[Change]) -> Result<(), Invalid> {
        let changed = BTreeSet::from_iter(changes.iter().map(Change::id));
        let mut ids = BTreeSet::from_iter(self.apps.keys().filter(|id| !changed.contains(id)));
        let mut names = BTreeMap::from_iter(ids.iter().map(|id| (id.object_name(), *id)));
        for App { id, .. } in changes.iter().filter_map(Change::app) {
            let conflict = names
                .insert(id.object_name(), id)
                .or_else(|| within(&ids, id).next())
                .or_else(|| id.groups().find_map(|group| ids.get(&group).copied()));
            if let Some(other) = conflict {
                return Err(Invalid::new(
                    "id",
                    format!("{id} conflicts with app {other}"),
                ));
            }
            ids.insert(id);
        }
        Ok(())
    }

    /// Adds the version, the history and the step to an app's Deployment.
    fn annotate(
        &self,
        workload: &mut Object,
        change: &Change,
        old: Option<&StoredApp>,
        after: &BTreeSet<PathId>,
    ) {
        let template = ["spec", "template"];
        let has_same_tasks = |old: &StoredApp| {
            lower(&old.app, self.namespace, &mut Budget::for_request())
                .is_ok_and(|old| old.objects[0].at(&template) == workload.at(&template))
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
    }
}

/// Those of `ids` that are `path` or below it. They sort directly after it.
pub(super) fn within<'a>(
    ids: &BTreeSet<&'a PathId>,
    path: &'a PathId,
) -> impl Iterator<Item = &'a PathId> {
    let following = ids.range::<&PathId, _>(path..).copied();
    following.take_while(move |id| path.contains(id))
}

/// For each app of the deployment, the others that it waits for.
fn dependencies<'a>(
    changes: &'a [Change],
    budget: &mut Budget,
) -> Result<BTreeMap<&'a PathId, BTreeSet<PathId>>, Invalid> {
    let apps = changes.iter().filter_map(Change::app);
    let ids = BTreeSet::from_iter(apps.clone().map(|app| &app.id));
    let mut graph = BTreeMap::new();
    let mut dependents = BTreeMap::<&PathId, Vec<&PathId>>::new();
    let mut waiting = BTreeMap::<&PathId, usize>::new();
    for app in apps {
        let mut needed = BTreeSet::new();
        for other in app.dependencies.iter().flat_map(|path| within(&ids, path)) {
            budget
                .spend(other.weight())
                .map_err(|error| error.within("dependencies"))?;
            needed.insert(other.clone());
            dependents.entry(other).or_default().push(&app.id);
            *waiting.entry(&app.id).or_default() += 1;
        }
        graph.insert(&app.id, needed);
    }
    let mut free = Vec::from_iter(ids.into_iter().filter(|id| !waiting.contains_key(id)));
    while let Some(id) = free.pop() {
        for dependent in dependents.remove(id).unwrap_or_default() {
            let count = waiting.entry(dependent).or_default();
            *count -= 1;
            if *count == 0 {
                waiting.remove(dependent);
                free.push(dependent);
            }
        }
    }
    ensure(
        waiting.is_empty(),
        "dependencies",
        "the dependency graph has a cycle",
    )?;
    Ok(graph)
}
