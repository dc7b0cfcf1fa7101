//! Tests the conversion of service specs in both directions.

use std::time::Duration;

use orc_base::Kind;
use orc_host::container::{
    ContainerSpec, LogConfig, NetworkMode, Resources, RestartPolicy, RestartTiming, Ulimit,
};
use orc_host::image::Healthcheck;
use orc_host::network::{EndpointSpec, Protocol};
use orc_host::swarm::{Hooks, SourceFile, TaskSpec};

use super::*;

/// The request that `docker service create` 28 sends when most of its flags are set.
const FULL_REQUEST: &str = r#"{"Name":"web","Labels":{"a":"b"},"TaskTemplate":{"ContainerSpec":{"Image":"nginx:latest","Labels":{"c":"d"},"Command":["sh","-c"],"Args":["echo","hi"],"Hostname":"h","Env":["A=b"],"Dir":"/w","User":"1:2","Groups":["5"],"Init":true,"StopSignal":"INT","TTY":true,"ReadOnly":true,"Mounts":[{"Type":"tmpfs","Target":"/t"}],"StopGracePeriod":3000000000,"Healthcheck":{"Test":["CMD-SHELL","true"],"Interval":3000000000},"Hosts":["1.2.3.4 db"],"DNSConfig":{"Nameservers":["1.1.1.1"],"Search":["b"],"Options":["a"]},"Secrets":[{"File":{"Name":"pw","UID":"0","GID":"0","Mode":292},"SecretID":"secid","SecretName":"pw"}],"Configs":[{"File":{"Name":"/etc/x","UID":"0","GID":"0","Mode":288},"ConfigID":"cfgid","ConfigName":"cf"}],"Isolation":"default","Sysctls":{"net.core.somaxconn":"5"},"CapabilityAdd":["CAP_NET_ADMIN"],"CapabilityDrop":["ALL"],"Ulimits":[{"Name":"nofile","Hard":6,"Soft":5}],"OomScoreAdj":5},"Resources":{"Limits":{"NanoCPUs":500000000,"MemoryBytes":67108864,"Pids":5},"Reservations":{"NanoCPUs":100000000,"MemoryBytes":10485760}},"RestartPolicy":{"Condition":"on-failure","Delay":1000000000,"MaxAttempts":3,"Window":9000000000},"Placement":{"Constraints":["node.role==manager"],"Preferences":[{"Spread":{"SpreadDescriptor":"node.labels.z"}}],"MaxReplicas":2},"Networks":[{"Target":"overid"}],"LogDriver":{"Name":"json-file","Options":{"max-size":"1m"}},"ForceUpdate":0},"Mode":{"Replicated":{"Replicas":3}},"UpdateConfig":{"Parallelism":0,"Delay":1000000000,"FailureAction":"rollback","Monitor":3000000000,"MaxFailureRatio":0.1,"Order":"start-first"},"RollbackConfig":{"Parallelism":2,"FailureAction":"pause","Monitor":5000000000,"MaxFailureRatio":0,"Order":"stop-first"},"EndpointSpec":{"Mode":"vip","Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"},{"Protocol":"udp","TargetPort":53,"PublishedPort":53,"PublishMode":"host"}]}}"#;

