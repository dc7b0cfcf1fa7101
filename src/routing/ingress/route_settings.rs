//! Converts user-facing route settings into proxy routes. No I/O.

use orc_base::Result;
use orc_host::ingress::settings::{RouteSettings, Scalar, Sticky, Tls};
use orc_host::ingress::table::{
    Affinity, Backend, Breaker, Cors, Fallback, KeyPair, ListenerKind, Matcher, Mirror, PathMatch,
    RateLimit, Redirect, Rewrite, Route, TextMatch,
};

use crate::builder::{Builder, Owner};
use crate::plain_http::PlainHttp;

const STICKY_COOKIE: &str = "orc-sticky";

impl Builder<'_> {
    /// Adds a route that `service` declares for itself. `secret` looks up a certificate by name.
    pub fn add_declared(
        &mut self,
        owner: Owner<'_>,
        service: &str,
        settings: &RouteSettings,
        secret: impl Fn(&str) -> Result<KeyPair>,
    ) {
        let port = settings.port.unwrap_or_default().0.to_string();
        let host = settings.host.clone().unwrap_or_default();
        match &settings.tls {
            Some(Tls::Auto) => self.automatic_certificate(owner.name, &host),
            Some(Tls::Secret(name)) => self.certificate(owner.name, &host, secret(name)),
            None => {}
        }
        let entry = match settings.intercepted_service(service) {
            Some(called) => ListenerKind::Internal(self.upstream(owner, called, &port)),
            None => ListenerKind::Http,
        };
        let path = PathMatch::Prefix(settings.path.clone().unwrap_or_default());
        let matcher = Matcher {
            listener: entry,
            host,
            path,
            ..Matcher::default()
        };
        self.add_simple(
            owner,
            matcher,
            (service, &port),
            settings,
            settings.tls.is_some(),
        );
    }

    /// Blocks requests for a protected route with a host until the route itself is added. In a cluster each
    /// route of a service is a separate object, and a broader one may be created first.
    pub fn reserve_declared(&mut self, owner: Owner<'_>, service: &str, settings: &RouteSettings) {
        if settings.host.is_none() || !settings.is_protected() {
            return;
        }
        let port = settings.port.unwrap_or_default().0.to_string();
        let (upstream, _) = self.services.find(owner.scope, service, &port);
        let mut route = blocked_route(owner, settings);
        route.backends.push(Backend {
            upstream,
            ..Backend::default()
        });
        self.reserve(owner, route.clone(), ListenerKind::Http);
        self.reserve(owner, route, ListenerKind::Https);
    }

    /// Keeps the requests for a protected route of a stopped service from falling through to a broader route.
    pub(crate) fn close_declared(
        &mut self,
        owner: Owner<'_>,
        service: &str,
        settings: &RouteSettings,
    ) {
        if !settings.is_protected() && settings.allow.is_none() {
            return;
        }
        let mut route = blocked_route(owner, settings);
        if let Some(called) = settings.intercepted_service(service) {
            let port = settings.port.unwrap_or_default().0.to_string();
            route.matcher.listener = ListenerKind::Internal(self.upstream(owner, called, &port));
        }
        self.closed.push(route);
    }

    /// Adds a route to one service and port. With `https`, it is served on both the HTTP and the HTTPS port.
    pub fn add_simple(
        &mut self,
        owner: Owner<'_>,
        matcher: Matcher,
        backend: (&str, &str),
        settings: &RouteSettings,
        https: bool,
    ) {
        let route = Route {
            matcher,
            ..Route::default()
        };
        self.add_route(owner, route, backend, settings, https);
    }

    /// Like [`Self::add_simple`], for a route that already has protections, filters or a policy.
    pub fn add_route(
        &mut self,
        owner: Owner<'_>,
        mut route: Route,
        (service, port): (&str, &str),
        settings: &RouteSettings,
        https: bool,
    ) {
        if let PathMatch::Prefix(prefix) = &mut route.matcher.path {
            *prefix = normalize_prefix(prefix);
        }
        let backend = Backend {
            upstream: self.upstream(owner, service, port),
            weight: settings.weight.map_or(1, |weight| weight.0.into()),
            stable: None,
        };
        route.backends.push(backend);
        self.apply_settings(owner, &mut route, settings, port);
        let can_split = settings.weight.is_some();
        let plain = PlainHttp::of(settings);
        self.add(owner, route.clone(), can_split, plain);
        if https {
            route.matcher.listener = ListenerKind::Https;
            self.add(owner, route, can_split, plain);
        } else if route.matcher.listener == ListenerKind::Http && !route.access.is_open() {
            self.reserve(owner, route, ListenerKind::Https);
        }
    }

    /// Applies every setting except those that select where the route is served. `port` is the default port
    /// for other services that the settings refer to.
    pub fn apply_settings(
        &mut self,
        owner: Owner<'_>,
        route: &mut Route,
        settings: &RouteSettings,
        port: &str,
    ) {
        let RouteSettings {
            headers: _,
            strip_prefix,
            h2c,
            timeout,
            retries,
            mirror,
            rate_limit,
            breaker,
            fallback,
            failover,
            allow,
            cors,
            compress,
            access_log,
            basic_auth: _,
            forward_auth: _,
            share_auth: _,
            allow_from: _,
            deny_from: _,
            client_certificate: _,
            backend_tls: _,
            max_body_size: _,
            host: _,
            redirect_from: _,
            redirect: _,
            redirect_status: _,
            response_headers: _,
            sticky: _,
            internal: _,
            port: _,
            path: _,
            weight: _,
            tls: _,
            https_redirect: _,
            canary: _,
            idle_timeout: _,
        } = settings;
        route.matcher.headers.extend(header_conditions(settings));
        if let Err(error) = self.apply_access_control(owner, route, settings, port) {
            self.error(owner.name, error);
            route.access.blocked = true;
        }
        apply_response(route, settings);
        route.filters.compress |= compress.0;
        route.filters.access_log = access_log.map(|log| log.0).or(route.filters.access_log);
        if let Some(cors) = cors.clone() {
            let all = || vec!["*".to_owned()];
            route.filters.cors = Some(Cors {
                origins: cors.origins,
                methods: cors.methods.unwrap_or_else(all),
                headers: cors.headers.unwrap_or_else(all),
                expose: cors.expose,
                credentials: cors.credentials.0,
                max_age: cors.max_age.map(|age| age.0.0.as_secs()),
            });
        }
        if strip_prefix.0 {
            route.filters.rewrite.prefix = Some("/".into());
        }
        for backend in route.backends.iter().filter(|_| h2c.0) {
            self.use_h2c(&backend.upstream);
        }
        let mirror = mirror.as_ref().map(|target| Mirror {
            upstream: self.target_upstream(owner, &target.0, port),
            share: 1.0,
        });
        route.filters.mirrors.extend(mirror);
        let policy = &mut route.policy;
        policy.timeout = policy.timeout.or(timeout.map(|timeout| timeout.0.0));
        policy.retries = policy.retries.max(retries.0);
        policy.rate_limit = rate_limit
            .map(|limit| RateLimit {
                rate: limit.rate.0,
                burst: limit
                    .burst
                    .map_or(limit.rate.0.ceil() as u32, |burst| burst.0),
                per_client: limit.per_client.0,
            })
            .or(policy.rate_limit);
        policy.breaker = breaker.map(|breaker| Breaker {
            failures: breaker.failures.0,
            cooldown: breaker.cooldown.0.0,
        });
        policy.fallback = fallback.as_ref().map(|fallback| match &fallback.service {
            Some(target) => Fallback::Upstream(self.target_upstream(owner, &target.0, port)),
            None => Fallback::Response {
                status: fallback.status.map_or(503, |status| status.0),
                content_type: fallback
                    .content_type
                    .as_deref()
                    .unwrap_or("text/plain; charset=utf-8")
                    .into(),
                body: fallback.body.clone().unwrap_or_default(),
            },
        });
        policy.failover = failover.0;
        let qualified = |name: &String| {
            if name.contains('/') {
                name.clone()
            } else {
                format!("{}/{name}", owner.scope)
            }
        };
        policy.allow = allow
            .as_ref()
            .map(|names| names.iter().map(qualified).collect());
    }
}

