//! The routes of Ingresses. The paths of an invalid one answer 503, so that they reach no broader route. Pure.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::ingress::access::ClientCertificate;
use orc_host::ingress::settings::{ROUTE, RouteSettings};
use orc_host::ingress::table::{Backend, Entry, Fallback, PathMatch, Redirect, Route};
use orc_ingress::{Builder, Owner, check_route};
use orc_kube::Object;
use orc_kube::json::{strings, text};
use serde_json::Value;

use crate::ingress::hosts::{Claim, Hosts, covers_one_label};
use crate::ingress::nginx::{self, Annotations, Canary, Protection, Routing};
use crate::ingress::rules::{Syntax, backend_service, check_literal, matcher, paths};
use crate::ingress::source::{restricts, route_name, settings};
use crate::ingress::view::View;
use crate::ingress::{class, foreign};

/// The annotations of a valid Ingress.
pub(super) struct Parsed<'a> {
    settings: RouteSettings,
    protection: Protection<'a>,
    routing: Routing<'a>,
    canary: Option<Canary>,
    pub(super) warnings: Vec<String>,
}

/// Checks all that depends on no other object.
pub(super) fn parse(ingress: &Object) -> Result<Parsed<'_>> {
    let (all, settings) = (Annotations(ingress), settings(ingress)?);
    if settings.allow.is_some() {
        return Err(Error::invalid(
            "allow: only an internal route knows the calling service",
        ));
    }
    let (protection, mut routing) = (Protection::parse(all)?, Routing::parse(all)?);
    routing.force_ssl_redirect |= foreign::check(ingress, nginx::is_known)?;
    nginx::client_certificate(all)?;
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
        if all.uses_regex() {
            sample.matcher = matcher("", path, Syntax::Regex);
            check_route(&sample)?;
        } else {
            check_literal(path)?;
        }
    }
    let warnings = [all.warnings(), routing.warnings.clone()].concat();
    Ok(Parsed {
        settings,
        protection,
        routing,
        canary: Canary::parse(all)?,
        warnings,
    })
}

/// A path under one host name. That of the default backend is null.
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

/// Each host with HTTPS, and the name of its Secret, which may be empty.
fn tls_hosts(ingress: &Object) -> Vec<(&str, &str)> {
    let mut all = Vec::new();
    for tls in ingress.list(&["spec", "tls"]) {
        let mut hosts: Vec<&str> = strings(tls, "hosts").collect();
        if hosts.is_empty() {
            hosts.extend(
                named_hosts(ingress).chain(ingress.at(&["spec", "defaultBackend"]).map(|_| "")),
            );
        }
        all.extend(
            hosts
                .into_iter()
                .map(|host| (host, text(tls, "secretName"))),
        );
    }
    all
}

fn named_hosts(ingress: &Object) -> impl Iterator<Item = &str> {
    let own = ingress
        .list(&["spec", "rules"])
        .iter()
        .map(|rule| text(rule, "host"));
    own.chain(Annotations(ingress).aliases())
}

fn has_tls(ingress: &Object, host: &str) -> bool {
    settings(ingress).is_ok_and(|settings| settings.tls.is_some())
        || tls_hosts(ingress)
            .iter()
            .any(|(one, _)| host.is_empty() || covers_one_label(one, host))
}

pub(super) fn claims(ingress: &Object) -> Vec<Claim> {
    let claim = |host: &str| Claim::new(host, ingress.namespace());
    let www = named_hosts(ingress).filter_map(|host| Annotations(ingress).www_alias(host));
    let hosts = named_hosts(ingress).chain(ingress.at(&["spec", "defaultBackend"]).map(|_| ""));
    let certified = tls_hosts(ingress)
        .into_iter()
        .map(|(host, _)| Claim::for_certificate(host, ingress.namespace()));
    hosts
        .map(claim)
        .chain(certified)
        .chain(www.map(|host| claim(&host)))
        .collect()
}

/// What the Ingresses of one host share, as they share a `server` block in nginx.
#[derive(Default)]
struct Server<'a> {
    has_tls: bool,
    has_regex: bool,
    client_certificate: Option<Result<ClientCertificate>>,
    mains: Vec<&'a Object>,
    canaries: Vec<&'a Object>,
}

