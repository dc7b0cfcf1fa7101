//! Translates a container's record into the runtime's spec.
//!
//! The functions are pure: `start.rs` gathers the [`StartInputs`], and the same record and inputs always
//! produce the same spec. The default confinement is defined only here.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::Result;
use orc_host::container::{self as host, NetworkMode, Ulimit};
use orc_host::exec::ExecSpec;
use orc_runtime::isolation::capability::Set;
use orc_runtime::process::process_limits::ProcessLimits;
use orc_runtime::spec::{
    self, BlockDevices, ContainerSpec, Device, LogSpec, Mount, Namespaces, ProcessSpec,
    Propagation, Resources, Rootfs, SHM_BYTES, Seccomp, Stdio, Submounts,
};

use crate::config::devices;
use crate::config::effective::merge_env;
use crate::options::DefaultLimits;
use crate::state::records::ContainerRecord;

const DEFAULT_PIDS_LIMIT: u32 = 16_384;
/// The default limit on open files. As in Docker 28, the soft limit equals the hard one.
const DEFAULT_NOFILE: i64 = 524_288;
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The values that are known only when a container starts.
#[derive(Debug)]
pub(crate) struct StartInputs {
    pub rootfs: Rootfs,
    /// The cgroup path, relative to the root of each hierarchy.
    pub cgroup: String,
    /// Holds the shim's socket and the exit status.
    pub state_dir: PathBuf,
    pub log: Option<LogSpec>,
    pub collector: Option<orc_runtime::spec::Collector>,
    pub namespaces: Namespaces,
    /// The container's own hostname, or the host's.
    pub hostname: String,
    /// Resolved mounts, sorted with parents first.
    pub mounts: Vec<Mount>,
    pub devices: Vec<Device>,
    /// The devices that the I/O limits refer to.
    pub block_devices: BlockDevices,
    pub host_limits: HostLimits,
}

/// The ceilings that the host imposes on process limits, and the daemon's defaults for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostLimits {
    /// The daemon's hard rlimits by name. Empty if it can exceed them (`CAP_SYS_RESOURCE`).
    pub hard_limits: BTreeMap<String, u64>,
    /// How many processes and threads the kernel allows in all: about 7,000 per GiB of memory.
    pub max_threads: Option<u64>,
    pub defaults: DefaultLimits,
}

impl HostLimits {
    /// Unless it is configured, at most half of the host's, so that a fork bomb cannot stop it.
    fn default_pids(&self) -> i64 {
        let half = self.max_threads.and_then(|max| u32::try_from(max / 2).ok());
        let built_in = half.map_or(DEFAULT_PIDS_LIMIT, |half| half.min(DEFAULT_PIDS_LIMIT));
        self.defaults.pids.unwrap_or(built_in.into())
    }
}

/// Builds the runtime's spec of a container.
pub(crate) fn container_spec(
    record: &ContainerRecord,
    inputs: StartInputs,
) -> Result<ContainerSpec> {
    let spec = &record.spec;
    let process = process_spec(record, &inputs.hostname, &inputs.host_limits)?;
    let id = record.id.clone();
    // As in Docker, there is no init where it would not be process 1.
    let init = spec.init && inputs.namespaces.pid == spec::Namespace::New;
    let mut container = ContainerSpec {
        hostname: inputs.hostname,
        domainname: spec.domainname.clone(),
        mounts: inputs.mounts,
        namespaces: inputs.namespaces,
        resources: resources(&spec.resources, &inputs.host_limits),
        block_devices: inputs.block_devices,
        devices: inputs.devices,
        device_rules: devices::parse_rules(&spec.device_rules)?,
        sysctls: sysctls(record),
        init,
        shm_bytes: shm_bytes(spec.shm_bytes),
        stdio: Stdio {
            terminal: spec.tty,
            stdin: spec.open_stdin,
            size: spec.console_size.map(|size| (size.rows, size.columns)),
        },
        log: inputs.log,
        collector: inputs.collector,
        ..ContainerSpec::new(id, inputs.rootfs, process, inputs.cgroup, inputs.state_dir)
    };
    if spec.privileged {
        container.make_privileged();
    }
    let system = spec.system_mounts.clone();
    container.masked_paths = system.masked_paths.unwrap_or(container.masked_paths);
    container.readonly_paths = system.readonly_paths.unwrap_or(container.readonly_paths);
    container.writable_cgroups = system.writable_cgroups;
    if system.no_shm {
        container.shm_bytes = 0;
    }
    Ok(container)
}

/// The size of `/dev/shm`; 0 means the default.
pub(crate) fn shm_bytes(requested: Option<u64>) -> u64 {
    requested.filter(|size| *size > 0).unwrap_or(SHM_BYTES)
}

