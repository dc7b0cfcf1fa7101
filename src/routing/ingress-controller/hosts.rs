//! Decides which namespace owns each hostname. Performs no I/O.
//!
//! A host belongs to the namespace that has used it longest. A wildcard includes the names below it that were
//! still unclaimed. Rules without a host count as one more hostname, which includes no other.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::ingress::federation::HostOwners;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_kube::Object;
use orc_kube::json::from_yaml;
use orc_swarm::keys::INGRESS_CLASS;
use serde::{Deserialize, Serialize};

use crate::view::View;

/// The annotation that lets other namespaces use hosts: `{HOST: [NAMESPACE]}`.
const SHARE_HOSTS_ANNOTATION: &str = "orc.dev/share-hosts";
const SHARING_KINDS: [&str; 6] = [
    "Namespace",
    "Service",
    "Ingress",
    "Gateway",
    "HTTPRoute",
    "GRPCRoute",
];

type Grants = BTreeMap<String, Vec<String>>;

/// The persisted state that lets a new leader reach the same decisions. Object age is not enough, because an
/// old object can be edited.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OwnershipRecord {
    /// The claims that were admitted, oldest first.
    claims: Vec<Claim>,
    /// The hosts that several namespaces already served when host ownership was introduced.
    inherited: BTreeMap<String, Inherited>,
    /// The hosts that namespaces own in other members of the federation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) federated: HostOwners,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
struct Inherited {
    /// The namespaces that used exactly this host.
    exact: BTreeSet<String>,
    /// The namespaces whose wildcards or hostless rules covered it.
    broader: BTreeSet<String>,
}

/// A namespace's use of a host, for a route or a certificate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim {
    host: String,
    namespace: String,
    /// Whether a wildcard matches any number of labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "deep")]
    multi_label: bool,
    /// The namespace of the Gateway that admits the route.
    #[serde(skip)]
    gateway: Option<String>,
    /// A passive claim takes no ownership. It only counts towards [`OwnershipRecord::inherited`].
    #[serde(skip)]
    is_passive: bool,
}

impl Claim {
    pub(super) fn new(host: &str, namespace: &str) -> Self {
        Self {
            host: host.to_owned(),
            namespace: namespace.to_owned(),
            multi_label: false,
            is_passive: false,
            gateway: None,
        }
    }

    /// A wildcard certificate alone claims no host, because namespaces often hold copies of the same one.
    pub(super) fn for_certificate(host: &str, namespace: &str) -> Self {
        Self {
            is_passive: host.starts_with('*'),
            ..Self::new(host, namespace)
        }
    }

    pub(super) fn via_gateway(host: &str, namespace: &str, gateway: &Object) -> Self {
        Self {
            multi_label: host.starts_with('*'),
            gateway: Some(gateway.namespace().to_owned()),
            ..Self::new(host, namespace)
        }
    }

    fn key(&self) -> (&str, &str, bool) {
        (&self.host, &self.namespace, self.multi_label)
    }

    fn covers(&self, host: &str) -> bool {
        if self.multi_label || self.host.is_empty() {
            covers(&self.host, host)
        } else {
            covers_one_label(&self.host, host)
        }
    }
}

/// Whether the Gateway API hostname `pattern` matches `host`. The empty pattern matches every host.
pub(super) fn covers(pattern: &str, host: &str) -> bool {
    pattern.is_empty()
        || pattern == host
        || pattern
            .strip_prefix('*')
            .is_some_and(|suffix| host.ends_with(suffix))
}

/// Whether an Ingress or certificate hostname matches `host`. A wildcard matches exactly one label.
pub(super) fn covers_one_label(pattern: &str, host: &str) -> bool {
    pattern == host
        || host
            .split_once('.')
            .is_some_and(|(_, parent)| pattern.strip_prefix("*.") == Some(parent))
}

