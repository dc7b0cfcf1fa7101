//! The table of all `orc.dev/*` and `com.docker.*` keys: who may set each, and what it can affect.
//!
//! Admission applies this table to labels and annotations, wherever an object carries them. A test fails if a
//! key in the source has no row. Administrators and the control plane may set all keys.

/// Who may set a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setter {
    /// Any user who may write the object.
    Writer,
    /// Like `Writer`, but everything that the value refers to must belong to the object's namespace.
    Owner(Referent),
    /// A node, on its own Node object.
    Node,
    /// Administrators only.
    Administrator,
}

/// What the value of a key refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Referent {
    Stack,
    /// Like `Stack` on a container or volume. On an API object, readers ignore a project of another
    /// namespace.
    Project,
    /// A service, secret, config or network, by its cluster-wide name.
    Name,
    ServiceId,
    /// A number that becomes part of volume names.
    Slot,
    /// A Service's networks, and its aliases on them.
    Networks,
    /// The network that a ConfigMap defines.
    Definition,
    /// Networks, volumes and container labels.
    Extras,
    /// A service spec and its objects, which a rollback writes.
    Revision,
}

/// What a key can affect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impact {
    /// The object or container itself, and others in its namespace.
    Namespace,
    /// The members of overlay networks.
    Network,
    /// One host.
    Host,
    /// All namespaces.
    Cluster,
}