/// Refuses the requests that `settings` match, on HTTP.
fn blocked_route(owner: Owner<'_>, settings: &RouteSettings) -> Route {
    let path = settings.path.as_deref().unwrap_or_default();
    let mut route = Route {
        name: owner.name.to_owned(),
        matcher: Matcher {
            host: settings.host.clone().unwrap_or_default(),
            path: PathMatch::Prefix(normalize_prefix(path)),
            headers: header_conditions(settings).collect(),
            ..Matcher::default()
        },
        ..Route::default()
    };
    route.access.blocked = true;
    route
}

/// Applies the redirect, the response headers and the session cookie.
fn apply_response(route: &mut Route, settings: &RouteSettings) {
    if let Some(Scalar(target)) = settings.redirect.clone() {
        route.filters.redirect = Some(Redirect {
            status: settings.redirect_status.map_or(308, |status| status.0),
            scheme: target.scheme.map(str::to_owned),
            port: target.port,
            to: Rewrite {
                host: target.host,
                prefix: target.prefix,
                ..Rewrite::default()
            },
        });
        // A route that shares this one's requests by `weight` must not reach the service without its authentication.
        for backend in &mut route.backends {
            backend.weight = 0;
        }
    }
    let edits = &mut route.filters.response_headers;
    for (name, Scalar(value)) in settings.response_headers.clone() {
        if value.is_empty() {
            edits.remove.push(name);
        } else {
            edits.set.push((name, value));
        }
    }
    if let Some(Sticky { cookie, max_age }) = &settings.sticky {
        // Services under other paths of the host have their own cookies.
        let path = match &route.matcher.path {
            PathMatch::Prefix(prefix) if !prefix.contains(';') => prefix,
            _ => "/",
        };
        let mut attributes = vec![format!(
            "Path={}; HttpOnly; SameSite=Lax",
            normalize_prefix(path)
        )];
        attributes.extend(max_age.map(|age| format!("Max-Age={}", age.0.0.as_secs().max(1))));
        attributes.extend(settings.redirects_to_https().then(|| "Secure".to_owned()));
        route.policy.affinity = Some(Affinity {
            cookie: cookie.as_deref().unwrap_or(STICKY_COOKIE).to_owned(),
            attributes: attributes.join("; "),
        });
    }
}

fn normalize_prefix(prefix: &str) -> String {
    format!("/{}", prefix.trim_matches('/'))
}

fn header_conditions(settings: &RouteSettings) -> impl Iterator<Item = (String, TextMatch)> {
    settings
        .headers
        .iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), TextMatch::Exact(value.0.clone())))
}

#[cfg(test)]
mod tests;
