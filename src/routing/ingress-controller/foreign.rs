//! Detects annotations of other ingress controllers that restrict access. orc does not serve an object that
//! has one, because it would not enforce the restriction. No I/O.

use orc_base::{Error, Result};
use orc_kube::Object;

/// The domains of controllers' annotations. Subdomains are included, so the first also covers those of ingress-nginx,
/// Traefik, AWS and Azure.
const DOMAINS: &str = "ingress.kubernetes.io haproxy.org haproxy.com haproxy-ingress.github.io nginx.org nginx.com \
    f5.com konghq.com projectcontour.io contour.heptio.com apisix.apache.org zalando.org pomerium.io getambassador.io \
    traefik.io containo.us cilium.io higress.io openshift.io citrix.com appscode.com bluemix.net ngrok.com \
    networking.gke.io bunkerweb.io";

/// Substrings of annotation names, without separators, that indicate a restriction. Middlewares, plug-ins,
/// policies and snippets can hold any restriction.
const RESTRICTION_KEYWORDS: &str = "auth allow deny whitelist blacklist blocklist blockhttp httpblock sourcerange cidr limit maxconn \
    middleware plugin polic filter predicate snippet module jwt oidc waf security owasp protect csrf verify clientca \
    clientcrt serverca servercrt serverssl secure passthrough cipher tlsoption tlsminimum sslprotocols sslservices \
    serverstransport upstreamprotocoltls routeacl conditions configbackend configfrontend backendconfig frontendconfig \
    listenports prefixlists privateip";

/// Names that restrict requests to HTTPS, unless they are `false`.
const HTTPS_REDIRECT_NAMES: &str = "sslredirect forcesslredirect redirecttohttps httptohttps forcehttps ssltemporaryredirect \
    redirectentrypoint routertls";

enum Effect {
    None,
    HttpsOnly,
    Restricts,
}

fn effect(key: &str, value: &str) -> Effect {
    let (domain, name) = key.split_once('/').unwrap_or(("", key));
    let is_in_domain = |known: &str| {
        domain
            .strip_suffix(known)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if key == "kubernetes.io/ingress.allow-http" && value == "false" {
        return Effect::HttpsOnly;
    }
    let is_known =
        DOMAINS.split(' ').any(is_in_domain) || domain.is_empty() && name.starts_with("traefik.");
    if !is_known || matches!(value, "" | "false" | "off") {
        return Effect::None;
    }
    let name = name.replace(['-', '_', '.'], "").to_ascii_lowercase();
    let is_among = |all: &[&str]| value.split(',').all(|item| all.contains(&item.trim()));
    match name.as_str() {
        "routerentrypoints" | "frontendentrypoints" | "protocols" => {
            if is_among(&["websecure", "https", "grpcs"]) {
                Effect::HttpsOnly
            } else if is_among(&["web", "websecure", "http", "https", "grpc", "grpcs"]) {
                Effect::None
            } else {
                Effect::Restricts
            }
        }
        "scheme" if value == "internal" => Effect::Restricts,
        "methods" | "snis" | "config" => Effect::Restricts,
        _ if HTTPS_REDIRECT_NAMES.split(' ').any(|item| item == name) => Effect::HttpsOnly,
        _ if name.contains("cors") => Effect::None,
        _ if name.starts_with("headers") && domain == "konghq.com" => Effect::Restricts,
        _ if RESTRICTION_KEYWORDS
            .split(' ')
            .any(|word| name.contains(word)) =>
        {
            Effect::Restricts
        }
        _ => Effect::None,
    }
}

/// Fails for a restriction whose key is not `handled` elsewhere. Returns whether the object is only for HTTPS.
pub(super) fn check(object: &Object, handled: impl Fn(&str) -> bool) -> Result<bool> {
    let mut https_only = false;
    for (key, value) in object
        .annotations()
        .into_iter()
        .filter(|(key, _)| !handled(key))
    {
        match effect(key, value) {
            Effect::None => {}
            Effect::HttpsOnly => https_only = true,
            Effect::Restricts => return Err(unsupported_annotation(key)),
        }
    }
    Ok(https_only)
}

/// Kong and HAProxy also read restrictions from a backend's Service.
pub(super) fn check_backend(service: Option<&Object>) -> Result<()> {
    service.map_or(Ok(()), |service| {
        let is_load_balancer_key =
            |key: &str| key.contains("cilium.io/") || key.contains("gke.io/");
        check(service, is_load_balancer_key)
            .map(drop)
            .map_err(|error| error.within(format!("service {}", service.name())))
    })
}

pub(super) fn unsupported_annotation(key: &str) -> Error {
    Error::invalid(format!(
        "annotation {key} may restrict access and is not supported: remove it, or replace it with a setting of orc.dev/route"
    ))
}
