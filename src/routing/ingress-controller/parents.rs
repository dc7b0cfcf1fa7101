//! Attaches HTTPRoutes and GRPCRoutes to their parents: Gateways or, for service-to-service calls, Services.
//! Performs no I/O.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_host::ingress::access::BackendTls;
use orc_host::ingress::table::{ListenerKind, Matcher, Route};
use orc_ingress::{Builder, Owner, PlainHttp};
use orc_kube::Object;
use orc_kube::json::{strings, text};
use serde_json::Value;

use crate::backend_tls::Ancestors;
use crate::gateway::Gateway;
use crate::hosts::{Claim, Hosts, covers};
use crate::http_route::Rules;
use crate::references::is_kind;
use crate::source::route_name;
use crate::status::{self, Condition, Rejection, unsupported};
use crate::view::{GATEWAY_GROUP, View};

/// Where a route is served.
enum Attachment<'a> {
    Listener {
        gateway: usize,
        listener: usize,
        host: &'a str,
        claim: Claim,
    },
    Service {
        name: &'a str,
        port: String,
    },
}

pub(super) struct Parents<'a> {
    view: &'a View,
    pub(super) gateways: Vec<Gateway<'a>>,
    pub(super) ancestors: Ancestors<'a>,
    /// The index of the Gateway that serves each match.
    served: BTreeMap<Matcher, usize>,
}

impl<'a> Parents<'a> {
    pub(super) fn new(view: &'a View, gateways: Vec<Gateway<'a>>) -> Self {
        Self {
            view,
            gateways,
            ancestors: Ancestors::new(),
            served: BTreeMap::new(),
        }
    }

    pub(super) fn claims(&self, object: &'a Object) -> Vec<Claim> {
        let parents = object.list(&["spec", "parentRefs"]).iter();
        let attachments = parents
            .filter_map(|parent| self.attach(object, parent)?.ok())
            .flatten();
        attachments
            .filter_map(|attachment| match attachment {
                Attachment::Listener { claim, .. } => Some(claim),
                Attachment::Service { .. } => None,
            })
            .collect()
    }

