//! The listeners of Gateways, and the status of the Gateway API's objects. Pure.
//!
//! All Gateways of orc's classes share ports 80 and 443 of the nodes.

use orc_base::Time;
use orc_host::ingress::table::Entry;
use orc_ingress::Builder;
use orc_kube::json::{items, text};
use orc_kube::{LabelSelector, Object};
use serde_json::{Value, json};

use crate::ingress::class::CONTROLLER;
use crate::ingress::ingresses::{route_name, settings};
use crate::ingress::view::{GATEWAY_GROUP, View};

/// The reason and message of a condition that is false.
pub(super) type Refusal = (&'static str, String);

/// A listener of one of orc's Gateways.
pub(super) struct Listener<'a> {
    pub(super) gateway: &'a Object,
    pub(super) spec: &'a Value,
    pub(super) entry: Result<Entry, Refusal>,
    /// Its hosts get automatic certificates.
    pub(super) is_automatic: bool,
    pub(super) attached: usize,
    unresolved: Option<Refusal>,
    has_certificate: bool,
}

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

/// Reads all listeners, and adds their certificates.
pub(super) fn listeners<'a>(builder: &mut Builder<'_>, view: &'a View) -> Vec<Listener<'a>> {
    let mut gateways: Vec<&Object> = gateways(view).collect();
    gateways.sort_by_key(|gateway| gateway.creation_time());
    let mut all = Vec::new();
    for gateway in gateways {
        let name = route_name(gateway);
        let settings = settings(gateway).inspect_err(|error| builder.error(&name, error));
        let is_automatic = settings.is_ok_and(|settings| settings.tls.is_some());
        for spec in gateway.list(&["spec", "listeners"]) {
            let entry = entry(spec).inspect_err(|(_, message)| builder.error(&name, message));
            let mut listener = Listener {
                gateway,
                spec,
                entry,
                is_automatic,
                attached: 0,
                unresolved: None,
                has_certificate: true,
            };
            if listener.entry == Ok(Entry::Https) && !is_automatic {
                listener.unresolved = add_certificate(builder, view, &listener).err();
                listener
                    .unresolved
                    .iter()
                    .for_each(|(_, message)| builder.error(&name, message));
                listener.has_certificate = listener.unresolved.is_none();
            }
            if items(&spec["allowedRoutes"], "kinds")
                .iter()
                .any(|kind| kind["kind"] != "HTTPRoute")
            {
                listener.unresolved =
                    Some(("InvalidRouteKinds", "only HTTPRoute is supported".into()));
            }
            all.push(listener);
        }
    }
    all
}

fn entry(spec: &Value) -> Result<Entry, Refusal> {
    match (text(spec, "protocol"), spec["port"].as_u64()) {
        ("HTTP", Some(80)) => Ok(Entry::Http),
        ("HTTPS", Some(443)) => Ok(Entry::Https),
        ("HTTP" | "HTTPS", _) => Err((
            "PortUnavailable",
            "listeners must use port 80 for HTTP and 443 for HTTPS".into(),
        )),
        (other, _) => Err((
            "UnsupportedProtocol",
            format!("the protocol {other} is not supported"),
        )),
    }
}

fn add_certificate(
    builder: &mut Builder<'_>,
    view: &View,
    listener: &Listener<'_>,
) -> Result<(), Refusal> {
    let invalid = |message: String| ("InvalidCertificateRef", message);
    let reference = items(&listener.spec["tls"], "certificateRefs").first();
    let reference = reference.filter(|reference| is_kind(reference, ("", "Secret")));
    let reference = reference.ok_or_else(|| {
        invalid("an HTTPS listener needs a Secret in `tls.certificateRefs`".into())
    })?;
    let namespace = permitted(view, listener.gateway, reference, "Secret")?;
    let pair = view
        .certificate(namespace, text(reference, "name"))
        .map_err(|error| invalid(error.to_string()))?;
    builder.certificate(
        &route_name(listener.gateway),
        text(listener.spec, "hostname"),
        Ok(pair),
    );
    Ok(())
}

/// Whether a reference is to this group and kind, which are also its defaults.
pub(super) fn is_kind(reference: &Value, (group, kind): (&str, &str)) -> bool {
    let is = |field: &str, wanted| {
        reference[field]
            .as_str()
            .is_none_or(|given| given == wanted)
    };
    is("group", group) && is("kind", kind)
}

