//! The typed model of a service. Field names follow the Compose specification.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use orc_host::ingress::settings::RouteSettings;
use serde::Deserialize;

use crate::model::deserialize::{bytes, duration};
use crate::model::develop::Develop;
use crate::model::provider::{Provider, ServiceModel};
use crate::model::schedule::ScheduleSettings;
use crate::model::update::UpdateConfig;

/// An entry of the `services` section.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    /// The service's key in the Compose file.
    #[serde(skip)]
    pub name: String,
    /// Autoscaler settings, used on a cluster.
    #[serde(rename = "x-orc-autoscale")]
    pub autoscale: Option<serde_json::Value>,
    /// The targets of the mounts that several copies of the service may write at once.
    #[serde(rename = "x-orc-concurrent")]
    pub concurrent: Option<Vec<String>>,
    /// Requests a SPIFFE certificate.
    #[serde(rename = "x-orc-identity")]
    pub identity: Option<serde_json::Value>,
    /// HTTP routes to the service.
    #[serde(rename = "x-orc-route")]
    pub route: Option<serde_json::Value>,
    /// Runs the service on a schedule instead of continuously.
    #[serde(rename = "x-orc-schedule")]
    pub schedule: Option<ScheduleSettings>,
    /// Absolute paths that do not tie the service to a node.
    #[serde(rename = "x-orc-shared")]
    pub shared_paths: Option<Vec<std::path::PathBuf>>,
    /// In a rollback, the server's copies of its files, by their path in the container.
    #[serde(skip)]
    pub sent: BTreeMap<String, crate::record::SentFile>,
    /// In a rollback, what another tool deployed. It takes the place of the other attributes.
    #[serde(skip)]
    pub adopted: Option<crate::record::Spec>,
    /// The config hash, as docker compose computes it.
    #[serde(skip)]
    pub hash: String,
    /// The values that Compose 2 and orc 0.1.0 hash, in that order. They are hashed only if `hash` does not
    /// match.
    #[serde(skip)]
    pub legacy_hash_values: [serde_json::Value; 2],
    /// The values to hash, if the label also depends on the IDs of other containers.
    #[serde(skip)]
    pub shared_config: Option<serde_json::Value>,
    /// Digest of the inputs that `hash` does not cover, such as secrets and configs. Empty if there are none.
    #[serde(skip)]
    pub inputs_digest: String,
    /// Generated names use `_` as the separator, like docker-compose v1.
    #[serde(skip)]
    pub legacy_names: bool,
    /// `None` if the image is only built.
    pub image: Option<String>,
    pub build: Option<Build>,
    /// `always`, `never`, `missing`, `build`, `daily`, `weekly`, `refresh`, or an interval such as
    /// `every_12h`.
    pub pull_policy: Option<String>,
    /// The age after which `pull_policy: refresh` pulls again.
    pub pull_refresh_after: Option<String>,
    /// For example `linux/amd64`.
    pub platform: Option<String>,
    /// `None` or empty uses the image's command.
    pub command: Option<Vec<String>>,
    /// `None` uses the image's entrypoint; an empty list clears it.
    pub entrypoint: Option<Vec<String>>,
    /// `env_file` merged with `environment`. `None` unsets the image's variable.
    pub environment: BTreeMap<String, Option<String>>,
    pub working_dir: Option<String>,
    pub user: Option<String>,
    pub group_add: Vec<String>,
    pub hostname: Option<String>,
    /// The NIS domain name.
    pub domainname: Option<String>,
    /// A fixed name, which limits the service to one replica.
    pub container_name: Option<String>,
    /// `label_file` merged with `labels`.
    pub labels: BTreeMap<String, String>,
    /// The paths of `label_file`, which Compose prints and hashes.
    #[serde(skip)]
    pub label_files: Vec<String>,
    /// OCI annotations.
    pub annotations: BTreeMap<String, String>,
    pub tty: bool,
    pub stdin_open: bool,
    /// Run an init process as PID 1 to reap zombies.
    pub init: Option<bool>,
    pub stop_signal: Option<String>,
    #[serde(deserialize_with = "duration")]
    pub stop_grace_period: Option<Duration>,
    pub healthcheck: Option<Healthcheck>,
    /// `no`, `always`, `on-failure[:n]`, `unless-stopped`.
    pub restart: Option<String>,
    /// The profiles that enable the service. It is always enabled if this is empty.
    pub profiles: Vec<String>,
    /// Dependencies, by service name.
    pub depends_on: BTreeMap<String, Dependency>,
    /// The replica count, unless `deploy.replicas` is set.
    pub scale: Option<u64>,
    pub deploy: Option<Deploy>,
    pub develop: Option<Develop>,
    pub ports: Vec<Port>,
    /// Exposed ports, such as `80` or `80-82/tcp`.
    pub expose: Vec<String>,
    pub volumes: Vec<ServiceVolume>,
    /// `service[:ro]` or `container:name[:ro]`.
    pub volumes_from: Vec<String>,
    /// For example `/run:size=1m`.
    pub tmpfs: Vec<String>,
    /// Network attachments, by network key.
    pub networks: BTreeMap<String, Option<ServiceNetwork>>,
    /// `none`, `host`, `bridge`, `service:x` or `container:x`.
    pub network_mode: Option<String>,
    /// `service[:alias]`.
    pub links: Vec<String>,
    /// `container[:alias]`.
    pub external_links: Vec<String>,
    /// `name=address`.
    pub extra_hosts: Vec<String>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    /// Options for resolv.conf(5).
    pub dns_opt: Vec<String>,
    pub mac_address: Option<String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// For example `no-new-privileges` or `seccomp=unconfined`.
    pub security_opt: Vec<String>,
    /// The content of the file that `seccomp=…` names.
    #[serde(skip)]
    pub seccomp_profile: Option<String>,
    pub privileged: bool,
    pub read_only: bool,
    /// In bytes.
    #[serde(deserialize_with = "bytes")]
    pub mem_limit: Option<i64>,
    /// In bytes.
    #[serde(deserialize_with = "bytes")]
    pub mem_reservation: Option<i64>,
    /// Memory plus swap in bytes; -1 means unlimited.
    #[serde(deserialize_with = "bytes")]
    pub memswap_limit: Option<i64>,
    pub mem_swappiness: Option<i64>,
    /// Under memory pressure, processes block instead of being OOM-killed.
    pub oom_kill_disable: Option<bool>,
    /// Size of `/dev/shm` in bytes.
    #[serde(deserialize_with = "bytes")]
    pub shm_size: Option<i64>,
    /// The CPU limit, in CPUs.
    pub cpus: Option<f64>,
    /// The CPUs that the container may run on.
    pub cpuset: Option<String>,
    /// Relative CPU weight.
    pub cpu_shares: Option<i64>,
    /// CFS quota in microseconds per period.
    pub cpu_quota: Option<i64>,
    /// CFS period in microseconds.
    pub cpu_period: Option<i64>,
    /// Real-time runtime in microseconds per period.
    pub cpu_rt_runtime: Option<i64>,
    /// Real-time period in microseconds.
    pub cpu_rt_period: Option<i64>,
    pub pids_limit: Option<i64>,
    /// See setrlimit(2).
    pub ulimits: BTreeMap<String, Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    pub devices: Vec<Device>,
    pub gpus: Vec<DeviceRequest>,
    /// `host`, `auto` or `keep-id`.
    pub userns_mode: Option<String>,
    /// The name of an OCI runtime.
    pub runtime: Option<String>,
    /// For example `c 188:* rwm`.
    pub device_cgroup_rules: Vec<String>,
    pub blkio_config: Option<BlockIo>,
    /// `host`, `service:x`, `container:x`, `shareable`, `private`.
    pub ipc: Option<String>,
    /// `host`, `service:x`, `container:x`.
    pub pid: Option<String>,
    /// `host` shares the host's UTS namespace.
    pub uts: Option<String>,
    /// `host` or `private`.
    pub cgroup: Option<String>,
    pub cgroup_parent: Option<String>,
    pub oom_score_adj: Option<i32>,
    pub logging: Option<Logging>,
    pub secrets: Vec<FileReference>,
    pub configs: Vec<FileReference>,
    /// Whether `up` shows the service's logs.
    pub attach: Option<bool>,
    /// Containers that run to completion before the service starts.
    pub pre_start: Vec<PreStart>,
    /// Commands executed in each container after it starts.
    pub post_start: Vec<Hook>,
    /// Commands executed in each container before it is stopped.
    pub pre_stop: Vec<Hook>,
    /// Gives the container access to the engine's API socket.
    pub use_api_socket: bool,
    /// An external program that manages the service, which then has no containers.
    pub provider: Option<Provider>,
    /// The models that the service uses, by key.
    pub models: BTreeMap<String, Option<ServiceModel>>,
}

