//! Authenticates requests and routes them to their handlers.

use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::LOCATION;
use hyper::{Method, Request, StatusCode};
use orc_base::clock::{Clock as _, SystemClock};
use orc_base::{Error, Result, url};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_host::Containers as _;
use serde_json::json;

use crate::auth::{Authenticator, is_same_origin};
use crate::backend::Backend;
use crate::hide::{self, Format};
use crate::holdings::Holdings;
use crate::read::ReadRequest;
use crate::reply::{self, Reply};
use crate::{actions, projects, terminal, websocket};

const MAX_ACTION_BYTES: usize = 1 << 20;

pub(crate) async fn respond(
    authenticator: &Authenticator,
    backend: Arc<Backend>,
    peer: SocketAddr,
    request: Request<Incoming>,
) -> Reply {
    let path = request.uri().path();
    if !is_same_origin(request.headers()) {
        return reply::message(
            StatusCode::FORBIDDEN,
            "the Host or Origin header is not that of this dashboard",
        );
    }
    if let Some(location) = authenticator
        .launch(path, peer)
        .and_then(|url| url.parse().ok())
    {
        let mut reply = reply::message(StatusCode::SEE_OTHER, "see Location");
        reply.headers_mut().insert(LOCATION, location);
        return reply;
    }
    if !path.starts_with("/api/") && [Method::GET, Method::HEAD].contains(request.method()) {
        return reply::file(path);
    }
    if !authenticator.has_token(request.headers()) {
        return reply::message(
            StatusCode::UNAUTHORIZED,
            "missing or invalid token: open the URL that `orc ui` printed",
        );
    }
    api(backend, request)
        .await
        .unwrap_or_else(|error| reply::error(&error))
}

async fn api(backend: Arc<Backend>, mut request: Request<Incoming>) -> Result<Reply> {
    let uri = request.uri().clone();
    let query: Vec<_> = url::parameters(uri.query().unwrap_or_default()).collect::<Result<_>>()?;
    let parameter = |name: &str| {
        let found = query.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.clone()).unwrap_or_default()
    };
    let is_write = request.method() != Method::GET || uri.path() == "/api/terminal";
    if is_write && backend.options.read_only {
        return Err(Error::denied(
            "the dashboard was started with `--read-only`",
        ));
    }
    match (request.method().as_str(), uri.path()) {
        ("GET", "/api/session") => Ok(reply::json(&json!({
            "readOnly": backend.options.read_only,
            "remoteHost": backend.options.remote_host,
        }))),
        ("GET", "/api/revisions") => {
            let mut revisions = backend
                .projects
                .perform(parameter("project"), projects::Operation::Revisions)
                .await?;
            hide::hide(&mut revisions, Format::Compose, &backend.vault);
            Ok(reply::json(&revisions))
        }
        // A `POST`, so that `--read-only` refuses it.
        ("POST", "/api/reveal") => {
            let number = parameter("number").parse();
            let number = number.map_err(|_| Error::invalid("invalid `number`"))?;
            Ok(reply::json(&backend.vault.reveal(number)?.into()))
        }
        ("GET", "/api/running") => Ok(reply::json(&backend.running.lock().clone().into())),
        ("GET", "/api/holdings") => Ok(reply::json(&json!(Holdings::read(&backend.daemon).await?))),
        ("GET", "/api/stranded") => Ok(reply::json(
            &orc_commands::cluster::stranded_volume_warnings(
                &*backend.daemon,
                &parameter("node"),
                false,
            )
            .await
            .into(),
        )),
        ("GET", "/api/outdated") => {
            let rows = backend
                .projects
                .perform(parameter("project"), projects::Operation::Outdated);
            Ok(reply::json(&rows.await?))
        }
        ("GET", "/api/source") => {
            let all = backend.daemon.sources().list().await?;
            let source = all
                .iter()
                .find(|source| source.project == parameter("project"));
            let described =
                source.map(|source| json!({ "summary": source.summary(), "source": source }));
            Ok(reply::json(&described.into()))
        }
        ("GET", "/api/next-run") => {
            let service = parameter("service");
            let next = backend.projects.perform(
                parameter("project"),
                projects::Operation::NextRun { service },
            );
            Ok(reply::json(&next.await?))
        }
        ("GET", "/api/why") => {
            let (name, namespace) = (parameter("name"), parameter("namespace"));
            let explanation = backend.kube(|objects| async move {
                let now = SystemClock.now();
                orc_scheduler::why::explain_placement(&*objects, &name, &namespace, true, now).await
            });
            Ok(reply::json(&explanation.await?.texts.into()))
        }
        ("GET", "/api/diagnosis") => {
            let container = backend
                .daemon
                .inspect_container(&parameter("container"))
                .await?;
            let mut diagnosis =
                Diagnosis::examine(&*backend.daemon, &container, SystemClock.now()).await;
            if let Some(output) = &mut diagnosis.probe {
                hide::mask(output, &container.env);
            }
            Ok(reply::json(&json!({
                "failed": diagnosis.failed,
                "summary": diagnosis.summary(),
                "text": diagnosis.to_string(),
            })))
        }
        ("GET", "/api/terminal") => {
            let container = parameter("container");
            websocket::accept(&mut request, |socket| {
                terminal::run(backend, container, socket)
            })
        }
        ("GET", path) if websocket::is_requested(&request) => {
            let read = ReadRequest::parse(path, &query)?;
            websocket::accept(&mut request, |socket| read.stream(backend, socket))
        }
        ("GET", path) => ReadRequest::parse(path, &query)?.fetch(&backend).await,
        ("POST", "/api/actions") => {
            let body = Limited::new(request.into_body(), MAX_ACTION_BYTES)
                .collect()
                .await;
            let body =
                body.map_err(|error| Error::invalid(format!("read the request: {error}")))?;
            let request: serde_json::Value =
                serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
            let action = serde_json::from_value(request.clone());
            let action =
                action.map_err(|error| Error::invalid(format!("invalid action: {error}")))?;
            // Spawned so that the action continues if the page is closed.
            let result = tokio::spawn(async move {
                backend.running.lock().push(request.clone());
                let result = actions::perform(&backend, action).await;
                backend.running.lock().retain(|other| *other != request);
                result
            })
            .await;
            let message = result.map_err(|error| Error::internal(error.to_string()))??;
            Ok(reply::json(&json!({ "message": message })))
        }
        _ => Err(Error::not_found("no such route")),
    }
}
