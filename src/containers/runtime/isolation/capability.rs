//! Linux capabilities and capability sets.
//!
//! As in Docker, names are case-insensitive and the `CAP_` prefix is optional.

use std::fmt;

use orc_base::{Error, Result};
use orc_host::container::capabilities::{self, NAMES};
use serde::{Deserialize, Serialize};

/// A capability, stored as its kernel number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct Capability(u8);

pub const DAC_READ_SEARCH: Capability = Capability(2);
pub const NET_ADMIN: Capability = Capability(12);
pub const SYS_MODULE: Capability = Capability(16);
pub const SYS_RAWIO: Capability = Capability(17);
pub const SYS_CHROOT: Capability = Capability(18);
pub const SYS_PTRACE: Capability = Capability(19);
pub const SYS_PACCT: Capability = Capability(20);
pub const SYS_ADMIN: Capability = Capability(21);
pub const SYS_BOOT: Capability = Capability(22);
pub const SYS_NICE: Capability = Capability(23);
pub const SYS_TIME: Capability = Capability(25);
pub const SYS_TTY_CONFIG: Capability = Capability(26);
pub const SYSLOG: Capability = Capability(34);
pub const PERFMON: Capability = Capability(38);
pub const BPF: Capability = Capability(39);

impl Capability {
    /// Parses `NET_ADMIN`, `CAP_NET_ADMIN` or `net_admin`.
    pub fn parse(name: &str) -> Result<Self> {
        capabilities::number(name).map(Self)
    }

    pub fn number(self) -> u8 {
        self.0
    }
}

impl TryFrom<u8> for Capability {
    type Error = Error;

    fn try_from(number: u8) -> Result<Self> {
        if usize::from(number) < NAMES.len() {
            return Ok(Self(number));
        }
        Err(Error::invalid(format!(
            "unknown capability number {number}"
        )))
    }
}

impl From<Capability> for u8 {
    fn from(capability: Capability) -> Self {
        capability.0
    }
}

/// Includes the `CAP_` prefix.
impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CAP_{}", NAMES[usize::from(self.0)])
    }
}

impl fmt::Debug for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A set of capabilities, as a bit mask.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Set(u64);

impl Set {
    pub const EMPTY: Self = Self(0);
    /// Every capability that orc knows.
    pub const ALL: Self = Self((1 << NAMES.len()) - 1);
    /// Docker's 14 default capabilities: CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP
    /// NET_BIND_SERVICE NET_RAW SYS_CHROOT MKNOD AUDIT_WRITE SETFCAP.
    pub const DEFAULT: Self = Self(
        1 | 1 << 1
            | 1 << 3
            | 1 << 4
            | 1 << 5
            | 1 << 6
            | 1 << 7
            | 1 << 8
            | 1 << 10
            | 1 << 13
            | 1 << 18
            | 1 << 27
            | 1 << 29
            | 1 << 31,
    );

    /// Applies Docker's `cap_add` and `cap_drop`. Dropping `ALL` starts from the empty set, and adding `ALL`
    /// from the full set. A capability that is named in both lists is added, unless `add` also contains
    /// `ALL`.
    pub fn apply(self, add: &[String], drop: &[String]) -> Result<Self> {
        let (add_all, added) = parse_list(add)?;
        let (drop_all, dropped) = parse_list(drop)?;
        Ok(match (add_all, drop_all) {
            (true, _) => Self::ALL.difference(dropped),
            (false, true) => added,
            (false, false) => self.difference(dropped).union(added),
        })
    }