impl Service {
    /// Whether its `pull_policy` can replace an image that is present.
    pub fn pulls_again(&self) -> bool {
        self.pull_policy.as_deref().is_some_and(|policy| {
            !["missing", "if_not_present", "never", "build"].contains(&policy)
        })
    }

    /// The value of [`orc_identity::LABEL`] on its containers. The loader has checked the settings.
    pub fn identity_label(&self) -> Option<String> {
        let settings = self
            .identity
            .as_ref()
            .and_then(|value| orc_identity::Settings::from_json(value).ok()?);
        settings
            .map(|settings| settings.label())
            .or_else(|| self.labels.get(orc_identity::LABEL).cloned())
    }

    /// Returns the desired replica count on one host: 1 in a global mode, 0 for a provider service.
    pub fn replicas(&self) -> u64 {
        let deploy = self.deploy.as_ref();
        if self.provider.is_some() {
            return 0;
        }
        if matches!(self.mode(), "global" | "global-job") {
            return 1;
        }
        deploy
            .and_then(|deploy| deploy.replicas)
            .or(self.scale)
            .unwrap_or(1)
    }

    /// `deploy.mode`.
    pub fn mode(&self) -> &str {
        let deploy = self.deploy.as_ref();
        let mode = deploy.and_then(|deploy| deploy.mode.as_deref());
        mode.unwrap_or("replicated")
    }

