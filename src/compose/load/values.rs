//! Checks strings that have a notation of their own, where they stand in the file, so that a wrong
//! one is refused before anything is made. What is wrong is noted; an error is only returned when there
//! is no use in looking on.

use std::net::IpAddr;

use orc_base::{Name, Result};

use crate::load::diagnostics::Diagnostics;
use crate::model::{Finding, Severity, Subject};
use crate::spec::notation;
use crate::yaml::node::{Map, Node, Trail, Value};

/// Checks a normalised tree. With `defer`, an invalid string becomes a finding instead of a mistake.
pub(crate) fn check(tree: &Node, defer: bool, mistakes: &mut Diagnostics) -> Result<Vec<Finding>> {
    type Check = fn(&Node, &Trail<'_>, &mut Diagnostics) -> Result<()>;
    type About = fn(String) -> Subject;
    let sections: [(&str, Check, About); 3] = [
        ("services", service, Subject::Service),
        ("networks", network, Subject::Network),
        ("volumes", volume, Subject::Volume),
    ];
    let mut findings = Vec::new();
    for (key, check, subject) in sections {
        let section = Trail::ROOT.key(key);
        for (name, node) in children(tree, key) {
            let trail = section.key(name);
            counts(node, &trail, mistakes)?;
            if !defer {
                check(node, &trail, mistakes)?;
                continue;
            }
            let mut own = Diagnostics::default();
            let checked = check(node, &trail, &mut own);
            findings.extend(own.refuse().and(checked).err().map(|error| Finding {
                subject: subject(name.clone()),
                text: error.to_string(),
                severity: Severity::Unsupported,
                alone: false,
            }));
        }
    }
    Ok(findings)
}

fn volume(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    // A Swarm template is checked once it is expanded.
    let name = node.get("name").and_then(Node::text);
    if name.is_some_and(|name| name.contains("{{")) {
        return Ok(());
    }
    named(node, trail, mistakes)
}

fn network(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    named(node, trail, mistakes)?;
    let ipam = trail.key("ipam");
    let config = ipam.key("config");
    let pools = node.at(&["ipam", "config"]).and_then(Node::list);
    for (index, item) in pools.unwrap_or_default().iter().enumerate() {
        pool(item, &config.index(index), mistakes)?;
    }
    Ok(())
}

fn children<'a>(tree: &'a Node, section: &str) -> impl Iterator<Item = (&'a String, &'a Node)> {
    let map = tree.get(section).and_then(Node::map);
    map.into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name, &entry.node))
}

/// A name on the machine.
fn named(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    text(node, "name", trail, mistakes, |name| {
        name.parse::<Name>().map(drop)
    })
}

fn pool(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    text(node, "subnet", trail, mistakes, notation::subnet)?;
    text(node, "ip_range", trail, mistakes, notation::subnet)?;
    text(node, "gateway", trail, mistakes, address)?;
    let taken = node.get("aux_addresses").and_then(Node::map);
    for (name, entry) in taken.into_iter().flat_map(Map::iter) {
        let trail = trail.key("aux_addresses");
        if let Err(error) = address(entry.node.text().unwrap_or_default()) {
            mistakes.note(&trail.key(name), &entry.node.span, error)?;
        }
    }
    Ok(())
}

fn address(text: &str) -> Result<()> {
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(()),
        Err(_) => Err(orc_base::Error::invalid(format!(
            "invalid IP address `{text}`"
        ))),
    }
}

fn service(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    text(node, "restart", trail, mistakes, |text| {
        orc_spec::restart::parse(text).map(drop)
    })?;
    text(node, "container_name", trail, mistakes, |name| {
        name.parse::<Name>().map(drop)
    })?;
    items(node, "expose", trail, mistakes, |text| {
        orc_spec::port::exposed(text).map(drop)
    })?;
    items(node, "tmpfs", trail, mistakes, |text| {
        notation::tmpfs(text).map(drop)
    })?;
    let networks = trail.key("networks");
    let joined = node.get("networks").and_then(Node::map);
    for (name, entry) in joined.into_iter().flat_map(Map::iter) {
        let trail = networks.key(name);
        text(&entry.node, "ipv4_address", &trail, mistakes, |text| {
            notation::ipv4(text).map(drop)
        })?;
        text(&entry.node, "ipv6_address", &trail, mistakes, |text| {
            notation::ipv6(text).map(drop)
        })?;
        items(&entry.node, "link_local_ips", &trail, mistakes, |text| {
            notation::address(text).map(drop)
        })?;
    }
    Ok(())
}

/// Numbers that count something are not negative.
fn counts(node: &Node, trail: &Trail<'_>, mistakes: &mut Diagnostics) -> Result<()> {
    for path in [
        &["scale"] as &[&str],
        &["deploy", "replicas"],
        &["healthcheck", "retries"],
        &["cpu_shares"],
    ] {
        let Some(found) = node.at(path) else {
            continue;
        };
        let key = path.join(".");
        if matches!(found.value, Value::Int(..0)) {
            let trail = trail.key(&key);
            mistakes.note(&trail, &found.span, "must be greater than or equal to 0")?;
        }
    }
    let cpus = node
        .get("cpus")
        .or(node.at(&["deploy", "resources", "limits", "cpus"]));
    if let Some(Node {
        value: Value::Float(cpus),
        span,
        ..
    }) = cpus
        && !(0.0..=1_000_000.0).contains(cpus)
    {
        mistakes.note(&trail.key("cpus"), span, "must be a valid number of CPUs")?;
    }
    Ok(())
}

fn text(
    node: &Node,
    key: &str,
    trail: &Trail<'_>,
    mistakes: &mut Diagnostics,
    check: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let found = node.get(key).and_then(|node| Some((node, node.text()?)));
    match found.map(|(node, text)| (node, check(text))) {
        Some((node, Err(error))) => mistakes.note(&trail.key(key), &node.span, error),
        _ => Ok(()),
    }
}

fn items(
    node: &Node,
    key: &str,
    trail: &Trail<'_>,
    mistakes: &mut Diagnostics,
    check: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let trail = trail.key(key);
    let items = node.get(key).and_then(Node::list).unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        if let Err(error) = check(item.text().unwrap_or_default()) {
            mistakes.note(&trail.index(index), &item.span, error)?;
        }
    }
    Ok(())
}
