//! The `orc_node_condition` metric. A manager reports all nodes, and a worker only itself.

use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::metrics::Collector;
use orc_kube::json::text;
use orc_kube::kinds::NODE;
use orc_kube::{FieldSelector, ListOptions, Objects, Scope};
use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

const INTERVAL: Duration = Duration::from_secs(10);

type Series = Vec<(Vec<(&'static str, String)>, bool)>;

/// Unlike a plain gauge, this drops the series of removed nodes.
#[derive(Debug)]
pub(crate) struct Conditions(Mutex<Series>);

pub(crate) static CONDITIONS: Conditions = Conditions(Mutex::new(Vec::new()));

impl Collector for Conditions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let help = "1 if a condition of a node is true, by node and condition. All but Ready are problems. A worker reports only its own.";
        let mut family =
            encoder.encode_descriptor("orc_node_condition", help, None, MetricType::Gauge)?;
        for (labels, is_true) in &*self.0.lock() {
            ConstGauge::new(i64::from(*is_true)).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    }
}

fn publish(series: Series) {
    *CONDITIONS.0.lock() = series;
}

struct ClearOnDrop;

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        publish(Vec::new());
    }
}

pub(crate) async fn poll(objects: Arc<dyn Objects>, only_node: Option<String>) {
    let _clear = ClearOnDrop;
    let scope = Scope::all(&NODE);
    let options = ListOptions {
        version: "0".into(),
        fields: only_node
            .map(|name| FieldSelector::equal("metadata.name", &name))
            .unwrap_or_default(),
        ..ListOptions::default()
    };
    let update = || async {
        let nodes = objects.list(&scope, &options).await;
        let mut series = Vec::new();
        for node in nodes.inspect_err(|_| publish(Vec::new()))?.items {
            for condition in node.list(&["status", "conditions"]) {
                let labels = vec![
                    ("node", node.name().to_owned()),
                    ("condition", text(condition, "type").to_owned()),
                ];
                series.push((labels, condition["status"] == "True"));
            }
        }
        publish(series);
        Ok::<_, orc_base::Error>(())
    };
    Duty::new("condition-metrics", INTERVAL)
        .repeat(update)
        .await;
}
