//! The routes of health and telemetry.

use orc_base::Time;
use orc_host::network::trace::{
    DestinationFindings, ListenerQuery, SourceFindings, Trace, TraceRequest,
};
use orc_host::stream::Stream;
use orc_host::telemetry::{
    LogEvent, LogQuery, NodeSample, Report, Sample, TailUpdate, Telemetry, Usage,
};

use crate::client::Client;
use crate::client::uri::RequestUri;
use crate::health::{Delivery, Health, ProbeResult, ProbeTarget, Problem};

endpoints! {
    HEALTH = |call| call.health()?, { impl Health for Client; }

    GET "/orc/v1/attention" (Admin, Empty)
    fn attention() -> Vec<Problem> as json;

    POST "/orc/v1/alerts/test" (Admin, Empty)
    fn test_alerts([text "receiver"] receiver: &str) -> Vec<Delivery> as json;

    POST "/orc/v1/cluster/probe" (Admin, Json) audit(false)
    fn probe([member "targets"] targets: &[ProbeTarget]) -> Vec<ProbeResult> as json by health::probe;
}

endpoints! {
    TELEMETRY = |call| call.membership.telemetry().await?, { impl Telemetry for Client; }

    GET "/orc/v1/metrics" (Admin, Empty)
    fn container_metrics() -> String as text by telemetry::metrics;

    GET "/orc/v1/resources" (Admin, Empty)
    fn resources([flag "local"] local: bool) -> Report<NodeSample> as json;

    GET "/orc/v1/resources/{}" (Admin, Empty)
    fn resource_history([text "node"] node: &str, [name] container: &str) -> Vec<Sample> as json;

    GET "/orc/v1/usage" (Admin, Empty)
    fn usage([value "since"] since: Time, [value "until"] until: Time, [flag "local"] local: bool)
        -> Report<Usage> as json by telemetry::usage;

    GET "/orc/v1/logs" (Admin, Empty)
    fn search_logs([query log_parameters] query: &LogQuery, [flag "local"] local: bool)
        -> Stream<LogEvent> as lines by telemetry::search_logs;

    GET "/orc/v1/logs/tails" (Admin, Empty)
    fn log_tails() -> Stream<TailUpdate> as lines;

    POST "/orc/v1/trace" (Admin, Json) audit(false)
    fn trace([&json] request: &TraceRequest) -> Trace as json;

    POST "/orc/v1/trace/source" (Admin, Json) audit(false)
    fn trace_source([&json] request: &TraceRequest) -> Option<SourceFindings> as json;

    POST "/orc/v1/trace/listener" (Admin, Json) audit(false)
    fn trace_listener([&json] query: &ListenerQuery) -> Option<DestinationFindings> as json;
}

fn log_parameters(uri: RequestUri, query: &LogQuery) -> RequestUri {
    let LogQuery {
        selector,
        pattern,
        since,
        until,
        tail,
        follow,
    } = query;
    uri.param("name", &selector.name)
        .param("project", &selector.project)
        .param("namespace", &selector.namespace)
        .param("pattern", pattern)
        .optional_param("since", since.map(|time| time.to_string()).as_deref())
        .optional_param("until", until.map(|time| time.to_string()).as_deref())
        .optional_param("tail", tail.map(|lines| lines.to_string()).as_deref())
        .flag("follow", *follow)
}
