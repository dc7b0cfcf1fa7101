//! Gateways and their listeners. All Gateways of orc's classes share ports 80 and 443 on the nodes. Performs
//! no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orc_base::Time;
use orc_host::ingress::access::{ClientCertificate, KeyPair, MissingCertificate};

use orc_host::ingress::table::ListenerKind;
use orc_ingress::{Builder, dns_names};
use orc_kube::json::{fields, is_non_empty, items, text};
use orc_kube::{LabelSelector, Object};
use serde_json::{Value, json};

use crate::class::CONTROLLER;
use crate::foreign;
use crate::hosts::{Claim, Hosts, covers, covers_one_label};
use crate::references::{ca_bundle, is_kind, key_pair};
use crate::source::{route_name, settings};
use crate::status::{Condition, Rejection, conditions, unsupported};
use crate::view::{GATEWAY_GROUP, View};

pub(super) const ROUTE_KINDS: [&str; 2] = ["HTTPRoute", "GRPCRoute"];
/// The Gateway API's limit on `status.addresses`.
const MAX_ADDRESSES: usize = 16;
/// The `supportedFeatures` of a GatewayClass. The Gateway API requires them to be sorted.
const FEATURES: &str = "BackendTLSPolicy BackendTLSPolicySANValidation GRPCRoute Gateway GatewayAddressEmpty \
    GatewayBackendClientCertificate GatewayFrontendClientCertificateValidation GatewayHTTPListenerIsolation HTTPRoute \
    HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendTimeout HTTPRouteCORS \
    HTTPRouteHostRewrite HTTPRouteMethodMatching HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors \
    HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout HTTPRouteResponseHeaderModification \
    HTTPRouteSchemeRedirect ReferenceGrant";

pub(super) fn classes(view: &View) -> impl Iterator<Item = &Object> {
    view.all("GatewayClass")
        .filter(|class| class.text(&["spec", "controllerName"]) == CONTROLLER)
}

pub(super) fn gateways(view: &View) -> impl Iterator<Item = &Object> {
    let is_own = |gateway: &&Object| {
        classes(view).any(|class| class.name() == gateway.text(&["spec", "gatewayClassName"]))
    };
    view.all("Gateway").filter(is_own)
}

fn reject_parameters_ref(spec: &Value) -> Option<Rejection> {
    is_non_empty(spec, "parametersRef").then(|| {
        (
            "InvalidParameters",
            "`parametersRef` is not supported".into(),
        )
    })
}

pub(super) fn class_status(view: &View, class: &Object, now: Time) -> Value {
    let accepted =
        Condition::from_rejection("Accepted", reject_parameters_ref(class.get(&["spec"])));
    let mut status =
        json!({ "conditions": conditions(class, class.get(&["status"]), &[accepted], now) });
    // Older CRDs either drop the field or define it as a list of strings.
    let definition = view.get(
        "CustomResourceDefinition",
        "",
        &format!("gatewayclasses.{GATEWAY_GROUP}"),
    );
    let mut versions = definition
        .into_iter()
        .flat_map(|definition| definition.list(&["spec", "versions"]));
    if versions.all(|version| {
        let properties = version.pointer("/schema/openAPIV3Schema/properties/status/properties");
        properties
            .is_none_or(|properties| properties["supportedFeatures"]["items"]["type"] == "object")
    }) {
        status["supportedFeatures"] = FEATURES
            .split(' ')
            .map(|name| json!({ "name": name }))
            .collect();
    }
    status
}

/// A Gateway of one of orc's classes.
pub(super) struct Gateway<'a> {
    pub(super) object: &'a Object,
    pub(super) listeners: Vec<Listener<'a>>,
    /// The node addresses to listen on. Empty means all.
    pub(super) addresses: Vec<IpAddr>,
    /// Whether its HTTPS hosts get automatic certificates.
    pub(super) has_auto_tls: bool,
    /// The client certificate for backends with a BackendTLSPolicy.
    pub(super) backend_certificate: Result<Option<KeyPair>, Rejection>,
    rejection: Option<Rejection>,
    unusable_address: Option<Rejection>,
}

