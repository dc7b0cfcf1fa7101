//! The list-valued flags of a service: `create` takes `--env`, `update` takes `--env-add` and `--env-rm`, and
//! so on. `edit.rs` applies them.

use clap::{Arg, Args};

/// Flags that add list entries.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct ListFlags {
    /// Set a service label
    #[arg(short, long, value_name = "KEY=VALUE", help_heading = "Tasks")]
    pub(crate) label: Vec<String>,
    /// Placement constraint: node.role==worker, node.labels.zone==a
    #[arg(long, value_name = "CONSTRAINT", help_heading = "Tasks")]
    pub(crate) constraint: Vec<String>,
    /// Placement preference that spreads tasks evenly: spread=node.labels.zone
    #[arg(long, value_name = "PREFERENCE", help_heading = "Tasks")]
    pub(crate) placement_pref: Vec<String>,
    /// Publish a port on every node: [PORT:]TASK_PORT[/udp], or published=…,target=…,mode=host
    #[arg(short, long, value_name = "PORT", help_heading = "Tasks")]
    pub(crate) publish: Vec<String>,

    /// Set an environment variable; NAME alone takes its value from your shell
    #[arg(short, long, value_name = "NAME=VALUE", help_heading = "Container")]
    pub(crate) env: Vec<String>,
    /// Set a container label
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) container_label: Vec<String>,
    /// Add a supplementary group
    #[arg(long, value_name = "GROUP", help_heading = "Container")]
    pub(crate) group: Vec<String>,
    /// Mount a secret: NAME, or source=…,target=…,uid=…,gid=…,mode=0400
    #[arg(long, value_name = "SECRET", help_heading = "Container")]
    pub(crate) secret: Vec<String>,
    /// Mount a config: NAME, or source=…,target=…,uid=…,gid=…,mode=0444
    #[arg(long, value_name = "CONFIG", help_heading = "Container")]
    pub(crate) config: Vec<String>,
    /// Add a mount: type=bind|volume|tmpfs|image,source=…,target=…
    #[arg(long, value_name = "MOUNT", help_heading = "Container")]
    pub(crate) mount: Vec<String>,
    /// Set a ulimit: nofile=1024:2048
    #[arg(long, value_name = "LIMIT", help_heading = "Limits")]
    pub(crate) ulimit: Vec<String>,
    /// Set a namespaced kernel parameter (sysctl)
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Container")]
    pub(crate) sysctl: Vec<String>,

    /// Attach to an overlay network, or host
    #[arg(long, value_name = "NETWORK", help_heading = "Network")]
    pub(crate) network: Vec<String>,
    /// Add an /etc/hosts entry: NAME:ADDRESS
    #[arg(long, value_name = "NAME:ADDRESS", help_heading = "Network")]
    pub(crate) host: Vec<String>,
    /// Add a DNS server for external names
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    pub(crate) dns: Vec<String>,
    /// Add a DNS option to resolv.conf
    #[arg(long, value_name = "OPTION", help_heading = "Network")]
    pub(crate) dns_option: Vec<String>,
    /// Add a DNS search domain
    #[arg(long, value_name = "DOMAIN", help_heading = "Network")]
    pub(crate) dns_search: Vec<String>,
}

/// The names of the [`ListFlags`] in `service update`.
const UPDATE_FLAG_NAMES: [(&str, &str); 17] = [
    ("config", "config-add"),
    ("constraint", "constraint-add"),
    ("container_label", "container-label-add"),
    ("dns", "dns-add"),
    ("dns_option", "dns-option-add"),
    ("dns_search", "dns-search-add"),
    ("env", "env-add"),
    ("group", "group-add"),
    ("host", "host-add"),
    ("label", "label-add"),
    ("mount", "mount-add"),
    ("network", "network-add"),
    ("placement_pref", "placement-pref-add"),
    ("publish", "publish-add"),
    ("secret", "secret-add"),
    ("sysctl", "sysctl-add"),
    ("ulimit", "ulimit-add"),
];

/// Renames a flag of [`ListFlags`] to its `-add` form.
pub(crate) fn rename_for_update(arg: Arg) -> Arg {
    let name = UPDATE_FLAG_NAMES.iter().find(|(id, _)| arg.get_id() == id);
    match name {
        Some((_, name)) => arg.long(*name).short(None),
        None => arg,
    }
}

/// Flags that remove list entries.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct RemovalFlags {
    /// Remove a service label by key
    #[arg(long, value_name = "KEY", help_heading = "Tasks")]
    pub(crate) label_rm: Vec<String>,
    /// Remove a placement constraint
    #[arg(long, value_name = "CONSTRAINT", help_heading = "Tasks")]
    pub(crate) constraint_rm: Vec<String>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE", help_heading = "Tasks")]
    pub(crate) placement_pref_rm: Vec<String>,
    /// Remove a published port by target port: 80, 53/udp
    #[arg(long, value_name = "TASK_PORT", help_heading = "Tasks")]
    pub(crate) publish_rm: Vec<String>,

    /// Remove an environment variable
    #[arg(long, value_name = "NAME", help_heading = "Container")]
    pub(crate) env_rm: Vec<String>,
    /// Remove a container label by key
    #[arg(long, value_name = "KEY", help_heading = "Container")]
    pub(crate) container_label_rm: Vec<String>,
    /// Remove a supplementary group
    #[arg(long, value_name = "GROUP", help_heading = "Container")]
    pub(crate) group_rm: Vec<String>,
    /// Remove a secret by name
    #[arg(long, value_name = "SECRET", help_heading = "Container")]
    pub(crate) secret_rm: Vec<String>,
    /// Remove a config by name
    #[arg(long, value_name = "CONFIG", help_heading = "Container")]
    pub(crate) config_rm: Vec<String>,
    /// Remove a mount by target path
    #[arg(long, value_name = "TARGET", help_heading = "Container")]
    pub(crate) mount_rm: Vec<String>,
    /// Remove a ulimit by name
    #[arg(long, value_name = "LIMIT", help_heading = "Limits")]
    pub(crate) ulimit_rm: Vec<String>,
    /// Remove a kernel parameter (sysctl) by name
    #[arg(long, value_name = "NAME", help_heading = "Container")]
    pub(crate) sysctl_rm: Vec<String>,

    /// Detach from a network
    #[arg(long, value_name = "NETWORK", help_heading = "Network")]
    pub(crate) network_rm: Vec<String>,
    /// Remove an /etc/hosts entry: NAME or NAME:ADDRESS
    #[arg(long, value_name = "NAME", help_heading = "Network")]
    pub(crate) host_rm: Vec<String>,
    /// Remove a DNS server
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    pub(crate) dns_rm: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION", help_heading = "Network")]
    pub(crate) dns_option_rm: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN", help_heading = "Network")]
    pub(crate) dns_search_rm: Vec<String>,
}
