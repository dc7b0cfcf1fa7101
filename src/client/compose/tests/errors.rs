//! Invalid input: the first line of each error gives the position and the fix.
//! `testdata/config/mistakes-*.txt` has more cases, including their source excerpts.

use super::support::{
    PROJECT_DIR, fake_host, load_error, load_with, options, plan_of, project, up,
};
use crate::load::LoadOptions;
use crate::plan::{Goal, Up};

#[track_caller]
fn check(text: &str, expected: &str) {
    let found = load_error(text);
    assert_eq!(found.lines().next(), Some(expected));
}

#[test]
fn invalid_files() {
    for (text, expected) in [
        (
            "services:\n  web:\n    image: x\n    prots: []\n",
            "compose.yaml:4:5: services.web: additional properties 'prots' not allowed: did you mean `ports`?",
        ),
        (
            "services:\n  web:\n    image: ${IMG:?say which}\n",
            "compose.yaml:3:12: services.web.image: required variable IMG is missing a value: say which",
        ),
        (
            "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, depends_on: [a]}\n",
            "compose.yaml:2:3: services.a.depends_on: dependency cycle detected: a -> b -> a",
        ),
        (
            "services:\n  a: {image: x, networks: [n]}\n",
            "compose.yaml:2:28: services.a.networks: service \"a\" refers to undefined network n: declare it at the top level",
        ),
        (
            "services:\n  a: {image: x, volumes: ['data:/x']}\n",
            "compose.yaml:2:27: services.a.volumes[0]: service \"a\" refers to undefined volume data: declare it at the top level",
        ),
        (
            "services:\n  a: {image: x, secrets: [s]}\n",
            "compose.yaml:2:27: services.a.secrets[0]: service \"a\" refers to undefined secret s: declare it at the top level",
        ),
        (
            "services:\n  a: {image: x, depends_on: [b]}\n",
            "compose.yaml:2:30: services.a.depends_on: service \"a\" depends on undefined service \"b\"",
        ),
        (
            "services:\n  a: {image: x, container_name: c}\n  b: {image: x, container_name: c}\n",
            "compose.yaml:3:33: services.b.container_name: container name \"c\" is already in use by service \"a\"",
        ),
        (
            "services:\n  a: {image: x, restart: sometimes}\n",
            "compose.yaml:2:26: services.a.restart: invalid restart policy `sometimes`: use no, always, on-failure[:n] or unless-stopped",
        ),
        (
            "services:\n  a: {image: x, networks: {default: {ipv4_address: 1.2.3}}}\n",
            "compose.yaml:2:52: services.a.networks.default.ipv4_address: invalid IPv4 address `1.2.3`",
        ),
        (
            "services:\n  a: {image: x, scale: 2, deploy: {replicas: 3}}\n",
            "compose.yaml:2:24: services.a.scale: can't set distinct values on 'scale' and 'deploy.replicas'",
        ),
        (
            "services:\n  a: {command: x}\n",
            "compose.yaml:2:3: services.a: service \"a\" has neither an image nor a build context specified",
        ),
        (
            "services:\n  a: {image: x, mem_limit: lots}\n",
            "compose.yaml:2:28: services.a.mem_limit: invalid size `lots`: use a value such as 512k, 64m or 1g",
        ),
        (
            "services:\n  a: {image: x, scale: -1}\n",
            "compose.yaml:2:24: services.a.scale: must be greater than or equal to 0",
        ),
        ("", "compose.yaml: empty compose file"),
    ] {
        check(text, expected);
    }
}

#[test]
fn missing_files() {
    let none = crate::load::load_from(&options(), &crate::load::files::MemoryFiles::default());
    let error = none.unwrap_err();
    assert_eq!(error.kind(), orc_base::Kind::NotFound);
    assert!(
        error
            .to_string()
            .starts_with("no configuration file provided")
    );

    let named = LoadOptions {
        files: vec!["other.yaml".into()],
        ..options()
    };
    let error = load_with("services: {}", &[], &named)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        format!("open {PROJECT_DIR}/other.yaml: no such file or directory")
    );

    check(
        "services:\n  a: {image: x, env_file: [gone.env]}\n",
        "compose.yaml:2:28: services.a.env_file[0]: env file /home/demo/gone.env not found: create it or set `required: false`",
    );
    let error = load_error("services:\n  a: {extends: {file: gone.yaml, service: b}}\n");
    assert!(
        error.starts_with("compose.yaml:2:7: services.a: extends: read"),
        "{error}"
    );
    let error = load_error("include: [gone.yaml]\n");
    assert!(
        error.starts_with("compose.yaml:1:11: include[0]: include: read"),
        "{error}"
    );
}