pub(super) struct Listener<'a> {
    pub(super) spec: &'a Value,
    /// `Err` if the listener cannot receive requests at all.
    pub(super) proxy_listener: Result<ListenerKind, Rejection>,
    pub(super) client_certificate: Option<ClientCertificate>,
    /// The names and hostnames of the attached routes.
    pub(super) routes: BTreeSet<String>,
    pub(super) hosts: BTreeSet<&'a str>,
    /// Each certificate with its DNS names.
    certificates: Vec<(KeyPair, Vec<String>)>,
    rejection: Option<Rejection>,
    unresolved: Option<Rejection>,
}

impl<'a> Gateway<'a> {
    pub(super) fn read(view: &View, object: &'a Object) -> Self {
        let spec = object.get(&["spec"]);
        let has_auto_tls = settings(object).is_ok_and(|settings| settings.tls.is_some());
        let identity = spec
            .pointer("/tls/backend/clientCertificateRef")
            .or(spec.pointer("/backendTLS/clientCertificateRef"));
        let mut gateway = Self {
            object,
            listeners: items(spec, "listeners")
                .iter()
                .map(|spec| Listener::read(view, object, spec, has_auto_tls))
                .collect(),
            addresses: Vec::new(),
            has_auto_tls,
            backend_certificate: identity
                .map(|reference| key_pair(view, object, reference, "InvalidClientCertificateRef"))
                .transpose(),
            rejection: check(view, object).err(),
            unusable_address: None,
        };
        let requested = items(spec, "addresses")
            .iter()
            .map(|address| text(address, "value"));
        for value in requested.filter(|value| !value.is_empty()) {
            let address = value.parse::<IpAddr>().ok();
            gateway.addresses.extend(address);
            if !address.is_some_and(|address| view.is_node_address(address)) {
                gateway.unusable_address = Some((
                    "AddressNotUsable",
                    format!("{value} is not the advertised address of a node"),
                ));
            }
        }
        gateway.addresses.sort_unstable();
        gateway
    }

