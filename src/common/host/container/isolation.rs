//! Container isolation settings: user namespaces, AppArmor, SELinux and bandwidth limits.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

/// `true` or `false`: whether `/proc` shows the container's limits. It overrides the daemon's default.
pub const PROC_LIMITS_LABEL: &str = "orc.dev/proc-limits";
/// `true` or `false`: whether to set the container up for systemd. Defaults to true if its command is
/// systemd.
pub const SYSTEMD_LABEL: &str = "orc.dev/systemd";
/// The bandwidth limit in each direction, such as `10mbit`.
pub const NET_RATE_LABEL: &str = "orc.dev/net-rate";
/// The Kubernetes annotations for a pod's ingress and egress bandwidth. They also work as container labels.
pub const BANDWIDTH_KEYS: [&str; 2] = [
    "kubernetes.io/ingress-bandwidth",
    "kubernetes.io/egress-bandwidth",
];
/// The profile name that disables AppArmor confinement.
pub const UNCONFINED: &str = "unconfined";

/// The user namespace of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserNamespace {
    /// The daemon's user namespace.
    #[default]
    Host,
    /// A private namespace, mapped to IDs that no other container or user has.
    Auto,
    /// A private namespace in which the calling user keeps their ID and runs the process.
    KeepId(KeepId),
}

/// The options of `keep-id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeepId {
    /// The caller's UID in the container. Defaults to the host UID.
    pub uid: Option<u32>,
    /// The caller's GID in the container.
    pub gid: Option<u32>,
    /// The caller's UID on the host, filled in by the client.
    pub host_uid: Option<u32>,
    /// The caller's GID on the host.
    pub host_gid: Option<u32>,
}

impl KeepId {
    fn options(&mut self) -> [(&'static str, &mut Option<u32>); 4] {
        [
            ("uid", &mut self.uid),
            ("gid", &mut self.gid),
            ("host-uid", &mut self.host_uid),
            ("host-gid", &mut self.host_gid),
        ]
    }
}

impl UserNamespace {
    pub fn is_host(&self) -> bool {
        *self == Self::Host
    }
}

/// Parses Podman's `--userns` syntax.
impl FromStr for UserNamespace {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid(format!(
                "invalid user namespace `{}`: use host, auto, keep-id or keep-id:uid=N,gid=N",
                excerpt(text)
            ))
        };
        match text.split_once(':').unwrap_or((text, "")) {
            ("" | "host", "") => Ok(Self::Host),
            ("auto", "") => Ok(Self::Auto),
            ("keep-id", options) => {
                let mut keep = KeepId::default();
                for option in options.split_terminator(',') {
                    let (key, value) = option.split_once('=').ok_or_else(invalid)?;
                    let field = keep.options().into_iter().find(|(name, _)| *name == key);
                    let id = value.parse().ok().filter(|id| *id < i32::MAX as u32);
                    *field.ok_or_else(invalid)?.1 = Some(id.ok_or_else(invalid)?);
                }
                Ok(Self::KeepId(keep))
            }
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for UserNamespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut keep = match *self {
            Self::Host => return Ok(()),
            Self::Auto => return f.write_str("auto"),
            Self::KeepId(keep) => keep,
        };
        f.write_str("keep-id")?;
        let given = keep.options().into_iter();
        let mut given = given
            .filter_map(|(name, id)| Some((name, (*id)?)))
            .enumerate();
        given.try_for_each(|(index, (name, id))| {
            write!(f, "{}{name}={id}", if index == 0 { ':' } else { ',' })
        })
    }
}

/// A container's AppArmor and SELinux options.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SecurityModules {
    /// A profile that is loaded on the host, or [`UNCONFINED`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apparmor: Option<String>,
    /// The values of Docker's `label=` options: `disable`, `type:svirt_apache_t`, `level:s0:c1,c2`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub selinux: Vec<String>,
    /// Bind mount targets to relabel. The value is true for a private label (`Z`).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub relabel: BTreeMap<String, bool>,
}

impl SecurityModules {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Parses a boolean label. Returns `None` if it is absent.
pub fn bool_label(labels: &BTreeMap<String, String>, key: &str) -> Result<Option<bool>> {
    let parse = |value: &String| {
        value.parse().map_err(|_| {
            Error::invalid(format!("label {key}={}: use true or false", excerpt(value)))
        })
    };
    labels.get(key).map(parse).transpose()
}

/// Returns the ingress and egress limits, in bits per second, that the labels set.
pub fn bandwidth(labels: &BTreeMap<String, String>) -> Result<[Option<u64>; 2]> {
    let [ingress, egress] = BANDWIDTH_KEYS.map(|key| {
        let rate = labels.get(key).or(labels.get(NET_RATE_LABEL));
        rate.map(|text| parse_rate(text)).transpose()
    });
    Ok([ingress?, egress?])
}

/// Parses a rate in tc(8) or Kubernetes syntax into bits per second, within the kubelet's range.
pub fn parse_rate(text: &str) -> Result<u64> {
    let lower = text.to_ascii_lowercase();
    let rest = lower.strip_suffix("bit").unwrap_or(&lower);
    let (rest, base) = rest
        .strip_suffix('i')
        .map_or((rest, 1000_f64), |rest| (rest, 1024.0));
    let mut units = (1..).zip("kmgtp".chars());
    let unit = units.find_map(|(power, letter)| Some((rest.strip_suffix(letter)?, power)));
    let (number, power) = unit.unwrap_or((rest, 0));
    let bits = number
        .parse::<f64>()
        .map(|number| number * base.powi(power));
    let bits = bits.ok().filter(|bits| (1e3..=1e15).contains(bits));
    bits.map(|bits| bits as u64).ok_or_else(|| {
        Error::invalid(format!(
            "invalid bandwidth `{}`: use bits per second, at least 1kbit, such as 10mbit or 1G",
            excerpt(text)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_namespace_round_trips() {
        for text in [
            "",
            "auto",
            "keep-id",
            "keep-id:gid=210",
            "keep-id:uid=200,host-uid=0",
        ] {
            assert_eq!(text.parse::<UserNamespace>().unwrap().to_string(), text);
        }
        for text in [
            "private",
            "host:uid=1",
            "keep-id:uid",
            "keep-id:uid=-1",
            "keep-id:size=9",
        ] {
            assert!(text.parse::<UserNamespace>().is_err(), "{text}");
        }
    }

    #[test]
    fn rates_have_the_units_of_tc_and_kubernetes() {
        let rates = ["10mbit", "1.5Gbit", "1kibit", "10M", "2Mi", "64000"];
        let expected = [10_000_000, 1_500_000_000, 1024, 10_000_000, 2 << 20, 64_000];
        assert_eq!(rates.map(|text| parse_rate(text).unwrap()), expected);
        for text in ["", "10", "-1M", "10mbps", "2P", "nan", "fast"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
