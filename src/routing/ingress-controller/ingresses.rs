//! Translates Ingresses into routes. Performs no I/O.
//!
//! The paths of an invalid Ingress respond with 503, so that their requests cannot fall through to a broader
//! route.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::ingress::access::{ClientCertificate, ForwardAuth};
use orc_host::ingress::settings::{ROUTE, RouteSettings, Scalar};
use orc_host::ingress::table::{Backend, Fallback, ListenerKind, PathMatch, Redirect, Route};
use orc_ingress::{Builder, Owner, PlainHttp, check_route};
use orc_kube::Object;
use orc_kube::json::{strings, text};
use serde_json::Value;

use crate::hosts::{Claim, Hosts, covers_one_label};
use crate::nginx::{self, Annotations, Canary, Protection, Routing};
use crate::rules::{PathSyntax, backend_service, check_literal, matcher, paths};
use crate::source::{restricts_access, route_name, settings};
use crate::view::View;
use crate::{class, foreign};

/// The parsed annotations of a valid Ingress.
pub(super) struct ParsedAnnotations<'a> {
    settings: RouteSettings,
    protection: Protection<'a>,
    routing: Routing<'a>,
    canary: Option<Canary>,
    pub(super) warnings: Vec<String>,
}

/// Runs every check that does not depend on other objects.
pub(super) fn parse(ingress: &Object) -> Result<ParsedAnnotations<'_>> {
    let (annotations, settings) = (Annotations(ingress), settings(ingress)?);
    if settings.allow.is_some() {
        return Err(Error::invalid(
            "allow: only an internal route knows the calling service",
        ));
    }
    let (protection, mut routing) = (
        Protection::parse(annotations)?,
        Routing::parse(annotations)?,
    );
    routing.force_ssl_redirect |= foreign::check(ingress, nginx::is_known)?;
    nginx::client_certificate(annotations)?;
    if !protection.access.exempt.is_empty()
        && (settings.basic_auth.is_some() || settings.forward_auth.is_some())
    {
        return Err(Error::invalid(format!(
            "`satisfy: any` cannot be combined with the authentication of {ROUTE}"
        )));
    }
    let mut sample = Route {
        filters: routing.filters.clone(),
        access: protection.access.clone(),
        ..Route::default()
    };
    check_route(&sample)?;
    for (_, path) in paths(ingress) {
        if annotations.uses_regex() {
            sample.matcher = matcher("", path, PathSyntax::Regex);
            check_route(&sample)?;
        } else {
            check_literal(path)?;
        }
    }
    let warnings = [annotations.warnings(), routing.warnings.clone()].concat();
    Ok(ParsedAnnotations {
        settings,
        protection,
        routing,
        canary: Canary::parse(annotations)?,
        warnings,
    })
}

/// A path under one hostname. `path` is null for the default backend.
#[derive(Clone, Copy)]
struct Rule<'a> {
    host: &'a str,
    path: &'a Value,
    backend: &'a Value,
}

fn rules(ingress: &Object) -> Vec<Rule<'_>> {
    let (aliases, mut all) = (Annotations(ingress).aliases(), Vec::new());
    for (host, path) in paths(ingress) {
        all.extend(
            [host]
                .into_iter()
                .chain(aliases.iter().copied())
                .map(|host| Rule {
                    host,
                    path,
                    backend: &path["backend"],
                }),
        );
    }
    all.extend(ingress.at(&["spec", "defaultBackend"]).map(|backend| Rule {
        host: "",
        path: &Value::Null,
        backend,
    }));
    all
}

/// Each TLS host with the name of its Secret, which may be empty.
fn tls_hosts(ingress: &Object) -> Vec<(&str, &str)> {
    let mut entries = Vec::new();
    for tls in ingress.list(&["spec", "tls"]) {
        let mut hosts: Vec<&str> = strings(tls, "hosts").collect();
        if hosts.is_empty() {
            hosts.extend(
                named_hosts(ingress).chain(ingress.at(&["spec", "defaultBackend"]).map(|_| "")),
            );
        }
        entries.extend(
            hosts
                .into_iter()
                .map(|host| (host, text(tls, "secretName"))),
        );
    }
    entries
}

