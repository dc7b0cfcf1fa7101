//! Seeded random specs for round-trip tests of converters.
//!
//! Every struct literal names all its fields, so a new field does not compile until it is generated here.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::container::block_io::{BlockIo, DeviceRate, DeviceWeight};
use crate::container::device_request::{DeviceRequest, NVIDIA_RUNTIME};
use crate::container::isolation::{SecurityModules, UserNamespace};
use crate::container::{
    ContainerSpec, Device, LogConfig, Mount, NamespaceMode, NetworkMode, Resources, RestartPolicy,
    RestartTiming, Submounts, Ulimit, VolumesFrom,
};
use crate::exec::ExecSpec;
use crate::image::Healthcheck;
use crate::network::{EndpointSpec, Link, Port, PortBinding, Protocol};
use crate::swarm::{
    FailureAction, Hooks, PortFamily, Resolution, ServiceMode, ServicePort, ServiceSpec, Sidecar,
    SourceFile, TaskSpec, UpdatePolicy,
};

/// A service whose values are each well-formed, though not every combination could run.
pub fn service_spec(seed: u64) -> ServiceSpec {
    let g = &mut Generator(seed);
    let job = ServiceMode::ReplicatedJob {
        concurrent: g.number(),
        completions: g.number(),
    };
    let replicated = ServiceMode::Replicated(g.number());
    ServiceSpec {
        name: g.word(),
        labels: g.map(),
        task: task(g, true),
        mode: g.pick([replicated, job, ServiceMode::Global, ServiceMode::GlobalJob]),
        update: g.option(|g| policy(g, FailureAction::Rollback)),
        rollback: g.option(|g| policy(g, FailureAction::Continue)),
        ports: g.list(|g| ServicePort {
            name: g.word(),
            protocol: g.pick([Protocol::Tcp, Protocol::Udp]),
            target: g.number(),
            published: g.option(Generator::number),
            on_host: g.flag(),
            loopback: g.flag(),
            family: g.option(|g| g.pick([PortFamily::Ipv4, PortFamily::Ipv6])),
        }),
        resolution: g.pick([Resolution::Vip, Resolution::Dnsrr]),
    }
}

fn policy(g: &mut Generator, action: FailureAction) -> UpdatePolicy {
    UpdatePolicy {
        parallelism: g.number(),
        delay: g.duration(),
        on_failure: g.pick([FailureAction::Pause, action]),
        monitor: g.duration(),
        max_failure_ratio: g.pick([0.0, 0.25, 1.0]),
        start_first: g.flag(),
    }
}

fn task(g: &mut Generator, with_sidecars: bool) -> TaskSpec {
    let file = |g: &mut Generator| SourceFile {
        source: g.word(),
        target: g.path(),
        uid: g.number(),
        gid: g.number(),
        mode: g.pick([0o400, 0o444]),
    };
    let sidecar = |g: &mut Generator| Sidecar {
        name: g.word(),
        after: g.list(|g| (g.word(), g.flag())),
        task: task(g, false),
    };
    TaskSpec {
        container: container(g),
        // Never stored or served.
        credentials: None,
        secrets: g.list(file),
        configs: g.list(file),
        reservation: resources(g),
        constraints: g.list(|g| format!("node.labels.{}=={}", g.word(), g.word())),
        platforms: Vec::new(),
        spread: g.list(|g| format!("node.labels.{}", g.word())),
        max_per_node: g.pick([0, 1]),
        force_update: g.number(),
        hooks: Hooks {
            post_start: g.list(hook),
            pre_stop: g.list(hook),
        },
        sidecars: if with_sidecars {
            g.list(sidecar)
        } else {
            Vec::new()
        },
        verbatim: Vec::new(),
    }
}

fn hook(g: &mut Generator) -> ExecSpec {
    ExecSpec {
        command: vec![g.word()],
        env: g.list(Generator::variable),
        working_dir: g.option(Generator::path),
        user: g.option(Generator::word),
        tty: g.flag(),
        stdin: g.flag(),
        stdout: g.flag(),
        stderr: g.flag(),
        privileged: g.flag(),
        // Hooks have no client terminal.
        size: None,
        detach_keys: None,
        timeout: None,
    }
}