/// Keys are separated by whitespace. A trailing `*` matches any suffix.
const TABLE: &[(Setter, Impact, &str)] = &[
    (Setter::Owner(Referent::Stack), Impact::Cluster, "com.docker.stack.namespace"),
    (Setter::Owner(Referent::Project), Impact::Cluster, "com.docker.compose.project"),
    (Setter::Owner(Referent::Name), Impact::Cluster, "com.docker.swarm.service.name orc.dev/name"),
    (Setter::Owner(Referent::ServiceId), Impact::Cluster, "com.docker.swarm.service.id orc.dev/id"),
    (Setter::Owner(Referent::Slot), Impact::Host, "orc.dev/slot"),
    (Setter::Owner(Referent::Definition), Impact::Cluster, "orc.dev/part-of"),
    (Setter::Owner(Referent::Extras), Impact::Cluster, "orc.dev/extras"),
    (Setter::Owner(Referent::Revision), Impact::Cluster, "orc.dev/applied orc.dev/previous"),
    (
        Setter::Owner(Referent::Networks),
        Impact::Network,
        "orc.dev/aliases orc.dev/internal-networks orc.dev/network-aliases orc.dev/networks",
    ),
    // Workloads and pods. Admission overwrites the runtime handler with that of the RuntimeClass.
    (
        Setter::Writer,
        Impact::Namespace,
        "com.docker.stack.image orc.dev/after orc.dev/at-most-one orc.dev/autoscale orc.dev/autoscale-*
         orc.dev/autoscaling-v2 orc.dev/canary orc.dev/canary-state orc.dev/compose orc.dev/constraints-from-file
         orc.dev/ends orc.dev/forced orc.dev/idle-replicas orc.dev/idle-timeout orc.dev/image-checks orc.dev/iteration
         orc.dev/keeps-layers orc.dev/kept-layers orc.dev/layers-node
         orc.dev/last-schedule-time orc.dev/moved-from orc.dev/relocating orc.dev/runtime-handler orc.dev/schedule
         orc.dev/one-writer orc.dev/path-nodes orc.dev/shared-paths orc.dev/stopped-replicas orc.dev/update",
    ),
    // Services, routes and policies. A virtual IP is allocated like a cluster IP, and the ingress controller
    // decides which namespace owns a host name.
    (
        Setter::Writer,
        Impact::Namespace,
        "orc.dev/client-address orc.dev/ipv4-ports orc.dev/ipv6-ports orc.dev/loopback-ports
         orc.dev/made-from orc.dev/policy-peers orc.dev/resolves-to-vip
         orc.dev/route orc.dev/share-auth orc.dev/share-hosts orc.dev/task-names orc.dev/virtual-ip",
    ),
    // Marathon apps and Mesos tasks. A task counts only for a framework of its own namespace.
    (Setter::Writer, Impact::Namespace, "orc.dev/marathon-* orc.dev/mesos-task"),
    // Secrets, configs, networks and volumes.
    (
        Setter::Writer,
        Impact::Namespace,
        "com.docker.compose.network com.docker.compose.network.* com.docker.compose.volume
         com.docker.network.driver.mtu com.docker.volume.anonymous orc.dev/anonymous orc.dev/compose-history.v1
         orc.dev/labels orc.dev/per-node orc.dev/seed orc.dev/sent-version orc.dev/slot-mount orc.dev/templating",
    ),
    // Containers. Compose's labels are meaningful only within their project.
    (
        Setter::Writer,
        Impact::Namespace,
        "com.docker.compose.config-hash com.docker.compose.container-number com.docker.compose.depends_on
         com.docker.compose.hook com.docker.compose.image com.docker.compose.image-volume-digest
         com.docker.compose.oneoff com.docker.compose.project.config_files com.docker.compose.project.working_dir
         com.docker.compose.service com.docker.compose.slug com.docker.compose.version com.docker.swarm.node.id
         com.docker.swarm.task com.docker.swarm.task.id com.docker.swarm.task.name orc.dev/canary-update
         orc.dev/disposable-volumes orc.dev/health-on-failure orc.dev/identity orc.dev/late-binds orc.dev/net-rate
         orc.dev/await-attach orc.dev/early-probes orc.dev/outbound orc.dev/proc-limits orc.dev/reserved-addresses orc.dev/systemd orc.dev/workload",
    ),
    // Read only from IngressClasses and ClusterRoleBindings, which no role in a namespace can write.
    (Setter::Writer, Impact::Cluster, "orc.dev/ingress orc.dev/own-namespace"),
    // Read only from the ClusterRoles that record credentials.
    (Setter::Writer, Impact::Cluster, "orc.dev/credential orc.dev/revoked orc.dev/suspended"),
    // On a Role, RoleBinding, workload or pod. It only makes admission and nodes stricter.
    (Setter::Writer, Impact::Namespace, "orc.dev/scoped-writer"),
    // An attribute of a user in a SubjectAccessReview, which can only deny access.
    (Setter::Writer, Impact::Namespace, "orc.dev/issued"),
    (Setter::Node, Impact::Host, "orc.dev/certified orc.dev/volumes orc.dev/wireguard-key"),
    (Setter::Node, Impact::Network, "orc.dev/attached"),
    // Counts only for the volumes whose data the node has.
    (Setter::Node, Impact::Cluster, "orc.dev/taken-over"),
    // An attribute of a user, which only makes admission stricter.
    (Setter::Writer, Impact::Namespace, "orc.dev/session"),
    // Nodes.
    (
        Setter::Administrator,
        Impact::Cluster,
        "orc.dev/address orc.dev/certificates orc.dev/cloud-provider orc.dev/display-name orc.dev/drained orc.dev/encrypted
         orc.dev/heartbeat orc.dev/label-text orc.dev/roots orc.dev/share orc.dev/vip orc.dev/volume-conflicts",
    ),
    // Namespaces.
    (
        Setter::Administrator,
        Impact::Cluster,
        "orc.dev/allowed-networks orc.dev/allowed-ports orc.dev/empty-since orc.dev/made-for orc.dev/proxy-ports",
    ),
    // Backup policies, standby records and Git sources in kube-system.
    (Setter::Administrator, Impact::Cluster, "orc.dev/source orc.dev/source-log"),
    (Setter::Administrator, Impact::Cluster, "orc.dev/backup-deployment orc.dev/backup-policy orc.dev/standby"),
    // PersistentVolumes.
    (
        Setter::Administrator,
        Impact::Cluster,
        "orc.dev/initialized orc.dev/kept orc.dev/move orc.dev/node orc.dev/node-uid orc.dev/project
         orc.dev/reported orc.dev/restored orc.dev/state",
    ),
    // A host's own containers, volumes, networks and images, which need its socket.
    (
        Setter::Administrator,
        Impact::Host,
        "com.docker.compose.bridge com.docker.compose.envfile com.docker.compose.extends com.docker.compose.file
         com.docker.network.bridge.* com.docker.network.enable_ipv6 com.docker.network.endpoint.ifname
         com.docker.network.endpoint.sysctls orc.dev/image-view orc.dev/project-directory orc.dev/project-file
         orc.dev/rebound orc.dev/sent",
    ),
];

