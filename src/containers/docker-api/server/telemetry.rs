//! Handlers for [`orc_host::telemetry::Telemetry`].

use orc_base::{Result, Time};
use orc_host::container::origin::Selector;
use orc_host::telemetry::LogQuery;
use orc_notation::flags::time;

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

fn string_parameter(call: &Call, name: &str) -> String {
    call.query.get(name).unwrap_or_default().to_owned()
}

fn time_parameter(call: &Call, name: &str) -> Result<Option<Time>> {
    time::parse_optional(call.query.get(name), call.now())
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
    Ok(reply::lines(
        call.membership
            .telemetry()
            .await?
            .search_logs(&query, call.query.flag("local"))
            .await?,
    ))
}