fn named_hosts(ingress: &Object) -> impl Iterator<Item = &str> {
    let rule_hosts = ingress
        .list(&["spec", "rules"])
        .iter()
        .map(|rule| text(rule, "host"));
    rule_hosts.chain(Annotations(ingress).aliases())
}

fn has_tls(ingress: &Object, host: &str) -> bool {
    settings(ingress).is_ok_and(|settings| settings.tls.is_some())
        || tls_hosts(ingress)
            .iter()
            .any(|(tls_host, _)| host.is_empty() || covers_one_label(tls_host, host))
}

pub(super) fn claims(ingress: &Object) -> Vec<Claim> {
    let claim = |host: &str| Claim::new(host, ingress.namespace());
    let www = named_hosts(ingress).filter_map(|host| Annotations(ingress).www_alias(host));
    let hosts = named_hosts(ingress).chain(ingress.at(&["spec", "defaultBackend"]).map(|_| ""));
    let certificate_claims = tls_hosts(ingress)
        .into_iter()
        .map(|(host, _)| Claim::for_certificate(host, ingress.namespace()));
    hosts
        .map(claim)
        .chain(certificate_claims)
        .chain(www.map(|host| claim(&host)))
        .collect()
}

/// The settings shared by all Ingresses of one host, like a `server` block in nginx.
#[derive(Default)]
struct Server<'a> {
    has_tls: bool,
    has_regex: bool,
    client_certificate: Option<Result<ClientCertificate>>,
    primaries: Vec<&'a Object>,
    canaries: Vec<&'a Object>,
}

impl<'a> Server<'a> {
    fn add_ingress(&mut self, view: &View, host: &str, ingress: &'a Object) {
        if Annotations(ingress).is_canary() {
            return self.canaries.push(ingress);
        }
        self.primaries.push(ingress);
        self.has_tls |= has_tls(ingress, host);
        self.has_regex |= Annotations(ingress).uses_regex();
        if !matches!(self.client_certificate, Some(Err(_))) {
            let config = client_certificate(view, ingress)
                .map_err(|error| error.within(route_name(ingress)))
                .transpose();
            let is_required =
                |config: &ClientCertificate| config.missing == ClientCertificate::default().missing;
            match (&self.client_certificate, config) {
                (Some(Ok(older)), Some(Ok(_))) if is_required(older) => {}
                (_, None) => {}
                (_, config) => self.client_certificate = config,
            }
        }
    }
}

fn client_certificate(view: &View, ingress: &Object) -> Result<Option<ClientCertificate>> {
    let Some((secret, check)) = nginx::client_certificate(Annotations(ingress))? else {
        return Ok(None);
    };
    Ok(Some(ClientCertificate {
        ca: view.ca_certificates("Secret", ingress.namespace(), secret)?,
        ..check
    }))
}

pub(super) struct Ingresses<'a> {
    view: &'a View,
    hosts: &'a Hosts,
    servers: BTreeMap<&'a str, Server<'a>>,
}

impl<'a> Ingresses<'a> {
    /// `served` must be ordered oldest first.
    pub(super) fn new(
        view: &'a View,
        hosts: &'a Hosts,
        served: impl Iterator<Item = &'a Object>,
    ) -> Self {
        let mut servers = BTreeMap::<&str, Server<'_>>::new();
        for ingress in served {
            let ingress_hosts: BTreeSet<&str> = named_hosts(ingress)
                .chain(rules(ingress).iter().map(|rule| rule.host))
                .collect();
            for host in ingress_hosts
                .into_iter()
                .filter(|host| hosts.check(&Claim::new(host, ingress.namespace())).is_ok())
            {
                servers
                    .entry(host)
                    .or_default()
                    .add_ingress(view, host, ingress);
            }
        }
        Self {
            view,
            hosts,
            servers,
        }
    }

