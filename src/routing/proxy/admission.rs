//! Applies a route's access controls to a request. Each check returns the rejection response, or `None` to
//! admit the request.

use std::net::IpAddr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::header;
use hyper::{HeaderMap, Method, Response, StatusCode};
use orc_host::ingress::access::{Access, AddressRange};
use orc_host::ingress::table::{ListenerKind, Policy};

use crate::attempt::OutboundRequest;
use crate::auth::{Authorizer, RouteAuth};
use crate::client::Client;
use crate::filters::header_value;
use crate::forward::Forwarder;
use crate::replay::ReplayBody;
use crate::response::{self, Exchange, ResponseBody, rejection};
use crate::{headers, variables};

const AUTHORIZER_TIMEOUT: Duration = Duration::from_secs(30);
/// The unused body of an authorizer's response is drained up to this size, so that its connection can be
/// reused.
const MAX_DISCARDED_BYTES: usize = 64 << 10;

type Rejection = Option<Response<ResponseBody>>;

/// RFC 6761, section 6.3: these names mean the client's own machine, so a route for one is private to this host.
/// `origin` is the client that a trusted proxy reports, which can only narrow that.
pub(crate) fn check_localhost(route_host: &str, client: &Client, origin: IpAddr) -> Rejection {
    let is_private = route_host.trim_end_matches('.').rsplit('.').next() == Some("localhost");
    let is_local = client.is_loopback && origin.is_loopback() && !client.is_member();
    (is_private && !is_local).then(|| {
        rejection(
            StatusCode::FORBIDDEN,
            "names below localhost are served only to loopback addresses",
        )
    })
}

pub(crate) fn check_address(access: &Access, client: IpAddr) -> Rejection {
    if access.blocked {
        return Some(rejection(
            StatusCode::SERVICE_UNAVAILABLE,
            "the route's service is stopped, or its configuration is invalid",
        ));
    }
    let is_allowed = access
        .allow_from
        .as_ref()
        .is_none_or(|ranges| AddressRange::any_contains(ranges, client));
    (!is_allowed || AddressRange::any_contains(&access.deny_from, client))
        .then(|| rejection(StatusCode::FORBIDDEN, "the client's address is not allowed"))
}

/// Whether the client is exempt from authentication. If so, the headers that identify a user are removed from
/// its request.
pub(crate) fn check_exemption(
    access: &Access,
    auth: &RouteAuth,
    client: IpAddr,
    request: &mut HeaderMap,
) -> bool {
    let is_exempt = AddressRange::any_contains(&access.exempt, client);
    if is_exempt {
        for name in auth
            .authorizer
            .iter()
            .flat_map(|authorizer| &authorizer.response_headers)
        {
            headers::remove_cgi_aliases(request, name.as_str());
        }
    }
    is_exempt
}

pub(crate) fn check_certificate(
    auth: &RouteAuth,
    client: &Client,
    host: &str,
    headers: &mut HeaderMap,
) -> Rejection {
    let presented = client.certificate.as_deref();
    let status = auth.certificate.as_ref()?.check(presented, headers).err()?;
    // RFC 9110, section 15.5.20: after a 421, a browser that reused a connection opens a new one for this
    // host.
    let is_for_other_host = client
        .server_name
        .as_deref()
        .is_some_and(|name| name != host);
    Some(
        if client.listener == ListenerKind::Https && (presented.is_none() || is_for_other_host) {
            rejection(
                StatusCode::MISDIRECTED_REQUEST,
                "this host needs its own connection, with a client certificate",
            )
        } else {
            rejection(status, "a valid client certificate is required")
        },
    )
}

/// A request before the route's filters have changed it.
pub(crate) struct OriginalRequest {
    pub(crate) method: Method,
    /// The normalized path, and the query.
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
}

impl OriginalRequest {
    fn expand(&self, template: &str) -> Option<String> {
        variables::expand(template, &self.method, &self.target, &self.headers).ok()
    }

