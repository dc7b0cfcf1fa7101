//! Settings of macvlan and ipvlan networks, whose containers attach directly to an interface of the host.

use std::collections::BTreeMap;

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

/// How a macvlan or ipvlan network attaches to the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Underlay {
    /// The host interface. Without one, containers reach only each other.
    pub parent: Option<String>,
    /// The type of the containers' interfaces.
    pub mode: Mode,
}

/// The link type and its mode, as in ip-link(8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Each container has its own MAC address.
    Macvlan(MacvlanMode),
    /// Containers share the parent's MAC address.
    Ipvlan(IpvlanMode, IpvlanFlag),
}

/// The option `macvlan_mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MacvlanMode {
    /// Containers reach each other directly.
    Bridge,
    /// Containers cannot reach each other.
    Private,
    /// Containers reach each other through the external switch.
    Vepa,
    /// One container takes over the parent.
    Passthru,
}

/// The option `ipvlan_mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IpvlanMode {
    /// Switched, with ARP and broadcasts.
    L2,
    /// Routed by the host.
    L3,
    /// Routed by the host, through its netfilter hooks.
    L3s,
}

/// The option `ipvlan_flag`; the values mean the same as those of [`MacvlanMode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IpvlanFlag {
    /// Containers reach each other directly.
    Bridge,
    /// Containers cannot reach each other.
    Private,
    /// Containers reach each other through the external switch.
    Vepa,
}

impl Underlay {
    /// Parses Docker's driver options. Returns `None` for a driver other than macvlan and ipvlan.
    pub fn from_options(driver: &str, options: &BTreeMap<String, String>) -> Result<Option<Self>> {
        let mode = match driver {
            "macvlan" => Mode::Macvlan(parse_option(options, "macvlan_mode", MacvlanMode::Bridge)?),
            "ipvlan" => Mode::Ipvlan(
                parse_option(options, "ipvlan_mode", IpvlanMode::L2)?,
                parse_option(options, "ipvlan_flag", IpvlanFlag::Bridge)?,
            ),
            _ => return Ok(None),
        };
        let parent = options.get("parent").filter(|name| !name.is_empty());
        Ok(Some(Self {
            parent: parent.cloned(),
            mode,
        }))
    }

    /// Whether two networks cannot exist side by side. The kernel keeps one ipvlan mode per parent.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let passthru = Mode::Macvlan(MacvlanMode::Passthru);
        let incompatible = match (self.mode, other.mode) {
            (Mode::Ipvlan(..), Mode::Ipvlan(..)) => self.mode != other.mode,
            (first, second) => first == passthru || second == passthru,
        };
        incompatible && self.parent.is_some() && self.parent == other.parent
    }
}

impl Mode {
    /// Whether the default route points at the interface instead of a gateway.
    pub(crate) fn is_routed(self) -> bool {
        matches!(self, Self::Ipvlan(IpvlanMode::L3 | IpvlanMode::L3s, _))
    }

    /// Whether a container has a MAC address of its own.
    pub fn has_own_mac(self) -> bool {
        matches!(self, Self::Macvlan(_))
    }
}

/// The value of an option that names a variant of `T`.
fn parse_option<T: for<'de> Deserialize<'de>>(
    options: &BTreeMap<String, String>,
    key: &str,
    default: T,
) -> Result<T> {
    use serde::de::value::{Error as ValueError, StringDeserializer};
    let Some(value) = options.get(key).filter(|value| !value.is_empty()) else {
        return Ok(default);
    };
    T::deserialize(StringDeserializer::<ValueError>::new(excerpt(value)))
        .map_err(|error| Error::invalid(format!("network option {key}: {error}")))
}

/// Splits the name of a VLAN sub-interface, such as `eth0.10`, into its trunk and VLAN ID.
pub(crate) fn split_vlan(name: &str) -> Result<(&str, u16)> {
    let Some((trunk, id)) = name.rsplit_once('.') else {
        return Err(Error::invalid(format!(
            "parent interface {name} does not exist: name an interface of the host, or a VLAN on one such as eth0.10"
        )));
    };
    match id.parse() {
        Ok(id @ 1..=4094) => Ok((trunk, id)),
        _ => Err(Error::invalid(format!(
            "parent interface {name} does not exist, and `{id}` is not a VLAN ID between 1 and 4094"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(driver: &str, options: &[(&str, &str)]) -> Result<Underlay> {
        let options = options
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()));
        Underlay::from_options(driver, &options.collect()).map(Option::unwrap)
    }

    #[test]
    fn ipvlan_options() {
        let l2 = parse("ipvlan", &[("parent", "eth0")]).unwrap();
        assert_eq!(l2.mode, Mode::Ipvlan(IpvlanMode::L2, IpvlanFlag::Bridge));
        let options = [
            ("parent", "eth0"),
            ("ipvlan_mode", "l3s"),
            ("ipvlan_flag", "vepa"),
        ];
        let l3s = parse("ipvlan", &options).unwrap();
        assert!(l3s.mode.is_routed() && l3s.conflicts_with(&l2) && !l2.conflicts_with(&l2));
        let stored = r#"{"parent":"eth0","mode":{"ipvlan":["l3s","vepa"]}}"#;
        assert_eq!(serde_json::from_str::<Underlay>(stored).unwrap(), l3s);
        let error = parse("ipvlan", &[("ipvlan_mode", "l4")]).unwrap_err();
        assert!(error.to_string().contains("`l3s`"), "{error}");
    }

    #[test]
    fn vlan_names() {
        assert_eq!(split_vlan("bond0.4094").unwrap(), ("bond0", 4094));
        for name in ["eth0", "eth0.0", "eth0.4095", "eth0.x"] {
            assert!(split_vlan(name).is_err(), "{name}");
        }
    }
}
