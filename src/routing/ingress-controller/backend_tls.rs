//! Resolves Gateway API BackendTLSPolicies and computes their status. A Service port with an invalid policy
//! receives no requests. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Time;
use orc_host::ingress::access::BackendTls;
use orc_kube::Object;
use orc_kube::json::{is_non_empty, items, text};
use serde_json::{Value, json};

use crate::references::{ca_bundle, is_kind};
use crate::status::{self, Condition, Rejection};
use crate::view::{GATEWAY_GROUP, PortKey, TlsPolicy, View};

pub(super) const KIND: &str = "BackendTLSPolicy";
/// The Gateway API's limit on `status.ancestors`.
const MAX_ANCESTORS: usize = 16;

/// For each Service, the Gateways that route to it. Both are a namespace and a name.
pub(super) type Ancestors<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<(&'a str, &'a str)>>;

/// The oldest policy of each target.
pub(super) fn resolve(view: &View) -> BTreeMap<PortKey, TlsPolicy> {
    let mut policies: Vec<&Object> = view.all(KIND).collect();
    policies.sort_by_key(|policy| policy.creation_time());
    let mut all = BTreeMap::new();
    for policy in policies {
        for target in targets(policy) {
            all.entry(target).or_insert_with(|| TlsPolicy {
                name: policy.name().to_owned(),
                tls: read(view, policy).0.map_err(|(_, message)| message),
            });
        }
    }
    all
}

fn targets(policy: &Object) -> impl Iterator<Item = PortKey> {
    let all = policy.list(&["spec", "targetRefs"]).iter();
    all.filter(|target| is_kind(target, ("", "Service")) || is_kind(target, ("core", "Service")))
        .map(|target| {
            [
                policy.namespace(),
                text(target, "name"),
                text(target, "sectionName"),
            ]
            .map(str::to_owned)
        })
}

/// The settings, and the first reference that does not resolve.
fn read(view: &View, policy: &Object) -> (Result<BackendTls, Rejection>, Option<Rejection>) {
    let validation = policy.get(&["spec", "validation"]);
    let invalid = |message: &str| (Err(("Invalid", message.to_owned())), None);
    if is_non_empty(policy.get(&["spec"]), "options") {
        return invalid("`options` are not supported");
    }
    if !is_non_empty(validation, "hostname") {
        return invalid("`validation.hostname` is required");
    }
    let (ca, unresolved) = match text(validation, "wellKnownCACertificates") {
        "" => {
            let (bundle, unresolved) = ca_bundle(view, policy, validation, "InvalidKind");
            (bundle.map(Some), unresolved)
        }
        "System" if !is_non_empty(validation, "caCertificateRefs") => (Ok(None), None),
        _ => return invalid("set either `caCertificateRefs` or `wellKnownCACertificates: System`"),
    };
    let name = |entry: &Value| {
        text(
            entry,
            if entry["type"] == "URI" {
                "uri"
            } else {
                "hostname"
            },
        )
        .to_owned()
    };
    let tls = ca.map(|ca| BackendTls {
        server_name: text(validation, "hostname").to_owned(),
        ca,
        names: items(validation, "subjectAltNames")
            .iter()
            .map(name)
            .collect(),
        ..BackendTls::default()
    });
    (tls, unresolved)
}

pub(super) fn status(view: &View, policy: &Object, ancestors: &Ancestors<'_>, now: Time) -> Value {
    let (tls, unresolved) = read(view, policy);
    let (mut rejection, mut gateways) = (tls.err(), BTreeSet::new());
    for target in targets(policy) {
        let [namespace, name, section] = &target;
        let matching = ancestors
            .iter()
            .filter(|(service, _)| service.0 == namespace && service.1 == name);
        gateways.extend(matching.flat_map(|(_, gateways)| gateways));
        let has_port = |service: &Object| {
            section.is_empty()
                || service
                    .list(&["spec", "ports"])
                    .iter()
                    .any(|port| port["name"] == *section)
        };
        if !view.get("Service", namespace, name).is_some_and(has_port) {
            rejection = Some((
                "TargetNotFound",
                format!("service {namespace}/{name} or its port does not exist"),
            ));
        } else if let Some(older) = view
            .backend_tls
            .get(&target)
            .filter(|entry| entry.name != policy.name())
        {
            rejection = Some((
                "Conflicted",
                format!("the older policy {} has the same target", older.name),
            ));
        }
    }
    let entry = |(namespace, name): &(&str, &str)| {
        let gateway = json!({ "group": GATEWAY_GROUP, "kind": "Gateway", "namespace": namespace, "name": name });
        (
            gateway,
            vec![
                Condition::from_rejection("Accepted", rejection.clone()),
                Condition::from_rejection("ResolvedRefs", unresolved.clone()),
            ],
        )
    };
    let entries: Vec<_> = gateways
        .into_iter()
        .take(MAX_ANCESTORS)
        .map(entry)
        .collect();
    status::parent_statuses(policy, ("ancestors", "ancestorRef"), &entries, now)
}
