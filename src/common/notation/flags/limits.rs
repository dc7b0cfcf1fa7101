//! Parses resource and isolation flags: `--memory`, `--cpus`, `--ulimit`, `--device`, block I/O limits,
//! `--restart`, `--security-opt` and namespace modes.

use crate::flags::parse_bool;

use orc_base::{Context, Error, Result, units};
use orc_host::container::block_io::{DeviceRate, DeviceWeight};
use orc_host::container::isolation::SecurityModules;
use orc_host::container::system_mounts::SystemMounts;
use orc_host::container::{Device, NamespaceMode, RestartPolicy, Ulimit};

/// Parses a flag that takes a size, such as `--memory 64m`.
pub fn size(flag: &str, text: Option<&str>) -> Result<Option<u64>> {
    text.map(|text| units::parse_bytes(text).context(|| format!("`--{flag}`")))
        .transpose()
}

/// Parses `--cpus` into nano-CPUs. The minimum is 0.01 CPUs.
pub fn cpus(text: &str) -> Result<u64> {
    let number: f64 = text.parse().unwrap_or(f64::NAN);
    if !(0.01..=100_000.0).contains(&number) {
        return Err(Error::invalid(format!(
            "`--cpus {text}`: use a number of CPUs, such as 0.5 or 2"
        )));
    }
    Ok((number * 1e9).round() as u64)
}

/// `--memory-swap`: a size, or -1 for no limit.
pub fn swap(text: &str) -> Result<i64> {
    match text {
        "-1" => Ok(-1),
        _ => i64::try_from(size("memory-swap", Some(text))?.unwrap_or_default())
            .map_err(|_| Error::invalid(format!("`--memory-swap {text}` is too large"))),
    }
}

/// `--ulimit NAME=SOFT[:HARD]`.
pub fn ulimit(text: &str) -> Result<Ulimit> {
    let fail = || {
        Error::invalid(format!(
            "`--ulimit {text}`: use NAME=SOFT[:HARD], such as nofile=1024:2048; -1 means unlimited"
        ))
    };
    let (name, limits) = text.split_once('=').ok_or_else(fail)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let number = |text: &str| match text {
        "unlimited" => Ok(-1),
        _ => text
            .parse::<i64>()
            .ok()
            .filter(|number| *number >= -1)
            .ok_or_else(fail),
    };
    let (soft, hard) = (number(soft)?, number(hard)?);
    if name.is_empty() || (hard != -1 && (soft == -1 || soft > hard)) {
        return Err(fail());
    }
    Ok(Ulimit {
        name: name.to_owned(),
        soft,
        hard,
    })
}

/// `--device SOURCE[:TARGET][:PERMISSIONS]`.
pub fn device(text: &str) -> Result<Device> {
    let parts: Vec<&str> = text.split(':').collect();
    let is_permissions = |text: &str| !text.is_empty() && text.chars().all(|c| "rwm".contains(c));
    let (source, target, permissions) = match parts.as_slice() {
        [source] => (*source, *source, "rwm"),
        [source, permissions] if is_permissions(permissions) => (*source, *source, *permissions),
        [source, target] => (*source, *target, "rwm"),
        [source, target, permissions] if is_permissions(permissions) => {
            (*source, *target, *permissions)
        }
        _ => ("", "", ""),
    };
    if !source.starts_with('/') || !target.starts_with('/') {
        return Err(Error::invalid(format!(
            "`--device {text}`: use SOURCE[:TARGET][:PERMISSIONS], with absolute paths and permissions from r, w and m"
        )));
    }
    Ok(Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    })
}

/// `--restart`.
pub fn restart(text: &str) -> Result<RestartPolicy> {
    crate::restart::parse(text).context(|| format!("`--restart {text}`"))
}

