//! The flags of `run` and `create`, named as in Docker. `spec.rs` converts them to a container spec.

use clap::{ArgAction, Args, ValueEnum};
use orc_compose::plan::PullPolicy;

use crate::container::health_flags::HealthFlags;
use crate::container::limit_flags::LimitFlags;
use crate::image::trust::TrustFlag;

/// Flags shared by `run` and `create`.
#[derive(Debug, Default, Clone, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct CreateFlags {
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,

    /// Container name
    #[arg(long, help_heading = "Container")]
    pub(crate) name: Option<String>,
    /// Keep standard input open
    #[arg(short, long, help_heading = "Container")]
    pub(crate) interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long, help_heading = "Container")]
    pub(crate) tty: bool,
    /// Remove the container when it exits
    #[arg(long, help_heading = "Container")]
    pub(crate) rm: bool,
    /// Restart policy: no, always, unless-stopped or on-failure[:MAX]
    #[arg(long, value_name = "POLICY", help_heading = "Container")]
    pub(crate) restart: Option<String>,
    /// Set an environment variable; NAME alone takes its value from your shell
    #[arg(short, long, value_name = "NAME=VALUE", help_heading = "Container")]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE", help_heading = "Container")]
    pub(crate) env_file: Vec<String>,
    /// Override the image's ENTRYPOINT
    #[arg(long, value_name = "PROGRAM", help_heading = "Container")]
    pub(crate) entrypoint: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR", help_heading = "Container")]
    pub(crate) workdir: Option<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long, help_heading = "Container")]
    pub(crate) user: Option<String>,
    /// Add a supplementary group
    #[arg(long, value_name = "GROUP", help_heading = "Container")]
    pub(crate) group_add: Vec<String>,
    /// Set a label
    #[arg(short, long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) label: Vec<String>,
    /// Read labels from a file
    #[arg(long, value_name = "FILE", help_heading = "Container")]
    pub(crate) label_file: Vec<String>,
    /// Add an OCI annotation
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) annotation: Vec<String>,
    /// Run an init process that forwards signals and reaps zombies
    #[arg(long, help_heading = "Container")]
    pub(crate) init: bool,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL", help_heading = "Container")]
    pub(crate) stop_signal: Option<String>,
    /// Seconds to wait for the container to stop before killing it
    #[arg(
        long,
        value_name = "SECONDS",
        allow_negative_numbers = true,
        help_heading = "Container"
    )]
    pub(crate) stop_timeout: Option<i64>,
    /// Image pull policy
    #[arg(long, value_enum, default_value_t, help_heading = "Container")]
    pub(crate) pull: Pull,
    /// Require the image to match this platform
    #[arg(
        long,
        env = "DOCKER_DEFAULT_PLATFORM",
        hide_env = true,
        value_name = "OS/ARCH",
        help_heading = "Container"
    )]
    pub(crate) platform: Option<String>,
    /// Write the container ID to a file, which must not exist
    #[arg(long, value_name = "FILE", help_heading = "Container")]
    pub(crate) cidfile: Option<String>,
    /// Suppress pull progress
    #[arg(short, long, help_heading = "Container")]
    pub(crate) quiet: bool,
    /// Logging driver: json-file, local, journald, syslog, fluentd or none
    #[arg(long, value_name = "DRIVER", help_heading = "Container")]
    pub(crate) log_driver: Option<String>,
    /// Logging driver option, such as max-size=10m or max-file=3
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) log_opt: Vec<String>,

    /// Mount a host path or a volume: [SOURCE:]TARGET[:ro]
    #[arg(short, long, value_name = "VOLUME", help_heading = "Storage")]
    pub(crate) volume: Vec<String>,
    /// Add a mount: type=bind|volume|tmpfs|image,source=…,target=…
    #[arg(long, value_name = "MOUNT", help_heading = "Storage")]
    pub(crate) mount: Vec<String>,
    /// Mount the volumes of another container: CONTAINER[:ro]
    #[arg(long, value_name = "CONTAINER", help_heading = "Storage")]
    pub(crate) volumes_from: Vec<String>,
    /// Driver for the volumes of `--volume` and of the image
    #[arg(long, value_name = "DRIVER", help_heading = "Storage")]
    pub(crate) volume_driver: Option<String>,
    /// Mount a tmpfs: TARGET[:size=64m,mode=1777]
    #[arg(long, value_name = "TARGET", help_heading = "Storage")]
    pub(crate) tmpfs: Vec<String>,
    /// Mount the root filesystem read-only
    #[arg(long, help_heading = "Storage")]
    pub(crate) read_only: bool,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", help_heading = "Storage")]
    pub(crate) shm_size: Option<String>,

    /// Publish a port: [IP:][PORT:]CONTAINER_PORT[/udp]
    #[arg(short, long, value_name = "PORT", help_heading = "Network")]
    pub(crate) publish: Vec<String>,
    /// Publish all exposed ports on free host ports
    #[arg(short = 'P', long, help_heading = "Network")]
    pub(crate) publish_all: bool,
    /// Expose a port without publishing it
    #[arg(long, value_name = "PORT", help_heading = "Network")]
    pub(crate) expose: Vec<String>,
    /// Network to connect to: NAME, none, host or container:NAME
    #[arg(
        long,
        visible_alias = "net",
        value_name = "NETWORK",
        help_heading = "Network"
    )]
    pub(crate) network: Vec<String>,
    /// Add a network-scoped DNS alias
    #[arg(
        long,
        visible_alias = "net-alias",
        value_name = "NAME",
        help_heading = "Network"
    )]
    pub(crate) network_alias: Vec<String>,
    /// Static IPv4 address
    #[arg(long, value_name = "IPV4", help_heading = "Network")]
    pub(crate) ip: Option<String>,
    /// Static IPv6 address
    #[arg(long, value_name = "IPV6", help_heading = "Network")]
    pub(crate) ip6: Option<String>,
    /// Add a link-local address
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    pub(crate) link_local_ip: Vec<String>,
    /// Link to another container, with an alias that only this container resolves
    #[arg(long, value_name = "CONTAINER[:NAME]", help_heading = "Network")]
    pub(crate) link: Vec<String>,
    /// Static MAC address
    #[arg(long, value_name = "MAC", help_heading = "Network")]
    pub(crate) mac_address: Option<String>,
    /// Container hostname
    #[arg(short = 'h', long, value_name = "NAME", help_heading = "Network")]
    pub(crate) hostname: Option<String>,
    /// Container NIS domain name
    #[arg(long, value_name = "NAME", help_heading = "Network")]
    pub(crate) domainname: Option<String>,
    /// Add an /etc/hosts entry
    #[arg(long, value_name = "NAME:ADDRESS", help_heading = "Network")]
    pub(crate) add_host: Vec<String>,
    /// DNS server for external names
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    pub(crate) dns: Vec<String>,
    /// DNS option for resolv.conf
    #[arg(
        long,
        visible_alias = "dns-opt",
        value_name = "OPTION",
        help_heading = "Network"
    )]
    pub(crate) dns_option: Vec<String>,
    /// DNS search domain
    #[arg(long, value_name = "DOMAIN", help_heading = "Network")]
    pub(crate) dns_search: Vec<String>,

    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    /// Memory swappiness, 0 to 100; -1 for the host's setting
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    pub(crate) memory_swappiness: Option<i64>,
    /// Disable the OOM killer: processes block when the memory limit is reached
    #[arg(long, help_heading = "Limits")]
    pub(crate) oom_kill_disable: bool,
    /// Block I/O weight for a device, such as /dev/sda:300
    #[arg(long, value_name = "DEVICE:WEIGHT", help_heading = "Limits")]
    pub(crate) blkio_weight_device: Vec<String>,
    /// Limit reads from a device in bytes per second, such as /dev/sda:1m
    #[arg(long, value_name = "DEVICE:BYTES", help_heading = "Limits")]
    pub(crate) device_read_bps: Vec<String>,
    /// Limit reads from a device in operations per second
    #[arg(long, value_name = "DEVICE:NUMBER", help_heading = "Limits")]
    pub(crate) device_read_iops: Vec<String>,
    /// Limit writes to a device in bytes per second
    #[arg(long, value_name = "DEVICE:BYTES", help_heading = "Limits")]
    pub(crate) device_write_bps: Vec<String>,
    /// Limit writes to a device in operations per second
    #[arg(long, value_name = "DEVICE:NUMBER", help_heading = "Limits")]
    pub(crate) device_write_iops: Vec<String>,
    /// Set a ulimit, such as nofile=1024:2048
    #[arg(long, value_name = "LIMIT", help_heading = "Limits")]
    pub(crate) ulimit: Vec<String>,
    /// OOM score adjustment, -1000 to 1000
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    pub(crate) oom_score_adj: Option<i32>,
    /// Parent cgroup of the container
    #[arg(long, value_name = "PATH", help_heading = "Limits")]
    pub(crate) cgroup_parent: Option<String>,

    /// Add a Linux capability, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Privileges")]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Privileges")]
    pub(crate) cap_drop: Vec<String>,
    /// Grant all capabilities and devices, and mask no paths
    #[arg(long, help_heading = "Privileges")]
    pub(crate) privileged: bool,
    /// Security option: no-new-privileges, seccomp=unconfined, or seccomp=FILE for a custom profile
    #[arg(long, value_name = "OPTION", help_heading = "Privileges")]
    pub(crate) security_opt: Vec<String>,
    /// Add a host device, SOURCE[:TARGET][:rwm], or a CDI device, VENDOR/CLASS=NAME
    #[arg(long, value_name = "DEVICE", help_heading = "Privileges")]
    pub(crate) device: Vec<String>,
    /// Add GPUs from a CDI spec: all, a count, or device=ID
    #[arg(long, value_name = "REQUEST", help_heading = "Privileges")]
    pub(crate) gpus: Vec<String>,
    /// Add a rule to the device cgroup allowlist, such as 'c 188:* rwm'
    #[arg(long, value_name = "RULE", help_heading = "Privileges")]
    pub(crate) device_cgroup_rule: Vec<String>,
    /// Mount the API socket at /var/run/docker.sock; grants root-equivalent access to the host
    #[arg(long, help_heading = "Privileges")]
    pub(crate) use_api_socket: bool,
    /// Set a namespaced kernel parameter
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Privileges")]
    pub(crate) sysctl: Vec<String>,
    /// IPC namespace: private, host or container:NAME
    #[arg(long, value_name = "MODE", help_heading = "Privileges")]
    pub(crate) ipc: Option<String>,
    /// PID namespace: private, host or container:NAME
    #[arg(long, value_name = "MODE", help_heading = "Privileges")]
    pub(crate) pid: Option<String>,
    /// UTS namespace: private or host
    #[arg(long, value_name = "MODE", help_heading = "Privileges")]
    pub(crate) uts: Option<String>,
    /// Cgroup namespace: private or host
    #[arg(long, value_name = "MODE", help_heading = "Privileges")]
    pub(crate) cgroupns: Option<String>,
    /// User namespace: host, auto or keep-id
    #[arg(long, value_name = "MODE", help_heading = "Privileges")]
    pub(crate) userns: Option<String>,
    /// OCI runtime from the daemon's configuration [default: the built-in one]
    #[arg(long, value_name = "NAME", help_heading = "Privileges")]
    pub(crate) runtime: Option<String>,
    /// Set up the container for systemd as PID 1 [default: if the command is systemd]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Privileges")]
    pub(crate) systemd: Option<bool>,
    /// Show the container's limits to free, top and nproc
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Limits")]
    pub(crate) proc_limits: Option<bool>,
    /// Bandwidth limit in each direction, such as 10mbit
    #[arg(long, value_name = "RATE", help_heading = "Limits")]
    pub(crate) net_rate: Option<String>,

    #[command(flatten)]
    pub(crate) health: HealthFlags,
    /// Action when the container becomes unhealthy [default: none]
    #[arg(long, alias = "health-action", value_name = "ACTION", value_parser = ["none", "restart"], help_heading = "Health")]
    pub(crate) health_on_failure: Option<String>,

    // Accepted for Docker compatibility; `spec.rs` rejects non-default values.
    #[arg(long, hide = true)]
    pub(crate) isolation: Option<String>,
    #[command(flatten)]
    pub(crate) trust: TrustFlag,

    /// Image, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["IMAGE", "COMMAND"])]
    pub(crate) image_and_command: Vec<String>,
}

/// When an image is fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Pull {
    /// Always pull the image
    Always,
    /// Pull the image if it is not present locally
    #[default]
    Missing,
    /// Never pull the image
    Never,
}

impl From<Pull> for PullPolicy {
    fn from(pull: Pull) -> Self {
        match pull {
            Pull::Always => Self::Always,
            Pull::Missing => Self::Missing,
            Pull::Never => Self::Never,
        }
    }
}