    /// Adds the routes of an Ingress and returns whether any of them is served.
    pub(super) fn add(&self, builder: &mut Builder<'_>, ingress: &'a Object) -> bool {
        let name = route_name(ingress);
        let owner = Owner {
            name: &name,
            scope: ingress.namespace(),
        };
        let parsed = class::check(self.view, ingress).and_then(|()| parse(ingress));
        match &parsed {
            Ok(parsed) => parsed
                .warnings
                .iter()
                .for_each(|warning| builder.note(&name, warning)),
            Err(error) => builder.error(&name, error),
        }
        let has_class = class::is_served(self.view, ingress);
        if has_class && !Annotations(ingress).is_canary() {
            self.add_certificates(builder, owner, ingress);
        }
        let mut is_served = false;
        for rule in rules(ingress) {
            let applies = if has_class {
                self.admits(builder, owner, rule.host)
            } else {
                restricts_access(ingress) && self.hosts.is_owner(rule.host, owner.scope)
            };
            if !applies {
                continue;
            }
            let empty_server = Server::default();
            let server = self.servers.get(rule.host).unwrap_or(&empty_server);
            let mut translation = Translator {
                builder,
                view: self.view,
                owner,
                ingress,
                server,
                rule,
            };
            let result = if Annotations(ingress).is_canary() {
                parsed
                    .as_ref()
                    .map_err(Error::clone)
                    .and_then(|_| translation.check_canary())
            } else {
                let served = parsed
                    .as_ref()
                    .map_err(Error::clone)
                    .and_then(|parsed| translation.serve(parsed));
                served.inspect_err(|_| translation.block())
            };
            is_served |= result
                .inspect_err(|error| builder.error(&name, error))
                .is_ok();
        }
        if is_served {
            self.add_www_redirects(builder, owner, ingress);
        }
        is_served || parsed.is_ok() && rules(ingress).is_empty()
    }

    fn admits(&self, builder: &mut Builder<'_>, owner: Owner<'_>, host: &str) -> bool {
        self.hosts
            .check(&Claim::new(host, owner.scope))
            .inspect_err(|error| builder.error(owner.name, error))
            .is_ok()
    }

    fn add_certificates(&self, builder: &mut Builder<'_>, owner: Owner<'_>, ingress: &Object) {
        let is_automatic = settings(ingress).is_ok_and(|settings| settings.tls.is_some());
        for (name, secret) in tls_hosts(ingress) {
            // A wildcard certificate serves only the Ingress's own hosts, because its namespace may not own
            // the others.
            let covered = named_hosts(ingress).filter(|host| covers_one_label(name, host));
            let may_use_name = !name.starts_with('*') || self.hosts.is_sole_user(name, owner.scope);
            for host in covered
                .filter(|_| !may_use_name)
                .chain(may_use_name.then_some(name))
            {
                if !self.admits(builder, owner, host) {
                    continue;
                }
                if !secret.is_empty() {
                    builder.certificate(
                        owner.name,
                        host,
                        self.view.certificate(owner.scope, secret),
                    );
                } else if !is_automatic {
                    builder.error(owner.name, format!("{host} has no certificate: set `secretName`, or annotate {ROUTE} with `tls: auto`"));
                }
            }
        }
        for host in named_hosts(ingress).filter(|_| is_automatic) {
            if self.admits(builder, owner, host) {
                builder.automatic_certificate(owner.name, host);
            }
        }
    }

    fn add_www_redirects(&self, builder: &mut Builder<'_>, owner: Owner<'_>, ingress: &Object) {
        for host in named_hosts(ingress) {
            if let Some(alias) = Annotations(ingress).www_alias(host)
                && !self.servers.contains_key(alias.as_str())
                && self.admits(builder, owner, &alias)
            {
                let https = tls_hosts(ingress)
                    .iter()
                    .any(|(name, _)| covers_one_label(name, &alias));
                for entry in [ListenerKind::Http]
                    .into_iter()
                    .chain(https.then_some(ListenerKind::Https))
                {
                    let mut route = Route::default();
                    (route.matcher.listener, route.matcher.host) = (entry, alias.clone());
                    route.filters.redirect = Some(nginx::redirect(308, Some(host), None));
                    builder.add(owner, route, false, PlainHttp::Serve);
                }
            }
        }
    }
}

/// Translates one rule into routes.
struct Translator<'a, 'b> {
    builder: &'a mut Builder<'b>,
    view: &'a View,
    owner: Owner<'a>,
    ingress: &'a Object,
    server: &'a Server<'a>,
    rule: Rule<'a>,
}

impl Translator<'_, '_> {
    fn route(&self) -> Route {
        let syntax = if Annotations(self.ingress).uses_regex() {
            PathSyntax::Regex
        } else if (self.server.has_regex || self.rule.path["pathType"] == "ImplementationSpecific")
            && foreign::check(self.ingress, |_| false).is_err()
            && !settings(self.ingress).is_ok_and(|route_settings| route_settings.strip_prefix.0)
        {
            PathSyntax::Broad
        } else {
            PathSyntax::Plain
        };
        Route {
            matcher: matcher(self.rule.host, self.rule.path, syntax),
            ..Route::default()
        }
    }