    pub(super) fn claim(&self, host: &str) -> Claim {
        Claim::via_gateway(host, self.object.namespace(), self.object)
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = Claim> {
        let open = self
            .listeners
            .iter()
            .filter(|listener| listener.proxy_listener.is_ok() && !listener.hostname().is_empty());
        open.map(|listener| self.claim(listener.hostname()))
    }

    /// The reason why the listener's routes respond with 503, if they do.
    pub(super) fn unavailable_reason(&self, listener: &Listener<'_>) -> Option<Rejection> {
        let listener_error = listener
            .proxy_listener
            .as_ref()
            .err()
            .or(listener.rejection.as_ref());
        listener_error
            .or(self.rejection.as_ref())
            .or(self.unusable_address.as_ref())
            .cloned()
    }

    /// Rejects listeners whose hostname belongs to another namespace, adds the certificates of the rest, and
    /// reports all problems.
    pub(super) fn activate(&mut self, builder: &mut Builder<'_>, hosts: &Hosts) {
        let name = route_name(self.object);
        for listener in &mut self.listeners {
            let host = listener.hostname();
            match hosts.check(&Claim::via_gateway(
                host,
                self.object.namespace(),
                self.object,
            )) {
                Err(_) if host.is_empty() => {}
                Err(error) => {
                    listener.proxy_listener = Err(("HostnameConflict", error.to_string()));
                }
                Ok(()) => {
                    if let Some(pair) = listener
                        .certificate(host)
                        .or(listener.certificates.first().map(|(pair, _)| pair))
                    {
                        builder.certificate(&name, host, Ok(pair.clone()));
                    }
                }
            }
        }
        let problems = self.listeners.iter().flat_map(|listener| {
            [
                self.unavailable_reason(listener),
                listener.unresolved.clone(),
            ]
        });
        for (_, message) in problems
            .flatten()
            .chain(self.backend_certificate.clone().err())
        {
            builder.error(&name, message);
        }
    }

    /// Selects certificates by SNI name for the hosts that have none yet.
    pub(super) fn add_named_certificates(&self, builder: &mut Builder<'_>, hosts: &Hosts) {
        for listener in self
            .listeners
            .iter()
            .filter(|listener| listener.proxy_listener.is_ok())
        {
            let names = listener
                .certificates
                .iter()
                .flat_map(|(_, names)| names)
                .map(String::as_str);
            let usable = names.filter(|name| {
                covers(listener.hostname(), name)
                    && hosts.is_sole_user(name, self.object.namespace())
            });
            for host in usable.chain(listener.hosts.iter().copied()) {
                if let Some(pair) = listener.certificate(host) {
                    builder.certificate(&route_name(self.object), host, Ok(pair.clone()));
                }
            }
        }
    }

    fn not_programmed(&self, listener: &Listener<'_>) -> Option<Rejection> {
        let lacks_certificate = listener.proxy_listener == Ok(ListenerKind::Https)
            && !self.has_auto_tls
            && listener.certificates.is_empty();
        let problem = self
            .unavailable_reason(listener)
            .or(listener.unresolved.clone().filter(|_| lacks_certificate));
        problem.map(|(_, message)| ("Invalid", message))
    }

    fn listener_status(&self, listener: &Listener<'_>, now: Time) -> Value {
        let name = &listener.spec["name"];
        let old = self
            .object
            .list(&["status", "listeners"])
            .iter()
            .find(|status| status["name"] == *name);
        let mut wanted = vec![
            Condition::from_rejection("Accepted", listener.not_accepted()),
            Condition::from_rejection("ResolvedRefs", listener.unresolved.clone()),
            Condition::from_rejection("Programmed", self.not_programmed(listener)),
        ];
        if let Err(conflict @ ("HostnameConflict", _)) = &listener.proxy_listener {
            wanted.push(Condition::true_with_reason("Conflicted", conflict.clone()));
        }
        let kinds = ROUTE_KINDS
            .into_iter()
            .filter(|kind| listener.supports_kind(kind));
        json!({
            "name": name,
            "supportedKinds": kinds.map(|kind| json!({ "group": GATEWAY_GROUP, "kind": kind })).collect::<Value>(),
            "attachedRoutes": listener.routes.len(),
            "conditions": conditions(self.object, old.unwrap_or(&Value::Null), &wanted, now),
        })
    }

    pub(super) fn status(&self, view: &View, now: Time) -> Value {
        let listeners = || self.listeners.iter();
        let invalid = listeners().find_map(|listener| {
            self.not_programmed(listener)
                .filter(|_| self.unusable_address.is_none())
                .or(listener.not_accepted())
        });
        let accepted = match (
            self.rejection.clone(),
            invalid.map(|(_, message)| ("ListenersNotValid", message)),
        ) {
            (None, Some(cause))
                if listeners().any(|listener| listener.not_accepted().is_none()) =>
            {
                Condition::true_with_reason("Accepted", cause)
            }
            (rejection, cause) => Condition::from_rejection("Accepted", rejection.or(cause)),
        };
        let problems: Option<Vec<Rejection>> = listeners()
            .map(|listener| self.not_programmed(listener))
            .collect();
        let not_programmed = self
            .unusable_address
            .clone()
            .or(problems.and_then(|all| all.into_iter().next()));
        let unresolved = listeners()
            .find_map(|listener| Some(("ListenersNotResolved", listener.unresolved.clone()?.1)));
        let mut wanted = vec![
            accepted,
            Condition::from_rejection("Programmed", not_programmed),
            Condition::from_rejection(
                "ResolvedRefs",
                self.backend_certificate.clone().err().or(unresolved),
            ),
        ];
        if listeners()
            .flat_map(|listener| &listener.client_certificate)
            .any(|check| check.missing == MissingCertificate::Allow)
        {
            let cause = (
                "ConfigurationChanged",
                "clients without a certificate are served".into(),
            );
            wanted.push(Condition::true_with_reason(
                "InsecureFrontendValidationMode",
                cause,
            ));
        }
        let is_bound = |ip: &&str| {
            self.unusable_address.is_none()
                && (self.addresses.is_empty()
                    || ip.parse().is_ok_and(|ip| self.addresses.contains(&ip)))
        };
        let addresses = view
            .node_addresses()
            .into_iter()
            .filter(is_bound)
            .take(MAX_ADDRESSES);
        json!({
            "addresses": addresses.map(|ip| json!({ "type": "IPAddress", "value": ip })).collect::<Value>(),
            "conditions": conditions(self.object, self.object.get(&["status"]), &wanted, now),
            "listeners": listeners().map(|listener| self.listener_status(listener, now)).collect::<Value>(),
        })
    }
}

fn check(view: &View, gateway: &Object) -> Result<(), Rejection> {
    let spec = gateway.get(&["spec"]);
    let class = view.get("GatewayClass", "", text(spec, "gatewayClassName"));
    if let Some(rejection) = reject_parameters_ref(&spec["infrastructure"])
        .or(class.and_then(|class| reject_parameters_ref(class.get(&["spec"]))))
    {
        return Err(rejection);
    }
    if items(spec, "addresses")
        .iter()
        .any(|address| !matches!(text(address, "type"), "" | "IPAddress"))
    {
        return Err((
            "UnsupportedAddress",
            "only addresses of the type IPAddress are supported".into(),
        ));
    }
    let route_settings = foreign::check(gateway, |_| false)
        .and_then(|_| settings(gateway))
        .map_err(|error| ("Invalid", error.to_string()))?;
    if route_settings.is_protected()
        || route_settings.allow.is_some()
        || route_settings.rate_limit.is_some()
        || route_settings.backend_tls.is_some()
        || route_settings.max_body_size.is_some()
        || !route_settings.headers.is_empty()
    {
        return Err((
            "Invalid",
            "the annotation of a Gateway takes only `tls`: put the other settings on its routes"
                .into(),
        ));
    }
    Ok(())
}

impl<'a> Listener<'a> {
    fn read(view: &View, gateway: &Object, spec: &'a Value, has_auto_tls: bool) -> Self {
        let mut listener = Self {
            spec,
            proxy_listener: proxy_listener(view, spec),
            client_certificate: None,
            routes: BTreeSet::new(),
            hosts: BTreeSet::new(),
            certificates: Vec::new(),
            rejection: None,
            unresolved: None,
        };
        if listener.proxy_listener == Ok(ListenerKind::Https) {
            listener.rejection = listener.read_validation(view, gateway).err();
            if !has_auto_tls {
                listener.read_certificates(view, gateway);
            }
        }
        let is_supported = |route_kind: &Value| {
            ROUTE_KINDS
                .into_iter()
                .any(|kind| is_kind(route_kind, (GATEWAY_GROUP, kind)))
        };
        if !items(&spec["allowedRoutes"], "kinds")
            .iter()
            .all(is_supported)
        {
            listener.unresolved = Some((
                "InvalidRouteKinds",
                "only HTTPRoute and GRPCRoute are supported".into(),
            ));
        }
        listener
    }

