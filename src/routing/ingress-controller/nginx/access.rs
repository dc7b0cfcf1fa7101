//! The annotations that restrict access or protect the connection to the backend.

use orc_base::units::parse_bytes;
use orc_base::{Context as _, Result};
use orc_host::ingress::access::{
    Access, AddressRange, BackendTls, BasicAuth, ClientCertificate, ForwardAuth, MissingCertificate,
};
use orc_host::ingress::htpasswd;
use orc_host::ingress::table::{RateLimit, Route};
use orc_ingress::{Builder, Owner};
use orc_kube::json::text;

use crate::nginx::annotations::{Annotations, Url, invalid};
use crate::rules::{backend_service, paths};
use crate::source::{SHARE_AUTH_ANNOTATION, restricts_access, shares_auth};
use crate::view::View;

/// Validated annotations whose Secrets and Services have not been resolved yet.
pub(crate) struct Protection<'a> {
    annotations: Annotations<'a>,
    pub(crate) access: Access,
    rate_limit: Option<RateLimit>,
    password_secret: Option<&'a str>,
    is_password_map: bool,
    auth_url: Option<Url<'a>>,
    protocol: &'static str,
    backend_secret: Option<&'a str>,
    verifies_backend: bool,
}

impl<'a> Protection<'a> {
    pub(crate) fn parse(annotations: Annotations<'a>) -> Result<Self> {
        annotations.check_supported(false)?;
        annotations.choice("auth-type", &["basic"])?;
        annotations.require("auth-secret", &["auth-type"])?;
        annotations.require("auth-url", &["auth-signin", "auth-response-headers"])?;
        annotations.require("proxy-ssl-secret", &["proxy-ssl-verify"])?;
        let ranges = |name| -> Result<Option<Vec<AddressRange>>> {
            let ranges: Result<_> = annotations
                .list(name, "")
                .iter()
                .map(|range| range.parse::<AddressRange>())
                .collect();
            annotations
                .get(name)
                .map(|_| ranges)
                .transpose()
                .map_err(|error| invalid(name, error))
        };
        let size = annotations
            .get("proxy-body-size")
            .map(parse_bytes)
            .transpose();
        let auth_url = annotations
            .get("auth-url")
            .map(|url| Url::parse("auth-url", url))
            .transpose()?;
        let protocol =
            annotations.choice("backend-protocol", &["HTTP", "HTTPS", "GRPC", "GRPCS"])?;
        let verifies_backend = annotations.choice("proxy-ssl-verify", &["off", "on"])? == "on";
        if verifies_backend && !protocol.ends_with('S') {
            return Err(invalid(
                "proxy-ssl-verify",
                "requires backend-protocol HTTPS or GRPCS",
            ));
        }
        let mut allow_from =
            ranges("allowlist-source-range")?.or(ranges("whitelist-source-range")?);
        let authenticates = auth_url.is_some() || annotations.get("auth-secret").is_some();
        let exempt =
            allow_from.take_if(|_| authenticates && annotations.get("satisfy") == Some("any"));
        Ok(Self {
            annotations,
            access: Access {
                allow_from,
                exempt: exempt.unwrap_or_default(),
                deny_from: ranges("denylist-source-range")?.unwrap_or_default(),
                max_body_bytes: size
                    .map_err(|error| invalid("proxy-body-size", error))?
                    .filter(|size| *size > 0),
                forward_auth: auth_url.as_ref().map(|url| forward_auth(annotations, url)),
                ..Access::default()
            },
            rate_limit: rate_limit(annotations)?,
            password_secret: annotations.secret("auth-secret")?,
            is_password_map: annotations.choice("auth-secret-type", &["auth-file", "auth-map"])?
                == "auth-map",
            auth_url,
            protocol,
            backend_secret: annotations.secret("proxy-ssl-secret")?,
            verifies_backend,
        })
    }

