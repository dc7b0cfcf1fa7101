//! Adds entries to and removes entries from the lists of a service spec.
//!
//! Entries are identified by name or target, and adding one replaces the entry with the same key. Files and
//! variables are read only through the `Environment` parameter.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_host::container::NetworkMode;
use orc_host::network::Network;
use orc_host::swarm::{ServicePort, ServiceSpec, SourceKind};
use orc_notation::flags::env::{self, Environment};
use orc_notation::flags::{limits, mount, network, service};

use crate::service::lists::{ListFlags, RemovalFlags};

/// Replaces the entry for which `same` holds, or appends `item`.
fn upsert<T>(list: &mut Vec<T>, item: T, same: impl Fn(&T, &T) -> bool) {
    match list.iter_mut().find(|existing| same(existing, &item)) {
        Some(existing) => *existing = item,
        None => list.push(item),
    }
}

/// Applies the flags that add entries.
pub(crate) fn add(
    lists: &ListFlags,
    spec: &mut ServiceSpec,
    environment: &Environment<'_>,
) -> Result<()> {
    spec.labels.extend(env::parse_pairs("label", &lists.label)?);
    for port in &lists.publish {
        for port in service::publish(port)? {
            upsert(&mut spec.ports, port, same_binding);
        }
    }
    let task = &mut spec.task;
    for constraint in &lists.constraint {
        upsert(&mut task.constraints, constraint.clone(), PartialEq::eq);
    }
    for preference in &lists.placement_pref {
        upsert(
            &mut task.spread,
            service::placement_pref(preference)?,
            PartialEq::eq,
        );
    }
    for (kind, values, files) in [
        (SourceKind::Secret, &lists.secret, &mut task.secrets),
        (SourceKind::Config, &lists.config, &mut task.configs),
    ] {
        for text in values {
            let file = service::file_reference(kind, text)?;
            upsert(files, file, |a, b| a.target == b.target);
        }
    }
    let container = &mut task.container;
    for text in &lists.env {
        let variable = env::variable(text, environment.variable)?;
        upsert(&mut container.env, variable, |a, b| {
            name_of(a) == name_of(b)
        });
    }
    let labels = env::parse_pairs("container label", &lists.container_label)?;
    container.labels.extend(labels);
    for group in &lists.group {
        upsert(&mut container.groups, group.clone(), PartialEq::eq);
    }
    let mut targets = BTreeSet::new();
    for text in &lists.mount {
        let mount = mount::mount(text, &environment.directory)?;
        if !targets.insert(mount.target().to_owned()) {
            return Err(Error::invalid(format!(
                "duplicate mount point: {}",
                mount.target()
            )));
        }
        upsert(&mut container.mounts, mount, |a, b| {
            a.target() == b.target()
        });
    }
    for text in &lists.ulimit {
        let limit = limits::ulimit(text)?;
        upsert(&mut container.ulimits, limit, |a, b| a.name == b.name);
    }
    let parameters = env::parse_pairs("kernel parameter", &lists.sysctl)?;
    container.sysctls.extend(parameters);
    let (mode, endpoints) = network::networks(&lists.network)?;
    match mode {
        _ if lists.network.is_empty() => {}
        NetworkMode::Networks | NetworkMode::Host => {
            container.network_mode = mode;
            for endpoint in endpoints {
                upsert(&mut container.networks, endpoint, |a, b| {
                    a.network == b.network
                });
            }
        }
        NetworkMode::None | NetworkMode::Container(_) => {
            return Err(Error::unsupported(format!(
                "`--network {}` is not supported: use overlay networks or host",
                lists.network.join(" ")
            )));
        }
    }
    for text in &lists.host {
        upsert(
            &mut container.extra_hosts,
            network::add_host(text)?,
            PartialEq::eq,
        );
    }
    for (values, existing) in [
        (&lists.dns, &mut container.dns),
        (&lists.dns_option, &mut container.dns_options),
        (&lists.dns_search, &mut container.dns_search),
    ] {
        values
            .iter()
            .for_each(|text| upsert(existing, text.clone(), PartialEq::eq));
    }
    Ok(())
}

/// A target port can be published several times.
fn same_binding(a: &ServicePort, b: &ServicePort) -> bool {
    same_target(a, b) && (a.published, a.on_host) == (b.published, b.on_host)
}

fn same_target(a: &ServicePort, b: &ServicePort) -> bool {
    (a.target, a.protocol) == (b.target, b.protocol)
}

/// The name in `NAME=value`.
fn name_of(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}

