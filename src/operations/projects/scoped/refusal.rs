//! Points from a refusal by Pod Security admission to the Compose keys that caused it.
//!
//! The Kubernetes API names the failed checks only in its message, so this reads the text. It only adds hints.

use orc_base::Error;
use orc_compose::model::Project;
use orc_compose::stack::position::{has_key, locate};
use orc_compose::stack::volumes::containers;
use orc_host::container::Mount;
use orc_host::swarm::ServiceSpec;
use orc_swarm::lower::export::compose_name;

/// The checks and container options whose Compose keys have other names.
const KEYS: &[(&str, &str)] = &[
    ("api_socket", "use_api_socket"),
    (
        "device_requests",
        "gpus devices deploy.resources.reservations.devices",
    ),
    ("device_rules", "device_cgroup_rules"),
    ("forbidden AppArmor profile", "security_opt"),
    ("forbidden log driver", "logging.driver"),
    ("forbidden sysctls", "sysctls"),
    ("forbidden ulimits", "ulimits"),
    ("host namespaces", "network_mode pid ipc"),
    ("hostPort", "ports"),
    ("non-default capabilities", "cap_add"),
    ("privileged hook", "post_start pre_stop"),
    ("procMount", "security_opt"),
    (
        "resources",
        "blkio_config cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset mem_swappiness \
         memswap_limit oom_kill_disable",
    ),
    ("seLinuxOptions", "security_opt"),
    ("seccompProfile", "security_opt"),
    ("seccomp_profile", "security_opt"),
    ("seccomp_unconfined", "security_opt"),
    ("security_modules", "security_opt"),
    ("system_mounts", "security_opt"),
    ("user in orc.dev/extras", "user group_add"),
    ("userns", "userns_mode"),
];

/// The checks of the level `restricted`, each with the key and value that meet it.
const REQUIRED: &[(&str, &str, &str)] = &[
    (
        "allowPrivilegeEscalation != false",
        "security_opt",
        "[no-new-privileges]",
    ),
    ("runAsNonRoot != true", "user", "a number other than 0"),
    ("unrestricted capabilities", "cap_drop", "[ALL]"),
];

/// Prefixes the manager's answer for `services` with the file, line and key of each setting that it refused.
pub(crate) fn explain(project: &Project, services: &[ServiceSpec], error: Error) -> Error {
    let (message, mut found) = (error.to_string(), Vec::new());
    for spec in services {
        for check in failed_checks(&message, &spec.name) {
            for (name, task) in containers(spec) {
                let service = compose_name(spec, name);
                for hint in hints(project, service, &task.container.mounts, check) {
                    found.push(locate(project, &format!("services.{service}.{hint}")));
                }
            }
        }
    }
    found.dedup();
    if found.is_empty() {
        error
    } else {
        error.within(found.join("; "))
    }
}

/// The checks that `message` lists for a service, and their details.
fn failed_checks<'m>(message: &'m str, service: &str) -> Vec<&'m str> {
    let prefix = format!("service {service}: ");
    message
        .split("; ")
        .filter(|part| part.contains(&prefix))
        .filter_map(|part| part.split_once(":latest\": "))
        .flat_map(|(_, checks)| checks.split([',', '(', ')']))
        .map(str::trim)
        .filter(|check| !check.is_empty())
        .collect()
}

/// Each has the form `KEY: TEXT`.
fn hints(project: &Project, service: &str, mounts: &[Mount], check: &str) -> Vec<String> {
    if let Some((_, key, value)) = REQUIRED.iter().find(|row| row.0 == check) {
        return vec![format!("{key}: set it to {value}")];
    }
    let keys = KEYS.iter().find(|row| row.0 == check);
    let keys = keys.map_or_else(|| vec![check], |row| row.1.split(' ').collect());
    let mut hints = Vec::new();
    for key in keys {
        if has_key(project, service, key) {
            hints.push(format!("{key}: not allowed in this namespace"));
        }
    }
    for mount in mounts {
        let is_named = check.strip_prefix("mount ") == Some(mount.target());
        let advice = match mount {
            Mount::Bind { .. } if is_named || check == "hostPath volumes" => {
                "use a volume, a config or a single read-only file instead of a host path"
            }
            Mount::Volume { .. } if is_named => {
                "use a volume of this project, without a driver or options"
            }
            _ if is_named => "not allowed in this namespace",
            _ => continue,
        };
        let mut volumes = project
            .service(service)
            .into_iter()
            .flat_map(|service| &service.volumes);
        hints.push(
            match volumes.position(|volume| volume.target == mount.target()) {
                Some(index) => format!("volumes.{index}: {advice}"),
                None if matches!(mount, Mount::Tmpfs { .. }) => format!("tmpfs: {advice}"),
                None => format!("volumes: {advice}"),
            },
        );
    }
    hints
}
