//! The routes of an HTTPRoute, whose parents are Gateways or, for calls between services, Services. Pure.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_base::units::parse_duration;
use orc_host::ingress::settings::RouteSettings;
use orc_host::ingress::table::{
    Backend, Entry, Filters, HeaderEdits, Matcher, Mirror, PathMatch, Redirect, Rewrite, Route,
    TextMatch,
};
use orc_ingress::{Builder, Owner, Services as _};
use orc_kube::Object;
use orc_kube::json::{items, strings, text};
use serde_json::{Value, json};

use crate::ingress::class::CONTROLLER;
use crate::ingress::gateway::{Listener, Refusal, conditions, is_kind, permitted};
use crate::ingress::ingresses::{route_name, settings};
use crate::ingress::view::{GATEWAY_GROUP, View};

/// The limit of the API.
const MAX_WEIGHT: u64 = 1_000_000;

/// Where a route is served.
struct Attachment {
    entry: Entry,
    host: String,
    has_automatic_certificate: bool,
}

/// Adds the routes, and returns the object's status. That of other controllers' parents stays.
pub(super) fn add(
    builder: &mut Builder<'_>,
    view: &View,
    listeners: &mut [Listener<'_>],
    object: &Object,
    now: Time,
) -> Value {
    let name = route_name(object);
    let owner = Owner {
        name: &name,
        scope: object.namespace(),
    };
    let mut translation = Translation {
        builder,
        view,
        object,
        owner,
        unresolved: None,
    };
    let parents = object.list(&["spec", "parentRefs"]).iter();
    let parents: Vec<_> = parents
        .filter_map(|parent| Some((parent, translation.attach(listeners, parent)?)))
        .collect();
    let old = object.list(&["status", "parents"]);
    let mut statuses: Vec<Value> = old
        .iter()
        .filter(|one| one["controllerName"] != CONTROLLER)
        .cloned()
        .collect();
    let routes = if parents.is_empty() {
        Ok((Vec::new(), RouteSettings::default()))
    } else {
        translation.routes()
    };
    let Translation {
        builder,
        unresolved,
        ..
    } = translation;
    for (parent, attachments) in parents {
        let refusal = attachments
            .as_ref()
            .err()
            .or(routes.as_ref().err())
            .cloned();
        refusal
            .iter()
            .chain(&unresolved)
            .for_each(|(_, message)| builder.error(&name, message));
        if let (Ok(attachments), Ok((routes, settings))) = (attachments, &routes) {
            attachments
                .iter()
                .for_each(|place| serve(builder, owner, place, routes, settings));
        }
        let old = old
            .iter()
            .find(|one| one["parentRef"] == *parent)
            .unwrap_or(&Value::Null);
        let conditions = conditions(
            object,
            old,
            &[("Accepted", refusal), ("ResolvedRefs", unresolved.clone())],
            now,
        );
        statuses.push(
            json!({ "parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions }),
        );
    }
    json!({ "parents": statuses })
}

fn serve(
    builder: &mut Builder<'_>,
    owner: Owner<'_>,
    place: &Attachment,
    routes: &[Route],
    settings: &RouteSettings,
) {
    if place.has_automatic_certificate {
        builder.automatic_certificate(owner.name, &place.host);
    }
    for mut route in routes.iter().cloned() {
        route.matcher.entry = place.entry.clone();
        route.matcher.host.clone_from(&place.host);
        route.matcher.deep_wildcard = place.host.starts_with('*');
        builder.add(
            owner,
            route,
            false,
            settings.https_redirect.0 && place.entry == Entry::Http,
        );
    }
}

struct Translation<'a, 'b> {
    builder: &'a mut Builder<'b>,
    view: &'a View,
    object: &'a Object,
    owner: Owner<'a>,
    unresolved: Option<Refusal>,
}

impl Translation<'_, '_> {
    /// `None` for a parent that is not orc's.
    fn attach(
        &mut self,
        listeners: &mut [Listener<'_>],
        parent: &Value,
    ) -> Option<Result<Vec<Attachment>, Refusal>> {
        let (namespace, name) = (
            parent["namespace"].as_str().unwrap_or(self.owner.scope),
            text(parent, "name"),
        );
        let is_section = |spec: &Value| {
            let is = |field: &str, own: &str| {
                parent.get(field).is_none_or(|wanted| *wanted == spec[own])
            };
            is("sectionName", "name") && is("port", "port")
        };
        if parent["kind"] == "Service"
            && namespace == self.owner.scope
            && matches!(text(parent, "group"), "" | "core")
        {
            let ports = self
                .view
                .get("Service", namespace, name)?
                .list(&["spec", "ports"])
                .iter();
            let internal = |port: &Value| Attachment {
                entry: Entry::Internal(self.builder.upstream(
                    self.owner,
                    name,
                    &port["port"].to_string(),
                )),
                host: String::new(),
                has_automatic_certificate: false,
            };
            return Some(Ok(ports
                .filter(|port| is_section(port))
                .map(internal)
                .collect()));
        }
        let is_parent =
            |gateway: &Object| gateway.namespace() == namespace && gateway.name() == name;
        let mut own = listeners
            .iter_mut()
            .filter(|listener| is_parent(listener.gateway))
            .peekable();
        own.peek()
            .filter(|_| is_kind(parent, (GATEWAY_GROUP, "Gateway")))?;
        let (mut attachments, mut refusal) = (
            Vec::new(),
            ("NoMatchingParent", "no listener has this name and port"),
        );
        for listener in own.filter(|listener| is_section(listener.spec)) {
            let (true, Ok(entry)) = (
                listener.allows(self.view, self.owner.scope),
                &listener.entry,
            ) else {
                refusal = (
                    "NotAllowedByListeners",
                    "the listener does not allow this route",
                );
                continue;
            };
            refusal = (
                "NoMatchingListenerHostname",
                "no host name matches the listener's",
            );
            let hosts = intersect(
                text(listener.spec, "hostname"),
                strings(self.object.get(&["spec"]), "hostnames").collect(),
            );
            listener.attached += usize::from(!hosts.is_empty());
            attachments.extend(hosts.into_iter().map(|host| Attachment {
                entry: entry.clone(),
                host: host.to_owned(),
                has_automatic_certificate: listener.is_automatic && *entry == Entry::Https,
            }));
        }
        Some(if attachments.is_empty() {
            Err((refusal.0, refusal.1.to_owned()))
        } else {
            Ok(attachments)
        })
    }

    fn routes(&mut self) -> Result<(Vec<Route>, RouteSettings), Refusal> {
        let settings = settings(self.object).map_err(unsupported)?;
        let mut routes = Vec::new();
        for rule in self.object.list(&["spec", "rules"]) {
            let mut route = Route::default();
            let references = items(rule, "backendRefs");
            for reference in references {
                if !items(reference, "filters").is_empty() {
                    return Err(unsupported(
                        "filters of a backend are not supported: put them in the rule",
                    ));
                }
                let weight = reference["weight"].as_u64().unwrap_or(1).min(MAX_WEIGHT) as u32;
                route.backends.push(Backend {
                    upstream: self.upstream(reference),
                    weight,
                    stable: None,
                });
            }
            for filter in items(rule, "filters") {
                self.filter(filter, &mut route.filters)?;
            }
            let timeout = |field: &str| {
                parse_duration(text(&rule["timeouts"], field))
                    .ok()
                    .filter(|time| !time.is_zero())
            };
            (route.policy.timeout, route.policy.attempt_timeout) =
                (timeout("request"), timeout("backendRequest"));
            route.policy.retries = rule["retry"]["attempts"].as_u64().unwrap_or(0).min(10) as u8;
            let port = references
                .first()
                .map(|first| first["port"].to_string())
                .unwrap_or_default();
            let matches = items(rule, "matches");
            for conditions in matches
                .iter()
                .chain(matches.is_empty().then_some(&Value::Null))
            {
                let mut route = Route {
                    matcher: matcher(conditions),
                    ..route.clone()
                };
                self.builder.apply(self.owner, &mut route, &settings, &port);
                routes.push(route);
            }
        }
        Ok((routes, settings))
    }

    /// An invalid reference has no upstream, so its share of the requests gets 500.
    fn upstream(&mut self, reference: &Value) -> String {
        let (name, port) = (text(reference, "name"), reference["port"].to_string());
        let resolve = || {
            if !is_kind(reference, ("", "Service")) {
                return Err((
                    "InvalidKind",
                    format!("the backend {name} is not a Service"),
                ));
            }
            let namespace = permitted(self.view, self.object, reference, "Service")?;
            let found = self.view.find(namespace, name, &port).1;
            found
                .map(|_| namespace)
                .map_err(|error| ("BackendNotFound", error.to_string()))
        };
        match resolve() {
            Ok(scope) => self.builder.upstream(
                Owner {
                    scope,
                    ..self.owner
                },
                name,
                &port,
            ),
            Err(refusal) => {
                self.unresolved.get_or_insert(refusal);
                String::new()
            }
        }
    }

    fn filter(&mut self, filter: &Value, filters: &mut Filters) -> Result<(), Refusal> {
        match text(filter, "type") {
            "RequestHeaderModifier" => {
                filters.request_headers = header_edits(&filter["requestHeaderModifier"]);
            }
            "ResponseHeaderModifier" => {
                filters.response_headers = header_edits(&filter["responseHeaderModifier"]);
            }
            "URLRewrite" => filters.rewrite = rewrite(&filter["urlRewrite"]),
            "RequestRedirect" => {
                let spec = &filter["requestRedirect"];
                let number = |field: &str| {
                    spec[field]
                        .as_u64()
                        .and_then(|number| u16::try_from(number).ok())
                };
                filters.redirect = Some(Redirect {
                    status: number("statusCode").unwrap_or(302),
                    scheme: spec["scheme"].as_str().map(str::to_owned),
                    port: number("port"),
                    to: rewrite(spec),
                });
            }
            "RequestMirror" => {
                let spec = &filter["requestMirror"];
                let part = spec["percent"]
                    .as_f64()
                    .or(spec["fraction"]["numerator"].as_f64());
                let share = part.map_or(1.0, |part| {
                    part / spec["fraction"]["denominator"].as_f64().unwrap_or(100.0)
                });
                filters.mirrors.push(Mirror {
                    upstream: self.upstream(&spec["backendRef"]),
                    share,
                });
            }
            other => return Err(unsupported(format!("the filter {other} is not supported"))),
        }
        Ok(())
    }
}

fn unsupported(message: impl std::fmt::Display) -> Refusal {
    ("UnsupportedValue", message.to_string())
}

/// The more specific name of each pair that matches.
fn intersect<'a>(listener: &'a str, route: Vec<&'a str>) -> Vec<&'a str> {
    let covers = |wide: &str, host: &str| {
        wide.is_empty()
            || wide == host
            || wide
                .strip_prefix('*')
                .is_some_and(|suffix| host.ends_with(suffix))
    };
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

fn matcher(conditions: &Value) -> Matcher {
    let path = conditions["path"]["value"]
        .as_str()
        .unwrap_or("/")
        .to_owned();
    // Of two conditions for one name, only the first counts.
    let texts = |field, name: fn(&str) -> String| -> BTreeMap<String, TextMatch> {
        let condition = |one: &Value| {
            let kind = if one["type"] == "RegularExpression" {
                TextMatch::Regex
            } else {
                TextMatch::Exact
            };
            (name(text(one, "name")), kind(text(one, "value").to_owned()))
        };
        items(conditions, field)
            .iter()
            .rev()
            .map(condition)
            .collect()
    };
    Matcher {
        path: match text(&conditions["path"], "type") {
            "Exact" => PathMatch::Exact(path),
            "RegularExpression" => PathMatch::Regex(path),
            _ => PathMatch::Prefix(format!("/{}", path.trim_matches('/'))),
        },
        method: conditions["method"].as_str().map(str::to_owned),
        headers: texts("headers", str::to_ascii_lowercase),
        query: texts("queryParams", str::to_owned),
        ..Matcher::default()
    }
}

fn header_edits(spec: &Value) -> HeaderEdits {
    let pairs = |field| {
        items(spec, field)
            .iter()
            .map(|one| (text(one, "name").into(), text(one, "value").into()))
            .collect()
    };
    HeaderEdits {
        set: pairs("set"),
        add: pairs("add"),
        remove: strings(spec, "remove").map(str::to_owned).collect(),
    }
}

fn rewrite(spec: &Value) -> Rewrite {
    let owned = |value: &Value| value.as_str().map(str::to_owned);
    Rewrite {
        host: owned(&spec["hostname"]),
        path: owned(&spec["path"]["replaceFullPath"]),
        prefix: owned(&spec["path"]["replacePrefixMatch"]),
        template: None,
    }
}
