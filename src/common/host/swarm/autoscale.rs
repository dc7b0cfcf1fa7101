//! Parses the service labels that configure autoscaling.

use std::collections::BTreeMap;

use orc_base::{Error, Result};

use crate::swarm::series::Series;

pub const LABEL_PREFIX: &str = "orc.dev/autoscale-";
pub const KEYS: [&str; 10] = [
    "min",
    "max",
    "cpu",
    "memory",
    "requests",
    "metric",
    "target",
    "port",
    "path",
    "aggregate",
];
/// The settings whose values may not be valid as Kubernetes labels. A Deployment has them as annotations.
pub const TEXT_KEYS: [&str; 3] = ["metric", "path", "target"];

/// A replica range and the target usage, as a percentage of the reservation.
#[derive(Debug, Clone, PartialEq)]
pub struct Autoscale {
    pub min: u16,
    pub max: u16,
    cpu: Option<u16>,
    memory: Option<u16>,
    /// The target requests per second for each replica.
    pub requests: Option<u16>,
    pub metric: Option<ScrapedMetric>,
}

/// A Prometheus metric that the replicas expose.
#[derive(Debug, Clone, PartialEq)]
pub struct ScrapedMetric {
    pub selector: Series,
    /// The value that one replica should handle.
    pub target: f64,
    pub port: u16,
    pub path: String,
    /// Whether each replica reports the value of the whole service, and not its own share.
    pub is_shared: bool,
}

struct Settings<'a>(BTreeMap<&'a str, &'a str>);

impl Settings<'_> {
    fn get<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>> {
        let parse = |value: &&str| {
            parse(value).ok_or_else(|| {
                Error::invalid(format!("autoscale {key} must be {expected}, not {value:?}"))
            })
        };
        self.0.get(key).map(parse).transpose()
    }

    fn number(&self, key: &str) -> Result<Option<u16>> {
        self.get(key, "a number from 1 to 65535", |text| {
            text.parse().ok().filter(|number| *number > 0)
        })
    }

    fn metric(&self) -> Result<Option<ScrapedMetric>> {
        let selector = self.get(
            "metric",
            r#"a name with optional labels, such as jobs{state="waiting"}"#,
            |text| {
                Series::parse(text)
                    .filter(|(_, rest)| rest.is_empty())
                    .map(|(series, _)| series)
            },
        )?;
        let target = self.get("target", "a number from 0.001 to 1e15", |text| {
            text.parse()
                .ok()
                .filter(|target| (1e-3..=1e15).contains(target))
        })?;
        let path = self.get("path", "an absolute URL path", |text| {
            (text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic()))
                .then(|| text.to_owned())
        })?;
        let is_shared = self.get("aggregate", "sum or max", |text| {
            matches!(text, "sum" | "max").then_some(text == "max")
        })?;
        match (selector, target, self.number("port")?) {
            (None, None, None) if path.is_none() && is_shared.is_none() => Ok(None),
            (Some(selector), Some(target), Some(port)) => Ok(Some(ScrapedMetric {
                selector,
                target,
                port,
                path: path.unwrap_or_else(|| "/metrics".to_owned()),
                is_shared: is_shared == Some(true),
            })),
            _ => Err(Error::invalid(
                "autoscaling on a metric needs metric, port and target",
            )),
        }
    }
}

impl Autoscale {
    /// Returns `None` if there are no autoscale labels.
    pub fn from_labels<'a>(
        labels: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Result<Option<Self>> {
        let settings = Settings(
            labels
                .into_iter()
                .filter_map(|(key, value)| Some((key.strip_prefix(LABEL_PREFIX)?, value.as_str())))
                .collect(),
        );
        if settings.0.is_empty() {
            return Ok(None);
        }
        if let Some(key) = settings.0.keys().find(|key| !KEYS.contains(key)) {
            return Err(Error::invalid(format!(
                "unknown autoscale setting {key:?}: use one of {}",
                KEYS.join(", ")
            )));
        }
        let (min, memory, requests, metric) = (
            settings.number("min")?.unwrap_or(1),
            settings.number("memory")?,
            settings.number("requests")?,
            settings.metric()?,
        );
        // Kubernetes' default.
        let cpu = settings
            .number("cpu")?
            .or((memory.or(requests).is_none() && metric.is_none()).then_some(80));
        let max = settings.number("max")?.filter(|max| *max >= min);
        let max =
            max.ok_or_else(|| Error::invalid("autoscale needs a max that is at least its min"))?;
        Ok(Some(Self {
            min,
            max,
            cpu,
            memory,
            requests,
            metric,
        }))
    }

    /// The measured resources with their target percentages.
    pub fn targets(&self) -> impl Iterator<Item = (&'static str, u16)> + use<> {
        let all = [("cpu", self.cpu), ("memory", self.memory)].into_iter();
        all.filter_map(|(name, percent)| Some((name, percent?)))
    }
}