#[test]
fn extends_and_include_cycles() {
    let error = load_error("services:\n  a: {extends: b}\n  b: {extends: a}\n");
    assert!(
        error.contains("circular reference in extends: a -> b -> a"),
        "{error}"
    );
    let error = load_error("include: [compose.yaml]\n");
    assert!(
        error.contains("include cycle detected: compose.yaml includes compose.yaml"),
        "{error}"
    );
}

#[test]
fn invalid_names() {
    let bad = |name: &str| {
        let options = LoadOptions {
            project_name: Some(name.into()),
            ..options()
        };
        load_with("services: {}", &[], &options)
            .unwrap_err()
            .to_string()
    };
    for name in ["../x", "-rf", "Demo", "a b", &"x".repeat(300)] {
        assert!(bad(name).starts_with("invalid project name"), "{name}");
    }
    for text in [
        "services: {'a b': {image: x}}",
        "services: {'é': {image: x}}",
        "volumes: {'..': {}}",
        "networks: {n: {name: ../x}}",
        "volumes: {v: {name: -rf}}",
        "services: {a: {image: x, container_name: ../x}}",
    ] {
        assert!(load_error(text).contains("invalid name `"), "{text}");
    }
}

#[tokio::test]
async fn unsupported_features_fail_before_any_change() {
    let host = fake_host();
    for (text, expected) in [
        (
            "services:\n  a: {build: {context: ., isolation: hyperv}}\n",
            "services.a.build.isolation: not supported",
        ),
        (
            "services:\n  a: {image: x, volumes: [{type: bind, source: '', target: /c}]}\n",
            "services.a.volumes[0]: the `source` of a bind mount is empty",
        ),
        (
            "services:\n  a: {image: x, isolation: hyperv}\n",
            "services.a.isolation: not supported: only applies to Windows: remove it",
        ),
        (
            "services:\n  a: {image: x, storage_opt: {size: 1G}}\n",
            "services.a.storage_opt: not supported: container layers have no storage quota: remove it",
        ),
        (
            "services:\n  a: {image: x, pull_policy: sometimes}\n",
            "services.a.pull_policy: invalid pull policy `sometimes`: use always, missing, never, build, daily, weekly or every_",
        ),
        (
            "services:\n  a: {image: x, pull_policy: every_12x}\n",
            "services.a.pull_policy: invalid duration `12x`: use numbers with the units w, d, h, m or s, such as 12h or 1d12h",
        ),
        (
            "services:\n  a: {image: x, volumes: [{type: cluster, source: c, target: /c}]}\n",
            "services.a.volumes[0]: not supported: volumes of type `cluster`: use type volume",
        ),
        (
            "services:\n  a: {image: x, volumes: [{type: npipe, source: c, target: /c}]}\n",
            "services.a.volumes[0]: not supported: named pipes only exist on Windows",
        ),
        (
            "services:\n  a: {image: x, volumes: [{type: image, target: /c}]}\n",
            "services.a.volumes[0]: an image mount requires an image in `source`",
        ),
        (
            "services:\n  a: {image: x, ports: ['53:53/sctp']}\n",
            "services.a.ports[0]: not supported: sctp",
        ),
        (
            "services:\n  a: {image: x}\nnetworks: {default: {driver: overlay}}\n",
            "networks.default.driver: not supported",
        ),
        (
            "services:\n  a: {image: x}\nnetworks: {default: {ipam: {config: [{subnet: 'fd00::/64'}, {subnet: 10.0.0.0/24}, {subnet: 'fd01::/64'}]}}}\n",
            "networks.default.ipam.config[2]: not supported",
        ),
        (
            "services:\n  a: {image: x, secrets: [s]}\nsecrets: {s: {external: true}}\n",
            "services.a.secrets[0]: unsupported external secret s: a standalone host does not store secrets: use file, environment or content",
        ),
        (
            "services:\n  a: {image: x, configs: [c]}\nconfigs: {c: {external: true, name: real}}\n",
            "services.a.configs[0]: unsupported external config real: ",
        ),
        (
            "services:\n  a: {image: x, secrets: [s]}\nsecrets: {s: {driver: vault}}\n",
            "compose.yaml:3:23: secrets.s.driver: not supported: drivers for secrets",
        ),
        (
            "services:\n  a: {image: x, post_start: [{user: x}]}\n",
            "services.a.post_start[0]: missing property 'command'",
        ),
        (
            "services:\n  a: {image: x, security_opt: ['seccomp=/p.json']}\n",
            "services.a.security_opt: seccomp profile: ",
        ),
        (
            "services:\n  a: {image: x, volumes: ['./nginx.conf:/c']}\n",
            "compose.yaml:2:27: services.a.volumes[0]: bind source path does not exist: /home/demo/nginx.conf: it looks like a file name",
        ),
        (
            "services:\n  a: {image: x, volumes: [{type: bind, source: ./d, target: /d, bind: {create_host_path: false}}]}\n",
            "bind source path does not exist: /home/demo/d",
        ),
        (
            "services:\n  a: {image: x, configs: [c]}\nconfigs: {c: {file: ./gone}}\n",
            "compose.yaml:3:21: configs.c.file: file /home/demo/gone does not exist",
        ),
        (
            "services:\n  a: {image: x, secrets: [{source: s, mode: 0400}]}\nsecrets: {s: {file: .}}\n",
            "secrets.s.file: /home/demo is a directory: specify a file",
        ),
    ] {
        let error = plan_of(&host, &project(text), &up())
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    assert!(host.calls().is_empty());
}

#[tokio::test]
async fn ignored_attributes_warn() {
    let host = fake_host();
    let text = "services:\n  a: {image: busybox, cpu_count: 2, logging: {driver: gelf}, deploy: {placement: {constraints: [x]}}}\n";
    let plan = plan_of(&host, &project(text), &up()).await.unwrap();
    assert_eq!(
        plan.warnings,
        [
            "compose.yaml:2:0: services.a.cpu_count: ignored: only applies to Windows"
                .replace("2:0", &position_of(text, "2,")),
            "compose.yaml:2:79: services.a.deploy.placement: ignored: only applies to a cluster"
                .replace("2:79", &position_of(text, "{constraints")),
            "compose.yaml:2:0: services.a.logging.driver: logging driver `gelf` is not supported: logs are written to orc's own log files"
                .replace("2:0", &position_of(text, "gelf")),
        ]
    );
}

/// The position of `needle` in `text`, as `line:column`.
fn position_of(text: &str, needle: &str) -> String {
    let at = text.find(needle).unwrap();
    let line = text[..at].matches('\n').count() + 1;
    let column = at - text[..at].rfind('\n').map_or(0, |end| end + 1) + 1;
    format!("{line}:{column}")
}

#[tokio::test]
async fn invalid_scale_and_ports_fail_before_any_change() {
    let host = fake_host();
    let scaled = |count| {
        Goal::Up(Up {
            scale: [("a".to_owned(), count)].into(),
            ..Up::default()
        })
    };
    let error = |text: &'static str, goal: Goal| {
        let host = host.clone();
        async move {
            plan_of(&host, &project(text), &goal)
                .await
                .unwrap_err()
                .to_string()
        }
    };
    let plain = "services: {a: {image: busybox}}";
    assert!(
        error(plain, scaled(1_000_000_000))
            .await
            .contains("1000000000 replicas exceed the limit")
    );
    let many = "services: {a: {image: busybox, ports: ['1-10001']}}";
    assert!(
        error(many, scaled(2))
            .await
            .contains("20002 published ports exceed the limit")
    );
    let everything = "services: {a: {image: busybox, ports: ['1-65535:1-65535']}}";
    assert!(load_error(everything).contains("too many ports (limit 12000)"));
    let fixed = "services: {a: {image: busybox, ports: ['80:80']}}";
    assert!(
        error(fixed, scaled(2))
            .await
            .contains("2 replicas cannot all publish host port 80")
    );
    let twice = "services: {a: {image: busybox, ports: ['80:80']}, b: {image: busybox, ports: ['127.0.0.1:80:81']}}";
    assert!(
        error(twice, up())
            .await
            .contains("services a and b both publish host port 80/tcp")
    );
    let named = "services: {a: {image: busybox, container_name: c}}";
    assert!(
        error(named, scaled(2))
            .await
            .contains("2 replicas cannot share the container name c")
    );
    assert!(host.calls().is_empty());
    // Different addresses, different protocols and ephemeral ports do not collide.
    let fine = "services: {a: {image: busybox, ports: ['127.0.0.1:80:80', '53:53/udp', '81']}, b: {image: busybox, ports: ['127.0.0.2:80:80', '53:53', '81']}}";
    assert!(plan_of(&host, &project(fine), &up()).await.is_ok());
}

