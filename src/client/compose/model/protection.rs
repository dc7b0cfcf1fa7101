//! The `x-orc-backup`, `x-orc-standby` and `x-orc-storage` extensions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::schedule::Schedule;
use orc_base::{Context, Error, Result};
use orc_host::backup::{Keep, Location};
use orc_host::ingress::settings::{PositiveDuration, Scalar};
use orc_host::swarm::claims::StorageRequest;
use orc_host::swarm::standby::StandbySettings;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::model::schedule::ScheduleSettings;

pub const BACKUP: &str = "x-orc-backup";
/// Starts the name of the temporary project that verifies a backup.
pub const VERIFY_PREFIX: &str = "orc-verify-";
pub const STANDBY: &str = "x-orc-standby";
pub const STORAGE: &str = "x-orc-storage";

/// An error begins with the path of the value.
fn parse<T: DeserializeOwned>(value: &Value, example: &str) -> Result<Option<T>> {
    if !value.is_object() && !value.is_null() {
        return Err(Error::invalid(format!(
            "must be a mapping, such as {example}"
        )));
    }
    serde_path_to_error::deserialize(value).map_err(|error| Error::invalid(error.to_string()))
}

/// The top-level `x-orc-backup`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupSettings {
    pub repository: Scalar<Location>,
    pub password_file: PathBuf,
    schedule: Option<Value>,
    verify: Option<Value>,
    keep: Option<BTreeMap<String, Scalar<u16>>>,
    pub freeze_timeout: Option<Scalar<PositiveDuration>>,
    /// The absolute bind sources in or below these paths are backed up, or deliberately left out.
    #[serde(default)]
    include: Vec<String>,
    #[serde(default)]
    pub exclude: Vec<String>,
}

impl BackupSettings {
    pub fn parse(value: &Value) -> Result<Option<Self>> {
        let settings: Option<Self> =
            parse(value, "{repository: /backups, password_file: ./backup.key}")?;
        if let Some(settings) = &settings {
            settings.schedule()?;
            settings.verify_schedule()?;
            settings.keep()?;
            for (key, paths) in [
                ("include", &settings.include),
                ("exclude", &settings.exclude),
            ] {
                if let Some(path) = paths.iter().find(|path| !path.starts_with('/')) {
                    return Err(Error::invalid(format!(
                        "{key}: `{path}` is not an absolute path"
                    )));
                }
            }
        }
        Ok(settings)
    }

    /// `None` if neither list covers the path. The longer entry wins.
    pub fn includes(&self, path: &Path) -> Option<bool> {
        let depth = |list: &[String]| {
            list.iter()
                .filter(|parent| path.starts_with(parent))
                .map(|parent| Path::new(parent).components().count())
                .max()
        };
        let (included, excluded) = (depth(&self.include), depth(&self.exclude));
        included.or(excluded).map(|_| included >= excluded)
    }

    pub fn schedule(&self) -> Result<Option<String>> {
        Self::parse_schedule("schedule", self.schedule.as_ref())
    }

    pub fn verify_schedule(&self) -> Result<Option<String>> {
        Self::parse_schedule("verify", self.verify.as_ref())
    }

    fn parse_schedule(key: &str, value: Option<&Value>) -> Result<Option<String>> {
        let invalid = |cause: &str| {
            Error::invalid(format!(
                r#"{key}: {cause}use "0 3 * * *", "@every 1h", or {{cron: "0 3 * * *", timezone: Europe/Berlin}}"#
            ))
        };
        let Some(value) = value else {
            return Ok(None);
        };
        let has_known_keys = value
            .as_object()
            .is_none_or(|keys| keys.keys().all(|key| key == "cron" || key == "timezone"));
        let label = ScheduleSettings::deserialize(value)
            .ok()
            .filter(|_| has_known_keys)
            .ok_or_else(|| invalid(""))?
            .label();
        label
            .parse::<Schedule>()
            .map_err(|error| invalid(&format!("{error}: ")))?;
        Ok(Some(label))
    }

    pub fn keep(&self) -> Result<Keep> {
        let rules = self
            .keep
            .iter()
            .flatten()
            .map(|(name, count)| format!("{name}={}", count.0));
        Vec::from_iter(rules)
            .join(",")
            .parse::<Keep>()
            .context(|| "keep")
    }
}

/// A service's `x-orc-backup`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupHooks {
    pub before: Option<Command>,
    pub after: Option<Command>,
    /// Runs in the copy that `backup verify` has restored.
    pub verify: Option<Command>,
    pub user: Option<Scalar<String>>,
    pub timeout: Option<Scalar<PositiveDuration>>,
}

impl BackupHooks {
    pub fn parse(value: &Value) -> Result<Option<Self>> {
        parse(value, "{before: COMMAND}")
    }
}

/// A list of arguments, or a string for the container's shell, as in a health check.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub struct Command(pub Vec<String>);

impl TryFrom<Value> for Command {
    type Error = Error;

    fn try_from(value: Value) -> Result<Self> {
        match value {
            Value::String(line) => Ok(Self(vec!["/bin/sh".into(), "-c".into(), line])),
            Value::Array(ref items) if !items.is_empty() => Ok(Self(
                Vec::<Scalar<String>>::deserialize(value)?
                    .into_iter()
                    .map(|item| item.0)
                    .collect(),
            )),
            _ => Err(Error::invalid("expected a command, as a string or a list")),
        }
    }
}

/// Parses a volume's `x-orc-backup`.
pub fn is_backed_up(value: &Value) -> Result<bool> {
    let flag = Option::<Scalar<bool>>::deserialize(value).map_err(|_| {
        Error::invalid("must be true or false: the settings belong at the top level")
    })?;
    Ok(flag.is_none_or(|flag| flag.0))
}

/// Checks a volume's `x-orc-storage`, and returns it as driver options.
pub fn storage(value: &Value) -> Result<Option<BTreeMap<String, String>>> {
    let Some(written) =
        parse::<BTreeMap<String, Scalar<String>>>(value, "{class: fast, size: 10g}")?
    else {
        return Ok(None);
    };
    let options = written
        .into_iter()
        .map(|(key, value)| (key, value.0))
        .collect();
    StorageRequest::parse(&options)?;
    Ok(Some(options))
}

/// Parses a volume's `x-orc-standby`.
pub fn standby(value: &Value) -> Result<Option<StandbySettings>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Written {
        copies: Option<Scalar<u8>>,
        interval: Option<Scalar<PositiveDuration>>,
        failover_after: Option<Scalar<PositiveDuration>>,
        failover_max_age: Option<Scalar<PositiveDuration>>,
        freeze_timeout: Option<Scalar<PositiveDuration>>,
    }

    let Some(Written {
        copies,
        interval,
        failover_after,
        failover_max_age,
        freeze_timeout,
    }) = parse(value, "{copies: 1, interval: 1m}")?
    else {
        return Ok(None);
    };
    let default = StandbySettings::default();
    let settings = StandbySettings {
        copies: copies.map_or(default.copies, |count| count.0),
        interval: interval.map_or(default.interval, |time| time.0.0),
        failover_after: failover_after.map(|time| time.0.0),
        failover_max_age: failover_max_age.map(|time| time.0.0),
        freeze_timeout: freeze_timeout.map_or(default.freeze_timeout, |time| time.0.0),
    };
    settings.check().map(|()| Some(settings))
}
