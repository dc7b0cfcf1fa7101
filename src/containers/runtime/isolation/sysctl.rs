//! Validates a container's sysctls: only those scoped to a namespace that is not the host's are allowed. The
//! child process writes them.

use std::path::PathBuf;

use orc_base::{Error, Result};

use crate::spec::{Namespace, Namespaces};

/// The sysctls of the IPC namespace besides `fs.mqueue.*`.
const IPC_SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
];
const MAX_VALUE_BYTES: usize = 4096;

/// Validates a sysctl and returns its path relative to `/proc/sys`.
pub(crate) fn validated_path(key: &str, value: &str, namespaces: &Namespaces) -> Result<PathBuf> {
    let reject = |reason: &str| {
        Err(Error::invalid(format!(
            "sysctl `{}`: {reason}",
            key.chars()
                .take(80)
                .flat_map(char::escape_default)
                .collect::<String>()
        )))
    };
    let is_valid = !key.is_empty()
        && key.len() <= 200
        && key.split('.').all(|part| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        });
    if !is_valid {
        return reject("invalid name: expected a dot-separated name such as net.core.somaxconn");
    }
    if value.len() > MAX_VALUE_BYTES || value.chars().any(|c| c.is_control() && c != '\t') {
        return reject("the value is too long or contains control characters");
    }
    let (owner, name) = match key {
        _ if key.starts_with("net.") => (&namespaces.net, "network"),
        _ if key.starts_with("fs.mqueue.") || IPC_SYSCTLS.contains(&key) => {
            (&namespaces.ipc, "IPC")
        }
        "kernel.domainname" | "kernel.hostname" => (&namespaces.uts, "UTS"),
        _ => return reject("not namespaced, so it cannot be set for a container"),
    };
    if *owner == Namespace::Host {
        return reject(&format!(
            "not allowed when the container uses the host's {name} namespace"
        ));
    }
    Ok(key.split('.').collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_namespaced_sysctls() {
        let private = Namespaces::default();
        let host = Namespaces {
            net: Namespace::Host,
            ..Namespaces::default()
        };
        let allowed = |key, value, namespaces| validated_path(key, value, namespaces).is_ok();
        assert_eq!(
            validated_path("net.ipv4.ip_unprivileged_port_start", "0", &private).unwrap(),
            PathBuf::from("net/ipv4/ip_unprivileged_port_start")
        );
        assert!(allowed("kernel.shmmax", "1", &private) && allowed("kernel.shmmax", "1", &host));
        assert!(allowed(
            "net.ipv4.ping_group_range",
            "0\t2147483647",
            &private
        ));
        assert!(!allowed("net.ipv4.ip_forward", "1", &host));
        for (key, value) in [
            ("kernel.core_pattern", "|/bin/sh"),
            ("kernel.shmmax+kernel.core_pattern", "1"),
            ("kernel.shmmax=1 kernel.core_pattern", "1"),
            ("net.", "1"),
            ("net..ipv4", "1"),
            ("net/../kernel/core_pattern", "1"),
            ("net.../kernel.core_pattern", "1"),
            ("net.ipv4.ip_forward", "1\nx"),
            ("vm.swappiness", "1"),
            ("", ""),
        ] {
            assert!(!allowed(key, value, &private), "{key}={value}");
        }
    }
}
