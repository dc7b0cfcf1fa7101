//! Translates the rules of an HTTPRoute or GRPCRoute into routes. Performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::units::parse_duration;
use orc_host::ingress::settings::{RouteSettings, Scalar};
use orc_host::ingress::table::{
    Backend, Cors, Filters, HeaderEdits, Matcher, Mirror, PathMatch, Redirect, Rewrite, Route,
    TextMatch,
};
use orc_ingress::{Builder, Owner, check_route};
use orc_kube::Object;
use orc_kube::json::{is_non_empty, items, strings, text};
use serde_json::Value;

use crate::foreign;
use crate::references::{is_kind, permitted_namespace};
use crate::rules::escape;
use crate::source::settings;
use crate::status::{Rejection, unsupported};
use crate::view::View;

/// The Gateway API's limit on a backend weight.
const MAX_WEIGHT: u64 = 1_000_000;

/// The translated rules of one route object, shared by all its parents.
#[derive(Default)]
pub(super) struct Rules<'a> {
    pub(super) matches: Vec<Match>,
    pub(super) settings: RouteSettings,
    /// The namespace, name and port of each upstream's Service.
    pub(super) services: BTreeMap<String, (&'a str, &'a str, String)>,
    pub(super) unresolved: Option<Rejection>,
}

pub(super) struct Match {
    pub(super) route: Route,
    /// The port of the first backend.
    pub(super) port: String,
    pub(super) rejection: Option<Rejection>,
}

impl<'a> Rules<'a> {
    pub(super) fn read(
        builder: &mut Builder<'_>,
        view: &View,
        object: &'a Object,
        owner: Owner<'_>,
    ) -> Self {
        let settings = foreign::check(object, |_| false).and_then(|https_only| {
            let mut settings = settings(object)?;
            if https_only {
                settings.https_redirect = Some(Scalar(true));
            }
            Ok(settings)
        });
        let invalid = settings.as_ref().err().map(unsupported);
        let rules = Self {
            settings: settings.unwrap_or_default(),
            ..Self::default()
        };
        let mut translation = Translator {
            builder,
            view,
            object,
            owner,
            rules,
        };
        for rule in object.list(&["spec", "rules"]) {
            let mut route = Route::default();
            let rejection = invalid
                .clone()
                .or(translation.translate_rule(rule, &mut route).err());
            for matcher in matchers(rule) {
                let route = Route {
                    matcher,
                    ..route.clone()
                };
                let rejection = rejection
                    .clone()
                    .or_else(|| check_route(&route).err().map(unsupported));
                translation.rules.matches.push(Match {
                    route,
                    port: rule["backendRefs"][0]["port"].to_string(),
                    rejection,
                });
            }
        }
        translation.rules
    }
}

/// Validates regular expressions and header names, which the CRDs do not check.
pub(super) fn check_syntax(object: &Object) -> orc_base::Result<()> {
    let mut all = object.list(&["spec", "rules"]).iter().flat_map(matchers);
    all.try_for_each(|matcher| {
        check_route(&Route {
            matcher,
            ..Route::default()
        })
    })
}

struct Translator<'a, 'b, 's> {
    builder: &'b mut Builder<'s>,
    view: &'b View,
    object: &'a Object,
    owner: Owner<'b>,
    rules: Rules<'a>,
}

impl<'a> Translator<'a, '_, '_> {
    fn translate_rule(&mut self, rule: &'a Value, route: &mut Route) -> Result<(), Rejection> {
        let references = items(rule, "backendRefs");
        for reference in references {
            let weight = reference["weight"].as_u64().unwrap_or(1).min(MAX_WEIGHT) as u32;
            route.backends.push(Backend {
                upstream: self.upstream(reference),
                weight,
                stable: None,
            });
        }
        if references
            .iter()
            .any(|reference| is_non_empty(reference, "filters"))
        {
            return Err(unsupported(
                "filters of a backend are not supported: put them in the rule",
            ));
        }
        for filter in items(rule, "filters") {
            self.translate_filter(filter, &mut route.filters)?;
        }
        // Zero disables a timeout. The proxy's default request timeout must not cut `backendRequest` short.
        let [request, attempt] = ["request", "backendRequest"]
            .map(|field| parse_duration(text(&rule["timeouts"], field)).ok());
        route.policy.timeout = request.or(attempt
            .filter(|_| self.rules.settings.timeout.is_none())
            .map(|_| Duration::ZERO));
        route.policy.attempt_timeout = attempt.filter(|time| !time.is_zero());
        route.policy.retries = rule["retry"]["attempts"].as_u64().unwrap_or(0).min(10) as u8;
        if is_non_empty(rule, "sessionPersistence") {
            self.builder
                .note(self.owner.name, "`sessionPersistence` has no effect");
        }
        Ok(())
    }