fn process_spec(
    record: &ContainerRecord,
    hostname: &str,
    host_limits: &HostLimits,
) -> Result<ProcessSpec> {
    let (spec, effective) = (&record.spec, &record.effective);
    Ok(ProcessSpec {
        args: effective.args.clone(),
        env: environment(&effective.env, hostname, spec.tty)?,
        cwd: effective.working_dir.clone(),
        user: effective.user.clone(),
        groups: spec.groups.clone(),
        image_groups: spec.image_groups,
        capabilities: capabilities(spec)?,
        no_new_privs: spec.no_new_privileges,
        seccomp: match &spec.seccomp_profile {
            _ if spec.privileged || spec.seccomp_unconfined => Seccomp::Unconfined,
            Some(profile) => Seccomp::Profile(profile.clone()),
            None => Seccomp::Default,
        },
        limits: process_limits(spec, host_limits),
        isolation: Default::default(),
    })
}

/// Merges `env` over the default environment.
fn environment(env: &[String], hostname: &str, terminal: bool) -> Result<Vec<String>> {
    let mut base = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    if terminal {
        base.push("TERM=xterm".into());
    }
    merge_env(&base, env)
}

/// Builds the runtime's spec of an exec process.
pub(crate) fn exec_spec(
    record: &ContainerRecord,
    requested: &ExecSpec,
    hostname: &str,
    cgroup: &str,
    host_limits: &HostLimits,
) -> Result<spec::ExecSpec> {
    let mut process = process_spec(record, hostname, host_limits)?;
    process.args.clone_from(&requested.command);
    let env = merge_env(&record.effective.env, &requested.env)?;
    process.env = environment(&env, hostname, requested.tty)?;
    if let Some(dir) = requested.working_dir.as_ref().filter(|dir| !dir.is_empty()) {
        process.cwd.clone_from(dir);
    }
    if let Some(user) = requested.user.as_ref().filter(|user| !user.is_empty()) {
        process.user.clone_from(user);
    }
    if requested.privileged {
        process.capabilities = Set::ALL;
        process.seccomp = Seccomp::Unconfined;
    }
    Ok(spec::ExecSpec {
        process,
        stdio: Stdio {
            stdin: requested.stdin,
            terminal: requested.tty,
            size: requested.size.map(|size| (size.rows, size.columns)),
        },
        cgroup: cgroup.into(),
    })
}

/// The requested limits and their defaults, capped at the host's limits.
pub(crate) fn process_limits(
    spec: &host::ContainerSpec,
    host_limits: &HostLimits,
) -> ProcessLimits {
    let mut ulimits = host_limits.defaults.ulimits(&spec.ulimits);
    if !ulimits.iter().any(|limit| limit.name == "nofile") {
        ulimits.push(Ulimit {
            name: "nofile".into(),
            soft: DEFAULT_NOFILE,
            hard: DEFAULT_NOFILE,
        });
    }
    for limit in &mut ulimits {
        if let Some(max) = host_limits.hard_limits.get(&limit.name) {
            // As an unsigned number, -1 (unlimited) is above every limit.
            let cap = |value: i64| i64::try_from((value as u64).min(*max)).unwrap_or(i64::MAX);
            (limit.soft, limit.hard) = (cap(limit.soft), cap(limit.hard));
        }
    }
    ProcessLimits {
        ulimits,
        oom_score_adj: spec.oom_score_adj,
    }
}

/// The capabilities of the container's process.
pub(crate) fn capabilities(spec: &host::ContainerSpec) -> Result<Set> {
    // The names are checked even where they have no effect.
    let requested = Set::DEFAULT.apply(&spec.cap_add, &spec.cap_drop)?;
    Ok(if spec.privileged { Set::ALL } else { requested })
}

/// Returns a warning for each requested limit that the host does not allow.
pub(crate) fn host_limit_warnings(
    spec: &host::ContainerSpec,
    host_limits: &HostLimits,
) -> Vec<String> {
    let lowered = spec.ulimits.iter().filter_map(|limit| {
        let max = *host_limits.hard_limits.get(&limit.name)?;
        let above = u64::try_from(limit.hard).map_or(true, |hard| hard > max);
        above.then(|| {
            format!(
                "ulimit {} is capped at {max}: raising it requires CAP_SYS_RESOURCE, which orc lacks",
                limit.name
            )
        })
    });
    let score = spec.oom_score_adj.filter(|score| *score < 0);
    let score = score
        .filter(|_| !host_limits.hard_limits.is_empty())
        .map(|_| {
            "oom_score_adj is ignored: lowering it requires CAP_SYS_RESOURCE, which orc lacks"
                .to_owned()
        });
    lowered.chain(score).collect()
}

