//! `/v2/tasks`, and the tasks of an app.

use std::collections::BTreeSet;

use orc_kube::Object;
use orc_kube::kinds::POD;
use orc_marathon::id::PathId;
use orc_marathon::input::decode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::marathon::context::{Context, Failure, Result, parameters, reply};
use crate::marathon::plan::Change;
use crate::marathon::state::StoredApp;
use crate::marathon::view;
use crate::pods;

type Task<'a> = (&'a StoredApp, &'a Object);

/// The tasks of one app, or of all.
fn select<'a>(context: &'a Context<'_>, app: Option<&PathId>) -> Result<Vec<Task<'a>>> {
    let apps = match app {
        Some(id) => vec![context.app(id)?],
        None => context.apps.values().collect(),
    };
    Ok(apps
        .into_iter()
        .flat_map(|stored| stored.pods.iter().map(move |pod| (stored, pod)))
        .collect())
}

fn to_json(tasks: &[Task<'_>]) -> Value {
    json!({ "tasks": Vec::from_iter(tasks.iter().map(|(stored, pod)| view::task(stored, pod))) })
}

pub(super) fn list(context: &Context<'_>, app: Option<&PathId>) -> Result {
    let (mut tasks, states) = (select(context, app)?, parameters(context.request, "status"));
    tasks.retain(|(_, pod)| {
        states.is_empty()
            || states
                .iter()
                .any(|state| view::task_state(pod).eq_ignore_ascii_case(&format!("task_{state}")))
    });
    Ok(reply(200, to_json(&tasks)))
}

pub(super) async fn kill_one(context: &Context<'_>, app: &PathId, id: &str) -> Result {
    let found = select(context, Some(app))?
        .into_iter()
        .find(|(stored, pod)| stored.task_id(pod) == id);
    let (stored, pod) = found.ok_or_else(|| Failure::not_found("Task", id))?;
    kill(
        context,
        &[(stored, pod)],
        json!({ "task": view::task(stored, pod) }),
    )
    .await
}

pub(super) async fn kill_all(context: &Context<'_>, app: &PathId) -> Result {
    let mut tasks = select(context, Some(app))?;
    if let Some(host) = parameters(context.request, "host").first() {
        tasks.retain(|(_, pod)| {
            [
                "*",
                pod.text(&["spec", "nodeName"]),
                pod.text(&["status", "hostIP"]),
            ]
            .contains(&host.as_str())
        });
    }
    kill(context, &tasks, to_json(&tasks)).await
}

pub(super) async fn kill_listed(context: &Context<'_>) -> Result {
    #[derive(Deserialize)]
    struct Body {
        ids: BTreeSet<String>,
    }
    let Body { ids } = decode(context.body()?)?;
    let mut tasks = select(context, None)?;
    tasks.retain(|(stored, pod)| ids.contains(&stored.task_id(pod)));
    kill(context, &tasks, to_json(&tasks)).await
}

async fn kill(context: &Context<'_>, tasks: &[Task<'_>], body: Value) -> Result {
    let alive = Vec::from_iter(tasks.iter().filter(|(_, pod)| !pod.is_being_deleted()));
    let deletions = alive
        .iter()
        .map(|(_, pod)| pods::deletion(&POD, pod, None))
        .collect();
    if context.flag("scale") != Some(true) {
        context.commit(deletions).await?;
        return Ok(reply(200, body));
    }
    let changes = Vec::from_iter(
        alive
            .chunk_by(|a, b| a.0.app.id == b.0.app.id)
            .map(|killed| {
                let app = &killed[0].0.app;
                Change::Set(app.with_instances((app.instances - killed.len() as i32).max(0)))
            }),
    );
    context.check_unlocked(&changes)?;
    context.start(200, &changes, deletions).await
}
