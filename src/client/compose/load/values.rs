//! Validates strings that have their own syntax, such as addresses and restart policies, while their
//! locations are known and before anything is created.
//!
//! Problems are recorded as diagnostics; `Err` is returned only if loading must stop.

use std::net::IpAddr;

use orc_base::{Name, Result};

use crate::load::diagnostics::Diagnostics;
use crate::model::{Finding, Severity, Subject};
use crate::spec::notation;
use crate::yaml::node::{FieldPath, Map, Node, Value};

/// Checks a normalized tree. With `defer`, an invalid string becomes a finding instead of an error.
pub(crate) fn check(
    tree: &Node,
    defer: bool,
    diagnostics: &mut Diagnostics,
) -> Result<Vec<Finding>> {
    type Check = fn(&Node, &FieldPath<'_>, &mut Diagnostics) -> Result<()>;
    type SubjectFn = fn(String) -> Subject;
    let sections: [(&str, Check, SubjectFn); 3] = [
        ("services", check_service, Subject::Service),
        ("networks", check_network, Subject::Network),
        ("volumes", check_volume, Subject::Volume),
    ];
    let mut findings = Vec::new();
    for (key, check, subject) in sections {
        let section = FieldPath::ROOT.key(key);
        for (name, node) in children(tree, key) {
            let field_path = section.key(name);
            check_counts(node, &field_path, diagnostics)?;
            if !defer {
                check(node, &field_path, diagnostics)?;
                continue;
            }
            let mut deferred = Diagnostics::default();
            let checked = check(node, &field_path, &mut deferred);
            findings.extend(
                deferred
                    .into_result()
                    .and(checked)
                    .err()
                    .map(|error| Finding {
                        subject: subject(name.clone()),
                        text: error.to_string(),
                        severity: Severity::Unsupported,
                        standalone_only: false,
                    }),
            );
        }
    }
    Ok(findings)
}

fn check_volume(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    // A Swarm template is checked once it is expanded.
    let name = node.get("name").and_then(Node::text);
    if name.is_some_and(|name| name.contains("{{")) {
        return Ok(());
    }
    check_name(node, field_path, diagnostics)
}

fn check_network(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    check_name(node, field_path, diagnostics)?;
    let ipam = field_path.key("ipam");
    let config = ipam.key("config");
    let pools = node.at(&["ipam", "config"]).and_then(Node::list);
    for (index, item) in pools.unwrap_or_default().iter().enumerate() {
        check_pool(item, &config.index(index), diagnostics)?;
    }
    Ok(())
}

fn children<'a>(tree: &'a Node, section: &str) -> impl Iterator<Item = (&'a String, &'a Node)> {
    let map = tree.get(section).and_then(Node::map);
    map.into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name, &entry.node))
}

/// Checks that `name` is a valid object name on the host.
fn check_name(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    check_string(node, "name", field_path, diagnostics, |name| {
        name.parse::<Name>().map(drop)
    })
}

fn check_pool(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    check_string(node, "subnet", field_path, diagnostics, notation::subnet)?;
    check_string(node, "ip_range", field_path, diagnostics, notation::subnet)?;
    check_string(node, "gateway", field_path, diagnostics, check_address)?;
    let aux_addresses = node.get("aux_addresses").and_then(Node::map);
    for (name, entry) in aux_addresses.into_iter().flat_map(Map::iter) {
        let field_path = field_path.key("aux_addresses");
        if let Err(error) = check_address(entry.node.text().unwrap_or_default()) {
            diagnostics.report(&field_path.key(name), &entry.node.span, error)?;
        }
    }
    Ok(())
}

fn check_address(text: &str) -> Result<()> {
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(()),
        Err(_) => Err(orc_base::Error::invalid(format!(
            "invalid IP address `{text}`"
        ))),
    }
}

fn check_service(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    check_string(node, "restart", field_path, diagnostics, |text| {
        orc_notation::restart::parse(text).map(drop)
    })?;
    check_string(node, "container_name", field_path, diagnostics, |name| {
        name.parse::<Name>().map(drop)
    })?;
    check_items(node, "expose", field_path, diagnostics, |text| {
        orc_notation::port::parse_exposed(text).map(drop)
    })?;
    check_items(node, "tmpfs", field_path, diagnostics, |text| {
        notation::tmpfs(text).map(drop)
    })?;
    let networks = field_path.key("networks");
    let attachments = node.get("networks").and_then(Node::map);
    for (name, entry) in attachments.into_iter().flat_map(Map::iter) {
        let field_path = networks.key(name);
        check_string(
            &entry.node,
            "ipv4_address",
            &field_path,
            diagnostics,
            |text| notation::ipv4(text).map(drop),
        )?;
        check_string(
            &entry.node,
            "ipv6_address",
            &field_path,
            diagnostics,
            |text| notation::ipv6(text).map(drop),
        )?;
        check_items(
            &entry.node,
            "link_local_ips",
            &field_path,
            diagnostics,
            |text| notation::address(text).map(drop),
        )?;
    }
    Ok(())
}

/// Checks that counts are not negative and that `cpus` is in range.
fn check_counts(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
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
            let field_path = field_path.key(&key);
            diagnostics.report(
                &field_path,
                &found.span,
                "must be greater than or equal to 0",
            )?;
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
        diagnostics.report(
            &field_path.key("cpus"),
            span,
            "must be a valid number of CPUs",
        )?;
    }
    Ok(())
}

fn check_string(
    node: &Node,
    key: &str,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
    check: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let found = node.get(key).and_then(|node| Some((node, node.text()?)));
    match found.map(|(node, text)| (node, check(text))) {
        Some((node, Err(error))) => diagnostics.report(&field_path.key(key), &node.span, error),
        _ => Ok(()),
    }
}

fn check_items(
    node: &Node,
    key: &str,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
    check: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let field_path = field_path.key(key);
    let items = node.get(key).and_then(Node::list).unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        if let Err(error) = check(item.text().unwrap_or_default()) {
            diagnostics.report(&field_path.index(index), &item.span, error)?;
        }
    }
    Ok(())
}