    /// Whether the containers run to completion and are not restarted after a successful exit.
    pub fn is_job(&self) -> bool {
        self.mode().ends_with("-job") || self.schedule.is_some()
    }

    /// Whether the daemon stops it while it has no requests.
    pub fn can_idle(&self) -> bool {
        self.routes().any(|route| route.idle_timeout.is_some())
    }

    /// Returns the routes, which the loader has validated.
    pub(crate) fn routes(&self) -> impl Iterator<Item = RouteSettings> {
        self.route
            .iter()
            .flat_map(RouteSettings::parse_all)
            .flatten()
    }

    /// Whether a new version must pass a canary check.
    pub(crate) fn has_canary(&self) -> bool {
        self.routes().any(|route| route.canary.is_some())
    }

    /// Returns each `ipv4_address` and `ipv6_address` with its network key.
    pub(crate) fn static_addresses(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        self.networks.iter().flat_map(|(key, network)| {
            let texts = network.iter().flat_map(|attachment| {
                attachment
                    .ipv4_address
                    .iter()
                    .chain(&attachment.ipv6_address)
            });
            texts.filter_map(move |text| Some((key.as_str(), text.parse().ok()?)))
        })
    }

    /// The separator in generated container and image names.
    pub fn separator(&self) -> char {
        match self.legacy_names {
            true => '_',
            false => '-',
        }
    }

    /// Returns `image`, or the default name of the built image.
    pub fn image_name(&self, project: &str) -> String {
        match &self.image {
            Some(image) => image.clone(),
            None => format!("{project}{}{}", self.separator(), self.name),
        }
    }

    /// Whether `x-orc-concurrent` lists the mount at this path of the container.
    pub fn is_concurrent(&self, target: &str) -> bool {
        let mut listed = self.concurrent.iter().flatten();
        listed.any(|path| std::path::Path::new(path) == std::path::Path::new(target))
    }

    /// Returns the services whose namespaces or volumes this one uses.
    pub fn shared_services(&self) -> impl Iterator<Item = &str> {
        let volumes = self
            .volumes_from
            .iter()
            .filter(|from| !from.starts_with("container:"))
            .map(|from| from.split(':').next().unwrap_or_default());
        [&self.network_mode, &self.ipc, &self.pid, &self.uts]
            .into_iter()
            .flatten()
            .filter_map(|mode| mode.strip_prefix("service:"))
            .chain(volumes)
    }

    /// Whether it has `network_mode: bridge`.
    pub(crate) fn is_on_default_bridge(&self) -> bool {
        self.network_mode.as_deref() == Some("bridge")
    }

