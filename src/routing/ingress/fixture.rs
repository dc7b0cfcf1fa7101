//! Compiles `x-orc-route` values against in-memory services and secrets, for unit tests.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::settings::RouteSettings;
use orc_host::ingress::table::{KeyPair, ListenerKind, PathMatch, Route, RouteTable};
use orc_host::ingress::{RouteReport, RouteStatus};
use serde_json::{Value, json};

use crate::builder::{Builder, Owner, Replicas, Services};

pub(crate) const HOST: &str = "shop.localhost";

/// Every service exists, except one named `missing`. So does every TLS secret, whose chain is its name.
#[derive(Default)]
pub(crate) struct Fixture {
    /// By service name, without the project.
    pub(crate) replicas: BTreeMap<&'static str, Replicas>,
    pub(crate) secrets: BTreeMap<&'static str, String>,
}

impl Services for Fixture {
    fn find(&self, scope: &str, service: &str, port: &str) -> (String, Result<Replicas>) {
        let replicas = match service {
            "missing" => Err(Error::not_found("service missing not found")),
            _ => Ok(self.replicas.get(service).cloned().unwrap_or_default()),
        };
        (format!("{scope}/{service}:{port}"), replicas)
    }

    fn auth_scope(&self, project: &str, _: &str, user: &str) -> Option<String> {
        (project == user).then(|| project.to_owned())
    }

    fn secret(&self, _: Owner<'_>, name: &str, _: &str) -> Result<String> {
        let text = self.secrets.get(name).cloned();
        text.ok_or_else(|| Error::not_found(format!("secret {name} not found")))
    }
}

impl Fixture {
    pub(crate) fn with_service(name: &'static str, replicas: Replicas) -> Self {
        Self {
            replicas: [(name, replicas)].into(),
            ..Self::default()
        }
    }

    pub(crate) fn with_secret(name: &'static str, text: &str) -> Self {
        Self {
            secrets: [(name, text.to_owned())].into(),
            ..Self::default()
        }
    }

    /// Compiles the routes of each `PROJECT/SERVICE`, oldest first.
    pub(crate) fn compile(&self, routes: &[(&str, Value)]) -> Compiled {
        let mut builder = Builder::new(self, &[]);
        for (name, keys) in routes {
            let (scope, service) = name.split_once('/').unwrap();
            let certificate = |name: &str| match name {
                "missing" => Err(Error::not_found("secret missing not found")),
                _ => Ok(KeyPair {
                    chain: name.to_owned(),
                    key: String::new(),
                }),
            };
            builder.add_declared(Owner { name, scope }, service, &settings(keys), certificate);
        }
        Compiled::from(builder)
    }
}

pub(crate) fn compile(routes: &[(&str, Value)]) -> Compiled {
    Fixture::default().compile(routes)
}

/// Parses a route. The port is 8000 and, unless the route is internal, the host defaults to [`HOST`].
pub(crate) fn settings(keys: &Value) -> RouteSettings {
    let mut route = keys.clone();
    route["port"] = json!(8000);
    if route["host"].is_null() && route["internal"].is_null() {
        route["host"] = json!(HOST);
    }
    RouteSettings::parse_all(&route).unwrap().remove(0)
}

pub(crate) struct Compiled {
    pub(crate) table: RouteTable,
    report: RouteReport,
}

impl From<Builder<'_>> for Compiled {
    fn from(builder: Builder<'_>) -> Self {
        let (table, report) = builder.finish(None);
        Self { table, report }
    }
}

impl Compiled {
    /// The first route on `listener` with this path prefix.
    pub(crate) fn route(&self, listener: &ListenerKind, prefix: &str) -> Option<&Route> {
        let path = PathMatch::Prefix(prefix.to_owned());
        self.table
            .routes
            .iter()
            .find(|route| route.matcher.listener == *listener && route.matcher.path == path)
    }

    pub(crate) fn status(&self, name: &str) -> &RouteStatus {
        self.report
            .routes
            .iter()
            .find(|status| status.name == name)
            .unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_error(&self, name: &str, text: &str) {
        let errors = &self.status(name).errors;
        assert!(
            errors.iter().any(|error| error.contains(text)),
            "{name}: {errors:?}"
        );
    }
}

/// Each backend's upstream and its share of the requests, in percent.
pub(crate) fn shares(route: &Route) -> Vec<(&str, u32)> {
    let total: u32 = route.backends.iter().map(|backend| backend.weight).sum();
    route
        .backends
        .iter()
        .map(|backend| (backend.upstream.as_str(), backend.weight * 100 / total))
        .collect()
}

/// A number of days after 1970-01-01.
pub(crate) fn day(number: i64) -> Time {
    Time::from_secs(number * 86_400)
}

/// A certificate that is valid from [`day`] 1 to `last_day`.
pub(crate) fn certificate(name: &str, last_day: u64) -> KeyPair {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(1970, 1, 2);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(last_day * 86_400);
    KeyPair {
        chain: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}
