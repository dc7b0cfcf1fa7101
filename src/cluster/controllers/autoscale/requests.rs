//! The metric `requests-per-second`, which the ingress measures.

use std::collections::BTreeMap;

use orc_kube::Object;
use orc_kube::json::text;
use parking_lot::Mutex;
use serde_json::Value;

pub(crate) const METRIC: &str = "requests-per-second";

/// The rate of a Service, Ingress or HTTPRoute over all nodes.
#[derive(Debug, Clone)]
pub struct RequestRate {
    /// `KIND/NAMESPACE/NAME`, with the kind in lower case.
    pub name: String,
    /// The selector, if this is a Service.
    pub selector: BTreeMap<String, String>,
    pub per_second: f64,
}

/// The latest rates: the ingress controller writes them, and the autoscaler reads them.
#[derive(Debug, Default)]
pub struct RequestRates(Mutex<Vec<RequestRate>>);

impl RequestRates {
    pub fn set(&self, rates: Vec<RequestRate>) {
        *self.0.lock() = rates;
    }

    /// The rate that a `Pods` or `Object` metric refers to. `None` if no route leads to its target.
    pub(super) fn total(&self, metric: &Value, pods: &[Object]) -> Option<f64> {
        let field = text(metric, "type").to_lowercase();
        let (source, pod) = (&metric[&field], pods.first()?);
        let (described, labels) = (&source["describedObject"], pod.labels());
        let kind = described["kind"]
            .as_str()
            .unwrap_or("Service")
            .to_lowercase();
        let is_counted = |rate: &&RequestRate| match rate
            .name
            .strip_prefix(&format!("{kind}/{}/", pod.namespace()))
        {
            Some(name) if field == "object" => described["name"] == name,
            Some(_) => {
                !rate.selector.is_empty()
                    && rate
                        .selector
                        .iter()
                        .all(|(key, value)| labels.get(key.as_str()) == Some(&value.as_str()))
            }
            None => false,
        };
        let rates = self.0.lock();
        rates
            .iter()
            .filter(is_counted)
            .map(|rate| rate.per_second)
            .reduce(|sum, rate| sum + rate)
    }
}

#[test]
fn finds_the_rate_of_the_target() {
    use serde_json::json;

    let rates = RequestRates::default();
    let rate = |name: &str, app: &str, per_second| RequestRate {
        name: name.into(),
        selector: [("app".into(), app.into())].into(),
        per_second,
    };
    rates.set(vec![
        rate("service/shop/web", "web", 350.0),
        rate("service/other/web", "web", 9e3),
        rate("ingress/shop/main", "", 90.0),
    ]);
    let pod = Object::from_value(
        json!({ "metadata": { "namespace": "shop", "labels": { "app": "web" } } }),
    )
    .unwrap();
    let total = |metric: Value| rates.total(&metric, std::slice::from_ref(&pod));
    let ingress = |name| json!({ "type": "Object", "object": { "describedObject": { "kind": "Ingress", "name": name } } });
    assert_eq!(total(json!({ "type": "Pods" })), Some(350.0));
    assert_eq!(total(ingress("main")), Some(90.0));
    assert_eq!(total(ingress("other")), None);
}
