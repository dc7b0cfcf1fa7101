//! What is added to the lists of a service, and taken away: things are told apart by their names or
//! targets, and what is added under one replaces what was there. Pure but for the files and variables that
//! come through a parameter.

use orc_base::{Error, Result};
use orc_host::container::NetworkMode;
use orc_host::network::{Network, Port};
use orc_host::swarm::{ServicePort, ServiceSpec, SourceKind};
use orc_spec::flags::env::{self, Environment};
use orc_spec::flags::{limits, mount, network, port, service};

use crate::service::lists::{Lists, Removals};

/// Puts `item` in the place of the one that is the `same`, or at the end.
fn put<T>(list: &mut Vec<T>, item: T, same: impl Fn(&T, &T) -> bool) {
    match list.iter_mut().find(|held| same(held, &item)) {
        Some(held) => *held = item,
        None => list.push(item),
    }
}

/// Adds what was typed.
pub(crate) fn add(
    lists: &Lists,
    spec: &mut ServiceSpec,
    environment: &Environment<'_>,
) -> Result<()> {
    spec.labels.extend(env::pairs("label", &lists.label)?);
    for port in &lists.publish {
        for port in service::publish(port)? {
            put(&mut spec.ports, port, same_port);
        }
    }
    let task = &mut spec.task;
    for constraint in &lists.constraint {
        put(&mut task.constraints, constraint.clone(), PartialEq::eq);
    }
    for over in &lists.placement_pref {
        put(&mut task.spread, service::spread(over)?, PartialEq::eq);
    }
    for (kind, typed, files) in [
        (SourceKind::Secret, &lists.secret, &mut task.secrets),
        (SourceKind::Config, &lists.config, &mut task.configs),
    ] {
        for text in typed {
            let file = service::file(kind, text)?;
            put(files, file, |one, other| one.target == other.target);
        }
    }
    let container = &mut task.container;
    for text in &lists.env {
        let variable = env::variable(text, environment.variable)?;
        put(&mut container.env, variable, |one, other| {
            name_of(one) == name_of(other)
        });
    }
    let labels = env::pairs("container label", &lists.container_label)?;
    container.labels.extend(labels);
    for group in &lists.group {
        put(&mut container.groups, group.clone(), PartialEq::eq);
    }
    for text in &lists.mount {
        let mount = mount::mount(text, &environment.directory)?;
        put(&mut container.mounts, mount, |one, other| {
            one.target() == other.target()
        });
    }
    for text in &lists.ulimit {
        let limit = limits::ulimit(text)?;
        put(&mut container.ulimits, limit, |one, other| {
            one.name == other.name
        });
    }
    let parameters = env::pairs("kernel parameter", &lists.sysctl)?;
    container.sysctls.extend(parameters);
    let (mode, places) = network::networks(&lists.network)?;
    match mode {
        _ if lists.network.is_empty() => {}
        NetworkMode::Networks | NetworkMode::Host => {
            container.network_mode = mode;
            for place in places {
                put(&mut container.networks, place, |one, other| {
                    one.network == other.network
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
        put(
            &mut container.extra_hosts,
            network::add_host(text)?,
            PartialEq::eq,
        );
    }
    for (typed, held) in [
        (&lists.dns, &mut container.dns),
        (&lists.dns_option, &mut container.dns_options),
        (&lists.dns_search, &mut container.dns_search),
    ] {
        typed
            .iter()
            .for_each(|text| put(held, text.clone(), PartialEq::eq));
    }
    Ok(())
}

fn same_port(one: &ServicePort, other: &ServicePort) -> bool {
    (one.target, one.protocol) == (other.target, other.protocol)
}

/// The name of `NAME=value`.
fn name_of(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}

/// NodeAvailability away what was typed; what is not there is gone already, as for Docker. `networks` are the
/// cluster's: services keep their ids.
pub(crate) fn remove(
    removals: &Removals,
    spec: &mut ServiceSpec,
    networks: &[Network],
) -> Result<()> {
    for port in &removals.publish_rm {
        let meant = port::expose(port)?;
        let is_meant = |held: &ServicePort| {
            meant.contains(&Port {
                number: held.target,
                protocol: held.protocol,
            })
        };
        spec.ports.retain(|held| !is_meant(held));
    }
    let task = &mut spec.task;
    take(&mut task.constraints, &removals.constraint_rm, str::eq);
    take(
        &mut task.spread,
        &removals.placement_pref_rm,
        |held, name| name.strip_prefix("spread=").unwrap_or(name) == held,
    );
    for (names, files) in [
        (&removals.secret_rm, &mut task.secrets),
        (&removals.config_rm, &mut task.configs),
    ] {
        files.retain(|file| !names.contains(&file.source));
    }
    let container = &mut task.container;
    for (names, held) in [
        (&removals.label_rm, &mut spec.labels),
        (&removals.container_label_rm, &mut container.labels),
        (&removals.sysctl_rm, &mut container.sysctls),
    ] {
        held.retain(|name, _| !names.contains(name));
    }
    take(&mut container.env, &removals.env_rm, |held, name| {
        name_of(held) == name
    });
    for (names, held) in [
        (&removals.group_rm, &mut container.groups),
        (&removals.dns_rm, &mut container.dns),
        (&removals.dns_option_rm, &mut container.dns_options),
        (&removals.dns_search_rm, &mut container.dns_search),
    ] {
        take(held, names, str::eq);
    }
    let is_named = |names: &[String], name: &str| names.iter().any(|other| other == name);
    container
        .mounts
        .retain(|mount| !is_named(&removals.mount_rm, mount.target()));
    container
        .ulimits
        .retain(|limit| !is_named(&removals.ulimit_rm, &limit.name));
    container.extra_hosts.retain(|(name, address)| {
        !is_named(&removals.host_rm, name)
            && !is_named(&removals.host_rm, &format!("{name}:{address}"))
    });
    let names = &removals.network_rm;
    if is_named(names, "host") && container.network_mode == NetworkMode::Host {
        container.network_mode = NetworkMode::Networks;
    }
    container.networks.retain(|place| {
        let network = networks.iter().find(|network| network.id == place.network);
        !is_named(names, &place.network)
            && !network.is_some_and(|network| is_named(names, &network.spec.name))
    });
    Ok(())
}

/// NodeAvailability away what is the `same` as one of `names`.
fn take(list: &mut Vec<String>, names: &[String], same: impl Fn(&str, &str) -> bool) {
    list.retain(|held| !names.iter().any(|name| same(held, name)));
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        lists: Lists,
        #[command(flatten)]
        removals: Removals,
    }

    fn change(spec: &mut ServiceSpec, line: &str) -> Result<()> {
        let words = std::iter::once("update").chain(line.split(' '));
        let line = Line::try_parse_from(words).expect("flags");
        let environment = Environment {
            directory: "/work".into(),
            variable: &|name| Some(format!("{name} of here")),
            read: &|file| Err(Error::not_found(file)),
        };
        remove(&line.removals, spec, &[])?;
        add(&line.lists, spec, &environment)
    }

    #[test]
    fn what_is_added_takes_the_place_of_its_like() {
        let mut spec = ServiceSpec::default();
        let line = "--env A=1 --env B --publish 8080:80 --secret pw --mount type=tmpfs,target=/t";
        change(&mut spec, line).unwrap();
        let line =
            "--env A=2 --publish 9090:80 --publish 53:53/udp --secret source=other,target=pw";
        change(&mut spec, line).unwrap();
        assert_eq!(spec.task.container.env, ["A=2", "B=B of here"]);
        let ports: Vec<_> = spec.ports.iter().map(|port| port.published).collect();
        assert_eq!(ports, [Some(9090), Some(53)]);
        let secrets = spec.task.secrets.iter().map(|file| file.source.as_str());
        assert_eq!(secrets.collect::<Vec<_>>(), ["other"]);

        let line = "--env-rm A --publish-rm 53/udp --publish-rm 81 --secret-rm other --mount-rm /t";
        change(&mut spec, line).unwrap();
        assert_eq!(spec.task.container.env, ["B=B of here"]);
        assert_eq!(spec.ports.len(), 1);
        assert!(spec.task.secrets.is_empty() && spec.task.container.mounts.is_empty());
        assert!(change(&mut spec, "--network none").is_err());
    }
}