fn container(g: &mut Generator) -> ContainerSpec {
    let port = |g: &mut Generator| Port {
        number: g.number(),
        protocol: g.pick([Protocol::Tcp, Protocol::Udp]),
    };
    let namespace = |g: &mut Generator| g.pick([NamespaceMode::Private, NamespaceMode::Host]);
    let on_failure = RestartPolicy::OnFailure {
        max_retries: g.option(Generator::number),
    };
    ContainerSpec {
        image: g.word(),
        platform: g.option(|g| g.pick(["linux/amd64", "linux/arm64"]).into()),
        entrypoint: g.option(Generator::words),
        command: g.option(Generator::words),
        env: g.list(Generator::variable),
        working_dir: g.option(Generator::path),
        user: g.option(|g| g.pick(["app", "1000", "1000:50"]).into()),
        groups: g.words(),
        hostname: g.option(Generator::word),
        domainname: g.option(Generator::word),
        labels: g.map(),
        annotations: g.map(),
        tty: g.flag(),
        open_stdin: g.flag(),
        stdin_once: g.flag(),
        stop_signal: g.option(|g| g.pick(["SIGINT", "9"]).into()),
        stop_timeout: g.option(Generator::duration),
        healthcheck: g.option(|g| Healthcheck {
            test: vec!["CMD".into(), g.word()],
            interval: g.option(Generator::duration),
            timeout: g.option(Generator::duration),
            start_period: g.option(Generator::duration),
            start_interval: g.option(Generator::duration),
            retries: g.option(Generator::number),
        }),
        exposed_ports: g.list(port),
        anonymous_volumes: g.list(Generator::path),
        mounts: g.list(mount),
        volume_driver: g.option(Generator::word),
        volumes_from: g.list(|g| VolumesFrom {
            container: g.word(),
            read_only: g.flag(),
        }),
        // Never stored or served.
        files: Vec::new(),
        ports: g.list(|g| PortBinding {
            port: port(g),
            host_ip: g.option(|g| g.address().into()),
            host_ports: g.option(|_| (8000, 8010)),
        }),
        publish_all: g.flag(),
        sandbox: g.option(Generator::word),
        network_mode: g.pick([NetworkMode::Networks, NetworkMode::Host, NetworkMode::None]),
        networks: g.list(|g| EndpointSpec {
            network: g.word(),
            aliases: g.words(),
            ipv4: g.option(|g| g.address().into()),
            mac: g.option(|_| "02:00:00:00:00:01".into()),
            gateway_priority: g.number(),
            interface: g.option(Generator::word),
            driver_options: g.map(),
            ipv6: g.option(|g| [0x2001, 0xdb8, 0, 0, 0, 0, 0, g.number::<u16>()].into()),
            link_local: g.list(|g| g.address().into()),
            links: g.list(|g| Link {
                peer: g.word(),
                alias: g.word(),
            }),
        }),
        dns: g.list(|_| "192.0.2.53".to_owned()),
        dns_search: g.words(),
        dns_options: g.words(),
        extra_hosts: g.list(|g| (g.word(), "192.0.2.1".to_owned())),
        restart: g.pick([
            RestartPolicy::No,
            RestartPolicy::Always,
            RestartPolicy::UnlessStopped,
            on_failure,
        ]),
        restart_pace: RestartTiming {
            delay: g.option(Generator::duration),
            window: g.option(Generator::duration),
            max_attempts: g.option(Generator::number),
        },
        auto_remove: g.flag(),
        privileged: g.flag(),
        read_only: g.flag(),
        init: g.flag(),
        cap_add: g.list(|g| g.pick(["NET_ADMIN", "SYS_TIME"]).to_owned()),
        cap_drop: g.list(|g| g.pick(["CHOWN", "MKNOD"]).to_owned()),
        no_new_privileges: g.flag(),
        seccomp_unconfined: g.flag(),
        seccomp_profile: g.option(|_| "{}".into()),
        // Tasks have none of these.
        verbatim: None,
        console_size: None,
        system_mounts: Default::default(),
        security_modules: SecurityModules {
            apparmor: g.option(|g| g.pick(["unconfined", "custom"]).to_owned()),
            ..SecurityModules::default()
        },
        userns: g.pick([UserNamespace::Host, UserNamespace::Auto]),
        resources: resources(g),
        ulimits: g.list(|g| Ulimit {
            name: g.word(),
            soft: g.number(),
            hard: g.number(),
        }),
        sysctls: g.map(),
        devices: g.list(|g| Device {
            source: g.path(),
            target: g.path(),
            permissions: g.pick(["r", "rwm"]).into(),
        }),
        device_requests: Vec::from_iter(DeviceRequest::from_cdi_names(g.list(Generator::word))),
        runtime: g.option(|_| NVIDIA_RUNTIME.into()),
        device_rules: g.list(|_| "c 188:* rwm".to_owned()),
        api_socket: g.flag(),
        shm_bytes: g.option(Generator::number),
        ipc: namespace(g),
        pid: namespace(g),
        uts: namespace(g),
        cgroup: namespace(g),
        oom_score_adj: g.option(Generator::number),
        cgroup_parent: g.option(Generator::word),
        log: LogConfig {
            driver: g.pick(["", "local"]).into(),
            options: g.map(),
        },
        image_groups: None,
        last_words: g.option(Generator::path),
    }
}

