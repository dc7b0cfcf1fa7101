//! The Docker commands and flags that orc does not support, each with a reason to print instead of
//! "unexpected argument".
//!
//! `tests.rs` checks these tables against Docker's CLI: every Docker command and flag is either implemented
//! or listed here.

/// Unsupported commands and command groups.
const COMMANDS: &[(&str, &str)] = &[
    ("checkpoint", "checkpoint and restore is not implemented"),
    ("context export", CONTEXT_ARCHIVES_REASON),
    ("context import", CONTEXT_ARCHIVES_REASON),
    (
        "manifest",
        "local images are single-platform; use `orc registry tags` and `orc pull` to query a registry",
    ),
    (
        "plugin",
        "managed plugins are not supported: run a volume plugin on the host or in a container, with its socket in /run/docker/plugins",
    ),
    (
        "search",
        "registries have no standard search API: use the registry's website, or `orc registry tags NAME` to list a repository's tags",
    ),
    (
        "trust",
        "Notary signatures are not verified: pin images by digest, NAME@sha256:…",
    ),
    ("volume update", CLUSTER_VOLUMES_REASON),
];

const BAKE_REASON: &str = "it needs Docker's buildx plugin: install that, and run `docker buildx bake` with `docker` as a link to orc; `orc compose build` builds a Compose file's images without it";
const IMAGETOOLS_REASON: &str = "it needs Docker's buildx plugin: install that, and run `docker buildx imagetools` with `docker` as a link to orc";

/// Each row has the commands, their unsupported flags, and the reason.
const FLAGS: &[(&[&str], &[&str], &str)] = &[
    (
        RUN_AND_CREATE,
        &[
            "--cpu-count",
            "--cpu-percent",
            "--io-maxbandwidth",
            "--io-maxiops",
        ],
        "it only applies to Windows",
    ),
    (
        RUN_AND_CREATE,
        &["--storage-opt"],
        "the container's writable layer has no size quota",
    ),
    (
        &["start"],
        &["--checkpoint", "--checkpoint-dir"],
        "checkpoint and restore is not implemented",
    ),
    (
        &["rm"],
        &["--link", "-l"],
        "links cannot be removed individually: use `orc network disconnect`",
    ),
    (
        &["build"],
        &["--cgroup-parent"],
        "RUN steps run under the daemon's cgroup: limit them with flags such as `--memory` and `--cpu-quota`",
    ),
    (
        &["images"],
        &["--tree"],
        "local images are single-platform, so there is no tree to show",
    ),
    (
        &["network create"],
        &["--config-only", "--config-from", "--ingress"],
        CLUSTER_NETWORK_REASON,
    ),
    (
        &["volume create"],
        &[
            "--availability",
            "--group",
            "--limit-bytes",
            "--required-bytes",
            "--scope",
            "--secret",
            "--sharing",
            "--topology-preferred",
            "--topology-required",
            "--type",
        ],
        CLUSTER_VOLUMES_REASON,
    ),
    (
        &["swarm init", "swarm update", "swarm ca"],
        &["--external-ca"],
        ROOT_CA_REASON,
    ),
    (&["swarm ca"], &["--ca-cert", "--ca-key"], ROOT_CA_REASON),
    (
        &["swarm init", "swarm join"],
        &["--data-path-addr"],
        "data path traffic uses the node's advertised address: see `--advertise-addr`",
    ),
    (
        &["swarm init"],
        &["--force-new-cluster"],
        "use `orc swarm recover` to recover from a loss of quorum",
    ),
    (
        &["service create", "service update"],
        &["--credential-spec"],
        "it only applies to Windows",
    ),
    (
        &["service create"],
        &["--generic-resource"],
        GENERIC_RESOURCES_REASON,
    ),
    (
        &["service update"],
        &["--generic-resource-add", "--generic-resource-rm"],
        GENERIC_RESOURCES_REASON,
    ),
    (
        &["secret create"],
        &["--driver", "-d"],
        "secrets are always stored encrypted in the cluster",
    ),
];

const RUN_AND_CREATE: &[&str] = &["run", "create"];
const CONTEXT_ARCHIVES_REASON: &str = "use `orc context create` on the other machine";
const CLUSTER_NETWORK_REASON: &str =
    "the cluster automatically creates a single network for all tasks";
const ROOT_CA_REASON: &str =
    "the cluster generates its own root CA; use `orc swarm ca --rotate` to replace it";
const GENERIC_RESOURCES_REASON: &str =
    "nodes have no user-defined resources: use node labels and `--constraint`";
const CLUSTER_VOLUMES_REASON: &str =
    "Swarm's cluster volumes are not supported: use `x-orc-storage`, or `orc volume move`";

/// Maps management commands to their top-level equivalents.
const ALIASES: &[(&str, &str)] = &[
    ("builder build", "build"),
    ("image build", "build"),
    ("image ls", "images"),
    ("image list", "images"),
    ("container create", "create"),
    ("container remove", "rm"),
    ("container rm", "rm"),
    ("container run", "run"),
    ("container start", "start"),
];

/// Returns the reason why the command is unsupported. `path` is the command without `orc`.
pub(crate) fn command_reason(path: &str) -> Option<&'static str> {
    let buildx = path
        .strip_prefix("builder ")
        .or(path.strip_prefix("buildx "));
    match buildx {
        Some("bake") => return Some(BAKE_REASON),
        Some("imagetools") => return Some(IMAGETOOLS_REASON),
        Some("dial-stdio" | "history") => {
            return Some("orc's builder is part of the daemon, and keeps no build records");
        }
        _ => {}
    }
    COMMANDS
        .iter()
        .find(|(name, _)| *name == path)
        .map(|(_, reason)| *reason)
}

/// Returns the reason why `command` (without `orc`) does not support `flag`, given as `--name` or `-n`.
pub(crate) fn flag_reason(command: &str, flag: &str) -> Option<&'static str> {
    let canonical = ALIASES
        .iter()
        .find(|(alias, _)| *alias == command)
        .map_or(command, |(_, canonical)| canonical);
    FLAGS
        .iter()
        .find(|(commands, flags, _)| commands.contains(&canonical) && flags.contains(&flag))
        .map(|(_, _, reason)| *reason)
}

/// All unsupported `(command, flag)` pairs.
#[cfg(test)]
pub(crate) fn flags() -> impl Iterator<Item = (&'static str, &'static str)> {
    FLAGS.iter().flat_map(|(commands, flags, _)| {
        commands
            .iter()
            .flat_map(|command| flags.iter().map(|flag| (*command, *flag)))
    })
}

/// All unsupported commands.
#[cfg(test)]
pub(crate) fn commands() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|(name, _)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_apply_only_to_the_listed_commands() {
        assert!(flag_reason("run", "--storage-opt").is_some_and(|reason| reason.contains("quota")));
        assert_eq!(
            flag_reason("container run", "--storage-opt"),
            flag_reason("run", "--storage-opt")
        );
        assert_eq!(flag_reason("ps", "--storage-opt"), None);
        assert!(command_reason("search").is_some() && command_reason("run").is_none());
    }
}
