//! Canary Ingresses, which take a share of the requests of the primary Ingress with the same host and path.

use orc_base::Result;
use orc_host::ingress::table::{Backend, Route, TextMatch};

use crate::nginx::annotations::{Annotations, invalid};
use crate::rules::escape;

pub(crate) struct Canary {
    weight: u16,
    total: u16,
    /// In order of precedence: a header, its value, and whether a match selects the canary.
    overrides: Vec<(String, TextMatch, bool)>,
}

impl Canary {
    pub(crate) fn parse(annotations: Annotations<'_>) -> Result<Option<Self>> {
        if annotations.flag("canary")? != Some(true) {
            return Ok(None);
        }
        let (weight, total) = (
            annotations.parse("canary-weight")?.unwrap_or(0),
            annotations.parse("canary-weight-total")?.unwrap_or(100),
        );
        if total == 0 {
            return Err(invalid("canary-weight-total", "must be more than 0"));
        }
        let (mut overrides, keywords) = (Vec::new(), [("always", true), ("never", false)]);
        if let Some(header) = annotations
            .get("canary-by-header")
            .map(str::to_ascii_lowercase)
        {
            let value = annotations
                .get("canary-by-header-value")
                .map(|value| TextMatch::Exact(value.into()));
            let pattern = annotations
                .get("canary-by-header-pattern")
                .map(|pattern| TextMatch::Regex(format!(".*(?:{pattern}).*")));
            match value.or(pattern) {
                Some(condition) => overrides.push((header, condition, true)),
                None => overrides.extend(keywords.map(|(keyword, selects)| {
                    (header.clone(), TextMatch::Exact(keyword.into()), selects)
                })),
            }
        }
        if let Some(cookie) = annotations.get("canary-by-cookie").map(escape) {
            overrides.extend(keywords.map(|(keyword, selects)| {
                (
                    "cookie".into(),
                    TextMatch::Regex(format!("(.*; *)?{cookie}={keyword}(;.*)?")),
                    selects,
                )
            }));
        }
        Ok(Some(Self {
            weight,
            total,
            overrides,
        }))
    }

    /// The routes that replace `primary`. All of them keep its access checks.
    pub(crate) fn split(&self, primary: &Route, upstream: &str) -> Vec<Route> {
        let weighted = |weight: u16| {
            let mut route = primary.clone();
            for backend in &mut route.backends {
                backend.weight = self.total.saturating_sub(weight).into();
            }
            route.backends.push(Backend {
                upstream: upstream.to_owned(),
                weight: weight.into(),
                stable: None,
            });
            route
        };
        let overrides = self.overrides.iter().map(|(header, condition, selects)| {
            let mut route = weighted(if *selects { self.total } else { 0 });
            route
                .matcher
                .headers
                .entry(header.clone())
                .or_insert_with(|| condition.clone());
            route
        });
        overrides.chain([weighted(self.weight)]).collect()
    }
}