    pub fn contains(self, capability: Capability) -> bool {
        self.0 & (1 << capability.0) != 0
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The mask as it appears in `/proc/PID/status`.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// Converts a kernel mask, dropping unknown capabilities.
    pub fn from_bits(bits: u64) -> Self {
        Self(bits).intersection(Self::ALL)
    }

    /// Iterates in numeric order.
    pub fn iter(self) -> impl Iterator<Item = Capability> {
        (0..NAMES.len() as u8)
            .map(Capability)
            .filter(move |capability| self.contains(*capability))
    }
}

impl FromIterator<Capability> for Set {
    fn from_iter<I: IntoIterator<Item = Capability>>(capabilities: I) -> Self {
        Self(
            capabilities
                .into_iter()
                .fold(0, |bits, capability| bits | 1 << capability.0),
        )
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// Returns whether the list contains `ALL`, and the set of the other names.
fn parse_list(names: &[String]) -> Result<(bool, Set)> {
    let is_all = |name: &&String| matches!(name.to_ascii_uppercase().as_str(), "ALL" | "CAP_ALL");
    let all = names.iter().any(|name| is_all(&name));
    let others = names
        .iter()
        .filter(|name| !is_all(name))
        .map(|name| Capability::parse(name))
        .collect::<Result<Set>>()?;
    Ok((all, others))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> Set {
        names
            .iter()
            .map(|name| Capability::parse(name).unwrap())
            .collect()
    }

    fn apply(add: &[&str], drop: &[&str]) -> Set {
        let owned = |names: &[&str]| names.iter().map(|n| n.to_string()).collect::<Vec<_>>();
        Set::DEFAULT.apply(&owned(add), &owned(drop)).unwrap()
    }

    #[test]
    fn names_map_to_kernel_numbers() {
        for (name, number) in [
            ("CHOWN", 0),
            ("CAP_NET_ADMIN", 12),
            ("sys_admin", 21),
            ("cap_checkpoint_restore", 40),
        ] {
            assert_eq!(Capability::parse(name).unwrap().number(), number);
        }
        for bad in ["", "ROOT", "CAP_", "CAP_CAP_CHOWN", "all"] {
            assert!(Capability::parse(bad).is_err(), "{bad}");
        }
        for (constant, name) in [
            (DAC_READ_SEARCH, "DAC_READ_SEARCH"),
            (NET_ADMIN, "NET_ADMIN"),
            (SYS_MODULE, "SYS_MODULE"),
            (SYS_RAWIO, "SYS_RAWIO"),
            (SYS_CHROOT, "SYS_CHROOT"),
            (SYS_PTRACE, "SYS_PTRACE"),
            (SYS_PACCT, "SYS_PACCT"),
            (SYS_ADMIN, "SYS_ADMIN"),
            (SYS_BOOT, "SYS_BOOT"),
            (SYS_NICE, "SYS_NICE"),
            (SYS_TIME, "SYS_TIME"),
            (SYS_TTY_CONFIG, "SYS_TTY_CONFIG"),
            (SYSLOG, "SYSLOG"),
            (PERFMON, "PERFMON"),
            (BPF, "BPF"),
        ] {
            assert_eq!(constant, Capability::parse(name).unwrap());
        }
    }

    #[test]
    fn default_set_matches_docker() {
        assert_eq!(Set::DEFAULT.iter().count(), 14);
        assert_eq!(
            Set::DEFAULT,
            set(&[
                "CHOWN",
                "DAC_OVERRIDE",
                "FSETID",
                "FOWNER",
                "MKNOD",
                "NET_RAW",
                "SETGID",
                "SETUID",
                "SETFCAP",
                "SETPCAP",
                "NET_BIND_SERVICE",
                "SYS_CHROOT",
                "KILL",
                "AUDIT_WRITE"
            ])
        );
    }

    #[test]
    fn adds_and_drops_as_docker_does() {
        assert_eq!(apply(&[], &["ALL"]), Set::EMPTY);
        assert_eq!(apply(&["NET_ADMIN"], &["all"]), set(&["NET_ADMIN"]));
        assert_eq!(
            apply(&["ALL"], &["CAP_SYS_ADMIN"]),
            Set::ALL.difference(set(&["SYS_ADMIN"]))
        );
        assert_eq!(
            apply(&["sys_time"], &["mknod"]),
            Set::DEFAULT
                .union(set(&["SYS_TIME"]))
                .difference(set(&["MKNOD"]))
        );
        assert!(Set::DEFAULT.apply(&["NOPE".into()], &[]).is_err());
    }
}