fn mount(g: &mut Generator) -> Mount {
    let mounts = [
        Mount::Bind {
            source: g.path().into(),
            target: g.path(),
            read_only: g.flag(),
            propagation: g.option(|_| "rslave".into()),
            create_source: g.flag(),
            submounts: g.pick([Submounts::Follow, Submounts::Leave, Submounts::Writable]),
        },
        Mount::Volume {
            name: g.word(),
            target: g.path(),
            read_only: g.flag(),
            no_copy: g.flag(),
            subpath: g.option(Generator::word),
            labels: g.map(),
            driver: g.word(),
            options: g.map(),
        },
        Mount::Image {
            image: g.word(),
            target: g.path(),
            subpath: g.option(Generator::word),
        },
        Mount::Tmpfs {
            target: g.path(),
            size_bytes: g.option(Generator::number),
            mode: g.option(|_| 0o700),
            options: g.list(|g| g.pick(["noexec", "uid=1000"]).to_owned()),
        },
    ];
    g.pick(mounts)
}

fn resources(g: &mut Generator) -> Resources {
    let rate = |g: &mut Generator| DeviceRate {
        path: g.path(),
        rate: g.number(),
    };
    Resources {
        memory_bytes: g.option(Generator::number),
        memory_swap_bytes: g.option(Generator::number),
        memory_reservation_bytes: g.option(Generator::number),
        nano_cpus: g.option(Generator::number),
        cpu_shares: g.option(Generator::number),
        cpu_quota_us: g.option(Generator::number),
        cpu_period_us: g.option(Generator::number),
        cpuset_cpus: g.option(|_| "0-1".into()),
        cpuset_mems: g.option(|_| "0".into()),
        pids: g.option(Generator::number),
        memory_swappiness: g.option(|_| 60),
        oom_kill_disable: g.option(Generator::flag),
        cpu_realtime_runtime_us: g.option(Generator::number),
        cpu_realtime_period_us: g.option(Generator::number),
        block_io: BlockIo {
            weight: g.option(Generator::number),
            device_weights: g.list(|g| DeviceWeight {
                path: g.path(),
                weight: g.number(),
            }),
            read_bytes: g.list(rate),
            write_bytes: g.list(rate),
            read_operations: g.list(rate),
            write_operations: g.list(rate),
        },
    }
}

/// SplitMix64.
struct Generator(u64);

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }

    fn pick<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        Vec::from(choices).swap_remove(self.below(N))
    }

    fn flag(&mut self) -> bool {
        self.pick([false, true])
    }

    /// 10 to 999.
    fn number<T: From<u16>>(&mut self) -> T {
        T::from(10 + self.below(990) as u16)
    }

    fn duration(&mut self) -> Duration {
        Duration::from_secs(self.number())
    }

    fn address(&mut self) -> [u8; 4] {
        [192, 0, 2, self.below(256) as u8]
    }

    fn word(&mut self) -> String {
        format!("w{}", self.below(1 << 30))
    }

    fn path(&mut self) -> String {
        format!("/{}", self.word())
    }

    fn variable(&mut self) -> String {
        format!("{}={}", self.word(), self.word())
    }

    fn option<T>(&mut self, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| value(self))
    }

    /// Up to two items.
    fn list<T, C: FromIterator<T>>(&mut self, item: impl Fn(&mut Self) -> T) -> C {
        (0..self.below(3)).map(|_| item(self)).collect()
    }

    fn words(&mut self) -> Vec<String> {
        self.list(Self::word)
    }

    fn map(&mut self) -> BTreeMap<String, String> {
        self.list(|g| (g.word(), g.word()))
    }
}