    /// Sets the headers of both Traefik and ingress-nginx, so that a client can forge neither.
    fn subrequest(&self, authorizer: &Authorizer) -> Option<OutboundRequest> {
        let mut map = self.headers.clone();
        map.remove(header::CONTENT_LENGTH);
        for name in &authorizer.response_headers {
            if name != header::AUTHORIZATION && name != header::COOKIE {
                headers::remove_cgi_aliases(&mut map, name.as_str());
            }
        }
        let url = self.expand("$scheme://$http_host$request_uri")?;
        for (name, value) in [
            ("x-forwarded-method", self.method.as_str()),
            ("x-forwarded-uri", self.target.as_str()),
            ("x-original-method", self.method.as_str()),
            ("x-original-uri", self.target.as_str()),
            ("x-original-url", url.as_str()),
        ] {
            headers::remove_cgi_aliases(&mut map, name);
            map.insert(name, header_value(value).ok()?);
        }
        if let Some(host) = &authorizer.host {
            map.insert(header::HOST, host.clone());
        }
        Some(OutboundRequest {
            source_ip: None,
            method: authorizer.method.clone(),
            target: self.expand(&authorizer.spec.path)?.parse().ok()?,
            headers: map,
            body: ReplayBody::default(),
            is_grpc: false,
            upgrade: None,
            hints: None,
            original: None,
            was_sent: false.into(),
        })
    }
}

/// Checks the password, then queries the authorizer. The resulting identity is added to the backend's
/// `headers`.
pub(crate) async fn authenticate(
    auth: &RouteAuth,
    exchange: &mut Exchange,
    original: &OriginalRequest,
    headers: &mut HeaderMap,
) -> Rejection {
    if let Some(passwords) = &auth.passwords {
        let user = match passwords.authenticate(&original.headers).await {
            Ok(user) => user,
            Err(status) => {
                let mut response = response::proxy_error(status);
                response
                    .headers_mut()
                    .insert(header::WWW_AUTHENTICATE, passwords.challenge.clone());
                return Some(response);
            }
        };
        // A filter may have replaced the header with the backend's own credentials.
        if headers.get(header::AUTHORIZATION) == original.headers.get(header::AUTHORIZATION) {
            headers.remove(header::AUTHORIZATION);
        }
        if let Ok(name) = header_value(&user) {
            headers.insert("x-orc-user", name);
        }
        if let Some(record) = &mut exchange.record {
            record.user = Some(user);
        }
    }
    authorize(auth.authorizer.as_ref()?, exchange, original, headers).await
}

async fn authorize(
    authorizer: &Authorizer,
    exchange: &mut Exchange,
    original: &OriginalRequest,
    headers: &mut HeaderMap,
) -> Rejection {
    let state = exchange.client.state.clone();
    let query = async {
        let request = original.subrequest(authorizer)?;
        let policy = Policy {
            timeout: Some(AUTHORIZER_TIMEOUT),
            ..Policy::default()
        };
        let delivery =
            Forwarder::for_upstream(&state, &authorizer.spec.upstream, &policy, &request)?;
        delivery.run().await.ok()
    };
    let Some(mut response) = query.await.map(response::relay) else {
        return Some(rejection(
            StatusCode::SERVICE_UNAVAILABLE,
            "the authentication service is not available",
        ));
    };
    if let (StatusCode::UNAUTHORIZED, Some(url)) = (response.status(), &authorizer.spec.sign_in)
        && let Some(Ok(location)) = original.expand(url).as_deref().map(header_value)
    {
        *response.status_mut() = StatusCode::FOUND;
        response.headers_mut().insert(header::LOCATION, location);
    }
    if !response.status().is_success() {
        // If the subrequest was HEAD, the header does not describe this body.
        response.headers_mut().remove(header::CONTENT_LENGTH);
        return Some(response);
    }
    let (granted, body) = response.into_parts();
    for name in &authorizer.response_headers {
        headers::remove_cgi_aliases(headers, name.as_str());
        for value in granted.headers.get_all(name) {
            headers.append(name, value.clone());
        }
    }
    // The authorizer may have refreshed the session cookie.
    let cookies = granted.headers.get_all(header::SET_COOKIE).iter();
    exchange
        .added_headers
        .extend(cookies.map(|cookie| (header::SET_COOKIE, cookie.clone())));
    tokio::spawn(tokio::time::timeout(
        AUTHORIZER_TIMEOUT,
        Limited::new(body, MAX_DISCARDED_BYTES).collect(),
    ));
    None
}
