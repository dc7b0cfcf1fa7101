//! Handlers for [`orc_host::telemetry::Telemetry`].

use futures_util::StreamExt;
use orc_base::{Result, Time};
use orc_host::container::origin::Selector;
use orc_host::stream::Stream;
use orc_host::telemetry::LogQuery;
use orc_notation::flags::time;
use serde::Serialize;

use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};

fn string_parameter(call: &Call, name: &str) -> String {
    call.query.get(name).unwrap_or_default().to_owned()
}

fn time_parameter(call: &Call, name: &str) -> Result<Option<Time>> {
    time::parse_optional(call.query.get(name), call.now())
}

fn lines<T: Serialize + 'static>(items: Stream<T>) -> Reply {
    let lines = items.map(|item| line(&item?, b"\n"));
    reply::stream("application/json", Box::pin(lines))
}

/// `GET /orc/v1/metrics`
pub(crate) async fn metrics(call: Call) -> Result<Reply> {
    let mut text = call
        .membership
        .telemetry()
        .await?
        .container_metrics()
        .await?;
    if let Some(ingress) = &call.ingress {
        text += &ingress.metrics().await;
    }
    Ok(reply::file(orc_base::metrics::CONTENT_TYPE, text))
}

/// `GET /orc/v1/resources`
pub(crate) async fn resources(call: Call) -> Result<Reply> {
    reply::ok(
        &call
            .membership
            .telemetry()
            .await?
            .resources(call.query.flag("local"))
            .await?,
    )
}

/// `GET /orc/v1/resources/{container}`
pub(crate) async fn history(call: Call) -> Result<Reply> {
    reply::ok(
        &call
            .membership
            .telemetry()
            .await?
            .resource_history(&string_parameter(&call, "node"), &call.name)
            .await?,
    )
}

/// `GET /orc/v1/usage`
pub(crate) async fn usage(call: Call) -> Result<Reply> {
    let since = time_parameter(&call, "since")?.unwrap_or(Time::EPOCH);
    let until = time_parameter(&call, "until")?.unwrap_or(Time::from_nanos(i64::MAX));
    reply::ok(
        &call
            .membership
            .telemetry()
            .await?
            .usage(since, until, call.query.flag("local"))
            .await?,
    )
}

/// `GET /orc/v1/logs`
pub(crate) async fn search_logs(call: Call) -> Result<Reply> {
    let query = LogQuery {
        selector: Selector {
            name: string_parameter(&call, "name"),
            project: string_parameter(&call, "project"),
            namespace: string_parameter(&call, "namespace"),
        },
        pattern: string_parameter(&call, "pattern"),
        since: time_parameter(&call, "since")?,
        until: time_parameter(&call, "until")?,
        tail: call.query.number("tail")?,
        follow: call.query.flag("follow"),
    };
    Ok(lines(
        call.membership
            .telemetry()
            .await?
            .search_logs(&query, call.query.flag("local"))
            .await?,
    ))
}

/// `GET /orc/v1/logs/tails`
pub(crate) async fn log_tails(call: Call) -> Result<Reply> {
    Ok(lines(call.membership.telemetry().await?.log_tails().await?))
}

/// `POST /orc/v1/trace`
pub(crate) async fn trace(mut call: Call) -> Result<Reply> {
    let request = call.json().await?;
    reply::ok(&call.membership.telemetry().await?.trace(&request).await?)
}

/// `POST /orc/v1/trace/source`
pub(crate) async fn trace_source(mut call: Call) -> Result<Reply> {
    let request = call.json().await?;
    reply::ok(
        &call
            .membership
            .telemetry()
            .await?
            .trace_source(&request)
            .await?,
    )
}

/// `POST /orc/v1/trace/listener`
pub(crate) async fn trace_listener(mut call: Call) -> Result<Reply> {
    let query = call.json().await?;
    reply::ok(
        &call
            .membership
            .telemetry()
            .await?
            .trace_listener(&query)
            .await?,
    )
}