/// Parses the object's `orc.dev/share-hosts` annotation.
pub(super) fn grants(object: &Object) -> Result<Grants> {
    let parse = |text| serde_json::from_value(from_yaml(text).ok()?).ok();
    object.annotation(SHARE_HOSTS_ANNOTATION).map_or(Some(Grants::new()), parse).ok_or_else(|| {
        Error::invalid(format!("annotation {SHARE_HOSTS_ANNOTATION}: expected hosts with their namespaces, such as {{shop.example: [blog]}}"))
    })
}

#[derive(Default)]
pub(super) struct Hosts {
    pub(super) record: OwnershipRecord,
    owners: BTreeMap<String, Owner>,
    /// Keyed by the granting namespace. Cluster-wide grants have the empty key.
    grants: BTreeMap<String, Vec<(String, Vec<String>)>>,
}

struct Owner {
    claim: Claim,
    /// The namespaces whose wildcard or Gateway provided the host.
    providers: BTreeSet<String>,
}

impl Hosts {
    /// `claims` must be ordered oldest object first. Without a `previous` record, they predate host
    /// ownership.
    pub(super) fn assign(
        view: &View,
        mut claims: Vec<Claim>,
        previous: Option<&OwnershipRecord>,
    ) -> Self {
        let mut hosts = Self::default();
        let objects = SHARING_KINDS.into_iter().flat_map(|kind| view.all(kind));
        for object in objects.chain(view.get("IngressClass", "", INGRESS_CLASS)) {
            let namespace = if object.kind() == "Namespace" {
                object.name()
            } else {
                object.namespace()
            };
            for grant in grants(object).unwrap_or_default() {
                hosts
                    .grants
                    .entry(namespace.to_owned())
                    .or_default()
                    .push(grant);
            }
        }
        hosts.record.inherited =
            previous.map_or_else(|| inherit(&claims), |record| record.inherited.clone());
        // Another member's claim precedes those that are new here, but displaces none that was admitted.
        if let Some(OwnershipRecord { federated, .. }) = previous {
            hosts.record.federated.clone_from(federated);
            // Names come before wildcards, which would otherwise take them.
            let remote = federated
                .iter()
                .rev()
                .map(|(host, namespace)| Claim::new(host, namespace));
            claims = remote.chain(claims).collect();
        }
        let known = previous.into_iter().flat_map(|record| &record.claims);
        let ranks: BTreeMap<_, usize> = known.map(Claim::key).zip(0..).collect();
        claims.sort_by_cached_key(|claim| ranks.get(&claim.key()).copied().unwrap_or(usize::MAX));
        let mut admitted = BTreeSet::new();
        for claim in &claims {
            if claim.is_passive || hosts.check(claim).is_err() {
                continue;
            }
            let providers = hosts
                .owner(&claim.host)
                .map(|owner| owner.namespace.clone())
                .into_iter()
                .collect();
            let owner = hosts
                .owners
                .entry(claim.host.clone())
                .or_insert_with(|| Owner {
                    claim: claim.clone(),
                    providers,
                });
            if owner.claim.namespace == claim.namespace {
                owner.claim.multi_label |= claim.multi_label;
                owner.providers.extend(claim.gateway.clone());
            }
            if admitted.insert(claim.key()) {
                hosts.record.claims.push(Claim {
                    gateway: None,
                    ..claim.clone()
                });
            }
        }
        hosts
    }

    /// The claim on the host itself, or else the closest wildcard claim.
    fn owner(&self, host: &str) -> Option<&Claim> {
        let wildcards = host
            .match_indices('.')
            .map(|(dot, _)| format!("*{}", &host[dot..]));
        let names = std::iter::once(host.to_owned()).chain(wildcards);
        names
            .filter_map(|name| Some(&self.owners.get(&name)?.claim))
            .find(|claim| claim.covers(host))
    }

    pub(super) fn namespace_of(&self, host: &str) -> Option<String> {
        self.owner(host).map(|owner| owner.namespace.clone())
    }

    pub(super) fn is_owner(&self, host: &str, namespace: &str) -> bool {
        self.owner(host)
            .is_some_and(|owner| owner.namespace == namespace)
    }