/// Applies the default PID and swap limits. As in Docker, 0 means the default, and a container with only a
/// memory limit may use the same amount of swap.
pub(crate) fn resources(requested: &Resources, host_limits: &HostLimits) -> Resources {
    let memory = requested.memory_bytes.filter(|memory| *memory > 0);
    let twice = memory.and_then(|memory| i64::try_from(memory.checked_mul(2)?).ok());
    Resources {
        memory_swap_bytes: requested
            .memory_swap_bytes
            .filter(|swap| *swap != 0)
            .or(twice),
        pids: Some(
            requested
                .pids
                .filter(|pids| *pids != 0)
                .unwrap_or(host_limits.default_pids()),
        ),
        ..requested.clone()
    }
}

fn sysctls(record: &ContainerRecord) -> BTreeMap<String, String> {
    let mode = &record.spec.network_mode;
    let has_own_netns =
        record.sandbox.is_none() && matches!(mode, NetworkMode::Networks | NetworkMode::None);
    sysctls_with_defaults(has_own_netns, &record.spec.sysctls)
}

/// Merges the requested sysctls over Docker's two defaults for a new network namespace.
pub(crate) fn sysctls_with_defaults(
    new_network: bool,
    requested: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    if new_network {
        settings.insert("net.ipv4.ip_unprivileged_port_start".into(), "0".into());
        // Both ends of the range must be mapped in the daemon's user namespace.
        let last =
            orc_linux::userns::current().map_or(i32::MAX as u32, |maps| maps.gids.count() - 1);
        settings.insert("net.ipv4.ping_group_range".into(), format!("0 {last}"));
    }
    settings.extend(requested.clone());
    settings
}

/// A bind mount for a generated file such as `/etc/hosts`.
pub(crate) fn generated_mount(source: PathBuf, target: &str, readonly: bool) -> Mount {
    Mount::Bind {
        source,
        target: target.into(),
        readonly,
        submounts: Submounts::Leave,
        propagation: Propagation::Private,
    }
}

#[cfg(test)]
mod tests {
    use orc_base::{Id, Time};
    use orc_host::image::ImageConfig;

    use super::*;
    use crate::config::effective::effective;
    use crate::state::records::FORMAT;

    fn record(spec: host::ContainerSpec) -> ContainerRecord {
        let id = Id::random();
        let image = ImageConfig {
            command: Some(vec!["sh".into()]),
            env: vec!["A=1".into()],
            ..ImageConfig::default()
        };
        ContainerRecord {
            format: FORMAT,
            effective: effective(&id, &spec, &image).unwrap(),
            id,
            name: "web".parse().unwrap(),
            created: Time::EPOCH,
            spec,
            image_id: "sha256:00".into(),
            mounts: Vec::new(),
            anonymous: Vec::new(),
            files: Vec::new(),
            sandbox: None,
            attachments: Vec::new(),
        }
    }

    fn translate(spec: host::ContainerSpec, host_limits: HostLimits) -> ContainerSpec {
        let inputs = StartInputs {
            rootfs: Rootfs {
                lowers: vec!["/l".into()],
                upper: "/u".into(),
                work: "/w".into(),
                readonly: false,
                volatile: false,
            },
            cgroup: "/orc/x".into(),
            state_dir: "/run/x".into(),
            log: Some(LogSpec::at("/log")),
            collector: None,
            namespaces: Namespaces::default(),
            hostname: "web".into(),
            mounts: Vec::new(),
            devices: Vec::new(),
            block_devices: BlockDevices::new(),
            host_limits,
        };
        container_spec(&record(spec), inputs).unwrap()
    }

    #[test]
    fn default_container_is_confined() {
        let runtime_spec = translate(host::ContainerSpec::default(), HostLimits::default());
        assert_eq!(runtime_spec.process.capabilities, Set::DEFAULT);
        assert_eq!(runtime_spec.process.seccomp, Seccomp::Default);
        assert!(!runtime_spec.masked_paths.is_empty() && !runtime_spec.readonly_paths.is_empty());
        assert_eq!(runtime_spec.resources.pids, Some(16_384));
        assert_eq!(runtime_spec.shm_bytes, 64 << 20);
        assert_eq!(
            runtime_spec.sysctls["net.ipv4.ip_unprivileged_port_start"],
            "0"
        );
        assert_eq!(
            runtime_spec.process.limits.ulimits,
            [Ulimit {
                name: "nofile".into(),
                soft: 524_288,
                hard: 524_288
            }]
        );
        assert_eq!(
            runtime_spec.process.env,
            [DEFAULT_PATH, "HOSTNAME=web", "A=1"]
        );
    }