/// The namespace of a reference. Another namespace must allow it with a ReferenceGrant.
pub(super) fn permitted<'a>(
    view: &View,
    from: &'a Object,
    reference: &'a Value,
    kind: &str,
) -> Result<&'a str, Refusal> {
    let (namespace, name) = (
        reference["namespace"].as_str().unwrap_or(from.namespace()),
        text(reference, "name"),
    );
    let allows = |grant: &Object| {
        let is_from = |one: &Value| {
            one["group"] == GATEWAY_GROUP
                && one["kind"] == from.kind()
                && one["namespace"] == from.namespace()
        };
        let is_to = |one: &Value| {
            is_kind(one, ("", kind)) && one["name"].as_str().is_none_or(|only| only == name)
        };
        grant.list(&["spec", "from"]).iter().any(is_from)
            && grant.list(&["spec", "to"]).iter().any(is_to)
    };
    if namespace == from.namespace() || view.inside("ReferenceGrant", namespace).any(allows) {
        return Ok(namespace);
    }
    Err((
        "RefNotPermitted",
        format!("no ReferenceGrant allows the reference to {kind} {namespace}/{name}"),
    ))
}

impl Listener<'_> {
    fn takes_http_routes(&self) -> bool {
        let kinds = items(&self.spec["allowedRoutes"], "kinds");
        self.entry.is_ok()
            && (kinds.is_empty() || kinds.iter().any(|kind| kind["kind"] == "HTTPRoute"))
    }

    pub(super) fn allows(&self, view: &View, namespace: &str) -> bool {
        let namespaces = &self.spec["allowedRoutes"]["namespaces"];
        self.takes_http_routes()
            && match text(namespaces, "from") {
                "All" => true,
                "Selector" => {
                    let selector = LabelSelector::from_json(namespaces.get("selector"))
                        .ok()
                        .flatten();
                    let found = view.get("Namespace", "", namespace);
                    selector
                        .zip(found)
                        .is_some_and(|(selector, found)| selector.matches(&found.labels()))
                }
                _ => namespace == self.gateway.namespace(),
            }
    }

    fn problem(&self) -> Option<Refusal> {
        let refusal = self
            .entry
            .as_ref()
            .err()
            .or(self.unresolved.as_ref().filter(|_| !self.has_certificate));
        refusal.map(|(_, message)| ("Invalid", message.clone()))
    }
}

/// Conditions that are true unless they have a refusal. Those whose status stays keep their time.
pub(super) fn conditions(
    object: &Object,
    old: &Value,
    wanted: &[(&str, Option<Refusal>)],
    now: Time,
) -> Value {
    let condition = |(kind, refusal): &(&str, Option<Refusal>)| {
        let status = if refusal.is_none() { "True" } else { "False" };
        let (reason, message) = refusal
            .as_ref()
            .map_or((*kind, ""), |(reason, message)| (*reason, message));
        let same = items(old, "conditions")
            .iter()
            .find(|one| one["type"] == *kind && one["status"] == status);
        let time = same.map_or_else(
            || orc_kube::seconds(now).into(),
            |same| same["lastTransitionTime"].clone(),
        );
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "observedGeneration": object.generation(), "lastTransitionTime": time,
        })
    };
    wanted.iter().map(condition).collect()
}

pub(super) fn gateway_status(
    view: &View,
    gateway: &Object,
    listeners: &[Listener<'_>],
    now: Time,
) -> Value {
    let old = gateway.get(&["status"]);
    let own = || {
        listeners
            .iter()
            .filter(|listener| listener.gateway.uid() == gateway.uid())
    };
    let status = |listener: &Listener<'_>| {
        let name = &listener.spec["name"];
        let old = items(old, "listeners")
            .iter()
            .find(|one| one["name"] == *name)
            .unwrap_or(&Value::Null);
        let wanted = [
            ("Accepted", listener.entry.clone().err()),
            ("ResolvedRefs", listener.unresolved.clone()),
            ("Programmed", listener.problem()),
        ];
        let kinds = listener
            .takes_http_routes()
            .then(|| json!({ "group": GATEWAY_GROUP, "kind": "HTTPRoute" }));
        json!({
            "name": name, "supportedKinds": kinds.as_slice(), "attachedRoutes": listener.attached,
            "conditions": conditions(gateway, old, &wanted, now),
        })
    };
    let refusal = |reason, holds: bool| holds.then(|| (reason, "no listener is valid".to_owned()));
    let wanted = [
        (
            "Accepted",
            refusal(
                "ListenersNotValid",
                own().all(|listener| listener.entry.is_err()),
            ),
        ),
        (
            "Programmed",
            refusal(
                "Invalid",
                own().all(|listener| listener.problem().is_some()),
            ),
        ),
    ];
    // The API allows 16.
    let addresses = view.node_addresses().into_iter().take(16);
    json!({
        "addresses": addresses.map(|ip| json!({ "type": "IPAddress", "value": ip })).collect::<Value>(),
        "conditions": conditions(gateway, old, &wanted, now),
        "listeners": own().map(status).collect::<Value>(),
    })
}