    fn read_certificates(&mut self, view: &View, gateway: &Object) {
        let references = items(&self.spec["tls"], "certificateRefs");
        if references.is_empty() {
            self.unresolved = Some((
                "InvalidCertificateRef",
                "an HTTPS listener needs a Secret in `tls.certificateRefs`".into(),
            ));
        }
        for reference in references {
            match key_pair(view, gateway, reference, "InvalidCertificateRef") {
                Ok(pair) => self.certificates.push((pair.clone(), dns_names(&pair))),
                Err(rejection) => self.unresolved = Some(rejection),
            }
        }
    }

    fn read_validation(&mut self, view: &View, gateway: &Object) -> Result<(), Rejection> {
        let (tls, frontend) = (&self.spec["tls"], gateway.get(&["spec", "tls", "frontend"]));
        // The CRD requires `options` on a listener without `certificateRefs`, so `orc.dev` options are
        // accepted.
        if let Some((key, _)) =
            fields(tls, "options").find(|(key, _)| key.split('/').next() != Some("orc.dev"))
        {
            return Err(unsupported(format!(
                "the TLS option {key} is not supported"
            )));
        }
        if !matches!(text(tls, "mode"), "" | "Terminate") {
            return Err(unsupported("`tls.mode` must be Terminate"));
        }
        let port_config = items(frontend, "perPort")
            .iter()
            .find(|per_port| per_port["port"] == self.spec["port"]);
        let gateway_validation = port_config
            .map_or(&frontend["default"], |per_port| &per_port["tls"])
            .get("validation");
        // Older experimental CRDs define the validation on the listener.
        let Some(validation) = tls.get("frontendValidation").or(gateway_validation) else {
            return Ok(());
        };
        let (ca, unresolved) = ca_bundle(view, gateway, validation, "InvalidCACertificateKind");
        self.unresolved = unresolved;
        let missing = if validation["mode"] == "AllowInsecureFallback" {
            MissingCertificate::Allow
        } else {
            MissingCertificate::FailHandshake
        };
        self.client_certificate = Some(ClientCertificate {
            ca: ca?,
            missing,
            ..ClientCertificate::default()
        });
        Ok(())
    }