    /// An invalid reference gets no upstream, so its share of the requests fails with 500.
    fn upstream(&mut self, reference: &'a Value) -> String {
        let (name, port) = (text(reference, "name"), reference["port"].to_string());
        let (view, object) = (self.view, self.object);
        let resolve = || {
            if !is_kind(reference, ("", "Service")) {
                return Err((
                    "InvalidKind",
                    format!("the backend {name} is not a Service"),
                ));
            }
            let namespace = permitted_namespace(view, object, reference, "Service")?;
            let (service, _) = view
                .service_port(namespace, name, &port)
                .map_err(|error| ("BackendNotFound", error.to_string()))?;
            foreign::check_backend(Some(service)).map_err(unsupported)?;
            Ok(namespace)
        };
        match resolve() {
            Ok(scope) => {
                let upstream = self.builder.upstream(
                    Owner {
                        scope,
                        ..self.owner
                    },
                    name,
                    &port,
                );
                self.rules
                    .services
                    .insert(upstream.clone(), (scope, name, port));
                upstream
            }
            Err(rejection) => {
                self.rules.unresolved.get_or_insert(rejection);
                String::new()
            }
        }
    }

    fn translate_filter(
        &mut self,
        filter: &'a Value,
        filters: &mut Filters,
    ) -> Result<(), Rejection> {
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
            "CORS" => {
                let spec = &filter["cors"];
                let list = |field| strings(spec, field).map(str::to_owned).collect();
                filters.cors = Some(Cors {
                    origins: list("allowOrigins"),
                    methods: list("allowMethods"),
                    headers: list("allowHeaders"),
                    expose: list("exposeHeaders"),
                    credentials: spec["allowCredentials"] == true,
                    max_age: spec["maxAge"].as_u64(),
                });
            }
            "RequestMirror" => {
                let spec = &filter["requestMirror"];
                let numerator = spec["percent"]
                    .as_f64()
                    .or(spec["fraction"]["numerator"].as_f64());
                let share = numerator.map_or(1.0, |numerator| {
                    numerator / spec["fraction"]["denominator"].as_f64().unwrap_or(100.0)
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

fn matchers(rule: &Value) -> impl Iterator<Item = Matcher> {
    let matches = items(rule, "matches");
    matches
        .iter()
        .chain(matches.is_empty().then_some(&Value::Null))
        .map(matcher)
}

/// A gRPC call has the path `/SERVICE/METHOD`.
fn grpc_path(method: &Value) -> PathMatch {
    match (method["service"].as_str(), method["method"].as_str()) {
        (None, None) => PathMatch::default(),
        (service, name) if method["type"] == "RegularExpression" => {
            let [service, name] = [service, name].map(|part| {
                part.map_or(".+", |part| {
                    part.trim_start_matches('^').trim_end_matches('$')
                })
            });
            PathMatch::Regex(format!("/(?:{service})/(?:{name})"))
        }
        (Some(service), Some(name)) => {
            PathMatch::Exact(format!("/{}/{name}", service.trim_start_matches('.')))
        }
        (Some(service), None) => PathMatch::Prefix(format!("/{}", service.trim_start_matches('.'))),
        (None, Some(name)) => PathMatch::Regex(format!("/.+/{}", escape(name))),
    }
}

fn matcher(conditions: &Value) -> Matcher {
    let path = conditions["path"]["value"]
        .as_str()
        .unwrap_or("/")
        .to_owned();
    // If two conditions have the same name, only the first applies.
    let text_matches = |field, name: fn(&str) -> String| -> BTreeMap<String, TextMatch> {
        let condition = |entry: &Value| {
            let kind = if entry["type"] == "RegularExpression" {
                TextMatch::Regex
            } else {
                TextMatch::Exact
            };
            (
                name(text(entry, "name")),
                kind(text(entry, "value").to_owned()),
            )
        };
        items(conditions, field)
            .iter()
            .rev()
            .map(condition)
            .collect()
    };
    Matcher {
        path: match text(&conditions["path"], "type") {
            _ if conditions["method"].is_object() => grpc_path(&conditions["method"]),
            "Exact" => PathMatch::Exact(path),
            "RegularExpression" => PathMatch::Regex(path),
            _ => PathMatch::Prefix(format!("/{}", path.trim_matches('/'))),
        },
        method: conditions["method"].as_str().map(str::to_owned),
        headers: text_matches("headers", str::to_ascii_lowercase),
        query: text_matches("queryParams", str::to_owned),
        ..Matcher::default()
    }
}

fn header_edits(spec: &Value) -> HeaderEdits {
    let pairs = |field| {
        items(spec, field)
            .iter()
            .map(|header| (text(header, "name").into(), text(header, "value").into()))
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
