//! `/v2/groups`.

use std::collections::BTreeSet;
use std::ops::Bound;

use orc_kube::json::items;
use orc_marathon::app::id_of;
use orc_marathon::group::flatten;
use orc_marathon::id::PathId;
use orc_marathon::input::{Invalid, ensure, is_empty};
use serde_json::{Value, json};

use crate::marathon::context::{Context, Failure, Result, reply};
use crate::marathon::plan::{Change, within};
use crate::marathon::state::StoredApp;
use crate::marathon::{apps, view};
use crate::warnings::with_warnings;

/// The apps of a group and of its subgroups.
fn members<'a>(context: &'a Context<'_>, id: &PathId) -> Vec<&'a StoredApp> {
    context
        .apps
        .range::<PathId, _>((Bound::Excluded(id), Bound::Unbounded))
        .take_while(|(app, _)| id.contains(app))
        .map(|(_, stored)| stored)
        .collect()
}

fn existing<'a>(context: &'a Context<'_>, id: &PathId) -> Result<Vec<&'a StoredApp>> {
    let members =
        Some(members(context, id)).filter(|all| !all.is_empty() || *id == PathId::default());
    members.ok_or_else(|| Failure::not_found("Group", id))
}

pub(super) fn get(context: &Context<'_>, id: &PathId) -> Result {
    existing(context, id)?;
    Ok(reply(200, to_json(context, id)))
}

fn to_json(context: &Context<'_>, id: &PathId) -> Value {
    let members = members(context, id);
    let (mut apps, mut groups) = (Vec::new(), Vec::new());
    for child in BTreeSet::from_iter(
        members
            .iter()
            .filter_map(|stored| id.child_towards(&stored.app.id)),
    ) {
        match context.apps.get(&child) {
            Some(stored) => apps.push(view::app(stored, context.embeds_tasks())),
            None => groups.push(to_json(context, &child)),
        }
    }
    let version = members.iter().map(|stored| &stored.history.version).max();
    json!({ "id": id, "apps": apps, "groups": groups, "pods": [], "dependencies": [], "version": version })
}

pub(super) async fn create(context: &Context<'_>, parent: &PathId) -> Result {
    let definition = context.body()?;
    let id = if definition["id"].is_null() {
        parent.clone()
    } else {
        id_of(&definition, parent)?
    };
    if context.apps.keys().any(|app| id.contains(app)) {
        return Err(Failure::exists("Group", id));
    }
    let changes = flatten(&id, &definition)?
        .into_iter()
        .map(Change::Set)
        .collect();
    deploy(context, 201, &id, &definition, changes).await
}

/// Also warns about the groups' own fields. A group is not stored, so they last only in the listed apps.
async fn deploy(
    context: &Context<'_>,
    code: u16,
    id: &PathId,
    definition: &Value,
    changes: Vec<Change>,
) -> Result {
    let changed = BTreeSet::from_iter(changes.iter().map(Change::id));
    let kept = BTreeSet::from_iter(context.apps.keys().filter(|app| !changed.contains(app)));
    let listed = BTreeSet::from_iter(changes.iter().filter_map(Change::app).map(|app| &app.id));
    let (mut warnings, mut groups) = (Vec::new(), vec![(id.clone(), definition)]);
    while let Some((id, group)) = groups.pop() {
        if !is_empty(&group["enforceRole"]) {
            warnings.push(format!("{id}: {}", Invalid::without_effect("enforceRole")));
        }
        let reaches_all =
            within(&kept, &id).next().is_none() && within(&listed, &id).next().is_some();
        if !reaches_all && !is_empty(&group["dependencies"]) {
            warnings.push(format!(
                "{id}: dependencies: apply only to the apps that this request lists"
            ));
        }
        for child in items(group, "groups") {
            groups.push((id_of(child, &id)?, child));
        }
    }
    let response = context.deploy(code, changes).await?;
    Ok(with_warnings(response, &warnings))
}