fn full_spec() -> ServiceSpec {
    let strings = |strings: &[&str]| strings.iter().map(|item| (*item).to_owned()).collect();
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let file = |source: &str, target: &str, mode| SourceFile {
        source: source.into(),
        target: target.into(),
        uid: 0,
        gid: 0,
        mode,
    };
    let container = ContainerSpec {
        image: "nginx:latest".into(),
        entrypoint: Some(strings(&["sh", "-c"])),
        command: Some(strings(&["echo", "hi"])),
        env: strings(&["A=b"]),
        working_dir: Some("/w".into()),
        user: Some("1:2".into()),
        groups: strings(&["5"]),
        hostname: Some("h".into()),
        labels: [pair("c", "d")].into(),
        tty: true,
        stop_signal: Some("INT".into()),
        stop_timeout: Some(Duration::from_secs(3)),
        healthcheck: Some(Healthcheck {
            test: strings(&["CMD-SHELL", "true"]),
            interval: Some(Duration::from_secs(3)),
            ..Healthcheck::default()
        }),
        mounts: vec![orc_host::container::Mount::Tmpfs {
            target: "/t".into(),
            size_bytes: None,
            mode: None,
            options: Vec::new(),
        }],
        networks: vec![EndpointSpec {
            network: "overid".into(),
            ..EndpointSpec::default()
        }],
        dns: strings(&["1.1.1.1"]),
        dns_search: strings(&["b"]),
        dns_options: strings(&["a"]),
        extra_hosts: vec![pair("db", "1.2.3.4")],
        restart: RestartPolicy::OnFailure { max_retries: None },
        restart_pace: RestartTiming {
            delay: Some(Duration::from_secs(1)),
            window: Some(Duration::from_secs(9)),
            max_attempts: Some(3),
        },
        read_only: true,
        init: true,
        cap_add: strings(&["CAP_NET_ADMIN"]),
        cap_drop: strings(&["ALL"]),
        resources: Resources {
            nano_cpus: Some(500_000_000),
            memory_bytes: Some(64 << 20),
            pids: Some(5),
            ..Resources::default()
        },
        ulimits: vec![Ulimit {
            name: "nofile".into(),
            soft: 5,
            hard: 6,
        }],
        sysctls: [pair("net.core.somaxconn", "5")].into(),
        oom_score_adj: Some(5),
        log: LogConfig {
            driver: "json-file".into(),
            options: [pair("max-size", "1m")].into(),
        },
        ..ContainerSpec::default()
    };
    ServiceSpec {
        name: "web".into(),
        labels: [pair("a", "b")].into(),
        task: TaskSpec {
            container,
            credentials: None,
            verbatim: Vec::new(),
            secrets: vec![file("pw", "/run/secrets/pw", 0o444)],
            configs: vec![file("cf", "/etc/x", 0o440)],
            reservation: Resources {
                nano_cpus: Some(100_000_000),
                memory_bytes: Some(10 << 20),
                ..Resources::default()
            },
            constraints: strings(&["node.role==manager"]),
            platforms: Vec::new(),
            spread: strings(&["node.labels.z"]),
            max_per_node: 2,
            force_update: 0,
            hooks: Hooks::default(),
            sidecars: Vec::new(),
        },
        mode: ServiceMode::Replicated(3),
        update: Some(UpdatePolicy {
            parallelism: 0,
            delay: Duration::from_secs(1),
            on_failure: FailureAction::Rollback,
            monitor: Duration::from_secs(3),
            max_failure_ratio: 0.1,
            start_first: true,
        }),
        rollback: Some(UpdatePolicy {
            parallelism: 2,
            monitor: Duration::from_secs(5),
            ..UpdatePolicy::default()
        }),
        ports: vec![
            ServicePort {
                target: 80,
                published: Some(8080),
                ..ServicePort::default()
            },
            ServicePort {
                protocol: Protocol::Udp,
                target: 53,
                published: Some(53),
                on_host: true,
                ..ServicePort::default()
            },
        ],
        resolution: Resolution::Vip,
    }
}

fn read(text: &str) -> Result<(ServiceSpec, Vec<String>)> {
    spec_from_wire(&serde_json::from_str(text).unwrap())
}

#[test]
fn docker_cli_request_is_parsed() {
    let (read, warnings) = read(FULL_REQUEST).unwrap();
    assert_eq!(warnings, [""; 0]);
    assert_eq!(read, full_spec());
}