    /// Returns the images of image mounts and `pre_start` hooks, each with the reason to show when it is
    /// pulled.
    pub fn additional_images(&self) -> impl Iterator<Item = (&str, &'static str)> {
        let mounts = self.volumes.iter().filter(|volume| volume.kind == "image");
        let mounted = mounts.filter_map(|volume| volume.source.as_deref());
        let pre_start = self
            .pre_start
            .iter()
            .filter_map(|hook| hook.image.as_deref());
        mounted
            .filter(|image| !image.starts_with(orc_host::volume::project_files::FILES_IMAGE))
            .map(|image| (image, "mounted image is missing"))
            .chain(pre_start.map(|image| (image, "pre_start image is missing")))
            .filter(|(image, _)| !image.is_empty() && self.image.as_deref() != Some(image))
    }

    /// The time between the stop signal and SIGKILL.
    pub fn stop_timeout(&self) -> Duration {
        self.stop_grace_period
            .unwrap_or(orc_host::stream::STOP_TIMEOUT)
    }
}

/// The `build` section of a service.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct Build {
    /// An absolute path or a URL.
    pub context: Option<String>,
    /// Relative to the context, or absolute.
    pub dockerfile: Option<String>,
    pub dockerfile_inline: Option<String>,
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
    pub cache_from: Vec<String>,
    pub cache_to: Vec<String>,
    /// Secrets available to `RUN --mount=type=secret`.
    pub secrets: Vec<FileReference>,
    /// Agent sockets for `RUN --mount=type=ssh`, by ID. An empty path selects the default agent.
    pub ssh: BTreeMap<String, String>,
    /// Each is a path, a URL, `docker-image://…` or `service:…`.
    pub additional_contexts: BTreeMap<String, String>,
    /// Additional image tags.
    pub tags: Vec<String>,
    /// Always pull base images.
    pub pull: bool,
    /// Do not use the build cache.
    pub no_cache: bool,
    /// Stages that do not use the build cache.
    pub no_cache_filter: Vec<String>,
    /// The network mode of `RUN` steps.
    pub network: Option<String>,
    /// Size of `/dev/shm` in `RUN` steps, in bytes.
    #[serde(deserialize_with = "bytes")]
    pub shm_size: Option<i64>,
    pub labels: BTreeMap<String, String>,
    pub platforms: Vec<String>,
    /// `name=address`.
    pub extra_hosts: Vec<String>,
    /// Resource limits of `RUN` steps; see setrlimit(2).
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Allows `RUN --security=insecure`.
    pub privileged: bool,
    /// Additional privileges granted to the build.
    pub entitlements: Vec<String>,
    /// The project lacks [`crate::grants::DOWNLOADS`].
    #[serde(skip)]
    pub denies_downloads: bool,
    pub isolation: Option<String>,
}

impl Build {
    /// `None` unless the Dockerfile is a local file.
    pub fn dockerfile_path(&self) -> Option<std::path::PathBuf> {
        let context = self.context.as_ref().filter(|context| {
            !orc_notation::git::is_remote_context(context) && self.dockerfile_inline.is_none()
        })?;
        Some(crate::load::files::join(
            context.as_ref(),
            self.dockerfile.as_deref().unwrap_or("Dockerfile"),
        ))
    }

    /// Returns the services whose images this build uses as contexts.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.additional_contexts
            .values()
            .filter_map(|context| context.strip_prefix("service:"))
    }
}

/// A `depends_on` entry.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Dependency {
    #[serde(default)]
    pub condition: Condition,
    /// Whether it is an error if the dependency is unavailable.
    #[serde(default = "default_true")]
    pub required: bool,
    /// Restart this service after the dependency is restarted.
    #[serde(default)]
    pub restart: bool,
}

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// It has started.
    #[default]
    ServiceStarted,
    /// Its healthcheck passes.
    ServiceHealthy,
    /// It has exited with code 0.
    ServiceCompletedSuccessfully,
}

impl Condition {
    /// The spelling in a Compose file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ServiceStarted => "service_started",
            Self::ServiceHealthy => "service_healthy",
            Self::ServiceCompletedSuccessfully => "service_completed_successfully",
        }
    }

    /// The inverse of [`Condition::as_str`].
    pub fn parse(word: &str) -> Option<Self> {
        [
            Self::ServiceStarted,
            Self::ServiceHealthy,
            Self::ServiceCompletedSuccessfully,
        ]
        .into_iter()
        .find(|condition| condition.as_str() == word)
    }
}

