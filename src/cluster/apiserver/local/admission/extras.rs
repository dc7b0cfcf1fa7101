//! Pod Security checks for the `orc.dev/extras` annotation, whose options nodes apply like a pod's own
//! fields.

use orc_host::container::{ContainerSpec, Mount, Resources};
use orc_host::exec::ExecSpec;
use orc_host::swarm::claims::storage_request;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_kube::Object;
use orc_kube::json::{fields, items};
use orc_swarm::extras::Extras;
use orc_swarm::keys::EXTRAS;
use orc_swarm::ownership::namespaces_of;
use serde_json::Value;

/// Container options that are harmless, or whose values [`baseline`] checks.
const ALLOWED_OPTIONS: &str = "annotations anonymous_volumes command entrypoint env groups healthcheck init labels log mounts \
    no_new_privileges platform resources stop_signal ulimits user";
const TMPFS_OPTIONS: &str = "exec gid mode nodev noexec nosuid nr_inodes ro rw size uid";
/// Other drivers open connections from the host's network namespace.
const LOG_DRIVERS: [&str; 4] = ["", "json-file", "local", "none"];
pub(super) const HOST_ACCESS: &str = "host access in orc.dev/extras";

/// The name of each `baseline` level check, and whether the extras violate it.
pub(super) fn baseline(pod: &Object) -> [(&'static str, bool); 4] {
    let is_allowed = |ulimit: &str| is_in("core nofile nproc stack", ulimit);
    [
        (HOST_ACCESS, !host_access(pod).is_empty()),
        (
            "privileged hook",
            any_extras(pod, |extras| hooks(extras).any(|hook| hook.privileged)),
        ),
        (
            "forbidden log driver",
            any_extras(pod, |extras| {
                !LOG_DRIVERS.contains(&extras.container.log.driver.as_str())
            }),
        ),
        (
            "forbidden ulimits",
            any_extras(pod, |extras| {
                !extras
                    .container
                    .ulimits
                    .iter()
                    .all(|limit| is_allowed(&limit.name))
            }),
        ),
    ]
}

/// The options, resources and mounts that reach the host. Invalid extras count as host access.
pub(super) fn host_access(pod: &Object) -> Vec<String> {
    let Some(text) = pod.annotation(EXTRAS) else {
        return Vec::new();
    };
    let raw: Value = serde_json::from_str(text).unwrap_or_default();
    let all = || items(&raw, "beside").iter().chain([&raw]);
    let main = match serde_json::from_str::<Extras>(text) {
        Ok(main) if all().all(Value::is_object) => main,
        _ => return vec!["invalid value".to_owned()],
    };
    let options = all()
        .flat_map(|extras| fields(extras, "container"))
        .filter(|(key, value)| !value.is_null() && !is_in(ALLOWED_OPTIONS, key));
    let mut found = Vec::from_iter(options.map(|(key, _)| key.to_owned()));
    for extras in main.sidecars.iter().chain([&main]) {
        let mut part = ContainerSpec {
            resources: extras.container.resources.clone(),
            ..ContainerSpec::default()
        };
        if !is_confined(&part, pod.namespace()) {
            found.push("resources".to_owned());
        }
        part.resources = Resources::default();
        for mount in &extras.container.mounts {
            part.mounts = vec![mount.clone()];
            if !is_confined(&part, pod.namespace()) {
                found.push(format!("mount {}", mount.target()));
            }
        }
    }
    found
}

/// Whether the extras could override `runAsNonRoot`, which violates `restricted`.
pub(super) fn sets_user(pod: &Object) -> bool {
    any_extras(pod, |extras| {
        extras.container.user.is_some()
            || !extras.container.groups.is_empty()
            || hooks(extras).any(|hook| hook.user.is_some())
    })
}

fn hooks(extras: &Extras) -> impl Iterator<Item = &ExecSpec> {
    extras.hooks.post_start.iter().chain(&extras.hooks.pre_stop)
}

fn any_extras(pod: &Object, violates: impl Fn(&Extras) -> bool) -> bool {
    pod.annotation(EXTRAS).is_some_and(|text| {
        let main = serde_json::from_str::<Extras>(text).ok();
        main.is_some_and(|main| main.sidecars.iter().chain([&main]).any(violates))
    })
}

fn is_in(words: &str, word: &str) -> bool {
    words.split(' ').any(|item| item == word)
}

/// The name template of a slot's volumes, without the service's own adopted volumes. With `of_host`, also without
/// those from a host, whose names are unguessable.
pub(super) fn without_adopted(mount: &Mount, name: &str, of_host: bool) -> Option<String> {
    let mut volumes =
        SlotVolumes::from_mount(mount).filter(|volumes| volumes.to_string() == name)?;
    let is_hex = |text: &str, length| {
        text.len() == length && text.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    // After a restore, a service adopts its own earlier volumes: `SERVICE-TOKEN-KEY`.
    let service = volumes.prefix.rsplit_once('-').map(|(service, _)| service);
    let is_earlier = |name: &str| matches!(Vec::from_iter(name.rsplitn(3, '-'))[..], [key, token, owner] if key.chars().all(|c| c.is_ascii_alphanumeric()) && is_hex(token, 12) && Some(owner) == service);
    volumes
        .adopted
        .retain(|_, name| !(is_earlier(name) || of_host && is_hex(name, 64)));
    Some(volumes.to_string())
}

fn is_confined(container: &ContainerSpec, namespace: &str) -> bool {
    // Other resource fields would override the limits that quotas count.
    let allowed = Resources {
        pids: container.resources.pids.filter(|limit| *limit > 0),
        memory_reservation_bytes: container.resources.memory_reservation_bytes,
        ..Resources::default()
    };
    container.resources == allowed
        && container.mounts.iter().all(|mount| match mount {
            Mount::Bind { .. } => false,
            Mount::Image { .. } => true,
            Mount::Tmpfs { options, .. } => options.iter().all(|option| {
                let (name, value) = option.split_once('=').unwrap_or((option, ""));
                is_in(TMPFS_OPTIONS, name) && value.chars().all(|c| c.is_ascii_alphanumeric())
            }),
            // A name without a project prefix could be any volume on the host.
            Mount::Volume {
                name,
                driver,
                options,
                ..
            } => {
                let name = &without_adopted(mount, name, true).unwrap_or_else(|| name.clone());
                let is_own = name.contains('_')
                    && namespaces_of(name).iter().any(|owner| owner == namespace);
                let is_claim = matches!(storage_request(mount), Ok(Some(_)));
                (is_claim || driver.is_empty() && options.is_empty()) && (name.is_empty() || is_own)
            }
        })
}