/// `--pid`, `--ipc`, `--uts` and `--cgroupns`.
pub fn namespace(flag: &str, text: &str) -> Result<NamespaceMode> {
    match text {
        "" | "private" | "shareable" => Ok(NamespaceMode::Private),
        "none" if flag == "ipc" => Ok(NamespaceMode::Private),
        "host" => Ok(NamespaceMode::Host),
        _ => match text.strip_prefix("container:") {
            Some(name) if !name.is_empty() => Ok(NamespaceMode::Container(name.to_owned())),
            _ => Err(Error::invalid(format!(
                "`--{flag} {text}`: use host, private or container:NAME"
            ))),
        },
    }
}

/// `--blkio-weight-device DEVICE:WEIGHT`.
pub fn device_weight(text: &str) -> Result<DeviceWeight> {
    match split_device_path(text).and_then(|(path, weight)| Some((path, weight.parse().ok()?))) {
        Some((path, weight)) => Ok(DeviceWeight {
            path: path.to_owned(),
            weight,
        }),
        None => Err(Error::invalid(format!(
            "`--blkio-weight-device {text}`: use DEVICE:WEIGHT, such as /dev/sda:300"
        ))),
    }
}

/// Parses `DEVICE:RATE` for `--device-read-bps` and related flags.
pub fn device_rate(
    flag: &str,
    text: &str,
    parse_rate: fn(&str) -> Option<u64>,
) -> Result<DeviceRate> {
    match split_device_path(text).and_then(|(path, text)| Some((path, parse_rate(text)?))) {
        Some((path, parse_rate)) => Ok(DeviceRate {
            path: path.to_owned(),
            rate: parse_rate,
        }),
        None => Err(Error::invalid(format!(
            "`--{flag} {text}`: use DEVICE:RATE, such as /dev/sda:{}",
            if flag.ends_with("iops") { "100" } else { "1m" }
        ))),
    }
}

/// Parses a byte rate with an optional unit.
pub fn bytes_per_second(text: &str) -> Option<u64> {
    units::parse_bytes(text).ok()
}

pub fn operations_per_second(text: &str) -> Option<u64> {
    text.parse().ok()
}

fn split_device_path(text: &str) -> Option<(&str, &str)> {
    text.rsplit_once(':')
        .filter(|(path, _)| path.starts_with("/dev/"))
}

/// Validates `--memory-swappiness`. The caller handles -1, Docker's value for the host's setting.
pub fn swappiness(number: i64) -> Result<u64> {
    u64::try_from(number)
        .ok()
        .filter(|number| *number <= 100)
        .ok_or_else(|| {
            Error::invalid(format!(
                "`--memory-swappiness {number}`: use 0 to 100, or -1 for the host's setting"
            ))
        })
}

/// The combined result of all `--security-opt` flags.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// `no-new-privileges`.
    pub no_new_privileges: bool,
    /// `seccomp=unconfined`.
    pub seccomp_unconfined: bool,
    /// The content of the file in `seccomp=FILE`, as compact JSON in Docker's profile format.
    pub seccomp_profile: Option<String>,
    /// `systempaths=unconfined` and `writable-cgroups`.
    pub system_mounts: SystemMounts,
    /// `apparmor=` and `label=`.
    pub modules: SecurityModules,
}

/// Parses all `--security-opt` flags, loading a seccomp profile with `read`.
pub fn security(options: &[String], read: &dyn Fn(&str) -> Result<String>) -> Result<Security> {
    security_options(options, &|file| compact_seccomp_profile(file, &read(file)?))
}

