//! Routes the requests of Marathon's API.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Clock;
use orc_kube::adapter::{Adapter, Request, Response};
use orc_kube::{Objects, Reason, Status};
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
        match (request.head.method.as_str(), &path[..]) {
            ("GET" | "HEAD", ["ping"]) => Ok(http::text(200, "pong")),
            ("GET", ["v2", "events"]) => events::subscribe(request, self.clock.clone()).await,
            ("GET", ["v2", "leader"]) => Ok(reply(200, json!({ "leader": authority(request) }))),
            ("GET", ["v2", "info"]) => Ok(reply(200, info(request))),
            // A web page could send the writes that have no body with its visitor's client certificate.
            _ if !request.header("origin").is_empty() => Err(Status::new(
                Reason::Forbidden,
                "requests from web pages are not allowed",
            )
            .into()),
            (method, path) => {
                let apps = state::read(&*request.objects).await?;
                route(
                    &Context {
                        request,
                        apps,
                        version: state::timestamp(self.clock.now()),
                    },
                    method,
                    &path[1..],
                )
                .await
            }
        }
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

async fn route(context: &Context<'_>, method: &str, path: &[&str]) -> Result {
    let id = |segments: &[&str]| PathId::default().join(&segments.join("/"));
    let unsupported = || {
        Err(Status::new(
            Reason::NotFound,
            format!(
                "{method} /{} is not supported",
                context.request.path.join("/")
            ),
        )
        .into())
    };
    match (method, path) {
        ("GET", ["apps"]) => apps::list(context, &PathId::default()),
        ("POST", ["apps"]) => apps::create(context).await,
        ("PUT" | "PATCH", ["apps"]) => apps::update_several(context).await,
        ("GET", ["apps", group @ .., "*"]) => apps::list(context, &id(group)?),
        ("POST", ["apps", app @ .., "restart"]) => {
            context
                .deploy(
                    200,
                    vec![Change::Restart(context.app(&id(app)?)?.app.clone())],
                )
                .await
        }
        ("GET", ["apps", app @ .., "tasks"]) => tasks::list(context, Some(&id(app)?)),
        ("DELETE", ["apps", app @ .., "tasks"]) => tasks::kill_all(context, &id(app)?).await,
        ("GET", ["apps", app @ .., "versions"]) => apps::versions(context, &id(app)?),
        // A group may be called `tasks` or `versions`.
        ("DELETE", ["apps", app @ .., "tasks", task]) if context.apps.contains_key(&id(app)?) => {
            tasks::kill_one(context, &id(app)?, task).await
        }
        ("GET", ["apps", app @ .., "versions", version]) if version.contains(':') => {
            apps::version(context, &id(app)?, version)
        }
        ("GET", ["apps", app @ ..]) => Ok(reply(
            200,
            json!({ "app": view::app(context.app(&id(app)?)?, true) }),
        )),
        ("PUT" | "PATCH", ["apps", app @ ..]) => apps::update(context, &id(app)?).await,
        ("DELETE", ["apps", app @ ..]) => context.deploy(200, vec![Change::Remove(id(app)?)]).await,
        (_, ["groups", .., "versions"] | ["groups", .., "versions", _]) => unsupported(),
        ("GET", ["groups", group @ ..]) => groups::get(context, &id(group)?),
        ("POST", ["groups", group @ ..]) => groups::create(context, &id(group)?).await,
        ("PUT", ["groups", group @ ..]) => groups::update(context, &id(group)?).await,
        ("DELETE", ["groups", group @ ..]) => groups::delete(context, &id(group)?).await,
        ("GET", ["tasks"]) => tasks::list(context, None),
        ("POST", ["tasks", "delete"]) => tasks::kill_listed(context).await,
        ("GET", ["deployments"]) => deployments::list(context),
        ("DELETE", ["deployments", id]) => deployments::cancel(context, id).await,
        _ => unsupported(),
    }
}

#[async_trait]
impl Adapter for Marathon {
    fn serves(&self, path: &[&str]) -> bool {
        matches!(path, ["ping"] | ["v2", ..])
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
