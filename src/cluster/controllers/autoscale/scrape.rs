//! Reads the Prometheus metric of `x-orc-autoscale` from a service's replicas, through their nodes.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{ACCEPT, CONNECTION, HOST};
use orc_base::{Context as _, Error, Result};
use orc_host::swarm::autoscale::ScrapedMetric;
use orc_kube::Object;
use orc_kube::streams::NodeStreams;
use tokio::time::{Instant, timeout};

use crate::autoscale::custom::Reading;
use crate::autoscale::measure::is_active;

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BYTES: usize = 16 << 20;
const CONCURRENCY: usize = 16;

/// The previous values of a counter, by pod UID.
#[derive(Default)]
pub(super) struct Scraper(HashMap<String, (Instant, f64)>);

impl Scraper {
    /// A counter, whose name ends in `_total`, is read as its rate per second.
    pub(super) async fn read(
        &mut self,
        nodes: &dyn NodeStreams,
        metric: &ScrapedMetric,
        pods: &[Object],
    ) -> Result<Reading> {
        let running = pods
            .iter()
            .filter(|pod| is_active(pod) && pod.text(&["status", "phase"]) == "Running");
        let scrapes = Vec::from_iter(
            running.map(|pod| async move { (pod, scrape(nodes, metric, pod).await) }.boxed()),
        );
        let mut scrapes = stream::iter(scrapes).buffer_unordered(CONCURRENCY);
        let (previous, mut values) = (std::mem::take(&mut self.0), BTreeMap::new());
        let mut failure = Error::unavailable("no replica has reported the metric yet");
        while let Some((pod, result)) = scrapes.next().await {
            match result.context(|| format!("scrape port {} of pod {}", metric.port, pod.name())) {
                Ok(count) if metric.selector.name.ends_with("_total") => {
                    self.0.insert(pod.uid().to_owned(), (Instant::now(), count));
                    // A restart resets the counter.
                    let previous = previous
                        .get(pod.uid())
                        .filter(|(_, before)| *before <= count);
                    values.extend(previous.map(|(at, before)| {
                        (
                            pod.name().to_owned(),
                            (count - before) / at.elapsed().as_secs_f64(),
                        )
                    }));
                }
                Ok(value) => drop(values.insert(pod.name().to_owned(), value)),
                Err(error) => failure = error,
            }
        }
        let max = values.values().copied().reduce(f64::max).ok_or(failure)?;
        Ok(if metric.is_shared {
            Reading::Total(max)
        } else {
            Reading::PerPod(values)
        })
    }
}

async fn scrape(nodes: &dyn NodeStreams, metric: &ScrapedMetric, pod: &Object) -> Result<f64> {
    let body = timeout(TIMEOUT, get(nodes, metric, pod)).await;
    let body = body.map_err(|_| Error::timeout(format!("no response within {TIMEOUT:?}")))?;
    let value = metric
        .selector
        .sum(&body.map_err(|error| Error::unavailable(error.to_string()))?);
    value.ok_or_else(|| {
        Error::not_found(format!(
            "{} has no matching sample of {}",
            metric.path, metric.selector.name
        ))
    })
}

async fn get(
    nodes: &dyn NodeStreams,
    metric: &ScrapedMetric,
    pod: &Object,
) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let request = hyper::Request::get(&metric.path)
        .header(HOST, format!("localhost:{}", metric.port))
        .header(ACCEPT, "text/plain")
        .header(CONNECTION, "close")
        .body(String::new())?;
    let stream = nodes.port_forward(pod, metric.port).await?;
    let response = orc_tls::http::send(stream, request).await?;
    if !response.status().is_success() {
        return Err(format!("{} returned {}", metric.path, response.status()).into());
    }
    let body = Limited::new(response.into_body(), MAX_BYTES)
        .collect()
        .await;
    let body = body.map_err(|error| format!("read at most {MAX_BYTES} bytes: {error}"))?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}
