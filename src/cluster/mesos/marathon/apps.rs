//! `/v2/apps`.

use orc_kube::{LabelSelector, Status};
use orc_marathon::app::{App, id_of};
use orc_marathon::id::PathId;
use orc_marathon::input::{Invalid, ensure};
use orc_marathon::limits::Budget;
use orc_marathon::lower::lower;
use serde_json::{Value, json};

use crate::http;
use crate::marathon::context::{Context, Failure, Result, parameters, reply};
use crate::marathon::plan::Change;
use crate::marathon::state::{self, Revision, StoredApp};
use crate::marathon::view;

pub(super) fn list(context: &Context<'_>, group: &PathId) -> Result {
    let [id, cmd, label] =
        ["id", "cmd", "label"].map(|name| parameters(context.request, name).join(","));
    let selector = LabelSelector::parse(&label).map_err(Status::from)?;
    let apps = context.apps.values().filter(|StoredApp { app, .. }| {
        group.contains(&app.id)
            && app.id.to_string().contains(&id.to_lowercase())
            && app
                .cmd
                .as_deref()
                .unwrap_or_default()
                .to_lowercase()
                .contains(&cmd.to_lowercase())
            && selector.matches(
                &app.labels
                    .iter()
                    .map(|(key, value)| (key.as_str(), value.as_str()))
                    .collect(),
            )
    });
    Ok(reply(
        200,
        json!({ "apps": Vec::from_iter(apps.map(|stored| view::app(stored, context.embeds_tasks()))) }),
    ))
}

pub(super) async fn create(context: &Context<'_>) -> Result {
    let definition = context.body()?;
    let id = id_of(&definition, &PathId::default())?;
    if context.apps.contains_key(&id) {
        return Err(Failure::exists("App", id));
    }
    let mut response = context
        .deploy(201, vec![Change::Set(App::parse(&id, definition, None)?)])
        .await?;
    // The response has the allocated service ports.
    if let Some(stored) = state::read(&*context.request.objects).await?.get(&id) {
        let mut app = view::app(stored, true);
        app["deployments"] =
            json!([{ "id": response.headers()["marathon-deployment-id"].to_str().ok() }]);
        *response.body_mut() = reply(201, app).into_body();
    }
    let collection = context.request.head.uri.path().trim_end_matches('/');
    Ok(http::with_header(
        response,
        "location",
        &format!("{collection}{id}"),
    ))
}

/// Refuses the definition of another app or group than the URL's.
pub(super) fn check_id(definition: &Value, id: &PathId) -> Result<()> {
    let is_same = |given: &str| {
        [PathId::default(), id.parent()]
            .iter()
            .any(|base| base.join(given).as_ref() == Ok(id))
    };
    ensure(
        definition["id"].is_null() || definition["id"].as_str().is_some_and(is_same),
        "id",
        "differs from the ID in the URL",
    )?;
    Ok(())
}

pub(super) async fn update(context: &Context<'_>, id: &PathId) -> Result {
    let definition = context.body()?;
    check_id(&definition, id)?;
    let code = if context.apps.contains_key(id) {
        200
    } else {
        201
    };
    context
        .deploy(code, vec![change(context, id, definition)?])
        .await
}

pub(super) async fn update_several(context: &Context<'_>) -> Result {
    let Value::Array(definitions) = context.body()? else {
        return Err(Status::bad_request("expected a list of apps").into());
    };
    let (mut changes, mut budget) = (Vec::new(), Budget::for_request());
    for definition in definitions {
        let id = id_of(&definition, &PathId::default())?;
        let change = change(context, &id, definition)?;
        // An item with only an ID expands to the whole stored app, so each is counted before the next is read.
        if let Some(app) = change.app() {
            lower(app, "", &mut budget).map_err(Invalid::first)?;
        }
        changes.push(change);
    }
    context.deploy(200, changes).await
}

fn change(context: &Context<'_>, id: &PathId, definition: Value) -> Result<Change> {
    let mut fields = definition.as_object().into_iter().flatten();
    if let Some(version) = definition["version"].as_str()
        && fields.all(|(name, value)| value.is_null() || name == "id" || name == "version")
    {
        return Ok(Change::Restore(revision(context, id, version)?));
    }
    let base = if context.request.head.method == hyper::Method::PATCH {
        Some(context.app(id)?)
    } else {
        context
            .apps
            .get(id)
            .filter(|_| context.flag("partialUpdate") != Some(false))
    };
    Ok(Change::Set(App::parse(
        id,
        definition,
        base.map(|stored| &stored.app),
    )?))
}

fn revision(context: &Context<'_>, id: &PathId, version: &str) -> Result<Revision> {
    let found = context
        .app(id)?
        .revisions()
        .find(|revision| revision.version == version);
    found.ok_or_else(|| Failure::not_found("Version", version))
}

pub(super) fn version(context: &Context<'_>, id: &PathId, version: &str) -> Result {
    Ok(reply(
        200,
        view::merged(
            revision(context, id, version)?.app.to_json(),
            json!({ "version": version }),
        ),
    ))
}

pub(super) fn versions(context: &Context<'_>, id: &PathId) -> Result {
    let versions = Vec::from_iter(
        context
            .app(id)?
            .revisions()
            .map(|revision| revision.version),
    );
    Ok(reply(200, json!({ "versions": versions })))
}
