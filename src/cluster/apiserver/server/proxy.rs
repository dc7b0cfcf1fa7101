//! Proxies HTTP requests to pods and services (the `proxy` subresource) and to extension API servers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, LOCATION, UPGRADE};
use hyper::http::request;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use orc_base::id::random_bytes;
use orc_base::subnet::CLOUD_METADATA;
use orc_kube::json::{items, strings};
use orc_kube::kinds::{ENDPOINT_SLICE, POD, SERVICE};
use orc_kube::{
    LabelSelector, ListOptions, MAX_BYTES, Object, Objects, Reason, Result, Scope, Status, Target,
};
use reqwest::RequestBuilder;

use crate::outbound::{Endpoint, request_error};
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};

/// Hop-by-hop headers, and headers that carry the client's identity.
const STRIPPED_HEADER_PREFIXES: [&str; 8] = [
    "authorization",
    "connection",
    "content-length",
    "host",
    "impersonate-",
    "proxy-",
    "transfer-encoding",
    "x-remote-",
];

/// The client's original request.
pub(super) struct ProxyRequest<'i> {
    pub(super) head: &'i request::Parts,
    pub(super) body: Bytes,
    pub(super) upgrade: Option<OnUpgrade>,
}

/// Handles `pods/proxy` and `services/proxy`. The name is `[SCHEME:]NAME[:PORT]`.
pub(super) async fn to_workload(
    state: &Arc<State>,
    call: Call,
    incoming: ProxyRequest<'_>,
) -> Result<Reply> {
    let (head, resource) = (incoming.head, &call.resource);
    let query = head
        .uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    if resource.proxy_path.is_empty() && matches!(head.method, Method::GET | Method::HEAD) {
        let mut reply = response::text(301, "");
        reply.headers_mut().extend(
            HeaderValue::from_bytes(format!("{}/{query}", head.uri.path()).as_bytes())
                .ok()
                .map(|to| (LOCATION, to)),
        );
        return Ok(reply);
    }
    let (scheme, name, port) = match resource.name.split(':').collect::<Vec<_>>()[..] {
        [name] => ("http", name, ""),
        [name, port] | ["", name, port] => ("http", name, port),
        [scheme @ ("http" | "https"), name, port] => (scheme, name, port),
        _ => {
            return Err(Status::bad_request(format!(
                "invalid proxy target {:?}: expected [SCHEME:]NAME[:PORT]",
                resource.name
            )));
        }
    };
    let kind = if resource.plural == POD.plural {
        &POD
    } else {
        &SERVICE
    };
    let (objects, target) = (
        state.objects(),
        Target::new(kind, &resource.namespace, name),
    );
    let options = Object::new("v1", &format!("{}ProxyOptions", kind.kind), "", name);
    objects
        .admit_connect(&target, "proxy", &options, &call.user)
        .await?;
    let object = objects.get(&target, "").await?;
    let address = if kind == &POD {
        pod_address(&object, port)?
    } else {
        service_address(objects, &object, port).await?
    };
    let url = format!(
        "{scheme}://{address}/{}{query}",
        resource.proxy_path.trim_start_matches('/')
    );
    let request = objects
        .context
        .outbound
        .request(head.method.clone(), &Endpoint::for_pod(url, address.ip()))?;
    let prefix = head
        .uri
        .path()
        .strip_suffix(resource.proxy_path.as_str())
        .unwrap_or_default()
        .to_owned();
    forward(state, call, request, incoming, Some(&prefix)).await
}

/// Handles a request for an API group that is registered by an APIService.
pub(super) async fn to_extension(
    state: &Arc<State>,
    call: Call,
    api: &Object,
    incoming: ProxyRequest<'_>,
) -> Result<Reply> {
    let path = incoming
        .head
        .uri
        .path_and_query()
        .map_or("", |path| path.as_str());
    let request = state
        .aggregator()
        .request(api, incoming.head.method.clone(), path, &call.user)
        .await?;
    forward(state, call, request, incoming, None).await
}

fn pod_address(pod: &Object, port: &str) -> Result<SocketAddr> {
    let declared = pod
        .list(&["spec", "containers"])
        .iter()
        .flat_map(|container| items(container, "ports"));
    let first = declared
        .filter_map(|port| port["containerPort"].as_u64())
        .next()
        .unwrap_or(80);
    let port = if port.is_empty() {
        u16::try_from(first).ok()
    } else {
        port.parse().ok()
    };
    let ip = pod.text(&["status", "podIP"]).parse::<IpAddr>().ok();
    // The pod IP is reported by a node, which must not be able to point a manager at its own loopback or
    // link-local addresses, or at a cloud metadata service.
    let is_routable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => {
            !(ip.is_loopback() || ip.is_link_local() || ip.is_unspecified() || ip.is_multicast())
        }
        IpAddr::V6(_) => false,
    };
    let address = ip.filter(|ip| is_routable(ip) && !CLOUD_METADATA.contains(ip));
    let address = address.zip(port).map(SocketAddr::from);
    address.ok_or_else(|| {
        Status::bad_request(
            "address not allowed: the pod has no routable IP address, or the port is not a number",
        )
    })
}