    #[test]
    fn the_default_process_limit_leaves_half_of_a_small_host() {
        for (max_threads, requested, expected) in [
            (7_000, None, 3_500),
            (4_194_304, None, 16_384),
            (7_000, Some(6_000), 6_000),
        ] {
            let host = HostLimits {
                max_threads: Some(max_threads),
                ..HostLimits::default()
            };
            let requested = Resources {
                pids: requested,
                ..Resources::default()
            };
            assert_eq!(resources(&requested, &host).pids, Some(expected));
        }
    }

    #[test]
    fn privileged_is_unconfined_despite_cap_drop() {
        let runtime_spec = translate(
            host::ContainerSpec {
                privileged: true,
                cap_drop: vec!["NET_ADMIN".into()],
                ..host::ContainerSpec::default()
            },
            HostLimits::default(),
        );
        assert!(runtime_spec.masked_paths.is_empty() && runtime_spec.privileged);
        assert_eq!(runtime_spec.process.seccomp, Seccomp::Unconfined);
        assert_eq!(runtime_spec.process.capabilities, Set::ALL);
    }

    #[test]
    fn ulimits_are_capped_at_host_limits() {
        let host_limits = HostLimits {
            hard_limits: BTreeMap::from([("nofile".into(), 4096), ("core".into(), 0)]),
            ..HostLimits::default()
        };
        let requested = host::ContainerSpec {
            ulimits: vec![Ulimit {
                name: "core".into(),
                soft: -1,
                hard: -1,
            }],
            oom_score_adj: Some(-5),
            ..host::ContainerSpec::default()
        };
        let warnings = host_limit_warnings(&requested, &host_limits);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(host_limit_warnings(&requested, &HostLimits::default()).is_empty());
        let runtime_spec = translate(requested, host_limits);
        let limits: Vec<_> = runtime_spec
            .process
            .limits
            .ulimits
            .iter()
            .map(|limit| (limit.name.as_str(), limit.soft, limit.hard))
            .collect();
        assert_eq!(limits, [("core", 0, 0), ("nofile", 4096, 4096)]);
    }

    #[test]
    fn swap_defaults_to_twice_the_memory_limit() {
        let swap = |memory, swap| {
            let requested = host::ContainerSpec {
                resources: Resources {
                    memory_bytes: memory,
                    memory_swap_bytes: swap,
                    ..Default::default()
                },
                ..host::ContainerSpec::default()
            };
            translate(requested, HostLimits::default())
                .resources
                .memory_swap_bytes
        };
        assert_eq!(swap(Some(64 << 20), None), Some(128 << 20));
        assert_eq!(swap(Some(64 << 20), Some(-1)), Some(-1));
        assert_eq!(swap(Some(64 << 20), Some(64 << 20)), Some(64 << 20));
        assert_eq!(swap(None, None), None);
        assert_eq!(swap(Some(u64::MAX), None), None);
    }

    #[test]
    fn host_network_gets_no_default_sysctls() {
        let runtime_spec = translate(
            host::ContainerSpec {
                network_mode: NetworkMode::Host,
                ..host::ContainerSpec::default()
            },
            HostLimits::default(),
        );
        assert!(runtime_spec.sysctls.is_empty());
    }

    #[test]
    fn exec_inherits_container_confinement() {
        let record = record(host::ContainerSpec {
            cap_drop: vec!["ALL".into()],
            no_new_privileges: true,
            user: Some("7".into()),
            ..host::ContainerSpec::default()
        });
        let requested = ExecSpec {
            command: vec!["id".into()],
            env: vec!["A=2".into()],
            tty: true,
            ..ExecSpec::default()
        };
        let runtime_spec =
            exec_spec(&record, &requested, "web", "/orc/x", &HostLimits::default()).unwrap();
        assert_eq!(runtime_spec.process.capabilities, Set::EMPTY);
        assert!(runtime_spec.process.no_new_privs);
        assert_eq!(runtime_spec.process.user, "7");
        assert_eq!(
            runtime_spec.process.env,
            [DEFAULT_PATH, "HOSTNAME=web", "TERM=xterm", "A=2"]
        );
        let privileged = ExecSpec {
            privileged: true,
            user: Some("root".into()),
            ..requested
        };
        let runtime_spec = exec_spec(
            &record,
            &privileged,
            "web",
            "/orc/x",
            &HostLimits::default(),
        )
        .unwrap();
        assert_eq!(runtime_spec.process.capabilities, Set::ALL);
        assert_eq!(runtime_spec.process.user, "root");
    }
}