    /// Returns `None` for a parent that orc does not manage.
    fn attach(
        &self,
        object: &'a Object,
        parent: &'a Value,
    ) -> Option<Result<Vec<Attachment<'a>>, Rejection>> {
        let (namespace, name) = (
            parent["namespace"].as_str().unwrap_or(object.namespace()),
            text(parent, "name"),
        );
        let is_section = |spec: &Value| {
            let field_matches = |field: &str, parent_gateway: &str| {
                parent
                    .get(field)
                    .is_none_or(|wanted| *wanted == spec[parent_gateway])
            };
            field_matches("sectionName", "name") && field_matches("port", "port")
        };
        let (mut attachments, mut rejection) = (
            Vec::new(),
            (
                "NoMatchingParent",
                "the parent has no section with this name and port",
            ),
        );
        if parent["kind"] == "Service"
            && namespace == object.namespace()
            && matches!(text(parent, "group"), "" | "core")
        {
            let ports = self
                .view
                .get("Service", namespace, name)?
                .list(&["spec", "ports"])
                .iter();
            attachments.extend(ports.filter(|port| is_section(port)).map(|port| {
                Attachment::Service {
                    name,
                    port: port["port"].to_string(),
                }
            }));
        } else {
            let gateway = self.gateways.iter().position(|candidate| {
                candidate.object.namespace() == namespace && candidate.object.name() == name
            });
            let gateway = gateway.filter(|_| is_kind(parent, (GATEWAY_GROUP, "Gateway")))?;
            let parent_gateway = &self.gateways[gateway];
            for (listener, candidate) in parent_gateway
                .listeners
                .iter()
                .enumerate()
                .filter(|(_, candidate)| is_section(candidate.spec))
            {
                if !candidate.allows_route(self.view, parent_gateway.object, object) {
                    rejection = (
                        "NotAllowedByListeners",
                        "the listener is invalid or does not allow this route",
                    );
                    continue;
                }
                rejection = (
                    "NoMatchingListenerHostname",
                    "no host name matches the listener's, or a more specific listener has it",
                );
                let hosts = intersect(
                    candidate.hostname(),
                    strings(object.get(&["spec"]), "hostnames").collect(),
                );
                for host in hosts.into_iter().filter(|host| {
                    !narrower_listeners(parent_gateway, listener).any(|other| covers(other, host))
                }) {
                    // A listener shares its own hostname with the routes that it allows.
                    let is_shared = parent_gateway.listeners.iter().any(|candidate| {
                        candidate.hostname() == host
                            && candidate.allows_route(self.view, parent_gateway.object, object)
                    });
                    let claim = if is_shared {
                        parent_gateway.claim(host)
                    } else {
                        Claim::via_gateway(host, object.namespace(), parent_gateway.object)
                    };
                    attachments.push(Attachment::Listener {
                        gateway,
                        listener,
                        host,
                        claim,
                    });
                }
            }
        }
        Some(if attachments.is_empty() {
            Err((rejection.0, rejection.1.to_owned()))
        } else {
            Ok(attachments)
        })
    }

    /// Adds the object's routes and returns its status.
    pub(super) fn add(
        &mut self,
        builder: &mut Builder<'_>,
        hosts: &Hosts,
        object: &'a Object,
        now: Time,
    ) -> Value {
        let name = route_name(object);
        let owner = Owner {
            name: &name,
            scope: object.namespace(),
        };
        let (mut statuses, mut rules) = (Vec::new(), None);
        for parent in object.list(&["spec", "parentRefs"]) {
            let Some(attachments) = self.attach(object, parent) else {
                continue;
            };
            let rules: &Rules<'a> =
                rules.get_or_insert_with(|| Rules::read(builder, self.view, object, owner));
            let mut results = Vec::from_iter(attachments.as_ref().err().cloned().map(Err));
            for attachment in attachments.unwrap_or_default() {
                results.extend(self.serve(builder, hosts, owner, rules, &attachment));
            }
            let problems = || results.iter().filter_map(|result| result.as_ref().err());
            problems()
                .chain(&rules.unresolved)
                .for_each(|(_, message)| builder.error(&name, message));
            let (problem, is_served) = (
                problems().next().cloned(),
                results.iter().any(Result::is_ok),
            );
            let mut conditions = vec![
                Condition::from_rejection("Accepted", problem.clone().filter(|_| !is_served)),
                Condition::from_rejection("ResolvedRefs", rules.unresolved.clone()),
            ];
            let partial = problem
                .filter(|_| is_served)
                .map(|(reason, message)| (reason, format!("Dropped Rule: {message}")));
            conditions.extend(
                partial.map(|cause| Condition::true_with_reason("PartiallyInvalid", cause)),
            );
            statuses.push((parent.clone(), conditions));
        }
        status::parent_statuses(object, ("parents", "parentRef"), &statuses, now)
    }

    /// Returns one result per match. An invalid match responds with 503.
    fn serve(
        &mut self,
        builder: &mut Builder<'_>,
        hosts: &Hosts,
        owner: Owner<'_>,
        rules: &Rules<'a>,
        attachment: &Attachment<'a>,
    ) -> Vec<Result<(), Rejection>> {
        if let Attachment::Listener {
            gateway,
            listener,
            host,
            claim,
        } = attachment
        {
            if let Err(error) = hosts.check(claim) {
                return vec![Err(("HostnameConflict", error.to_string()))];
            }
            let gateway = &mut self.gateways[*gateway];
            let listener = &mut gateway.listeners[*listener];
            listener.routes.insert(owner.name.to_owned());
            listener.hosts.insert(*host);
            if gateway.has_auto_tls && listener.proxy_listener == Ok(ListenerKind::Https) {
                builder.automatic_certificate(owner.name, host);
            }
            for (namespace, name, _) in rules.services.values() {
                self.ancestors
                    .entry((*namespace, *name))
                    .or_default()
                    .insert((gateway.object.namespace(), gateway.object.name()));
            }
        }
        let mut results = Vec::new();
        for rule in &rules.matches {
            let mut route = rule.route.clone();
            let applied = self.apply_parent(builder, owner, rules, attachment, &mut route);
            builder.apply_settings(owner, &mut route, &rules.settings, &rule.port);
            let settings_error = route.access.blocked.then(|| {
                unsupported("a protection in the annotation cannot be applied: see `orc route ls`")
            });
            let mut rejection = rule.rejection.clone().or(applied.err()).or(settings_error);
            route.access.blocked = rejection.is_some();
            if let Attachment::Listener { gateway, .. } = attachment {
                match builder.route_for(&route.matcher) {
                    None => drop(self.served.insert(route.matcher.clone(), *gateway)),
                    // Within one Gateway, the Gateway API accepts both routes and prefers the older one.
                    Some(_)
                        if self.served.get(&route.matcher) == Some(gateway)
                            && !rules.settings.is_protected() => {}
                    Some(holder) if holder.name == owner.name && holder.access == route.access => {}
                    Some(holder) => {
                        rejection = rejection.or(Some((
                            "Conflicted",
                            format!("{} has the same match on the same address", holder.name),
                        )));
                    }
                }
            }
            let is_plain = route.matcher.listener == ListenerKind::Http;
            if is_plain && !route.access.is_open() {
                builder.reserve(owner, route.clone(), ListenerKind::Https);
            }
            // Whether the host has HTTPS at all is up to the Gateway's listeners.
            let plain = PlainHttp::of(&rules.settings).min(PlainHttp::RedirectWithCertificate);
            builder.add(owner, route, false, plain);
            results.push(rejection.map_or(Ok(()), Err));
        }
        results
    }

    /// Applies the parent's match conditions and access checks to a route.
    fn apply_parent(
        &self,
        builder: &mut Builder<'_>,
        owner: Owner<'_>,
        rules: &Rules<'_>,
        attachment: &Attachment<'_>,
        route: &mut Route,
    ) -> Result<(), Rejection> {
        let (gateway, index, host) = match attachment {
            Attachment::Listener {
                gateway,
                listener,
                host,
                ..
            } => (&self.gateways[*gateway], *listener, *host),
            Attachment::Service { name, port } => {
                route.matcher.listener =
                    ListenerKind::Internal(builder.upstream(owner, name, port));
                return Ok(());
            }
        };
        let listener = &gateway.listeners[index];
        route.matcher.listener = listener.proxy_listener.clone()?;
        route.matcher.host = host.to_owned();
        route.matcher.deep_wildcard = host.starts_with('*');
        route.matcher.addresses.clone_from(&gateway.addresses);
        route.except_hosts.extend(
            narrower_listeners(gateway, index)
                .filter(|other| covers(host, other))
                .map(str::to_owned),
        );
        route
            .access
            .client_certificate
            .clone_from(&listener.client_certificate);
        let gateway_error = |(_, message): Rejection| {
            (
                "NotAllowedByListeners",
                format!("{}: {message}", route_name(gateway.object)),
            )
        };
        if let Some(problem) = gateway.unavailable_reason(listener) {
            return Err(gateway_error(problem));
        }
        if rules.settings.allow.is_some() {
            return Err(unsupported(
                "allow: only an internal route knows the calling service",
            ));
        }
        for backend in &mut route.backends {
            if let Some((namespace, name, port)) = rules.services.get(&backend.upstream)
                && let Some(tls) = self.view.verified_tls(namespace, name, port)
                && let identity @ Some(_) =
                    gateway.backend_certificate.clone().map_err(gateway_error)?
            {
                let name = route_name(gateway.object);
                backend.upstream = builder.with_tls(
                    Owner {
                        name: &name,
                        ..owner
                    },
                    &backend.upstream,
                    BackendTls { identity, ..tls },
                );
            }
        }
        Ok(())
    }
}

/// The hostnames that more specific listeners take over from the listener at `index`. A request matches only
/// one listener.
fn narrower_listeners<'g>(gateway: &'g Gateway<'_>, index: usize) -> impl Iterator<Item = &'g str> {
    let current = &gateway.listeners[index];
    let names: Vec<&str> = gateway
        .listeners
        .iter()
        .filter(|other| other.proxy_listener == current.proxy_listener)
        .map(|other| other.hostname())
        .collect();
    let current: &str = current.hostname();
    names
        .into_iter()
        .filter(move |other| *other != current && covers(current, other))
}

/// Intersects the hostnames of a listener and a route, keeping the more specific name of each matching pair.
fn intersect<'a>(listener: &'a str, route: Vec<&'a str>) -> Vec<&'a str> {
    if route.is_empty() {
        return vec![listener];
    }
    let narrower = |host| {
        covers(listener, host)
            .then_some(host)
            .or(covers(host, listener).then_some(listener))
    };
    route.into_iter().filter_map(narrower).collect()
}
