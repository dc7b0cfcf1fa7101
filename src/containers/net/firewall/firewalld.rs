//! firewalld, through `firewall-cmd`: recent versions own their nftables table, so that no other
//! process can write to it.
//!
//! Only the runtime configuration is changed. orc's interfaces join the `trusted` zone, and cluster
//! ports become rich rules. firewalld accepts DNAT connections, and so published ports, by itself.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::firewall::policy::{ClusterPort, RequiredAccess, checksum};
use crate::firewall::tool;

/// The name of firewalld's nftables table.
pub(super) const TABLE: &str = "firewalld";
const ZONE: &str = "trusted";

#[derive(Default)]
struct Zone<'a> {
    name: &'a str,
    active: bool,
    interfaces: Vec<&'a str>,
    rich_rules: Vec<&'a str>,
}

/// `added` are the interfaces bound by earlier calls. They must be tracked because a zone binding cannot
/// carry a tag.
pub(super) fn reconcile(
    tag: &str,
    required: &RequiredAccess,
    added: &BTreeSet<String>,
) -> Result<()> {
    let run = |arguments: &[&str]| tool::run("firewall-cmd", arguments, "");
    let listing = run(&["--list-all-zones"])?;
    let zones = parse(&listing);
    // A rich rule cannot carry a tag either, so its priority serves as one. A positive priority sorts after
    // the zone's own rules.
    let prefix = format!("rule priority=\"{}\" ", 30_000 + checksum(tag) % 2000);
    let rules = rich_rules(&prefix, required);
    let default = if rules.is_empty() {
        String::new()
    } else {
        run(&["--get-default-zone"])?
    };
    let mut errors = Vec::new();
    for zone in &zones {
        let mut change = |option: &str, values: Vec<&str>| {
            if !values.is_empty() {
                let mut arguments = vec!["--zone", zone.name];
                arguments.extend(values.into_iter().flat_map(|value| [option, value]));
                errors.extend(run(&arguments).err());
            }
        };
        if zone.name == ZONE {
            // An interface that the administrator bound to another zone stays there.
            let unbound = |name: &&str| !zones.iter().any(|zone| zone.interfaces.contains(name));
            change(
                "--add-interface",
                required
                    .interfaces
                    .iter()
                    .map(String::as_str)
                    .filter(unbound)
                    .collect(),
            );
            let stale = added.difference(&required.interfaces).map(String::as_str);
            change(
                "--remove-interface",
                stale
                    .filter(|name| zone.interfaces.contains(name))
                    .collect(),
            );
            continue;
        }
        let in_use = zone.active || zone.name == default.trim();
        let rules: BTreeSet<&str> = rules
            .iter()
            .map(String::as_str)
            .filter(|_| in_use)
            .collect();
        let present = zone
            .rich_rules
            .iter()
            .copied()
            .filter(|rule| rule.starts_with(&prefix))
            .collect();
        change("--add-rich-rule", Vec::from_iter(&rules - &present));
        change("--remove-rich-rule", Vec::from_iter(&present - &rules));
    }
    Error::all(errors)
}

/// Formatted exactly as firewalld lists them.
fn rich_rules(prefix: &str, required: &RequiredAccess) -> Vec<String> {
    let rule = |node, port, protocol| {
        format!(
            r#"{prefix}family="ipv4" source address="{node}" port port="{port}" protocol="{protocol}" accept"#
        )
    };
    let vxlan = required.vxlan.iter();
    let mut rules = Vec::from_iter(vxlan.map(|(node, port)| rule(node, port, "udp")));
    if let Some(ClusterPort { port, admitted }) = &required.cluster_port {
        rules.extend(admitted.iter().map(|node| rule(node, port, "tcp")));
    }
    rules
}

fn parse(listing: &str) -> Vec<Zone<'_>> {
    let mut zones: Vec<Zone<'_>> = Vec::new();
    for line in listing.lines() {
        if line.starts_with(|first: char| !first.is_whitespace()) {
            let (name, flags) = line.split_once(' ').unwrap_or((line, ""));
            zones.push(Zone {
                name,
                active: flags.contains("active"),
                ..Zone::default()
            });
        } else if let Some(zone) = zones.last_mut() {
            match line.trim().split_once(' ') {
                Some(("interfaces:", names)) => {
                    zone.interfaces = names.split_whitespace().collect();
                }
                Some(("rule", _)) => zone.rich_rules.push(line.trim()),
                _ => {}
            }
        }
    }
    zones
}
