//! Applies a container's `securityContext`: user, groups, capabilities, seccomp, AppArmor and SELinux.
//!
//! The container's settings override the pod's. They are checked at every start, including restarts
//! (CVE-2019-11245).

use k8s_openapi::api::core::v1::{
    AppArmorProfile, PodSecurityContext, SELinuxOptions, SeccompProfile, SecurityContext,
};
use orc_base::{Error, Result};
use orc_host::container::ContainerSpec;
use orc_host::container::isolation::{SecurityModules, UNCONFINED};
use orc_host::image::ImageConfig;
use orc_reconcile::object::ResourceExt;

use crate::desired::{DesiredPod, PodContainer};

pub(crate) fn apply_security_context(
    desired: &DesiredPod,
    container: &PodContainer,
    image: &ImageConfig,
    spec: &mut ContainerSpec,
) -> Result<()> {
    let defaults = (PodSecurityContext::default(), SecurityContext::default());
    let pod = desired
        .spec()
        .security_context
        .as_ref()
        .unwrap_or(&defaults.0);
    let context = container
        .spec
        .security_context
        .as_ref()
        .unwrap_or(&defaults.1);
    let user = context.run_as_user.or(pod.run_as_user);
    let group = context.run_as_group.or(pod.run_as_group);
    if context.run_as_non_root.or(pod.run_as_non_root) == Some(true) {
        check_non_root(desired, container, user, &image.user)?;
    }
    spec.user = match (user, group) {
        (None, None) => None,
        (Some(user), None) => Some(user.to_string()),
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
        (None, Some(group)) => {
            let user = image.user.split(':').next().filter(|user| !user.is_empty());
            Some(format!("{}:{group}", user.unwrap_or("0")))
        }
    };
    let groups = pod
        .supplemental_groups
        .iter()
        .flatten()
        .chain(&pod.fs_group);
    spec.groups = groups.map(ToString::to_string).collect();
    spec.image_groups =
        (!desired.is_task()).then(|| pod.supplemental_groups_policy.as_deref() != Some("Strict"));
    spec.privileged = context.privileged == Some(true);
    spec.read_only = context.read_only_root_filesystem == Some(true);
    spec.no_new_privileges = context.allow_privilege_escalation == Some(false);
    if let Some(capabilities) = &context.capabilities {
        spec.cap_add = capabilities.add.clone().unwrap_or_default();
        spec.cap_drop = capabilities.drop.clone().unwrap_or_default();
        if !desired.is_task() {
            // In a pod, dropping wins over adding. In Docker it is the other way round.
            let is_dropped = |name: &str| {
                spec.cap_drop
                    .iter()
                    .any(|other| other.eq_ignore_ascii_case(name))
            };
            spec.cap_add.retain(|name| !is_dropped(name));
            if is_dropped("ALL") {
                spec.cap_drop = vec!["ALL".to_owned()];
            }
        }
    }
    spec.seccomp_unconfined = is_unconfined(seccomp(desired, container), spec)?;
    if context.proc_mount.as_deref() == Some("Unmasked") {
        if desired.spec().host_users != Some(false) {
            return Err(Error::invalid(
                "securityContext.procMount Unmasked needs `hostUsers: false`",
            ));
        }
        spec.system_mounts.masked_paths = Some(Vec::new());
        spec.system_mounts.readonly_paths = Some(Vec::new());
    }
    let label = context
        .se_linux_options
        .as_ref()
        .or(pod.se_linux_options.as_ref());
    spec.security_modules = SecurityModules {
        apparmor: apparmor(
            desired,
            container,
            context.app_armor_profile.as_ref(),
            pod.app_armor_profile.as_ref(),
        ),
        selinux: label.map(selinux).unwrap_or_default(),
        ..SecurityModules::default()
    };
    Ok(())
}

/// Precedence: the container's field, then its deprecated annotation, then the pod's field.
fn apparmor(
    desired: &DesiredPod,
    container: &PodContainer,
    container_profile: Option<&AppArmorProfile>,
    pod_profile: Option<&AppArmorProfile>,
) -> Option<String> {
    let key = format!(
        "container.apparmor.security.beta.kubernetes.io/{}",
        container.name()
    );
    let annotations = desired.pod.metadata.annotations.as_ref();
    if let (None, Some(text)) = (container_profile, annotations.and_then(|all| all.get(&key))) {
        return text
            .strip_prefix("localhost/")
            .or((text == UNCONFINED).then_some(UNCONFINED))
            .map(str::to_owned);
    }
    let profile = container_profile.or(pod_profile)?;
    match profile.type_.as_str() {
        "Unconfined" => Some(UNCONFINED.into()),
        _ => profile.localhost_profile.clone(),
    }
}

fn selinux(
    SELinuxOptions {
        level,
        role,
        type_,
        user,
    }: &SELinuxOptions,
) -> Vec<String> {
    let parts = [
        ("user", user),
        ("role", role),
        ("type", type_),
        ("level", level),
    ];
    let format_part = |(key, value): (&str, &Option<String>)| {
        Some(format!(
            "{key}:{}",
            value.as_ref().filter(|value| !value.is_empty())?
        ))
    };
    parts.into_iter().filter_map(format_part).collect()
}