/// Applies the `--*-rm` flags. As in Docker, removing a missing entry is not an error. `networks` are the
/// cluster's networks, needed because services refer to them by ID.
pub(crate) fn remove(
    removals: &RemovalFlags,
    spec: &mut ServiceSpec,
    networks: &[Network],
) -> Result<()> {
    for text in &removals.publish_rm {
        for port in service::publish(text)? {
            // The publish mode matters only if the target is published in both.
            let has_mode = spec
                .ports
                .iter()
                .any(|other| same_target(other, &port) && other.on_host == port.on_host);
            spec.ports.retain(|other| {
                !same_target(other, &port) || has_mode && other.on_host != port.on_host
            });
        }
    }
    let task = &mut spec.task;
    remove_matching(&mut task.constraints, &removals.constraint_rm, str::eq);
    remove_matching(
        &mut task.spread,
        &removals.placement_pref_rm,
        |existing, name| name.strip_prefix("spread=").unwrap_or(name) == existing,
    );
    for (names, files) in [
        (&removals.secret_rm, &mut task.secrets),
        (&removals.config_rm, &mut task.configs),
    ] {
        files.retain(|file| !names.contains(&file.source));
    }
    let container = &mut task.container;
    for (names, existing) in [
        (&removals.label_rm, &mut spec.labels),
        (&removals.container_label_rm, &mut container.labels),
        (&removals.sysctl_rm, &mut container.sysctls),
    ] {
        existing.retain(|name, _| !names.contains(name));
    }
    remove_matching(&mut container.env, &removals.env_rm, |existing, name| {
        name_of(existing) == name
    });
    for (names, existing) in [
        (&removals.group_rm, &mut container.groups),
        (&removals.dns_rm, &mut container.dns),
        (&removals.dns_option_rm, &mut container.dns_options),
        (&removals.dns_search_rm, &mut container.dns_search),
    ] {
        remove_matching(existing, names, str::eq);
    }
    let is_listed = |names: &[String], name: &str| names.iter().any(|other| other == name);
    container
        .mounts
        .retain(|mount| !is_listed(&removals.mount_rm, mount.target()));
    container
        .ulimits
        .retain(|limit| !is_listed(&removals.ulimit_rm, &limit.name));
    container.extra_hosts.retain(|(name, address)| {
        !is_listed(&removals.host_rm, name)
            && !is_listed(&removals.host_rm, &format!("{name}:{address}"))
    });
    let names = &removals.network_rm;
    if is_listed(names, "host") && container.network_mode == NetworkMode::Host {
        container.network_mode = NetworkMode::Networks;
    }
    container.networks.retain(|endpoint| {
        let network = networks
            .iter()
            .find(|network| network.id == endpoint.network);
        !is_listed(names, &endpoint.network)
            && !network.is_some_and(|network| is_listed(names, &network.spec.name))
    });
    Ok(())
}

/// Removes the entries that match one of `names`.
fn remove_matching(list: &mut Vec<String>, names: &[String], same: impl Fn(&str, &str) -> bool) {
    list.retain(|existing| !names.iter().any(|name| same(existing, name)));
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        lists: ListFlags,
        #[command(flatten)]
        removals: RemovalFlags,
    }

    fn apply_flags(spec: &mut ServiceSpec, line: &str) -> Result<()> {
        let args = std::iter::once("update").chain(line.split(' '));
        let line = TestCli::try_parse_from(args).expect("parse the flags");
        let environment = Environment {
            directory: "/work".into(),
            variable: &|name| Some(format!("{name} of here")),
            read: &|file| Err(Error::not_found(file)),
        };
        remove(&line.removals, spec, &[])?;
        add(&line.lists, spec, &environment)
    }

    #[test]
    fn added_entries_replace_those_with_the_same_key() {
        let mut spec = ServiceSpec::default();
        let line = "--env A=1 --env B --publish 8080:80 --secret pw --mount type=tmpfs,target=/t";
        apply_flags(&mut spec, line).unwrap();
        let line =
            "--env A=2 --publish 9090:80 --publish 53:53/udp --secret source=other,target=pw";
        apply_flags(&mut spec, line).unwrap();
        assert_eq!(spec.task.container.env, ["A=2", "B=B of here"]);
        let ports: Vec<_> = spec.ports.iter().map(|port| port.published).collect();
        assert_eq!(ports, [Some(8080), Some(9090), Some(53)]);
        let secrets = spec.task.secrets.iter().map(|file| file.source.as_str());
        assert_eq!(secrets.collect::<Vec<_>>(), ["other"]);

        let line = "--env-rm A --publish-rm 53/udp --publish-rm 81 --secret-rm other --mount-rm /t";
        apply_flags(&mut spec, line).unwrap();
        assert_eq!(spec.task.container.env, ["B=B of here"]);
        assert_eq!(spec.ports.len(), 2);
        assert!(spec.task.secrets.is_empty() && spec.task.container.mounts.is_empty());
        assert!(apply_flags(&mut spec, "--network none").is_err());
    }
}
