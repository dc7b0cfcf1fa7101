//! From route settings to routes. Pure.

use orc_base::Result;
use orc_host::ingress::settings::{RouteSettings, Target, Tls};
use orc_host::ingress::table::{
    Backend, Breaker, Entry, Fallback, KeyPair, Matcher, Mirror, PathMatch, RateLimit, Route,
    TextMatch,
};

use crate::builder::{Builder, Owner};

impl Builder<'_> {
    /// Adds a route that `service` declares for itself. `secret` finds a certificate.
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
        let entry = match settings.called(service) {
            Some(called) => Entry::Internal(self.upstream(owner, called, &port)),
            None => Entry::Http,
        };
        let path = PathMatch::Prefix(settings.path.clone().unwrap_or_default());
        let matcher = Matcher {
            entry,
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

    /// Adds a route to one service and port, which with `https` is served on both ports.
    pub fn add_simple(
        &mut self,
        owner: Owner<'_>,
        mut matcher: Matcher,
        (service, port): (&str, &str),
        settings: &RouteSettings,
        https: bool,
    ) {
        if let PathMatch::Prefix(prefix) = &mut matcher.path {
            *prefix = format!("/{}", prefix.trim_matches('/'));
        }
        let backend = Backend {
            upstream: self.upstream(owner, service, port),
            weight: settings.weight.map_or(1, |weight| weight.0.into()),
            stable: None,
        };
        let mut route = Route {
            matcher,
            backends: vec![backend],
            ..Route::default()
        };
        self.apply(owner, &mut route, settings, port);
        let shares = settings.weight.is_some();
        self.add(
            owner,
            route.clone(),
            shares,
            https && settings.https_redirect.0,
        );
        if https {
            route.matcher.entry = Entry::Https;
            self.add(owner, route, shares, false);
        }
    }

    /// Applies the settings that do not say where a route is served. `port` is the default for other services.
    pub fn apply(
        &mut self,
        owner: Owner<'_>,
        route: &mut Route,
        settings: &RouteSettings,
        port: &str,
    ) {
        let RouteSettings {
            headers,
            strip_prefix,
            h2c,
            timeout,
            retries,
            mirror,
            rate_limit,
            breaker,
            fallback,
            allow,
            host: _,
            internal: _,
            port: _,
            path: _,
            weight: _,
            tls: _,
            https_redirect: _,
            canary: _,
            idle_timeout: _,
        } = settings;
        for (name, value) in headers {
            route
                .matcher
                .headers
                .insert(name.to_ascii_lowercase(), TextMatch::Exact(value.0.clone()));
        }
        if strip_prefix.0 {
            route.filters.rewrite.prefix = Some("/".into());
        }
        for backend in route.backends.iter().filter(|_| h2c.0) {
            self.use_h2c(&backend.upstream);
        }
        let mut upstream = |target: &Target| {
            let port = target
                .port
                .map_or_else(|| port.to_owned(), |port| port.to_string());
            self.upstream(owner, &target.service, &port)
        };
        let mirror = mirror.as_ref().map(|target| Mirror {
            upstream: upstream(&target.0),
            share: 1.0,
        });
        route.filters.mirrors.extend(mirror);
        let policy = &mut route.policy;
        policy.timeout = policy.timeout.or(timeout.map(|timeout| timeout.0.0));
        policy.retries = policy.retries.max(retries.0);
        policy.rate_limit = rate_limit.map(|limit| RateLimit {
            rate: limit.rate.0,
            burst: limit
                .burst
                .map_or(limit.rate.0.ceil() as u32, |burst| burst.0),
            per_client: limit.per_client.0,
        });
        policy.breaker = breaker.map(|breaker| Breaker {
            failures: breaker.failures.0,
            cooldown: breaker.cooldown.0.0,
        });
        policy.fallback = fallback.as_ref().map(|fallback| match &fallback.service {
            Some(target) => Fallback::Upstream(upstream(&target.0)),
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