#[test]
fn specs_round_trip() {
    let mut specs = vec![full_spec(), ServiceSpec::default()];
    specs.extend(
        [
            ServiceMode::Global,
            ServiceMode::GlobalJob,
            ServiceMode::ReplicatedJob {
                concurrent: 2,
                completions: 5,
            },
        ]
        .map(|mode| ServiceSpec {
            mode,
            resolution: Resolution::Dnsrr,
            ..ServiceSpec::default()
        }),
    );
    let container = |container| ServiceSpec {
        task: TaskSpec {
            container,
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    };
    specs.push(container(ContainerSpec {
        entrypoint: Some(Vec::new()),
        restart: RestartPolicy::Always,
        restart_pace: RestartTiming {
            delay: Some(Duration::ZERO),
            ..RestartTiming::default()
        },
        network_mode: NetworkMode::Host,
        platform: Some("linux/amd64".into()),
        no_new_privileges: true,
        seccomp_profile: Some("{}".into()),
        ..ContainerSpec::default()
    }));
    specs.push(container(ContainerSpec {
        seccomp_unconfined: true,
        stop_timeout: Some(Duration::ZERO),
        ..ContainerSpec::default()
    }));
    for original in specs {
        let text = serde_json::to_string(&spec_to_wire(&original).unwrap()).unwrap();
        assert_eq!(read(&text).unwrap(), (original, vec![]), "{text}");
    }
}

#[test]
fn minimal_request_gets_docker_defaults() {
    let (spec, warnings) = read(
        r#"{"Name":"j","TaskTemplate":{"ContainerSpec":{"Image":"a","Init":false},"ForceUpdate":0},"Mode":{"ReplicatedJob":{"TotalCompletions":4}},"Networks":[{"Target":"n","Aliases":["x"]}]}"#,
    )
    .unwrap();
    assert_eq!(warnings, [""; 0]);
    assert_eq!(
        spec.mode,
        ServiceMode::ReplicatedJob {
            concurrent: 1,
            completions: 4
        }
    );
    let container = &spec.task.container;
    assert_eq!(container.restart, RestartPolicy::Always);
    assert_eq!(container.networks[0].aliases, ["x"]);
}

#[test]
fn errors_name_the_invalid_member() {
    let task = |members: &str| {
        format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"Image":"a"}},{members}}}}}"#)
    };
    let container = |members: &str| {
        format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"Image":"a",{members}}}}}}}"#)
    };
    for (text, expected) in [
        ("{}".into(), "ContainerSpec"),
        (task(r#""Runtime":"plugin""#), "Runtime"),
        (task(r#""PluginSpec":{"Name":"x"}"#), "PluginSpec"),
        (
            task(r#""RestartPolicy":{"Condition":"often"}"#),
            "Condition",
        ),
        (
            task(r#""Resources":{"Limits":{"MemoryBytes":-1}}"#),
            "Limits.MemoryBytes",
        ),
        (task(r#""Networks":[{"Target":"none"}]"#), "Networks"),
        (
            task(r#""Networks":[{"Target":"host"},{"Target":"a"}]"#),
            "Networks",
        ),
        (container(r#""Isolation":"hyperv""#), "Isolation"),
        (container(r#""Hosts":["db"]"#), "Hosts"),
        (container(r#""Secrets":[{"SecretName":"pw"}]"#), "pw"),
        (
            container(r#""Configs":[{"ConfigName":"c","File":{"Name":"x","UID":"bob"}}]"#),
            "UID",
        ),
        (
            container(r#""Configs":[{"ConfigName":"c","Runtime":{},"File":{"Name":"x"},"Odd":1}]"#),
            "Odd",
        ),
        (
            container(r#""Privileges":{"CredentialSpec":{"File":"x"}}"#),
            "CredentialSpec",
        ),
    ] {
        let error = read(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    for (members, expected) in [
        (r#""Mode":{"Global":{},"Replicated":{}}"#, "Mode"),
        (r#""EndpointSpec":{"Mode":"magic"}"#, "EndpointSpec.Mode"),
        (
            r#""EndpointSpec":{"Ports":[{"PublishedPort":5}]}"#,
            "TargetPort",
        ),
        (
            r#""EndpointSpec":{"Ports":[{"TargetPort":5,"Protocol":"sctp"}]}"#,
            "sctp",
        ),
        (r#""UpdateConfig":{"Order":"random"}"#, "UpdateConfig.Order"),
        (r#""UpdateConfig":{"MaxFailureRatio":2}"#, "MaxFailureRatio"),
        (
            r#""RollbackConfig":{"FailureAction":"retry"}"#,
            "RollbackConfig",
        ),
    ] {
        let text = format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"Image":"a"}}}},{members}}}"#);
        let error = read(&text).unwrap_err();
        assert!(error.to_string().contains(expected), "{text}: {error}");
        assert!(matches!(error.kind(), Kind::Invalid | Kind::Unsupported));
    }
    let (_, warnings) = read(&task(r#""Sparkle":1"#)).unwrap();
    assert!(warnings[0].contains("TaskTemplate.Sparkle"), "{warnings:?}");
}
