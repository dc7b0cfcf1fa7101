//! The container options that extras may hold, and their stored form.

use std::mem::take;

use orc_base::Result;
use orc_host::container::{ContainerSpec, Resources};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, from_value, to_value};

/// Moves the supported options to `to`: lists are appended, and other values replace the old ones if they are
/// set. Unsupported options stay in `from`.
pub(super) fn move_options(from: &mut ContainerSpec, to: &mut ContainerSpec) {
    to.annotations.append(&mut from.annotations);
    to.anonymous_volumes.append(&mut from.anonymous_volumes);
    to.device_requests.append(&mut from.device_requests);
    to.device_rules.append(&mut from.device_rules);
    to.devices.append(&mut from.devices);
    to.env.append(&mut from.env);
    to.groups.append(&mut from.groups);
    to.labels.append(&mut from.labels);
    to.mounts.append(&mut from.mounts);
    to.ulimits.append(&mut from.ulimits);
    for (from, to) in [
        (&mut from.command, &mut to.command),
        (&mut from.entrypoint, &mut to.entrypoint),
    ] {
        if let Some(arguments) = from.take() {
            to.get_or_insert_default().extend(arguments);
        }
    }
    move_if_set(&mut from.api_socket, &mut to.api_socket);
    move_if_set(&mut from.cgroup, &mut to.cgroup);
    move_if_set(&mut from.healthcheck, &mut to.healthcheck);
    move_if_set(&mut from.init, &mut to.init);
    move_if_set(&mut from.log, &mut to.log);
    move_if_set(&mut from.no_new_privileges, &mut to.no_new_privileges);
    move_if_set(&mut from.oom_score_adj, &mut to.oom_score_adj);
    move_if_set(&mut from.platform, &mut to.platform);
    move_if_set(&mut from.runtime, &mut to.runtime);
    move_if_set(&mut from.seccomp_profile, &mut to.seccomp_profile);
    move_if_set(
        &mut from.security_modules.apparmor,
        &mut to.security_modules.apparmor,
    );
    move_if_set(
        &mut from.security_modules.relabel,
        &mut to.security_modules.relabel,
    );
    move_if_set(
        &mut from.security_modules.selinux,
        &mut to.security_modules.selinux,
    );
    move_if_set(&mut from.stop_signal, &mut to.stop_signal);
    move_if_set(&mut from.system_mounts, &mut to.system_mounts);
    move_if_set(&mut from.user, &mut to.user);
    move_if_set(&mut from.userns, &mut to.userns);
    // A pod sets only these three.
    let resources = take(&mut from.resources);
    to.resources = Resources {
        nano_cpus: resources.nano_cpus.or(to.resources.nano_cpus),
        memory_bytes: resources.memory_bytes.or(to.resources.memory_bytes),
        cpu_shares: resources.cpu_shares.or(to.resources.cpu_shares),
        ..resources
    };
}

fn move_if_set<T: Default + PartialEq>(from: &mut T, to: &mut T) {
    if *from != T::default() {
        *to = take(from);
    }
}

/// The fields of a struct that differ from their defaults.
pub(crate) fn non_default_fields<T: Serialize + Default>(value: &T) -> Result<Map<String, Value>> {
    let mut fields: Map<String, Value> = from_value(to_value(value)?)?;
    let defaults = to_value(T::default())?;
    fields.retain(|field, value| defaults.get(field) != Some(value));
    Ok(fields)
}

/// Keys are sorted. The text is part of the pod template, so any other order would replace all tasks.
pub(super) fn serialize<S: Serializer>(spec: &ContainerSpec, to: S) -> Result<S::Ok, S::Error> {
    non_default_fields(spec)
        .map_err(serde::ser::Error::custom)?
        .serialize(to)
}

/// Accepts only an object. Serde would also read an array, in which Pod Security admission finds no keys.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ContainerSpec, D::Error> {
    from_value(Map::deserialize(from)?.into()).map_err(serde::de::Error::custom)
}
