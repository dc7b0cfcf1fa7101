//! Routes the requests of Marathon's API.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Clock;
use orc_base::route::{Access, Route};
use orc_kube::adapter::{Adapter, Request, Response};
use orc_kube::{MAX_BYTES, Objects, Reason, Status};
use orc_marathon::id::PathId;
use serde_json::json;

use crate::http;
use crate::marathon::context::{Context, Failure, Result, reply};
use crate::marathon::plan::Change;
use crate::marathon::{apps, controller, deployments, events, groups, state, tasks, view};

/// The release whose API definition this follows.
const API_VERSION: &str = "1.11.0";
/// Write conflicts are common, because the status of a Deployment changes constantly.
const MAX_ATTEMPTS: usize = 10;

/// Marathon's API.
pub struct Marathon {
    clock: Arc<dyn Clock>,
}

impl Marathon {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock }
    }

    async fn attempt(&self, request: &Request) -> Result {
        let path = Vec::from_iter(request.path.iter().map(String::as_str));
        let is_group_version = matches!(
            path[..],
            ["v2", "groups", .., "versions"] | ["v2", "groups", .., "versions", _]
        );
        let Some(route) = request.route.filter(|_| !is_group_version) else {
            return Err(unsupported(request));
        };
        let apps = if route.access == Access::Session {
            state::Apps::new()
        } else if request.header("origin").is_empty() {
            state::read(&*request.objects).await?
        } else {
            // A web page could send the writes that have no body with its visitor's client certificate.
            return Err(
                Status::new(Reason::Forbidden, "requests from web pages are not allowed").into(),
            );
        };
        let context = Context {
            request,
            apps,
            version: state::timestamp(self.clock.now()),
        };
        dispatch(route, &context, &self.clock).await
    }
}

/// Every manager serves the whole API, so each is a leader to its clients.
fn authority(request: &Request) -> &str {
    request
        .head
        .uri
        .authority()
        .map_or(request.header("host"), |authority| authority.as_str())
}

fn info(request: &Request) -> serde_json::Value {
    json!({
        "name": "marathon",
        "version": API_VERSION,
        "buildref": concat!("orc-", env!("CARGO_PKG_VERSION")),
        "elected": true,
        "leader": authority(request),
        "http_config": {},
        "marathon_config": {},
        "zookeeper_config": {},
    })
}

macro_rules! table {
    (|$context:ident, $clock:ident| $($method:ident [$($pattern:literal),+] $rules:tt => $handler:expr;)*) => {
        pub const ROUTES: &[Route] = &[$($(orc_base::route!($method $pattern $rules),)+)*];

        async fn dispatch(route: &Route, $context: &Context<'_>, $clock: &Arc<dyn Clock>) -> Result {
            match route.pattern {
                $($($pattern)|+ if route.method == stringify!($method) => $handler,)*
                _ => Err(unsupported($context.request)),
            }
        }
    };
}