#[test]
fn error_names_disabled_dependency() {
    let error = load_error(
        "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, profiles: [debug]}\n",
    );
    assert!(
        error.contains(
            "service \"b\" is required by \"a\" but is disabled. Can be enabled by profiles [debug]"
        ),
        "{error}"
    );
}

#[test]
fn large_files_are_read_in_bounded_time() {
    let many: String = (0..20_000)
        .map(|index| format!("  k{index}: v\n"))
        .collect();
    let text = format!("x-many:\n{many}services: {{a: {{image: x}}}}\n");
    assert!(load_with(&text, &[], &options()).is_ok());
    let bomb = format!(
        "x-a: &a [{}]\nx-b: [{}]\n",
        "x,".repeat(5_000),
        "*a,".repeat(5_000)
    );
    assert!(load_error(&bomb).contains("excessive aliasing"));
}

#[test]
fn undefined_references_are_reported_with_schema_errors() {
    let error = load_error(
        "services:\n  a: {image: x, prots: ['80:80'], depends_on: [bb], networks: [front], volumes: ['v:/v']}\n  b: {image: x, network_mode: 'service:c'}\nnetworks: {fronts: }\n",
    );
    for message in [
        "services.a: additional properties 'prots' not allowed",
        "service \"a\" depends on undefined service \"bb\"",
        "refers to undefined network front: did you mean `fronts`?",
        "service \"b\" depends on undefined service \"c\"",
    ] {
        assert!(error.contains(message), "{message}: {error}");
    }
    assert!(
        !error.contains("volume v"),
        "volume references must not be reported, since `volumes` may be misspelled: {error}"
    );
    // Names that a missing file might have defined are not reported as undefined.
    for incomplete in [
        "include: [gone.yaml]\nservices: {a: {image: x, depends_on: [b]}}\n",
        "services: {a: {extends: {file: gone.yaml, service: a}, depends_on: [b]}}\n",
    ] {
        let error = load_error(incomplete);
        assert!(error.contains("gone.yaml"), "{error}");
        assert!(!error.contains("undefined"), "{error}");
    }
}