    fn block(&mut self) {
        let mut route = self.route();
        route.access.blocked = true;
        // The service's other routes must still remove these headers.
        let response_headers = Annotations(self.ingress).list("auth-response-headers", "");
        route.access.forward_auth = (!response_headers.is_empty()).then(|| ForwardAuth {
            path: "/".into(),
            response_headers,
            ..ForwardAuth::default()
        });
        if let Some((service, port)) = backend_service(self.rule.backend) {
            let upstream = self.builder.upstream(self.owner, service, &port);
            route.backends.push(Backend {
                upstream,
                ..Backend::default()
            });
        }
        self.builder
            .add(self.owner, route.clone(), false, PlainHttp::Serve);
        self.add_https(route, self.server.has_tls, false);
    }

    fn add_https(&mut self, mut route: Route, has_tls: bool, is_weighted: bool) {
        route.matcher.listener = ListenerKind::Https;
        if has_tls {
            self.builder
                .add(self.owner, route, is_weighted, PlainHttp::Serve);
        } else if !route.access.is_open() {
            self.builder.reserve(self.owner, route, ListenerKind::Https);
        }
    }

    fn serve(&mut self, parsed: &ParsedAnnotations<'_>) -> Result<()> {
        let ParsedAnnotations {
            settings, routing, ..
        } = parsed;
        let (route, port) = self.protected_route(parsed)?;
        let mut routes = self.with_canary(parsed, &route);
        if let Some(redirect) = routing.app_root.clone() {
            let mut root = route.clone();
            (root.matcher.path, root.filters.redirect) =
                (PathMatch::Exact("/".into()), Some(redirect));
            root.matcher.rank = None;
            routes.insert(0, root);
        }
        let is_nginx = class::class_name(self.ingress).is_some_and(|name| name.contains("nginx"));
        let follows_host = is_nginx
            || routing.ssl_redirect.is_some()
            || routing.force_ssl_redirect
            || !route.access.is_open();
        let https = has_tls(self.ingress, self.rule.host) || self.server.has_tls && follows_host;
        let mut plain_http = match (settings.https_redirect, routing.ssl_redirect) {
            (Some(Scalar(true)), _) => PlainHttp::Redirect,
            (_, Some(true)) => PlainHttp::of(settings).max(PlainHttp::RedirectWithCertificate),
            (Some(Scalar(false)), _) | (_, Some(false)) => PlainHttp::Serve,
            // cert-manager's ACME solver must be reachable before the host has a certificate, and without a
            // client certificate.
            _ if self.is_acme_solver() => PlainHttp::Serve,
            _ if is_nginx => PlainHttp::of(settings).max(PlainHttp::RedirectWithCertificate),
            _ => PlainHttp::of(settings),
        };
        if !https {
            plain_http = plain_http.min(PlainHttp::ServeWithoutCredentials);
        }
        let is_weighted = settings.weight.is_some();
        for mut route in routes {
            let fallback = route.policy.fallback.take();
            self.builder
                .apply_settings(self.owner, &mut route, settings, &port);
            route.policy.fallback = route.policy.fallback.take().or(fallback);
            let mut plain = route.clone();
            if routing.force_ssl_redirect && plain.filters.redirect.is_none() {
                plain.filters.redirect = Some(Redirect {
                    status: 308,
                    scheme: Some("https".into()),
                    ..Redirect::default()
                });
            }
            self.builder.add(self.owner, plain, is_weighted, plain_http);
            self.add_https(route, https || routing.force_ssl_redirect, is_weighted);
        }
        Ok(())
    }

    fn is_acme_solver(&self) -> bool {
        text(self.rule.path, "path").starts_with("/.well-known/acme-challenge/")
    }