/// Picks a random ready endpoint. Only endpoints that refer to pods are used, because users can write any
/// address into an EndpointSlice.
async fn service_address(
    objects: &dyn Objects,
    service: &Object,
    port: &str,
) -> Result<SocketAddr> {
    let unavailable = |message: String| Status::new(Reason::ServiceUnavailable, message);
    let is_requested = |candidate: &&serde_json::Value| {
        candidate["name"].as_str().unwrap_or_default() == port
            || candidate["port"].as_u64() == port.parse().ok()
    };
    let service_port = service.list(&["spec", "ports"]).iter().find(is_requested);
    let service_port = service_port.ok_or_else(|| {
        unavailable(format!(
            "no service port {port:?} found for service {:?}",
            service.name()
        ))
    })?;
    let labels =
        LabelSelector::from_labels(&[("kubernetes.io/service-name", service.name())].into());
    let options = ListOptions {
        labels,
        ..ListOptions::default()
    };
    let mut ready = Vec::new();
    for slice in objects
        .list(
            &Scope::namespaced(&ENDPOINT_SLICE, service.namespace()),
            &options,
        )
        .await?
        .items
    {
        let name = |port: &serde_json::Value| port["name"].as_str().unwrap_or_default().to_owned();
        let Some(port) = slice
            .list(&["ports"])
            .iter()
            .find(|port| name(port) == name(service_port))
        else {
            continue;
        };
        for endpoint in slice
            .list(&["endpoints"])
            .iter()
            .filter(|endpoint| endpoint["conditions"]["ready"] != false)
        {
            let pod = endpoint["targetRef"]["name"]
                .as_str()
                .filter(|_| strings(endpoint, "addresses").next().is_some());
            ready.extend(pod.map(|pod| (pod.to_owned(), port["port"].to_string())));
        }
    }
    let chosen = ready.get(usize::from(u16::from_be_bytes(random_bytes())) % ready.len().max(1));
    let (pod, port) = chosen.ok_or_else(|| {
        unavailable(format!(
            "no endpoints available for service {:?}",
            service.name()
        ))
    })?;
    pod_address(
        &objects
            .get(&Target::new(&POD, service.namespace(), pod), "")
            .await?,
        port,
    )
}

/// If given, `prefix` is prepended to absolute paths in redirects and HTML links.
async fn forward(
    state: &Arc<State>,
    call: Call,
    mut request: RequestBuilder,
    incoming: ProxyRequest<'_>,
    prefix: Option<&str>,
) -> Result<Reply> {
    let permit = state.stream_permit()?;
    for (name, value) in &incoming.head.headers {
        if !STRIPPED_HEADER_PREFIXES
            .iter()
            .any(|start| name.as_str().starts_with(start))
        {
            request = request.header(name, value);
        }
    }
    if incoming.head.headers.contains_key(UPGRADE) {
        request = request.header(CONNECTION, "upgrade");
    }
    let to_status = |error: reqwest::Error| {
        Status::new(
            Reason::ServiceUnavailable,
            format!("error trying to reach service: {}", request_error(&error)),
        )
    };
    let upstream = request
        .body(incoming.body)
        .send()
        .await
        .map_err(to_status)?;
    let mut reply = Response::new(Empty::new().boxed_unsync());
    (*reply.status_mut(), *reply.headers_mut()) = (upstream.status(), upstream.headers().clone());
    let state = state.clone();
    let revoked = async move {
        let _permit = permit;
        state.until_revoked(&call).await;
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) = (upstream.status(), incoming.upgrade)
    {
        let mut server = upstream.upgrade().await.map_err(to_status)?;
        tokio::spawn(async move {
            let Ok(client) = upgrade.await else { return };
            let mut client = TokioIo::new(client);
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                () = revoked => {}
            }
        });
        return Ok(reply);
    }
    let header = |name| {
        upstream
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    if let Some(prefix) = prefix {
        if header(LOCATION).starts_with('/')
            && let Ok(location) = HeaderValue::from_str(&format!("{prefix}{}", header(LOCATION)))
        {
            reply.headers_mut().insert(LOCATION, location);
        }
        let has_plain_body = !upstream.headers().contains_key("content-encoding")
            && incoming.head.method != Method::HEAD;
        if header(CONTENT_TYPE).starts_with("text/html")
            && has_plain_body
            && upstream
                .content_length()
                .is_some_and(|length| length <= MAX_BYTES as u64)
        {
            let page = upstream.bytes().await.map_err(to_status)?;
            reply.headers_mut().remove(CONTENT_LENGTH);
            *reply.body_mut() = Full::new(
                std::str::from_utf8(&page)
                    .map_or(page.clone(), |page| rewrite_links(page, prefix).into()),
            )
            .boxed_unsync();
            return Ok(reply);
        }
    }
    let chunks = upstream
        .bytes_stream()
        .take_until(revoked)
        .take_while(|chunk| std::future::ready(chunk.is_ok()));
    *reply.body_mut() =
        StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk.unwrap_or_default()))))
            .boxed_unsync();
    Ok(reply)
}

fn rewrite_links(page: &str, prefix: &str) -> String {
    let links =
        regex_lite::Regex::new(r#"\b((?:href|src|action)=")/([^/])"#).expect("the regex is valid");
    let prefix = prefix.replace('"', "%22");
    links
        .replace_all(page, |found: &regex_lite::Captures<'_>| {
            format!("{}{prefix}/{}", &found[1], &found[2])
        })
        .into_owned()
}