// The context of a `Session` route has no apps.
table! {
    |context, clock|
    GET ["/ping"] (Session, Empty) => Ok(http::text(200, "pong"));
    HEAD ["/ping"] (Session, Empty) => Ok(http::text(200, "pong"));
    GET ["/v2/events"] (Session, Empty) => events::subscribe(context.request, clock.clone()).await;
    GET ["/v2/leader"] (Session, Empty) => Ok(reply(200, json!({ "leader": authority(context.request) })));
    GET ["/v2/info"] (Session, Empty) => Ok(reply(200, info(context.request)));
    GET ["/v2/apps", "/v2/apps/*", "/v2/apps/{..}/*"] (Can("list", "deployments.apps"), Empty)
        => apps::list(context, &id(context)?);
    POST ["/v2/apps"] (Can("create", "deployments.apps"), JsonUpTo(MAX_BYTES)) => apps::create(context).await;
    PUT ["/v2/apps"] (Can("patch", "deployments.apps"), JsonUpTo(MAX_BYTES)) => apps::update_several(context).await;
    PATCH ["/v2/apps"] (Can("patch", "deployments.apps"), JsonUpTo(MAX_BYTES)) => apps::update_several(context).await;
    POST ["/v2/apps/{..}/restart"] (Can("patch", "deployments.apps"), Empty)
        => context.deploy(200, vec![Change::Restart(context.app(&id(context)?)?.app.clone())]).await;
    GET ["/v2/apps/{..}/tasks"] (Can("list", "deployments.apps"), Empty) => tasks::list(context, Some(&id(context)?));
    DELETE ["/v2/apps/{..}/tasks"] (Can("delete", "pods"), Empty) => tasks::kill_all(context, &id(context)?).await;
    DELETE ["/v2/apps/{..}/tasks/{}"] (Can("delete", "pods"), Empty) => kill_task(context).await;
    GET ["/v2/apps/{..}/versions"] (Can("list", "deployments.apps"), Empty) => apps::versions(context, &id(context)?);
    GET ["/v2/apps/{..}/versions/{}"] (Can("list", "deployments.apps"), Empty) => get_version(context);
    GET ["/v2/apps/{..}"] (Can("list", "deployments.apps"), Empty) => get_app(context);
    PUT ["/v2/apps/{..}"] (Can("patch", "deployments.apps"), JsonUpTo(MAX_BYTES))
        => apps::update(context, &id(context)?).await;
    PATCH ["/v2/apps/{..}"] (Can("patch", "deployments.apps"), JsonUpTo(MAX_BYTES))
        => apps::update(context, &id(context)?).await;
    DELETE ["/v2/apps/{..}"] (Can("delete", "deployments.apps"), Empty) => remove_app(context).await;
    GET ["/v2/groups", "/v2/groups/{..}"] (Can("list", "deployments.apps"), Empty)
        => groups::get(context, &id(context)?);
    POST ["/v2/groups", "/v2/groups/{..}"] (Can("create", "deployments.apps"), JsonUpTo(MAX_BYTES))
        => groups::create(context, &id(context)?).await;
    PUT ["/v2/groups", "/v2/groups/{..}"] (Can("patch", "deployments.apps"), JsonUpTo(MAX_BYTES))
        => groups::update(context, &id(context)?).await;
    DELETE ["/v2/groups", "/v2/groups/{..}"] (Can("delete", "deployments.apps"), Empty)
        => groups::delete(context, &id(context)?).await;
    GET ["/v2/tasks"] (Can("list", "deployments.apps"), Empty) => tasks::list(context, None);
    POST ["/v2/tasks/delete"] (Can("delete", "pods"), JsonUpTo(MAX_BYTES)) => tasks::kill_listed(context).await;
    GET ["/v2/deployments"] (Can("list", "deployments.apps"), Empty) => deployments::list(context);
    DELETE ["/v2/deployments/{}"] (Can("patch", "deployments.apps"), Empty)
        => deployments::cancel(context, &context.request.name).await;
}

fn unsupported(request: &Request) -> Failure {
    let (method, path) = (&request.head.method, request.path.join("/"));
    Status::new(
        Reason::NotFound,
        format!("{method} /{path} is not supported"),
    )
    .into()
}

/// The app or group in the route's placeholder, or the root group.
fn id(context: &Context<'_>) -> Result<PathId> {
    Ok(PathId::default().join(&context.request.name)?)
}

/// Everything after `/v2/apps`, because a group may be called `tasks` or `versions`.
fn whole_id(context: &Context<'_>) -> Result<PathId> {
    Ok(PathId::default().join(&context.request.path[2..].join("/"))?)
}

fn get_app(context: &Context<'_>) -> Result {
    let app = view::app(context.app(&whole_id(context)?)?, true);
    Ok(reply(200, json!({ "app": app })))
}

async fn remove_app(context: &Context<'_>) -> Result {
    let removal = Change::Remove(whole_id(context)?);
    context.deploy(200, vec![removal]).await
}

fn get_version(context: &Context<'_>) -> Result {
    match context.request.path.last() {
        Some(version) if version.contains(':') => apps::version(context, &id(context)?, version),
        _ => get_app(context),
    }
}

async fn kill_task(context: &Context<'_>) -> Result {
    let app = id(context)?;
    match context.request.path.last() {
        Some(task) if context.apps.contains_key(&app) => tasks::kill_one(context, &app, task).await,
        _ => remove_app(context).await,
    }
}

#[async_trait]
impl Adapter for Marathon {
    fn name(&self) -> &'static str {
        "marathon"
    }

    fn serves(&self, path: &[&str]) -> bool {
        matches!(path, ["ping"] | ["v2", ..])
    }

    fn routes(&self) -> &'static [Route] {
        ROUTES
    }

    async fn handle(&self, request: Request) -> Response {
        let mut retries = 1..MAX_ATTEMPTS;
        loop {
            match self.attempt(&request).await {
                Err(Failure::Status(status))
                    if status.reason() == Reason::Conflict && retries.next().is_some() => {}
                result => return result.unwrap_or_else(Failure::into_response),
            }
        }
    }

    async fn run(&self, objects: &dyn Objects) -> orc_kube::Result<()> {
        controller::run(objects).await
    }
}
