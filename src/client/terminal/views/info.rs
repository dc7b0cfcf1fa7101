//! The output of `info`.

use orc_base::units;
use orc_host::swarm::{LocalNode, LocalState};
use orc_host::system::Info;

use crate::{escape, out};

/// The rows that describe the host's swarm membership.
fn swarm_rows(state: &LocalState) -> Vec<(&'static str, String)> {
    let node = |node: &LocalNode| {
        let role = if node.is_manager { "manager" } else { "worker" };
        let address = node.address.map(|address| address.to_string());
        let mut rows = vec![
            (" Node", format!("{} ({role})", node.name)),
            (" Node ID", node.id.clone()),
            (" Address", address.unwrap_or_default()),
        ];
        let api_addresses = node.api_addresses.iter();
        rows.extend(api_addresses.map(|address| (" API Address", address.to_string())));
        rows
    };
    let (status, details) = match state {
        LocalState::Inactive => ("inactive", Vec::new()),
        LocalState::Active(local_node) => ("active", node(local_node)),
        LocalState::Error {
            node: local_node,
            error,
        } => {
            let error_row = (" Error", error.clone());
            (
                if local_node.is_locked {
                    "locked"
                } else {
                    "error"
                },
                node(local_node).into_iter().chain([error_row]).collect(),
            )
        }
    };
    std::iter::once(("Swarm", status.to_owned()))
        .chain(details)
        .collect()
}

/// Prints the default view; warnings go to standard error.
pub fn print(info: Info, state: &LocalState, endpoint: &str) {
    let is_rootless = info.security.iter().any(|name| name == "rootless");
    let mut rows = vec![
        (
            "Containers",
            (info.running + info.paused + info.stopped).to_string(),
        ),
        (" Running", info.running.to_string()),
        (" Paused", info.paused.to_string()),
        (" Stopped", info.stopped.to_string()),
        ("Images", info.images.to_string()),
        ("Server Version", info.version),
        ("Cgroup Version", info.cgroup_version.to_string()),
        ("Kernel Version", info.kernel),
        ("Operating System", info.operating_system),
        ("Architecture", info.architecture),
        ("CPUs", info.cpus.to_string()),
        (
            "Total Memory",
            units::format_bytes_binary(info.memory_bytes),
        ),
        ("Name", info.name),
        ("Root Dir", info.data_root),
        (
            "Daemon",
            format!(
                "{}, {endpoint}",
                if is_rootless { "rootless" } else { "root" }
            ),
        ),
        (
            "Security Options",
            [&["seccomp".into()], &info.security[..]].concat().join(" "),
        ),
        (
            "Runtimes",
            info.runtimes
                .keys()
                .fold("orc".into(), |all, name| format!("{all} {name}")),
        ),
    ];
    let proxies = [
        ("HTTP Proxy", info.proxies.http_proxy),
        ("HTTPS Proxy", info.proxies.https_proxy),
        ("No Proxy", info.proxies.no_proxy),
    ];
    rows.extend(proxies.into_iter().filter(|(_, value)| !value.is_empty()));
    rows.extend(swarm_rows(state));
    for (name, value) in rows {
        out::line(&format!("{name}: {}", escape::line(&value)));
    }
    out::warnings(&info.warnings);
    if let Some(warning) = two_managers_warning(state) {
        out::warning(warning);
    }
}

pub const TWO_MANAGERS: &str = "the cluster has two managers, so the loss of either stops it until you run `orc swarm recover` on the other: three managers tolerate the loss of one";

pub fn two_managers_warning(state: &LocalState) -> Option<&'static str> {
    matches!(state, LocalState::Active(node) if node.is_manager && node.managers.len() == 2)
        .then_some(TWO_MANAGERS)
}

/// The warning to show if the host no longer has its advertised address.
pub fn lost_address_warning(state: &LocalState) -> Option<String> {
    let (LocalState::Active(node) | LocalState::Error { node, .. }) = state else {
        return None;
    };
    let address = node.address.filter(|_| node.has_lost_address)?.ip();
    let managers = if node.managers.iter().any(|(id, _)| *id != node.id) {
        ", and add `--manager ADDRESS` for each manager that has a new address"
    } else {
        ""
    };
    Some(format!(
        "this host no longer has its advertised address {address}, so other nodes cannot reach it: run `orc swarm update --advertise-addr ADDRESS`{managers}"
    ))
}
