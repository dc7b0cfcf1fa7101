//! Parsers for string values with their own syntax: pull policies, `tmpfs` entries and addresses.
//!
//! `values.rs` uses them to validate with source locations, and `lower.rs` to build specs.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use orc_base::subnet::split_cidr;
use orc_base::{Error, Result};
use orc_host::container::Mount;

/// A parsed `pull_policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullWhen {
    Always,
    /// Pull only if the image is not present.
    Missing,
    Never,
    /// Always build the image instead of pulling it.
    Build,
    /// Pull if the image is not present or was last pulled longer ago than this.
    OlderThan(Duration),
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Parses `always`, `missing`, `never`, `build`, `daily`, `weekly`, an interval such as `every_1d12h`, or
/// `refresh` with the value of `pull_refresh_after`.
pub(crate) fn pull_policy(text: &str, refresh_after: Option<&str>) -> Result<PullWhen> {
    Ok(match text {
        "always" => PullWhen::Always,
        "" | "missing" | "if_not_present" => PullWhen::Missing,
        "never" => PullWhen::Never,
        "build" => PullWhen::Build,
        "daily" => PullWhen::OlderThan(DAY),
        "weekly" => PullWhen::OlderThan(7 * DAY),
        "refresh" => PullWhen::OlderThan(
            refresh_after
                .map(parse_age)
                .transpose()?
                .unwrap_or_default(),
        ),
        _ => match text.strip_prefix("every_") {
            Some(every) => PullWhen::OlderThan(parse_age(every)?),
            None => {
                return Err(Error::invalid(format!(
                    "invalid pull policy `{text}`: use always, missing, never, build, daily, weekly or every_DURATION, such as every_12h"
                )));
            }
        },
    })
}

/// Parses a duration such as `2w`, `1d12h`, `90m` or `30s`.
fn parse_age(text: &str) -> Result<Duration> {
    let invalid = || {
        Error::invalid(format!(
            "invalid duration `{text}`: use numbers with the units w, d, h, m or s, such as 12h or 1d12h"
        ))
    };
    let (mut total, mut digits) = (0u64, String::new());
    for character in text.chars() {
        let seconds: u64 = match character {
            '0'..='9' => {
                digits.push(character);
                continue;
            }
            'w' => 7 * 24 * 3600,
            'd' => 24 * 3600,
            'h' => 3600,
            'm' => 60,
            's' => 1,
            _ => return Err(invalid()),
        };
        let count: u64 = std::mem::take(&mut digits).parse().map_err(|_| invalid())?;
        let added = count.checked_mul(seconds).ok_or_else(invalid)?;
        total = total.checked_add(added).ok_or_else(invalid)?;
    }
    match digits.is_empty() && !text.is_empty() {
        true => Ok(Duration::from_secs(total)),
        false => Err(invalid()),
    }
}

/// Parses an entry such as `/run` or `/run:size=64m,mode=1770,noexec`.
pub(crate) fn tmpfs(line: &str) -> Result<Mount> {
    let (target, options) = line.split_once(':').unwrap_or((line, ""));
    if !target.starts_with('/') {
        return Err(Error::invalid(format!(
            "`{target}` is not an absolute path"
        )));
    }
    orc_notation::mount::tmpfs(target, options)
}

pub(crate) fn ipv4(text: &str) -> Result<Ipv4Addr> {
    text.parse()
        .map_err(|_| Error::invalid(format!("invalid IPv4 address `{text}`")))
}

pub(crate) fn ipv6(text: &str) -> Result<std::net::Ipv6Addr> {
    text.parse()
        .map_err(|_| Error::invalid(format!("invalid IPv6 address `{text}`")))
}

/// Parses an IPv4 or IPv6 address.
pub(crate) fn address(text: &str) -> Result<IpAddr> {
    text.parse()
        .map_err(|_| Error::invalid(format!("invalid IP address `{text}`")))
}

/// Validates CIDR notation such as `172.20.0.0/16`.
pub(crate) fn subnet(text: &str) -> Result<()> {
    match split_cidr(text) {
        Some((IpAddr::V4(_), ..=32) | (IpAddr::V6(_), ..=128)) => Ok(()),
        _ => Err(Error::invalid(format!(
            "invalid subnet `{text}`: use CIDR notation such as 172.20.0.0/16"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tmpfs_entries() {
        let Mount::Tmpfs {
            target,
            size_bytes,
            mode,
            options,
        } = tmpfs("/run:size=1m,mode=1770,noexec").unwrap()
        else {
            panic!("expected a tmpfs mount");
        };
        assert_eq!(
            (target.as_str(), size_bytes, mode),
            ("/run", Some(1 << 20), Some(0o1770))
        );
        assert_eq!(options, ["noexec"]);
        for bad in ["run", "/run:size=x", "/run:mode=9"] {
            assert!(tmpfs(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn validates_subnets() {
        assert!(subnet("172.20.0.0/16").is_ok());
        for bad in ["172.20.0.0", "172.20.0.0/33", "x/8"] {
            assert!(subnet(bad).is_err(), "{bad}");
        }
    }
}
