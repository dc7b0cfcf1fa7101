//! Flattens the definition of a group into apps. Performs no I/O.

use orc_kube::Object;
use serde::Deserialize;
use serde_json::Value;

use crate::app::{App, dependencies_of, id_of};
use crate::id::PathId;
use crate::input::{Invalid, OtherFields, decode};
use crate::lower::lower;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    apps: Vec<Value>,
    groups: Vec<Value>,
    #[serde(flatten)]
    other: OtherFields,
}

/// Each app inherits the dependencies of its groups.
pub fn flatten(id: &PathId, definition: &Value) -> Result<Vec<App>, Invalid> {
    let group: Group = decode(definition.clone())?;
    group
        .other
        .reject("", "id dependencies version enforceRole")?;
    let mut apps = Vec::new();
    for (index, app) in group.apps.into_iter().enumerate() {
        let app = id_of(&app, id).and_then(|id| App::parse(&id, app, None));
        let checked = app.and_then(|app| lower(&app, "").map(|_| app));
        apps.push(checked.map_err(|error| error.within(&format!("apps[{index}]")))?);
    }
    for (index, child) in group.groups.iter().enumerate() {
        let nested = id_of(child, id).and_then(|id| flatten(&id, child));
        apps.extend(nested.map_err(|error| error.within(&format!("groups[{index}]")))?);
    }
    let dependencies = dependencies_of(definition, id)?;
    for app in &mut apps {
        app.dependencies.extend(dependencies.iter().cloned());
    }
    Ok(apps)
}

fn is_group(document: &Value) -> bool {
    document["apps"].is_array() || document["groups"].is_array()
}

/// Whether a document is a Marathon app or group, or the response of `GET /v2/apps`.
pub fn is_definition(document: &Value) -> bool {
    document["apiVersion"].is_null()
        && document["kind"].is_null()
        && (document["id"].is_string() || document["apps"].is_array())
}

/// Converts such a document to Kubernetes objects.
pub fn manifests(mut document: Value, namespace: &str) -> Result<Vec<Object>, Invalid> {
    orc_kube::json::set_default(&mut document, "id", "/");
    let id = id_of(&document, &PathId::default())?;
    let apps = if is_group(&document) {
        flatten(&id, &document)?
    } else {
        vec![App::parse(&id, document, None)?]
    };
    let objects: Result<Vec<_>, _> = apps.iter().map(|app| lower(app, namespace)).collect();
    Ok(objects?.concat())
}