/// Whether a key has one of the two reserved prefixes.
pub(crate) fn is_reserved(key: &str) -> bool {
    key.starts_with("orc.dev/") || key.starts_with("com.docker.")
}

/// Returns `None` for a key that is not in the table.
pub(crate) fn lookup(key: &str) -> Option<(Setter, Impact)> {
    if !is_reserved(key) {
        return None;
    }
    let matches = |pattern: &str| {
        pattern
            .strip_suffix('*')
            .map_or(pattern == key, |prefix| key.starts_with(prefix))
    };
    let row = TABLE
        .iter()
        .find(|(_, _, keys)| keys.split_whitespace().any(matches));
    row.map(|(setter, impact, _)| (*setter, *impact))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::{Path, PathBuf};

    use super::*;

    fn sources(directory: &Path) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && !path.ends_with("node_modules") && !path.ends_with("tests") {
                files.extend(sources(&path));
            } else if path
                .extension()
                .is_some_and(|end| end == "rs" || end == "ts" || end == "tsx")
            {
                files.push(path);
            }
        }
        files
    }

    #[test]
    fn no_key_is_spelled_out_twice() {
        let pattern =
            regex_lite::Regex::new(r#""(orc\.dev/[\w.-]+|com\.docker\.compose\.project)["=]"#)
                .unwrap();
        let mut declared = BTreeMap::new();
        for path in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")) {
            if path.extension().is_some_and(|end| end != "rs")
                || path.ends_with("tests.rs")
                || path.ends_with("apiserver/keys.rs")
            {
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            let product = text.split("\nmod tests {").next().unwrap();
            for line in product
                .lines()
                .filter(|line| line.contains("\"orc.") || line.contains("\"com."))
            {
                for key in pattern.captures_iter(line) {
                    let first = declared.insert(key[1].to_owned(), path.clone());
                    assert_eq!(first, None, "{} repeats {}", path.display(), &key[1]);
                }
            }
        }
        assert!(declared.contains_key(orc_swarm::keys::EXTRAS));
    }

    #[test]
    fn every_key_in_the_source_has_one_row() {
        let listed: Vec<&str> = TABLE
            .iter()
            .flat_map(|row| row.2.split_whitespace())
            .collect();
        assert_eq!(BTreeSet::from_iter(&listed).len(), listed.len());
        let pattern =
            regex_lite::Regex::new(r"(?:^|[^\w.])((?:orc\.dev/|com\.docker\.)[\w.-]+)").unwrap();
        let mut found = BTreeSet::new();
        for path in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")) {
            let text = std::fs::read_to_string(path).unwrap();
            for line in text
                .lines()
                .filter(|line| line.contains("orc.dev/") || line.contains("com.docker."))
            {
                found.extend(pattern.captures_iter(line).map(|key| key[1].to_owned()));
            }
        }
        assert!(found.len() >= listed.len());
        // A trailing dot ends either a sentence or a prefix.
        let is_prefix = |key: &str| {
            key.ends_with('.') && listed.iter().any(|listed_key| listed_key.starts_with(key))
        };
        found.retain(|key| lookup(key.trim_end_matches('.')).is_none() && !is_prefix(key));
        assert!(
            found.is_empty(),
            "add {found:?} to src/cluster/apiserver/keys.rs"
        );
    }
}