pub(super) async fn update(context: &Context<'_>, path: &PathId) -> Result {
    let definition = context.body()?;
    // A definition that is sent to the root must not replace the groups beside it.
    let id = &if *path == PathId::default() && !definition["id"].is_null() {
        id_of(&definition, path)?
    } else {
        apps::check_id(&definition, path)?;
        path.clone()
    };
    let mut changes = Vec::new();
    if definition["scaleBy"].is_null() {
        let has_members = definition["apps"].is_array() || definition["groups"].is_array();
        ensure(
            has_members || definition["version"].is_null(),
            "version",
            "rolling back a group is not supported: roll back its apps",
        )?;
        let apps = flatten(id, &definition)?;
        let old = members(context, id)
            .into_iter()
            .map(|stored| &stored.app.id);
        let listed = BTreeSet::from_iter(apps.iter().map(|app| &app.id));
        let missing = Vec::from_iter(old.filter(|old| !listed.contains(old)));
        changes.extend(
            replaced(missing, id, &definition)
                .into_iter()
                .cloned()
                .map(Change::Remove),
        );
        changes.extend(apps.into_iter().map(Change::Set));
    } else {
        for (name, value) in definition.as_object().into_iter().flatten() {
            ensure(
                name == "id" || name == "scaleBy" || is_empty(value),
                name,
                "cannot be combined with scaleBy",
            )?;
        }
        let factor = definition["scaleBy"]
            .as_f64()
            .filter(|factor| *factor >= 0.0);
        let factor =
            factor.ok_or_else(|| Invalid::new("scaleBy", "expected a non-negative number"))?;
        for StoredApp { app, .. } in existing(context, id)? {
            changes.push(Change::Set(
                app.with_instances((f64::from(app.instances) * factor).ceil() as i32),
            ));
        }
    }
    deploy(context, 200, id, &definition, changes).await
}

/// Those of a group's apps that belong in a list which the definition has. A missing list leaves its members
/// as they are.
fn replaced<'a>(apps: Vec<&'a PathId>, group: &PathId, definition: &Value) -> Vec<&'a PathId> {
    let (mut found, nested): (Vec<_>, Vec<_>) =
        apps.into_iter().partition(|app| app.parent() == *group);
    if !definition["apps"].is_array() {
        found.clear();
    }
    let Some(children) = definition["groups"].as_array() else {
        return found;
    };
    let mut nested = BTreeSet::from_iter(nested);
    for child in children {
        let Ok(id) = id_of(child, group) else {
            continue;
        };
        let following = nested.range::<PathId, _>((Bound::Excluded(&id), Bound::Unbounded));
        let members = Vec::from_iter(following.copied().take_while(|app| id.contains(app)));
        for app in &members {
            nested.remove(app);
        }
        found.extend(replaced(members, &id, child));
    }
    found.extend(nested);
    found
}

pub(super) async fn delete(context: &Context<'_>, id: &PathId) -> Result {
    let changes = existing(context, id)?
        .iter()
        .map(|stored| Change::Remove(stored.app.id.clone()))
        .collect();
    context.deploy(200, changes).await
}

#[test]
fn an_update_replaces_only_the_lists_that_it_has() {
    let root = PathId::default();
    let apps = ["a", "g/b", "g/h/c", "gg/d"].map(|path| root.join(path).unwrap());
    for (definition, expected) in [
        (json!({}), json!([])),
        (json!({ "apps": [] }), json!(["/a"])),
        (json!({ "groups": [] }), json!(["/g/b", "/g/h/c", "/gg/d"])),
        (json!({ "groups": [{ "id": "g" }] }), json!(["/gg/d"])),
        (
            json!({ "groups": [{ "id": "g", "apps": [] }, { "id": "gg" }] }),
            json!(["/g/b"]),
        ),
    ] {
        let found = replaced(apps.iter().collect(), &root, &definition);
        assert_eq!(json!(found), expected, "{definition}");
    }
}
