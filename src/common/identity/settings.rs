//! Parses a workload's identity settings from a Compose key, a container label or a pod volume's attributes.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use orc_base::error::excerpt;
use orc_base::name::rfc1035_label;
use orc_base::units::{format_duration, parse_duration};
use orc_base::{Context as _, Error, Result};
use serde_json::Value;

/// The container label: `true`, `false`, or settings such as `lifetime=1h,uid=70`.
pub const LABEL: &str = "orc.dev/identity";
/// The driver name of a pod's inline `csi` volume. Nodes on earlier releases refuse to start such a pod.
pub const DRIVER: &str = "identity.orc.dev";
/// Where a container with [`LABEL`] finds its files.
pub const DIRECTORY: &str = "/run/identity";

const MIN_LIFETIME: Duration = Duration::from_secs(10);
const MAX_LIFETIME: Duration = Duration::from_secs(86_400);

/// A workload's certificate settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Overrides the service name in the SPIFFE ID.
    pub service: Option<String>,
    /// How long each certificate is valid.
    pub lifetime: Duration,
    /// The only user that may read the key. By default, all of the container's users may.
    pub uid: Option<u32>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            service: None,
            lifetime: MAX_LIFETIME,
            uid: None,
        }
    }
}

impl Settings {
    /// Returns `None` if the labels request no identity.
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Result<Option<Self>> {
        let text = labels.get(LABEL).filter(|text| *text != "false");
        text.map(|text| text.parse::<Self>())
            .transpose()
            .context(|| format!("label {LABEL}"))
    }

    /// Parses a boolean or a mapping. Interpolation may have turned the values into strings.
    pub fn from_json(value: &Value) -> Result<Option<Self>> {
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        match (value.as_object(), text(value).as_str()) {
            (Some(keys), _) => {
                Self::from_pairs(keys.iter().map(|(key, value)| (key, text(value)))).map(Some)
            }
            (None, "true") => Ok(Some(Self::default())),
            (None, "false") => Ok(None),
            _ => Err(Error::invalid(
                "expected `true`, or a mapping such as {lifetime: 1h}",
            )),
        }
    }

    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self> {
        let mut settings = Self::default();
        for (key, value) in pairs {
            settings
                .set(key.as_ref(), value.as_ref())
                .context(|| excerpt(key.as_ref()))?;
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        match key {
            "lifetime" => {
                self.lifetime = parse_duration(value)?;
                if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&self.lifetime) {
                    return Err(Error::invalid("must be from 10s to 24h"));
                }
            }
            "service" if !value.is_empty() && rfc1035_label(value) == value => {
                self.service = Some(value.to_owned());
            }
            "service" => {
                return Err(Error::invalid(
                    "must be a DNS label in lower case that starts with a letter",
                ));
            }
            "uid" => {
                let uid = value.parse().ok().filter(|uid| *uid != u32::MAX);
                self.uid = Some(uid.ok_or_else(|| Error::invalid("must be a numeric user ID"))?);
            }
            _ => {
                return Err(Error::invalid(
                    "unknown setting: use lifetime, service or uid",
                ));
            }
        }
        Ok(())
    }

    /// The inverse of [`Self::from_pairs`].
    pub fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            ("lifetime", Some(format_duration(self.lifetime))),
            ("service", self.service.clone()),
            ("uid", self.uid.map(|uid| uid.to_string())),
        ];
        all.into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?)))
    }

    /// The value of [`LABEL`].
    pub fn label(&self) -> String {
        Vec::from_iter(self.pairs().map(|(key, value)| format!("{key}={value}"))).join(",")
    }

    /// The age at which a certificate is renewed.
    pub fn renew_after(&self) -> Duration {
        self.lifetime / 2
    }
}

impl FromStr for Settings {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if matches!(text, "" | "true") {
            return Ok(Self::default());
        }
        Self::from_pairs(
            text.split(',')
                .map(|pair| pair.split_once('=').unwrap_or((pair, ""))),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_label_forms_agree() {
        let key = serde_json::json!({ "lifetime": "90m", "uid": 70, "service": "db" });
        let settings = Settings::from_json(&key).unwrap().unwrap();
        assert_eq!(
            settings,
            "lifetime=1h30m0s,service=db,uid=70".parse().unwrap()
        );
        assert_eq!(settings, settings.label().parse().unwrap());
    }

    #[test]
    fn errors_name_the_setting() {
        for text in [
            "lifetime=9s",
            "lifetime=25h",
            "uid=-1",
            "service=",
            "service=a.b",
            "service=../a",
            "namespace=a",
        ] {
            let error = text.parse::<Settings>().unwrap_err().to_string();
            assert_eq!(error.split(':').next(), text.split('=').next(), "{error}");
        }
    }
}
