//! The grants that each attribute needs.

use std::collections::BTreeSet;

use crate::grants::{self, Surroundings};
use crate::load::files::MemoryFiles;
use crate::record::data::Inventory;
use crate::spec::Shape;
use crate::spec::service::SERVICE;
use crate::tests::support::project;

/// `SERVICE'S ATTRIBUTES [& TOP LEVEL] => GRANTS`, or `=> !ERROR`.
const CASES: &str = r#"
ports: ['80:80'], ipc: shareable, security_opt: [no-new-privileges], logging: {driver: local}, labels: [a=b] =>
volumes: ['./site:/s:ro', './new:/n', './new/sub:/r:ro', './data:/d', '.:/all:ro', 'v:/v'], secrets: [s] & volumes: {v: }, secrets: {s: {file: site/a}} =>
privileged: true, profiles: [off] => privileged
pre_start: [{command: a, privileged: true}] => privileged
post_start: [{command: a, privileged: true}] => privileged
pre_stop: [{command: a, privileged: true}] => privileged
use_api_socket: true, oom_kill_disable: true, oom_score_adj: -1 => oom_kill_disable oom_score_adj=-1 use_api_socket
cpu_rt_runtime: 1, cpu_rt_period: 2, gpus: all => gpus realtime
deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}} => gpus
network_mode: host, pid: 'container:x', ipc: host, uts: host => ipc=host network_mode=host pid=container:x uts=host
cgroup: host, cgroup_parent: /, userns_mode: host, runtime: r => cgroup=host cgroup_parent=/ runtime=r userns_mode=host
cap_add: [ALL], devices: [/dev/sda], device_cgroup_rules: ['a *:* r'] => cap_add=ALL device=/dev/sda device_cgroup_rules=a *:* r
security_opt: [seccomp=/etc/x] => file=/etc/x security_opt=seccomp=/etc/x
volumes_from: ['container:x'], external_links: [z] => container=x container=z
provider: {type: sh} => provider=sh
models: [m] & models: {m: {model: m}} => model=m
logging: {driver: syslog} => logging=syslog
labels: [orc.dev/systemd=true], annotations: [com.docker.a=b] => label=com.docker.a=b label=orc.dev/systemd=true
volumes: ['/etc:/e:ro', '/srv/a/../..:/r'] => bind=/ bind=/etc:ro
volumes: [{type: bind, source: /mnt, target: /m, read_only: true, bind: {recursive: writable}}] => bind=/mnt
volumes: ['.:/all'] => bind=/srv/old
volumes: ['./data:/d', './data/link:/l:ro'] => bind=/srv/old/data/link:ro
volumes: ['../../etc:/e:ro'] => !leads out of the repository
volumes: ['./certs:/c:ro'] => !is not in the commit
volumes: ['/home/demo/db:/d'] => !would be deleted
& volumes: {v: {driver_opts: {o: bind, type: none, device: ./db}}} => !would be deleted
& volumes: {v: {driver_opts: {o: bind, device: /}}} => driver=local,device="/",o="bind"
& volumes: {v: {name: bank_db}, demo_e: {external: true}, x_db: } => volume=bank_db volume=demo_e volume=demo_x_db
networks: [n] & networks: {n: {name: host}, m: {driver: macvlan, ipam: {config: [{subnet: 8.8.8.0/24}]}}} => driver=macvlan network=host subnet=8.8.8.0/24
secrets: [s], configs: [c] & secrets: {s: {external: true}}, configs: {c: {file: /etc/shadow}} => file=/etc/shadow secret=s
& x-orc-backup: {repository: /backups, password_file: /key} => backup=/backups file=/key
& x-orc-backup: {repository: ./backups, password_file: key} => !would be deleted
build: {context: ., additional_contexts: {a: 'docker-image://a', b: site}, cache_from: [a]} =>
build: {context: /root, additional_contexts: {a: ../../var}} => file=/root file=/root/Dockerfile file=/var
build: {dockerfile: /etc/x, additional_contexts: {a: 'oci-layout:///x'}} => build.context=oci-layout:///x file=/etc/x
build: {tags: ['postgres:17', demo-x], cache_to: ['type=local,dest=/etc']} => build.cache=type=local,dest=/etc image=postgres
build: {network: host, ssh: [default], privileged: true, entitlements: [network.host]} => build.entitlements=network.host build.network=host build.ssh=default privileged
"#;

/// These affect only the project's containers, or name files that the loader reads.
const HARMLESS: &str = "attach blkio_config cap_drop command container_name cpu_count cpu_percent cpu_period cpu_quota cpu_shares cpus
    cpuset credential_spec depends_on develop dns dns_opt dns_search domainname entrypoint env_file environment expose extends extra_hosts
    group_add healthcheck hostname image init isolation label_file links mac_address mem_limit mem_reservation mem_swappiness memswap_limit
    pids_limit platform pull_policy pull_refresh_after read_only restart scale shm_size stdin_open stop_grace_period stop_signal storage_opt
    sysctls tmpfs tty ulimits user working_dir";

#[test]
fn attributes_need_their_grants() {
    let data: Inventory = serde_json::from_value(serde_json::json!({"mounts": [
        {"service": "a", "target": "/d", "path": "/srv/old/data", "project_path": "./data", "nodes": [""]}
    ]}))
    .unwrap();
    let around = Surroundings {
        root: "/home/demo".as_ref(),
        files: &MemoryFiles([("/home/demo/site/a".into(), String::new())].into()),
        observed: &Default::default(),
        data: &data,
        owners: &[("volume=demo_x_db".into(), "demo_x".into())].into(),
    };
    let mut wrong = Vec::new();
    for (case, expected) in CASES.lines().filter_map(|line| line.split_once(" =>")) {
        let (service, top) = case.split_once('&').unwrap_or((case, ""));
        let project = project(&format!(
            "{{services: {{a: {{image: demo-a, {service}}}}}, {top}}}"
        ));
        let found = grants::needed(&project, &around);
        let is_right = match (&found, expected.strip_prefix(" !")) {
            (Err(error), Some(text)) => error.to_string().contains(text),
            (Ok(all), None) => {
                Vec::from_iter(all.iter().flat_map(|grant| grants::parse(grant))).join(" ")
                    == expected.trim()
            }
            _ => false,
        };
        wrong.extend((!is_right).then(|| format!("{case}: {found:?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_attribute_is_classified() {
    let Shape::Object(fields) = SERVICE else {
        panic!("a service is an object");
    };
    let known = BTreeSet::from_iter(
        HARMLESS.split_whitespace().chain(
            CASES
                .split_whitespace()
                .filter_map(|word| word.strip_suffix(':')),
        ),
    );
    for field in fields {
        assert!(known.contains(field.key), "{} needs a case", field.key);
    }
}