/// Parses security options. `load` turns the value of `seccomp=` into the profile's JSON.
pub fn security_options(
    options: &[String],
    load: &dyn Fn(&str) -> Result<String>,
) -> Result<Security> {
    let mut security = Security::default();
    for option in options {
        let invalid = || {
            let shown: String = option.chars().take(80).collect();
            Error::invalid(format!(
                "invalid security option `{shown}`: use no-new-privileges, seccomp=, systempaths=unconfined, writable-cgroups, apparmor= or label="
            ))
        };
        let flag = |value: Option<&str>| value.map_or(Some(true), parse_bool).ok_or_else(invalid);
        let pair = option.split_once(['=', ':']);
        let mounts = &mut security.system_mounts;
        match pair.map_or((option.as_str(), None), |(key, value)| (key, Some(value))) {
            ("no-new-privileges", value) => security.no_new_privileges = flag(value)?,
            ("writable-cgroups", value) => mounts.writable_cgroups = flag(value)?,
            ("systempaths", Some("unconfined")) => {
                mounts.masked_paths = Some(Vec::new());
                mounts.readonly_paths = Some(Vec::new());
            }
            ("seccomp", Some("unconfined")) => security.seccomp_unconfined = true,
            ("seccomp", Some("builtin" | "")) => security.seccomp_unconfined = false,
            ("seccomp", Some(value)) => security.seccomp_profile = Some(load(value)?),
            ("apparmor", Some(profile)) => {
                let is_default = matches!(profile, "" | "docker-default");
                security.modules.apparmor = (!is_default).then(|| profile.to_owned());
            }
            ("label", Some(value)) => security.modules.selinux.push(value.to_owned()),
            ("disable", None) => security.modules.selinux.push(option.clone()),
            _ => return Err(invalid()),
        }
    }
    Ok(security)
}

/// Compacts a seccomp profile for sending to the daemon, which validates its content.
fn compact_seccomp_profile(file: &str, text: &str) -> Result<String> {
    match serde_json::from_str::<serde_json::Value>(text) {
        Ok(value) if value.is_object() => Ok(value.to_string()),
        Ok(_) => Err(Error::invalid(format!(
            "invalid seccomp profile {file}: expected a JSON object"
        ))),
        Err(error) => Err(Error::invalid(format!(
            "invalid seccomp profile {file}: {error}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_and_swap() {
        assert_eq!(cpus("1.5").unwrap(), 1_500_000_000);
        assert_eq!(swap("-1").unwrap(), -1);
        assert_eq!(swap("1g").unwrap(), 1 << 30);
        for bad in ["", "0", "-1", "x", "nan", "inf", "1e99"] {
            assert!(cpus(bad).is_err(), "{bad}");
        }
        assert!(swap("-2").is_err());
    }

    #[test]
    fn ulimits() {
        let limit = ulimit("nofile=1024:2048").unwrap();
        assert_eq!(
            (limit.name.as_str(), limit.soft, limit.hard),
            ("nofile", 1024, 2048)
        );
        assert_eq!(ulimit("core=-1").unwrap().hard, -1);
        for bad in [
            "",
            "nofile",
            "nofile=",
            "nofile=x",
            "nofile=2:1",
            "nofile=-1:5",
            "=1",
            "nofile=-2",
        ] {
            assert!(ulimit(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn devices() {
        let device_of = |text: &str| {
            device(text)
                .map(|device| format!("{} {} {}", device.source, device.target, device.permissions))
        };
        assert_eq!(device_of("/dev/fuse").unwrap(), "/dev/fuse /dev/fuse rwm");
        assert_eq!(device_of("/dev/fuse:r").unwrap(), "/dev/fuse /dev/fuse r");
        assert_eq!(
            device_of("/dev/sda:/dev/x:rw").unwrap(),
            "/dev/sda /dev/x rw"
        );
        for bad in ["", "fuse", "/dev/x:y", "/a:/b:x", "/a:/b:r:w"] {
            assert!(device(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn namespaces_and_security_options() {
        assert_eq!(
            namespace("pid", "container:a").unwrap(),
            NamespaceMode::Container("a".into())
        );
        assert!(namespace("pid", "container:").is_err());
        assert!(
            security(&["no-new-privileges:true".into()], &|_| unreachable!())
                .unwrap()
                .no_new_privileges
        );
        for (text, is_valid) in [("{}", true), ("[]", false), ("{", false)] {
            let read = |_: &str| Ok(text.to_owned());
            let found = security(&["seccomp:/profile.json".into()], &read);
            assert_eq!(found.is_ok(), is_valid, "{text}");
        }
    }
}