    /// Returns the route with the ingress-nginx annotations applied, and the port of its backend.
    fn protected_route(&mut self, parsed: &ParsedAnnotations<'_>) -> Result<(Route, String)> {
        let (mut route, routing) = (self.route(), &parsed.routing);
        let (upstream, port) = self.upstream(parsed, self.rule.backend)?;
        let weight = parsed.settings.weight.map_or(1, |weight| weight.0.into());
        route.backends.push(Backend {
            upstream,
            weight,
            stable: None,
        });
        parsed
            .protection
            .apply(self.builder, self.view, self.owner, &mut route)?;
        let ingress_config = client_certificate(self.view, self.ingress)?;
        let host_config = self
            .server
            .client_certificate
            .clone()
            .filter(|_| !self.is_acme_solver())
            .transpose()?;
        route.access.client_certificate = ingress_config.or(host_config);
        route.filters = routing.filters.clone();
        // ingress-nginx does not rewrite a path to itself. `rewrite-target: /` on the path `/` relies on
        // that.
        route
            .filters
            .rewrite
            .template
            .take_if(|target| self.rule.path.is_null() || self.rule.path["path"] == *target);
        route.policy.timeout = routing.timeout;
        route.policy.affinity =
            nginx::affinity(Annotations(self.ingress), text(self.rule.path, "path"));
        if let Some(name) = routing.default_backend {
            let first = self
                .view
                .get("Service", self.owner.scope, name)
                .and_then(|service| service.list(&["spec", "ports"]).first());
            let port = first.map_or_else(|| port.clone(), |first| first["port"].to_string());
            route.policy.fallback = Some(Fallback::Upstream(
                self.builder.upstream(self.owner, name, &port),
            ));
        }
        Ok((route, port))
    }

    fn upstream(
        &mut self,
        parsed: &ParsedAnnotations<'_>,
        backend: &Value,
    ) -> Result<(String, String)> {
        let (service, port) = backend_service(backend)
            .ok_or_else(|| Error::invalid("resource backends are not supported"))?;
        foreign::check_backend(self.view.get("Service", self.owner.scope, service))?;
        Ok((
            parsed
                .protection
                .upstream(self.builder, self.view, self.owner, (service, &port))?,
            port,
        ))
    }

    /// The backend for the same host and path in another Ingress of the namespace.
    fn matching_backend<'o>(&self, other: &'o Object) -> Option<&'o Value> {
        let same = rules(other).into_iter().find(|rule| {
            rule.host == self.rule.host && rule.path["path"] == self.rule.path["path"]
        })?;
        (other.namespace() == self.owner.scope).then_some(same.backend)
    }

    fn with_canary(&mut self, parsed: &ParsedAnnotations<'_>, primary: &Route) -> Vec<Route> {
        let server = self.server;
        let mut split = || {
            let (canary, backend) = server
                .canaries
                .iter()
                .find_map(|canary| Some((*canary, self.matching_backend(canary)?)))?;
            let settings = parse(canary)
                .ok()?
                .canary
                .filter(|_| has_canary_restrictions(canary, self.ingress))?;
            let upstream = self
                .upstream(parsed, backend)
                .inspect_err(|error| self.builder.error(&route_name(canary), error));
            Some(settings.split(primary, &upstream.ok()?.0))
        };
        split().unwrap_or_else(|| vec![primary.clone()])
    }

    fn check_canary(&mut self) -> Result<()> {
        let Server {
            primaries,
            canaries,
            ..
        } = self.server;
        let [primary, first] = [primaries, canaries].map(|ingresses| {
            ingresses
                .iter()
                .find(|ingress| self.matching_backend(ingress).is_some())
        });
        let primary = primary.ok_or_else(|| {
            Error::invalid("a canary needs an Ingress with the same host and path in its namespace")
        })?;
        if first.is_some_and(|first| first.name() != self.ingress.name()) {
            return Err(Error::invalid(format!(
                "{} already has a canary",
                route_name(primary)
            )));
        }
        if !has_canary_restrictions(self.ingress, primary) {
            return Err(Error::invalid(format!(
                "a canary cannot restrict access: put the annotation on {}",
                route_name(primary)
            )));
        }
        self.builder.note(
            self.owner.name,
            &format!("canary of {}", route_name(primary)),
        );
        Ok(())
    }
}

/// Whether `primary` has all the restrictions of its canary.
fn has_canary_restrictions(canary: &Object, primary: &Object) -> bool {
    let is_same = |key: &str| {
        canary
            .annotation(key)
            .is_none_or(|value| primary.annotation(key) == Some(value))
    };
    is_same(ROUTE) && foreign::check(canary, is_same).is_ok()
}