#[tokio::test]
async fn all_plan_errors_are_reported_with_positions() {
    let host = fake_host();
    let text = "services:\n  a: {image: busybox, isolation: hyperv, ports: ['53:53/sctp', '80:80']}\n  b: {image: busybox, ports: ['81:81', '80:80'], container_name: c}\n";
    let goal = Goal::Up(Up {
        scale: [("b".to_owned(), 2)].into(),
        ..Up::default()
    });
    let error = plan_of(&host, &project(text), &goal).await.unwrap_err();
    assert_eq!(
        error.kind(),
        orc_base::Kind::Unsupported,
        "the combined error has the kind of the first error"
    );
    let error = error.to_string();
    for (message, at) in [
        ("services.a.isolation: not supported", "hyperv"),
        ("services.a.ports[0]: not supported: sctp", "'53"),
        (
            "services.b.container_name: 2 replicas cannot share the container name c",
            "c}",
        ),
        (
            "services.b.ports[0]: 2 replicas cannot all publish host port 81",
            "'81",
        ),
    ] {
        let expected = format!("compose.yaml:{}: {message}", position_of(text, at));
        assert!(error.contains(&expected), "{expected}: {error}");
    }
    let up = plan_of(&host, &project(text), &up()).await.unwrap_err();
    let shared = "services.b.ports[1]: services a and b both publish host port 80/tcp";
    assert!(up.to_string().contains(shared), "{up}");
    assert!(host.calls().is_empty());
}