/// The `healthcheck` section of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// `["CMD", …]`, `["CMD-SHELL", line]` or `["NONE"]`. Empty uses the image's check.
    pub test: Vec<String>,
    pub disable: bool,
    #[serde(deserialize_with = "duration")]
    pub interval: Option<Duration>,
    #[serde(deserialize_with = "duration")]
    pub timeout: Option<Duration>,
    /// Failures during this initial period do not count toward `retries`.
    #[serde(deserialize_with = "duration")]
    pub start_period: Option<Duration>,
    /// The probe interval during the start period.
    #[serde(deserialize_with = "duration")]
    pub start_interval: Option<Duration>,
    /// Consecutive failures after which the container is unhealthy.
    pub retries: Option<u32>,
}

/// The `deploy` section of a service.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct Deploy {
    /// `replicated`, `global`, `replicated-job`, `global-job`.
    pub mode: Option<String>,
    pub replicas: Option<u64>,
    /// Labels of the service, not of its containers.
    pub labels: BTreeMap<String, String>,
    /// Service discovery in a cluster: `vip` or `dnsrr`.
    pub endpoint_mode: Option<String>,
    /// Restricts the cluster nodes that the service may run on.
    pub placement: Option<Placement>,
    pub resources: Option<DeployResources>,
    /// The Swarm equivalent of `restart`.
    pub restart_policy: Option<DeployRestart>,
    /// Rolling update settings. If `None`, all replicas are replaced at once.
    pub update_config: Option<UpdateConfig>,
    /// Settings for rolling back, after a failed update or on request.
    pub rollback_config: Option<UpdateConfig>,
}

/// `deploy.placement`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// For example `node.labels.zone == a`.
    pub constraints: Vec<String>,
    pub preferences: Vec<Preference>,
    pub max_replicas_per_node: Option<u64>,
}

/// An item of `deploy.placement.preferences`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Preference {
    /// Spread replicas evenly over the values of this label, such as `node.labels.zone`.
    pub spread: Option<String>,
}

/// `deploy.resources`.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct DeployResources {
    pub limits: Option<DeployLimits>,
    pub reservations: Option<DeployLimits>,
}

/// The `limits` or `reservations` of `deploy.resources`.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct DeployLimits {
    /// A number of CPUs.
    pub cpus: Option<f64>,
    /// In bytes.
    #[serde(deserialize_with = "bytes")]
    pub memory: Option<i64>,
    pub pids: Option<i64>,
    /// GPUs and other devices; only in reservations.
    pub devices: Vec<DeviceRequest>,
}

/// An item of `gpus` or `deploy.resources.reservations.devices`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    /// `nvidia`, `amd`, `cdi`, or empty.
    pub driver: String,
    /// How many devices; -1 means all.
    pub count: i64,
    /// Which devices, instead of a count.
    pub device_ids: Vec<String>,
    /// What the driver must offer, such as `gpu`.
    pub capabilities: Vec<String>,
    pub options: Option<BTreeMap<String, String>>,
}

/// `deploy.restart_policy`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct DeployRestart {
    /// `none`, `on-failure`, `any`.
    pub condition: Option<String>,
    /// The delay before each restart.
    #[serde(deserialize_with = "duration")]
    pub delay: Option<Duration>,
    pub max_attempts: Option<u32>,
    /// How long a container must run for its start to count as successful.
    #[serde(deserialize_with = "duration")]
    pub window: Option<Duration>,
}

/// A published port. The loader expands container port ranges into single ports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Port {
    /// The container port.
    pub target: u16,
    /// The host port, or a range to choose from. `None` selects an ephemeral port.
    pub published: Option<String>,
    /// The host address to bind to.
    pub host_ip: Option<String>,
    /// `tcp` or `udp`.
    pub protocol: Option<String>,
    /// `ingress` or `host`.
    pub mode: Option<String>,
}

impl FileReference {
    /// The path in the container, if this refers to a config.
    pub fn config_target(&self) -> String {
        orc_base::path::rooted(self.target.as_ref().unwrap_or(&self.source))
    }
}

/// An item of a service's `volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct ServiceVolume {
    /// `bind`, `volume`, `tmpfs`, …
    #[serde(rename = "type")]
    pub kind: String,
    /// A host path or a volume key. `None` for anonymous volumes and tmpfs.
    pub source: Option<String>,
    /// The path in the container.
    pub target: String,
    pub read_only: bool,
    pub bind: Option<BindOptions>,
    pub volume: Option<VolumeOptions>,
    pub tmpfs: Option<TmpfsOptions>,
    pub image: Option<ImageOptions>,
}