impl<'a> Server<'a> {
    fn join(&mut self, view: &View, host: &str, ingress: &'a Object) {
        if Annotations(ingress).is_canary() {
            return self.canaries.push(ingress);
        }
        self.mains.push(ingress);
        self.has_tls |= has_tls(ingress, host);
        self.has_regex |= Annotations(ingress).uses_regex();
        if !matches!(self.client_certificate, Some(Err(_))) {
            let own = client_certificate(view, ingress)
                .map_err(|error| error.within(route_name(ingress)))
                .transpose();
            let is_required =
                |one: &ClientCertificate| one.missing == ClientCertificate::default().missing;
            match (&self.client_certificate, own) {
                (Some(Ok(older)), Some(Ok(_))) if is_required(older) => {}
                (_, None) => {}
                (_, own) => self.client_certificate = own,
            }
        }
    }
}

fn client_certificate(view: &View, ingress: &Object) -> Result<Option<ClientCertificate>> {
    let Some((secret, check)) = nginx::client_certificate(Annotations(ingress))? else {
        return Ok(None);
    };
    Ok(Some(ClientCertificate {
        ca: view.authority("Secret", ingress.namespace(), secret)?,
        ..check
    }))
}

pub(super) struct Ingresses<'a> {
    view: &'a View,
    hosts: &'a Hosts,
    servers: BTreeMap<&'a str, Server<'a>>,
}

impl<'a> Ingresses<'a> {
    /// `served` is in the order of age.
    pub(super) fn new(
        view: &'a View,
        hosts: &'a Hosts,
        served: impl Iterator<Item = &'a Object>,
    ) -> Self {
        let mut servers = BTreeMap::<&str, Server<'_>>::new();
        for ingress in served {
            let own: BTreeSet<&str> = named_hosts(ingress)
                .chain(rules(ingress).iter().map(|rule| rule.host))
                .collect();
            for host in own
                .into_iter()
                .filter(|host| hosts.check(&Claim::new(host, ingress.namespace())).is_ok())
            {
                servers.entry(host).or_default().join(view, host, ingress);
            }
        }
        Self {
            view,
            hosts,
            servers,
        }
    }

    /// Adds the routes, and returns whether any is served.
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
                restricts(ingress) && self.hosts.is_owner(rule.host, owner.scope)
            };
            if !applies {
                continue;
            }
            let none = Server::default();
            let server = self.servers.get(rule.host).unwrap_or(&none);
            let mut translation = Translation {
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
            // A wildcard certificate serves only the Ingress's own hosts, since its namespace may not own the others.
            let own = named_hosts(ingress).filter(|host| covers_one_label(name, host));
            let is_open = !name.starts_with('*') || self.hosts.is_sole_user(name, owner.scope);
            for host in own.filter(|_| !is_open).chain(is_open.then_some(name)) {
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
                for entry in [Entry::Http]
                    .into_iter()
                    .chain(https.then_some(Entry::Https))
                {
                    let mut route = Route::default();
                    (route.matcher.entry, route.matcher.host) = (entry, alias.clone());
                    route.filters.redirect = Some(nginx::redirect(308, Some(host), None));
                    builder.add(owner, route, false, false);
                }
            }
        }
    }
}

/// Makes the routes of one rule.
struct Translation<'a, 'b> {
    builder: &'a mut Builder<'b>,
    view: &'a View,
    owner: Owner<'a>,
    ingress: &'a Object,
    server: &'a Server<'a>,
    rule: Rule<'a>,
}

impl Translation<'_, '_> {
    fn route(&self) -> Route {
        let syntax = if Annotations(self.ingress).uses_regex() {
            Syntax::Regex
        } else if (self.server.has_regex || self.rule.path["pathType"] == "ImplementationSpecific")
            && foreign::check(self.ingress, |_| false).is_err()
            && !settings(self.ingress).is_ok_and(|own| own.strip_prefix.0)
        {
            Syntax::Wide
        } else {
            Syntax::Plain
        };
        Route {
            matcher: matcher(self.rule.host, self.rule.path, syntax),
            ..Route::default()
        }
    }

    fn block(&mut self) {
        let mut route = self.route();
        route.access.blocked = true;
        if let Some((service, port)) = backend_service(self.rule.backend) {
            let upstream = self.builder.upstream(self.owner, service, &port);
            route.backends.push(Backend {
                upstream,
                ..Backend::default()
            });
        }
        self.builder.add(self.owner, route.clone(), false, false);
        self.add_https(route, self.server.has_tls, false);
    }

    fn add_https(&mut self, mut route: Route, has_tls: bool, shares: bool) {
        route.matcher.entry = Entry::Https;
        if has_tls {
            self.builder.add(self.owner, route, shares, false);
        } else if !route.access.is_open() {
            self.builder.reserve(self.owner, route, Entry::Https);
        }
    }

