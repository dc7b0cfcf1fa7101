//! Receives the webhooks of GitHub, Gitea and GitLab.
//!
//! A request only triggers a poll. Its body is hashed as it arrives and never parsed, so it cannot name a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use orc_base::{id, server};
use orc_docker_api::sources::WEBHOOK;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::record::Record;
use crate::service::Service;
use crate::signature::Signature;

const MAX_CONNECTIONS: usize = 64;
/// GitHub's limit.
const MAX_BODY_BYTES: usize = 25 << 20;
/// Of a whole connection. The forges give up sooner.
const TIMEOUT: Duration = Duration::from_secs(15);

/// One for each address that a source names.
#[derive(Default)]
pub(crate) struct Listeners(BTreeMap<SocketAddr, AbortOnDropHandle<()>>);

impl Listeners {
    pub(crate) async fn update(&mut self, service: &Arc<Service>, records: &[Record]) {
        let mut wanted = BTreeSet::from_iter(
            records
                .iter()
                .filter_map(|record| record.source.settings.webhook),
        );
        self.0.retain(|address, _| wanted.remove(address));
        let mut errors = BTreeMap::new();
        for address in wanted {
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    let task = tokio::spawn(serve(service.clone(), address, listener));
                    self.0.insert(address, AbortOnDropHandle::new(task));
                }
                Err(error) => _ = errors.insert(address, format!("listen on {address}: {error}")),
            }
        }
        *service.listen_errors.lock() = errors;
    }
}

async fn serve(service: Arc<Service>, address: SocketAddr, listener: TcpListener) {
    let handle = |(stream, _)| {
        let service = service.clone();
        let respond = service_fn(move |request| {
            let service = service.clone();
            async move {
                let status = receive(&service, address, request).await;
                let mut response = Response::new(format!("{status}\n"));
                *response.status_mut() = status;
                Ok::<_, Infallible>(response)
            }
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), respond);
        tokio::time::timeout(TIMEOUT, async { _ = connection.await })
    };
    server::serve(
        "source-webhook",
        listener,
        MAX_CONNECTIONS,
        std::future::pending(),
        handle,
    )
    .await;
}

async fn receive(service: &Service, address: SocketAddr, request: Request<Incoming>) -> StatusCode {
    let (head, body) = request.into_parts();
    let Some(project) = WEBHOOK
        .capture(head.uri.path())
        .filter(|_| head.method == WEBHOOK.method)
    else {
        return StatusCode::NOT_FOUND;
    };
    let Ok(record) = service.store.sources.get(project).await else {
        return StatusCode::SERVICE_UNAVAILABLE;
    };
    // An unknown project is answered like a wrong signature.
    let secret = record
        .filter(|record| record.source.settings.webhook == Some(address))
        .and_then(|record| record.secrets.webhook)
        .filter(|secret| !secret.is_empty())
        .unwrap_or_else(|| id::hex(&id::random_bytes::<32>()));
    let header = |name: &str| head.headers.get(name).map(|value| value.as_bytes());
    let mut signature = Signature::read(&head.headers, &secret);
    let has_token =
        header("x-gitlab-token").is_some_and(|token| token.ct_eq(secret.as_bytes()).into());
    if signature.is_none() && !has_token {
        return StatusCode::UNAUTHORIZED;
    }
    let mut body = Limited::new(body, MAX_BODY_BYTES);
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => {
                if let Some(signature) = &mut signature {
                    signature.update(&frame.into_data().unwrap_or_default());
                }
            }
            Err(_) => return StatusCode::PAYLOAD_TOO_LARGE,
        }
    }
    if !signature.is_none_or(Signature::verify) {
        return StatusCode::UNAUTHORIZED;
    }
    service
        .request_poll(project)
        .await
        .map_or(StatusCode::SERVICE_UNAVAILABLE, |()| StatusCode::ACCEPTED)
}