    pub(super) fn hostname(&self) -> &'a str {
        text(self.spec, "hostname")
    }

    fn certificate(&self, host: &str) -> Option<&KeyPair> {
        let find = |matches: fn(&str, &str) -> bool| {
            self.certificates
                .iter()
                .find(|(_, names)| names.iter().any(|name| matches(name, host)))
        };
        find(|name, host| name == host)
            .or(find(covers_one_label))
            .map(|(pair, _)| pair)
    }

    fn not_accepted(&self) -> Option<Rejection> {
        self.proxy_listener.clone().err().or(self.rejection.clone())
    }

    fn supports_kind(&self, kind: &str) -> bool {
        let kinds = items(&self.spec["allowedRoutes"], "kinds");
        self.proxy_listener.is_ok()
            && (kinds.is_empty()
                || kinds
                    .iter()
                    .any(|route_kind| is_kind(route_kind, (GATEWAY_GROUP, kind))))
    }

    pub(super) fn allows_route(&self, view: &View, gateway: &Object, route: &Object) -> bool {
        let namespaces = &self.spec["allowedRoutes"]["namespaces"];
        self.supports_kind(route.kind())
            && match text(namespaces, "from") {
                "All" => true,
                "Selector" => {
                    let selector = LabelSelector::from_json(namespaces.get("selector"))
                        .ok()
                        .flatten();
                    let found = view.get("Namespace", "", route.namespace());
                    selector
                        .zip(found)
                        .is_some_and(|(selector, found)| selector.matches(&found.labels()))
                }
                "" | "Same" => route.namespace() == gateway.namespace(),
                _ => false,
            }
    }
}

fn proxy_listener(view: &View, spec: &Value) -> Result<ListenerKind, Rejection> {
    let (entry, port) = match text(spec, "protocol") {
        "HTTP" => (ListenerKind::Http, 80),
        "HTTPS" => (ListenerKind::Https, 443),
        other => {
            return Err((
                "UnsupportedProtocol",
                format!("the protocol {other} is not supported"),
            ));
        }
    };
    match view.taken_ports.get(&port) {
        _ if spec["port"] != port => Err((
            "PortUnavailable",
            "listeners must use port 80 for HTTP and 443 for HTTPS".into(),
        )),
        Some(reason) => Err(("PortUnavailable", reason.clone())),
        None => Ok(entry),
    }
}