    /// Adds the access checks to a route. The route's host must already be set.
    pub(crate) fn apply(
        &self,
        builder: &mut Builder<'_>,
        view: &View,
        owner: Owner<'_>,
        route: &mut Route,
    ) -> Result<()> {
        route.access = self.access.clone();
        route.policy.rate_limit = self.rate_limit;
        if let Some(secret) = self.password_secret {
            let file = if self.is_password_map {
                view.password_map(owner.scope, secret)
            } else {
                view.value("Secret", owner.scope, secret, "auth")?
            };
            route.access.basic_auth = Some(BasicAuth {
                realm: self
                    .annotations
                    .get("auth-realm")
                    .unwrap_or("Authentication Required")
                    .to_owned(),
                users: htpasswd::parse(&file)
                    .context(|| format!("secret {}/{secret}", owner.scope))?,
            });
        }
        if let Some((url, auth)) = self
            .auth_url
            .as_ref()
            .zip(route.access.forward_auth.as_mut())
        {
            auth.upstream = auth_upstream(builder, view, owner, url, &route.matcher.host)?;
        }
        Ok(())
    }

    /// The upstream of a backend, with the annotated protocol. A BackendTLSPolicy takes precedence.
    pub(crate) fn upstream(
        &self,
        builder: &mut Builder<'_>,
        view: &View,
        owner: Owner<'_>,
        (service, port): (&str, &str),
    ) -> Result<String> {
        let upstream = builder.upstream(owner, service, port);
        if !self.protocol.ends_with('S') || view.verified_tls(owner.scope, service, port).is_some()
        {
            return Ok(upstream);
        }
        let name = self.annotations.get("proxy-ssl-name");
        let mut tls = BackendTls {
            server_name: name
                .map_or_else(|| format!("{service}.{}.svc", owner.scope), str::to_owned),
            insecure: !self.verifies_backend,
            ..BackendTls::default()
        };
        if let Some(secret) = self.backend_secret {
            tls.ca = self
                .verifies_backend
                .then(|| view.ca_certificates("Secret", owner.scope, secret))
                .transpose()?;
            tls.identity = view.certificate(owner.scope, secret).ok();
        }
        Ok(builder.with_tls(owner, &upstream, tls))
    }
}

/// The client certificate policy of an Ingress's hosts: the name of the CA Secret, and the policy without the
/// CA filled in.
pub(crate) fn client_certificate(
    annotations: Annotations<'_>,
) -> Result<Option<(&str, ClientCertificate)>> {
    annotations.check_supported(true)?;
    annotations.require("auth-tls-secret", &["auth-tls-verify-client"])?;
    let missing = match annotations.choice("auth-tls-verify-client", &["on", "optional", "off"])? {
        "on" => MissingCertificate::Forbid,
        "optional" => MissingCertificate::Allow,
        _ => return Ok(None),
    };
    let check = ClientCertificate {
        missing,
        max_intermediates: annotations.parse("auth-tls-verify-depth")?,
        ..ClientCertificate::default()
    };
    Ok(annotations
        .secret("auth-tls-secret")?
        .map(|secret| (secret, check)))
}

/// If both limits are set, the lower rate and the smaller burst apply.
fn rate_limit(annotations: Annotations<'_>) -> Result<Option<RateLimit>> {
    let number = |name| {
        annotations
            .parse::<u32>(name)
            .map(|number| number.filter(|number| *number > 0))
    };
    let multiplier = number("limit-burst-multiplier")?.unwrap_or(5);
    let limits = [(number("limit-rps")?, 1.0), (number("limit-rpm")?, 60.0)]
        .into_iter()
        .filter_map(|(count, seconds)| {
            // nginx admits one request in addition to the burst.
            let burst = count?.saturating_mul(multiplier).saturating_add(1);
            Some(RateLimit {
                rate: f64::from(count?) / seconds,
                burst,
                per_client: true,
            })
        });
    Ok(limits.reduce(|a, b| RateLimit {
        rate: a.rate.min(b.rate),
        burst: a.burst.min(b.burst),
        ..a
    }))
}

