//! `GET /containers/{}/stats`: a container's resource usage, once or as a stream.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::Container;
use orc_host::container::stats::Stats;

use crate::convert::stats;
use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};

/// The sampling interval, as in Docker.
const INTERVAL: Duration = Duration::from_secs(1);

/// With `stream=false`, sends one response that includes the previous sample, unless `one-shot=true`. For a
/// container that is not running, Docker clients get zeros and orc's own client gets an error.
pub(crate) async fn stats(call: Call) -> Result<Reply> {
    if call.is_extended() {
        let (container, current) = futures_util::try_join!(
            call.host.inspect_container(&call.name),
            call.host.stats(&call.name)
        )?;
        return reply::ok(&stats::to_wire(&container, Some(&current), None));
    }
    let container = call.host.inspect_container(&call.name).await?;
    let is_streaming = call.query.get("stream").is_none() || call.query.flag("stream");
    let sampler = Sampler {
        host: call.host,
        container,
        previous: None,
    };
    match (is_streaming, call.query.flag("one-shot")) {
        (true, _) => Ok(reply::stream("application/json", lines(sampler))),
        (false, one_shot) => reply::ok(&sampler.once(one_shot).await?),
    }
}

/// Samples one container repeatedly.
struct Sampler {
    host: Arc<dyn Host>,
    container: Container,
    previous: Option<Stats>,
}

impl Sampler {
    async fn sample(&self) -> Result<Option<Stats>> {
        match self.host.stats(&self.container.id).await {
            Err(error) if error.kind() == Kind::Conflict => Ok(None),
            other => other.map(Some),
        }
    }

    async fn once(mut self, one_shot: bool) -> Result<crate::wire::stats::Stats> {
        let mut current = self.sample().await?;
        if !one_shot && current.is_some() {
            tokio::time::sleep(INTERVAL).await;
            self.previous = current;
            current = self.sample().await?;
        }
        Ok(stats::to_wire(
            &self.container,
            current.as_ref(),
            self.previous.as_ref(),
        ))
    }
}

/// Yields one JSON line per second, until the container is removed or the client disconnects.
fn lines(sampler: Sampler) -> orc_host::stream::Stream<Bytes> {
    Box::pin(stream::unfold(
        (sampler, false),
        |(mut sampler, should_wait)| async move {
            if should_wait {
                tokio::time::sleep(INTERVAL).await;
            }
            let line = match sampler.sample().await {
                Err(error) if error.kind() == Kind::NotFound => return None,
                Err(error) => Err(error),
                Ok(current) => {
                    let response = stats::to_wire(
                        &sampler.container,
                        current.as_ref(),
                        sampler.previous.as_ref(),
                    );
                    sampler.previous = current;
                    line(&response, b"\n")
                }
            };
            Some((line, (sampler, true)))
        },
    ))
}