    /// Whether a certificate for `name` would serve only hosts that the namespace may use, or that it covered
    /// before ownership was introduced.
    pub(super) fn is_sole_user(&self, name: &str, namespace: &str) -> bool {
        let mut below = self
            .owners
            .iter()
            .filter(|(host, _)| covers_one_label(name, host));
        self.check(&Claim::new(name, namespace)).is_ok()
            && below
                .all(|(host, owner)| self.is_shared(host, &owner.claim.namespace, namespace, true))
    }

    /// Fails if the host belongs to another namespace.
    pub(super) fn check(&self, claim: &Claim) -> Result<()> {
        let Claim {
            host,
            namespace,
            gateway,
            ..
        } = claim;
        let Some(owner) = self.owner(host) else {
            return Ok(());
        };
        // A Gateway lets its routes use the unclaimed names below its wildcard.
        let mut users =
            std::iter::once(namespace).chain(gateway.iter().filter(|_| owner.host != *host));
        if users.any(|user| self.is_shared(host, &owner.namespace, user, false)) {
            return Ok(());
        }
        let subject = if host.is_empty() {
            "rules without a host belong".to_owned()
        } else if self.record.federated.get(&owner.host) == Some(&owner.namespace) {
            format!("across the federation, the host {} belongs", owner.host)
        } else {
            format!("the host {} belongs", owner.host)
        };
        Err(Error::invalid(format!(
            "{subject} to the namespace {0}: use another host, or share it with `kubectl annotate namespace {0} '{SHARE_HOSTS_ANNOTATION}={{\"{host}\": [{namespace}]}}'`",
            owner.namespace
        )))
    }

    /// With `as_fallback`, checks only whether `user` may receive the requests that the host's own routes do
    /// not match.
    fn is_shared(&self, host: &str, owner: &str, user: &str, as_fallback: bool) -> bool {
        let grants = || {
            [owner, ""]
                .into_iter()
                .filter_map(|grantor| self.grants.get(grantor))
                .flatten()
        };
        let is_granted = |(pattern, users): &(String, Vec<String>)| {
            (pattern == host || pattern.starts_with('*') && covers(pattern, host))
                && users
                    .iter()
                    .any(|granted| granted == user || granted == "*")
        };
        let was_shared = |Inherited { exact, broader }: &Inherited| {
            (exact.contains(user) || as_fallback && broader.contains(user))
                && (exact.contains(owner) || broader.contains(owner))
                && grants().all(|(pattern, _)| pattern != host)
        };
        owner == user
            || grants().any(is_granted)
            || self.record.inherited.get(host).is_some_and(was_shared)
    }

    /// Prevents wildcards and hostless rules from receiving requests for the hosts of other namespaces.
    pub(super) fn isolate(&self, table: &mut RouteTable) {
        for route in &mut table.routes {
            let pattern = &route.matcher.host;
            if matches!(route.matcher.listener, ListenerKind::Internal(_))
                || !pattern.is_empty() && !pattern.starts_with('*')
            {
                continue;
            }
            let namespace = route.name.split('/').nth(1).unwrap_or_default();
            let foreign = self.owners.iter().filter(|(host, owner)| {
                *host != pattern
                    && covers(pattern, host)
                    && !owner.providers.contains(namespace)
                    && !self.is_shared(host, &owner.claim.namespace, namespace, true)
            });
            route
                .except_hosts
                .extend(foreign.map(|(host, _)| host.clone()));
        }
    }
}

fn inherit(claims: &[Claim]) -> BTreeMap<String, Inherited> {
    let mut inherited = BTreeMap::<String, Inherited>::new();
    for claim in claims {
        inherited
            .entry(claim.host.clone())
            .or_default()
            .exact
            .insert(claim.namespace.clone());
    }
    inherited.retain(|host, shared| {
        let broader = claims
            .iter()
            .filter(|claim| claim.host != *host && claim.covers(host));
        shared
            .broader
            .extend(broader.map(|claim| claim.namespace.clone()));
        shared.exact.union(&shared.broader).count() > 1
    });
    inherited
}
