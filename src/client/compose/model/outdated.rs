//! The `x-orc-outdated` extension, which checks a project's images on a schedule.

use orc_base::schedule::Schedule;
use orc_base::{Error, Result};
use orc_host::ingress::settings::Scalar;
use serde::Deserialize;
use serde_json::{Value, json};

pub const OUTDATED: &str = "x-orc-outdated";

#[derive(Debug)]
pub struct OutdatedSettings {
    pub schedule: Schedule,
    /// Whether newer tags raise an alert too.
    pub tags: bool,
    /// The services that are not checked.
    pub ignore: Vec<String>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a schedule such as \"@daily\", or {schedule: \"@daily\"}"
)]
struct LongSyntax {
    schedule: String,
    timezone: Option<String>,
    tags: Option<Scalar<bool>>,
    #[serde(default)]
    ignore: Vec<String>,
}

impl OutdatedSettings {
    pub fn parse(value: &Value) -> Result<Self> {
        let short = value.as_str().map(|text| json!({ "schedule": text }));
        let LongSyntax {
            schedule,
            timezone,
            tags,
            ignore,
        } = serde_path_to_error::deserialize(short.as_ref().unwrap_or(value))
            .map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Self {
            schedule: Schedule::parse(&schedule, timezone.as_deref())
                .map_err(|error| error.within("schedule"))?,
            tags: tags.is_none_or(|tags| tags.0),
            ignore,
        })
    }
}
