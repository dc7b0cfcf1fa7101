//! The API server's Prometheus metrics, named as in kube-apiserver.

use std::time::Duration;

use orc_base::metrics::{Collector, Counter, Gauge, GaugeGuard, Histogram};

use orc_kube::kind::Subresource;
use orc_kube::kinds;

/// All collectors of this crate.
pub static METRICS: &[&dyn Collector] = &[&REQUESTS, &DURATIONS, &SLI_DURATIONS, &LONG_RUNNING];

static REQUESTS: Counter = Counter::new(
    "apiserver_request_total",
    "Number of Kubernetes API requests, by verb, group, resource, subresource and code.",
);
static DURATIONS: Histogram = Histogram::seconds(
    "apiserver_request_duration_seconds",
    "Latency of Kubernetes API requests in seconds, by verb and resource, excluding watches and streams.",
);
static SLI_DURATIONS: Histogram = Histogram::seconds(
    "apiserver_request_sli_duration_seconds",
    "The same latency by verb and scope, for the availability rules of kube-prometheus.",
);

static LONG_RUNNING: Gauge = Gauge::new(
    "apiserver_longrunning_requests",
    "Number of open watches, by resource.",
);

/// Streaming subresources, which have no [`Subresource`] variant.
const STREAMS: [&str; 4] = ["attach", "exec", "log", "portforward"];

/// The metric labels of a request. Only known names are used, because series are never removed.
#[derive(Clone, Copy)]
pub(crate) struct RequestLabels {
    verb: &'static str,
    group: &'static str,
    resource: &'static str,
    subresource: &'static str,
    scope: &'static str,
}

impl RequestLabels {
    /// Builds the labels from the parts of the request path.
    pub(crate) fn new(
        verb: &'static str,
        (group, version, plural): (&str, &str, &str),
        subresource: &str,
        scope: &'static str,
    ) -> Self {
        let kind = kinds::by_resource(group, version, plural);
        let stream = STREAMS.into_iter().find(|known| *known == subresource);
        let known = stream.or_else(|| Subresource::parse(subresource).map(Subresource::name));
        Self {
            verb,
            scope,
            group: kind.map_or("", |kind| kind.group),
            resource: kind.map_or("other", |kind| kind.plural),
            subresource: known.unwrap_or_default(),
        }
    }

    /// Records a completed request.
    pub(crate) fn record(self, code: u16, duration: Duration) {
        let verb = ("verb", verb_label(self.verb));
        let resource = ("resource", self.resource);
        let code = code.to_string();
        let labels = [
            verb,
            ("group", self.group),
            resource,
            ("subresource", self.subresource),
            ("code", &code),
        ];
        REQUESTS.with(&labels).inc();
        if self.verb != "watch" && !STREAMS.contains(&self.subresource) {
            DURATIONS.observe(&[verb, resource], duration);
            SLI_DURATIONS.observe(&[verb, ("scope", self.scope)], duration);
        }
    }
}

/// The body of `/metrics/slis`, from the name, endpoint and result of each check.
pub fn health_checks(checks: &[(&str, &str, bool)]) -> String {
    let samples = checks.iter().map(|(name, endpoint, is_healthy)| {
        format!(
            "kubernetes_healthcheck{{name={name:?},type={endpoint:?}}} {}\n",
            u8::from(*is_healthy)
        )
    });
    std::iter::once("# TYPE kubernetes_healthcheck gauge\n".to_owned())
        .chain(samples)
        .collect()
}

/// Counts a watch as open until the returned guard is dropped.
pub(crate) fn watch(resource: &str) -> GaugeGuard {
    LONG_RUNNING.track(&[("verb", "WATCH"), ("resource", resource)])
}

/// The `verb` label as kube-apiserver reports it, which is mostly the HTTP method.
fn verb_label(verb: &str) -> &'static str {
    match verb {
        "get" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" => "POST",
        "update" => "PUT",
        "patch" => "PATCH",
        "delete" => "DELETE",
        _ => "DELETECOLLECTION",
    }
}