fn forward_auth(annotations: Annotations<'_>, url: &Url<'_>) -> ForwardAuth {
    let parameter = annotations
        .get("auth-signin-redirect-param")
        .unwrap_or("rd");
    let sign_in = |url: &str| {
        if url
            .split(['?', '&'])
            .any(|pair| pair.starts_with(&format!("{parameter}=")))
        {
            return url.to_owned();
        }
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri")
    };
    ForwardAuth {
        upstream: String::new(),
        path: format!("/{}", url.path.trim_start_matches('/')),
        host: url.fixed_host().map(str::to_owned),
        method: annotations.get("auth-method").map(str::to_owned),
        response_headers: annotations.list("auth-response-headers", ""),
        sign_in: annotations.get("auth-signin").map(sign_in),
    }
}

/// Resolves `auth-url` to a Service. Other targets are rejected, because the proxy runs in the node's network
/// namespace.
fn auth_upstream(
    builder: &mut Builder<'_>,
    view: &View,
    owner: Owner<'_>,
    url: &Url<'_>,
    own_host: &str,
) -> Result<String> {
    let host = url.fixed_host().unwrap_or(own_host).trim_end_matches('.');
    if let Some((service, port)) = routed_service(view, owner.scope, host, url.path) {
        return Ok(builder.upstream(owner, service, &port));
    }
    let service = match host.split('.').collect::<Vec<_>>()[..] {
        _ if url.fixed_host().is_none() => None,
        [name] => view.get("Service", owner.scope, name),
        [name, namespace] if namespace == owner.scope => view.get("Service", namespace, name),
        [name, namespace, "svc"] | [name, namespace, "svc", "cluster", "local"] => {
            view.get("Service", namespace, name)
        }
        _ => None,
    };
    let service = service.ok_or_else(|| {
        invalid("auth-url", format!("{host} is neither a Service (NAME.NAMESPACE.svc) nor served by an open Ingress of this namespace"))
    })?;
    let (name, scope) = (service.name(), service.namespace());
    if !shares_auth(service, owner.scope) {
        return Err(invalid(
            "auth-url",
            format!(
                "allow it with `kubectl -n {scope} annotate service {name} {SHARE_AUTH_ANNOTATION}={}`",
                owner.scope
            ),
        ));
    }
    let is_https = url.scheme == "https";
    let port = url
        .port
        .unwrap_or(if is_https { 443 } else { 80 })
        .to_string();
    let upstream = builder.upstream(Owner { scope, ..owner }, name, &port);
    if !is_https || view.verified_tls(scope, name, &port).is_some() {
        return Ok(upstream);
    }
    let tls = BackendTls {
        server_name: host.to_owned(),
        insecure: true,
        ..BackendTls::default()
    };
    Ok(builder.with_tls(owner, &upstream, tls))
}

/// The backend for a URL such as `https://$host/oauth2/auth`. Returns `None` if calling it directly would
/// skip a check or a rewrite.
fn routed_service<'v>(
    view: &'v View,
    namespace: &'v str,
    host: &str,
    target: &str,
) -> Option<(&'v str, String)> {
    let candidates = view.in_namespace("Ingress", namespace).flat_map(|ingress| {
        paths(ingress).map(move |(rule_host, path)| (ingress, rule_host, path))
    });
    let matching = candidates.filter(|(_, rule_host, path)| {
        let rest = target.strip_prefix(text(path, "path").trim_end_matches('/'));
        *rule_host == host
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    });
    let (ingress, _, path) = matching.max_by_key(|(_, _, path)| text(path, "path").len())?;
    // On the application's own host, `/` leads to the application, which may respond with 200 to any request.
    let is_shared_root = text(path, "path").len() <= 1
        && view.in_namespace("Ingress", namespace).any(|other| {
            Annotations(other).get("auth-url").is_some()
                && paths(other).any(|(rule_host, _)| rule_host == host)
        });
    let is_plain = !restricts_access(ingress) && !Annotations(ingress).uses_regex();
    backend_service(&path["backend"]).filter(|_| is_plain && !is_shared_root)
}