/// Enforces `runAsNonRoot`: rejects a container that would or might run as root.
fn check_non_root(
    desired: &DesiredPod,
    container: &PodContainer,
    user: Option<i64>,
    image_user: &str,
) -> Result<()> {
    let image_user = image_user.split(':').next().unwrap_or_default();
    let reason = match (user, image_user, image_user.parse::<i64>()) {
        (Some(0), ..) => "container's runAsUser breaks non-root policy".to_owned(),
        (Some(_), ..) => return Ok(()),
        (None, "", _) | (None, _, Ok(0)) => {
            "container has runAsNonRoot and image will run as root".to_owned()
        }
        (None, _, Ok(1..=0x7fff_ffff)) => return Ok(()),
        // A larger number could wrap around to 0.
        (None, _, Ok(uid)) => {
            format!("container has runAsNonRoot and image has an invalid user id ({uid})")
        }
        (None, name, Err(_)) => format!(
            "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root"
        ),
    };
    let pod = &desired.pod;
    Err(Error::invalid(format!(
        "{reason} (pod: \"{}_{}({})\", container: {})",
        pod.name(),
        pod.namespace(),
        pod.uid(),
        container.name()
    )))
}

/// The container's seccomp profile, or else the pod's.
pub(crate) fn seccomp<'p>(
    desired: &'p DesiredPod,
    container: &'p PodContainer,
) -> Option<&'p SeccompProfile> {
    let own = container.spec.security_context.as_ref();
    own.and_then(|context| context.seccomp_profile.as_ref())
        .or_else(|| {
            desired
                .spec()
                .security_context
                .as_ref()?
                .seccomp_profile
                .as_ref()
        })
}

/// Whether to run without a seccomp filter. The default is `RuntimeDefault`. `spec` has the content of a
/// `Localhost` profile.
fn is_unconfined(profile: Option<&SeccompProfile>, spec: &ContainerSpec) -> Result<bool> {
    match profile.map_or("RuntimeDefault", |profile| &profile.type_) {
        "Unconfined" => Ok(true),
        "RuntimeDefault" => Ok(false),
        "Localhost" if spec.seccomp_profile.is_some() => Ok(false),
        // Never fall back to weaker confinement than was requested.
        other => Err(Error::unsupported(format!(
            "seccompProfile of type {other} is not available on this node: use RuntimeDefault"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn spec_with_context(context: &serde_json::Value, image_user: &str) -> Result<ContainerSpec> {
        let pod = json!({
            "metadata": { "name": "web", "namespace": "shop", "uid": "u" },
            "spec": {
                "securityContext": { "fsGroup": 7, "supplementalGroups": [5], "runAsGroup": 3 },
                "containers": [{ "name": "c", "securityContext": context }],
            },
        });
        let desired = DesiredPod::from_object(pod).unwrap();
        let image = ImageConfig {
            user: image_user.into(),
            ..ImageConfig::default()
        };
        let mut spec = ContainerSpec::default();
        apply_security_context(&desired, &desired.containers[0], &image, &mut spec)?;
        Ok(spec)
    }

    #[test]
    fn passes_selinux_options() {
        let spec = spec_with_context(
            &json!({ "seLinuxOptions": { "type": "spc_t", "level": "s0" } }),
            "",
        )
        .unwrap();
        assert_eq!(spec.security_modules.selinux, ["type:spc_t", "level:s0"]);
    }

    #[test]
    fn combines_users_and_groups() {
        let spec = spec_with_context(&json!({ "runAsUser": 1000 }), "").unwrap();
        assert_eq!(spec.user.as_deref(), Some("1000:3"));
        assert_eq!(spec.groups, ["5", "7"]);
        let spec = spec_with_context(&json!({}), "www:www").unwrap();
        assert_eq!(spec.user.as_deref(), Some("www:3"));
    }

    #[test]
    fn run_as_non_root_rejects_root() {
        let check = |user: Option<i64>, image: &str| {
            let context = json!({ "runAsNonRoot": true, "runAsUser": user });
            spec_with_context(&context, image)
                .map(drop)
                .map_err(|e| e.to_string())
        };
        assert!(check(Some(5), "").is_ok() && check(None, "33").is_ok());
        let text = check(None, "").unwrap_err();
        assert_eq!(
            text,
            "container has runAsNonRoot and image will run as root (pod: \"web_shop(u)\", container: c)"
        );
        assert!(
            check(Some(0), "33")
                .unwrap_err()
                .contains("runAsUser breaks")
        );
        assert!(
            check(None, "www")
                .unwrap_err()
                .contains("non-numeric user (www)")
        );
        for user in ["4294967296", "-1"] {
            assert!(check(None, user).unwrap_err().contains("invalid user id"));
        }
    }

    #[test]
    fn dropping_a_capability_wins() {
        for (add, drop, expected) in [
            ("NET_RAW KILL", "net_raw", ("KILL", "net_raw")),
            ("ALL KILL", "ALL", ("KILL", "ALL")),
            ("KILL CHOWN", "ALL CHOWN", ("KILL", "ALL")),
            ("ALL", "KILL", ("ALL", "KILL")),
        ] {
            let [add, drop] = [add, drop].map(|names| Vec::from_iter(names.split(' ')));
            let context = json!({ "capabilities": { "add": add, "drop": drop } });
            let spec = spec_with_context(&context, "").unwrap();
            assert_eq!(
                (&*spec.cap_add.join(" "), &*spec.cap_drop.join(" ")),
                expected
            );
        }
    }

    #[test]
    fn seccomp_is_never_weaker_than_requested() {
        let with =
            |kind: &str| spec_with_context(&json!({ "seccompProfile": { "type": kind } }), "");
        assert!(
            !spec_with_context(&json!({}), "")
                .unwrap()
                .seccomp_unconfined
        );
        assert!(!with("RuntimeDefault").unwrap().seccomp_unconfined);
        assert!(with("Unconfined").unwrap().seccomp_unconfined);
        assert!(with("Localhost").is_err());
    }
}