    fn serve(&mut self, parsed: &Parsed<'_>) -> Result<()> {
        let Parsed {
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
        let is_nginx = class::name(self.ingress).is_some_and(|name| name.contains("nginx"));
        let follows_host = is_nginx
            || routing.ssl_redirect.is_some()
            || routing.force_ssl_redirect
            || !route.access.is_open();
        let https = has_tls(self.ingress, self.rule.host) || self.server.has_tls && follows_host;
        // cert-manager's solver must be reachable before the host has a certificate, and without one of the client.
        let redirects = settings.https_redirect.0
            || routing
                .ssl_redirect
                .unwrap_or(is_nginx && !self.is_acme_solver());
        let shares = settings.weight.is_some();
        for mut route in routes {
            let fallback = route.policy.fallback.take();
            self.builder.apply(self.owner, &mut route, settings, &port);
            route.policy.fallback = route.policy.fallback.take().or(fallback);
            let mut plain = route.clone();
            if routing.force_ssl_redirect && plain.filters.redirect.is_none() {
                plain.filters.redirect = Some(Redirect {
                    status: 308,
                    scheme: Some("https".into()),
                    ..Redirect::default()
                });
            }
            self.builder
                .add(self.owner, plain, shares, https && redirects);
            self.add_https(route, https || routing.force_ssl_redirect, shares);
        }
        Ok(())
    }

    fn is_acme_solver(&self) -> bool {
        text(self.rule.path, "path").starts_with("/.well-known/acme-challenge/")
    }

    /// The route with the annotations of ingress-nginx, and the port of its backend.
    fn protected_route(&mut self, parsed: &Parsed<'_>) -> Result<(Route, String)> {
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
        let own = client_certificate(self.view, self.ingress)?;
        let of_host = self
            .server
            .client_certificate
            .clone()
            .filter(|_| !self.is_acme_solver())
            .transpose()?;
        route.access.client_certificate = own.or(of_host);
        route.filters = routing.filters.clone();
        // ingress-nginx does not rewrite a path to itself, on which `rewrite-target: /` for `/` relies.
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

    fn upstream(&mut self, parsed: &Parsed<'_>, backend: &Value) -> Result<(String, String)> {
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

    /// The backend of the same host and path in another Ingress of the namespace.
    fn counterpart<'o>(&self, other: &'o Object) -> Option<&'o Value> {
        let same = rules(other).into_iter().find(|rule| {
            rule.host == self.rule.host && rule.path["path"] == self.rule.path["path"]
        })?;
        (other.namespace() == self.owner.scope).then_some(same.backend)
    }

    fn with_canary(&mut self, parsed: &Parsed<'_>, main: &Route) -> Vec<Route> {
        let server = self.server;
        let mut split = || {
            let (canary, backend) = server
                .canaries
                .iter()
                .find_map(|canary| Some((*canary, self.counterpart(canary)?)))?;
            let settings = parse(canary)
                .ok()?
                .canary
                .filter(|_| inherits(canary, self.ingress))?;
            let upstream = self
                .upstream(parsed, backend)
                .inspect_err(|error| self.builder.error(&route_name(canary), error));
            Some(settings.split(main, &upstream.ok()?.0))
        };
        split().unwrap_or_else(|| vec![main.clone()])
    }

    fn check_canary(&mut self) -> Result<()> {
        let Server {
            mains, canaries, ..
        } = self.server;
        let [main, first] =
            [mains, canaries].map(|all| all.iter().find(|one| self.counterpart(one).is_some()));
        let main = main.ok_or_else(|| {
            Error::invalid("a canary needs an Ingress with the same host and path in its namespace")
        })?;
        if first.is_some_and(|first| first.name() != self.ingress.name()) {
            return Err(Error::invalid(format!(
                "{} already has a canary",
                route_name(main)
            )));
        }
        if !inherits(self.ingress, main) {
            return Err(Error::invalid(format!(
                "a canary cannot restrict access: put the annotation on {}",
                route_name(main)
            )));
        }
        self.builder
            .note(self.owner.name, &format!("canary of {}", route_name(main)));
        Ok(())
    }
}

/// Whether `main` has all the restrictions of its canary.
fn inherits(canary: &Object, main: &Object) -> bool {
    let is_same = |key: &str| {
        canary
            .annotation(key)
            .is_none_or(|value| main.annotation(key) == Some(value))
    };
    is_same(ROUTE) && foreign::check(canary, is_same).is_ok()
}