/// `volumes[].bind`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct BindOptions {
    /// See mount_namespaces(7).
    pub propagation: Option<String>,
    /// Create a missing source as a directory. Defaults to true.
    pub create_host_path: Option<bool>,
    /// How submounts of the source are treated: `enabled`, `disabled`, `writable` or `readonly`.
    pub recursive: Option<String>,
    /// SELinux relabeling: `z` for a shared label, `Z` for a private one.
    pub selinux: Option<String>,
}

/// `volumes[].volume`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct VolumeOptions {
    /// Labels for the anonymous volume that this mount creates.
    pub labels: BTreeMap<String, String>,
    /// Do not populate the volume from the image.
    pub nocopy: bool,
    /// Mount only this directory of the volume.
    pub subpath: Option<String>,
}

/// `volumes[].tmpfs`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct TmpfsOptions {
    /// In bytes.
    #[serde(deserialize_with = "bytes")]
    pub size: Option<i64>,
    /// Permission bits.
    pub mode: Option<u32>,
}

/// `volumes[].image`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct ImageOptions {
    /// Mount only this file or directory of the image.
    pub subpath: Option<String>,
}

/// A service's attachment to a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct ServiceNetwork {
    pub aliases: Vec<String>,
    pub ipv4_address: Option<String>,
    pub ipv6_address: Option<String>,
    pub link_local_ips: Vec<String>,
    pub driver_opts: BTreeMap<String, String>,
    pub mac_address: Option<String>,
    /// The network with the highest value provides the default route.
    pub gw_priority: i64,
    /// Networks with a higher value are attached first.
    pub priority: i64,
    pub interface_name: Option<String>,
}

/// A setrlimit(2) limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum Ulimit {
    /// The same value for the soft and the hard limit.
    Single(i64),
    Pair {
        soft: i64,
        hard: i64,
    },
}

/// A host device mapped into the container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Device {
    /// The path on the host.
    pub source: String,
    /// The path in the container.
    pub target: Option<String>,
    /// A combination of `r`, `w` and `m`.
    pub permissions: Option<String>,
}

/// `blkio_config`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct BlockIo {
    /// The default weight for all devices.
    pub weight: Option<u16>,
    /// Per-device weights.
    pub weight_device: Vec<DeviceWeight>,
    /// Read limits in bytes per second.
    pub device_read_bps: Vec<DeviceRate>,
    /// Write limits in bytes per second.
    pub device_write_bps: Vec<DeviceRate>,
    /// Read limits in operations per second.
    pub device_read_iops: Vec<DeviceRate>,
    /// Write limits in operations per second.
    pub device_write_iops: Vec<DeviceRate>,
}

/// `blkio_config.weight_device`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct DeviceWeight {
    /// The device node on the host.
    pub path: String,
    /// 10 to 1000.
    pub weight: u16,
}

/// A rate in `blkio_config`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct DeviceRate {
    /// The device node on the host.
    pub path: String,
    /// Bytes or operations per second.
    #[serde(deserialize_with = "bytes")]
    pub rate: Option<i64>,
}

/// `logging`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Logging {
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
}

/// A `post_start` or `pre_stop` command, executed in the service's container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Hook {
    pub command: Vec<String>,
    /// Defaults to the container's user.
    pub user: Option<String>,
    pub privileged: bool,
    /// Defaults to the container's working directory.
    pub working_dir: Option<String>,
    /// Overrides the container's environment. `None` inherits the project's variable.
    pub environment: BTreeMap<String, Option<String>>,
}

/// A separate container that runs to completion before the service starts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct PreStart {
    /// Defaults to the image's command.
    pub command: Option<Vec<String>>,
    /// Defaults to the service's image.
    pub image: Option<String>,
    pub user: Option<String>,
    pub privileged: bool,
    /// Defaults to the service's working directory.
    pub working_dir: Option<String>,
    /// Overrides the service's environment. `None` inherits the project's variable.
    pub environment: BTreeMap<String, Option<String>>,
    /// Run before each replica instead of once before the first.
    pub per_replica: bool,
}

/// A service's reference to a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct FileReference {
    /// The key of the secret or config.
    pub source: String,
    /// The path in the container.
    pub target: Option<String>,
    pub uid: Option<String>,
    pub gid: Option<String>,
    /// Octal permissions.
    pub mode: Option<String>,
}

fn default_true() -> bool {
    true
}
