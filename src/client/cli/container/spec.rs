//! Converts the flags of `run` and `create` to a container spec. The only I/O, reading `--env-file` and
//! `--label-file`, is injected as a parameter.

use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::block_io::BlockIo;
use orc_host::container::device_request::DeviceRequest;
use orc_host::container::isolation::{NET_RATE_LABEL, PROC_LIMITS_LABEL, SYSTEMD_LABEL};
use orc_host::container::system_mounts::SystemMounts;
use orc_host::container::{ContainerSpec, LogConfig, NetworkMode, Resources, RestartPolicy};
use orc_host::network::EndpointSpec;
use orc_notation::flags::env::{self, Environment};
use orc_notation::flags::{gpus, limits, mount, network, port, time};

use crate::container::flags::CreateFlags;

/// `attached` means that a client will attach to the container's stdin.
pub(crate) fn spec(
    flags: &CreateFlags,
    attached: bool,
    environment: &Environment<'_>,
) -> Result<ContainerSpec> {
    let (image, command) = flags
        .image_and_command
        .split_first()
        .ok_or_else(|| Error::invalid("an image is required"))?;
    let (network_mode, networks) = networks(flags)?;
    reject_unsupported(flags)?;
    orc_notation::reference::refuse_login(image)?;
    flags.trust.check(image)?;
    let security = limits::security(&flags.security_opt, environment.read)?;
    let restart = flags
        .restart
        .as_deref()
        .map(limits::restart)
        .transpose()?
        .unwrap_or_default();
    if flags.rm && restart != RestartPolicy::No {
        return Err(Error::invalid(
            "`--rm` conflicts with `--restart`: a removed container cannot be restarted",
        ));
    }
    let mut spec = ContainerSpec {
        image: image.clone(),
        platform: flags.platform.clone().filter(|text| !text.is_empty()),
        entrypoint: flags.entrypoint.clone().map(|program| vec![program]),
        command: (!command.is_empty()).then(|| command.to_vec()),
        env: environment.variables(&flags.env, &flags.env_file)?,
        working_dir: flags.workdir.clone(),
        user: flags.user.clone(),
        groups: flags.group_add.clone(),
        hostname: flags.hostname.clone(),
        domainname: flags.domainname.clone(),
        labels: labels(flags, environment)?,
        annotations: env::parse_pairs("annotation", &flags.annotation)?,
        tty: flags.tty,
        open_stdin: flags.interactive,
        stdin_once: flags.interactive && attached,
        stop_signal: flags.stop_signal.clone(),
        stop_timeout: time::timeout(flags.stop_timeout),
        healthcheck: flags.health.healthcheck()?,
        publish_all: flags.publish_all,
        network_mode,
        networks,
        dns: flags.dns.clone(),
        dns_search: flags.dns_search.clone(),
        dns_options: flags.dns_option.clone(),
        extra_hosts: flags
            .add_host
            .iter()
            .map(|text| network::add_host(text))
            .collect::<Result<_>>()?,
        restart,
        auto_remove: flags.rm,
        privileged: flags.privileged,
        read_only: flags.read_only,
        init: flags.init,
        cap_add: flags.cap_add.clone(),
        cap_drop: flags.cap_drop.clone(),
        no_new_privileges: security.no_new_privileges,
        seccomp_unconfined: security.seccomp_unconfined,
        seccomp_profile: security.seccomp_profile,
        system_mounts: SystemMounts {
            no_shm: flags.ipc.as_deref() == Some("none"),
            ..security.system_mounts
        },
        resources: resources(flags)?,
        ulimits: flags
            .ulimit
            .iter()
            .map(|text| limits::ulimit(text))
            .collect::<Result<_>>()?,
        sysctls: env::parse_pairs("kernel parameter", &flags.sysctl)?,
        runtime: flags.runtime.clone().filter(|name| !name.is_empty()),
        userns: flags.userns.as_deref().unwrap_or_default().parse()?,
        security_modules: security.modules,
        device_rules: flags.device_cgroup_rule.clone(),
        api_socket: flags.use_api_socket,
        shm_bytes: limits::size("shm-size", flags.shm_size.as_deref())?,
        ipc: limits::namespace("ipc", flags.ipc.as_deref().unwrap_or_default())?,
        pid: limits::namespace("pid", flags.pid.as_deref().unwrap_or_default())?,
        uts: limits::namespace("uts", flags.uts.as_deref().unwrap_or_default())?,
        cgroup: limits::namespace("cgroupns", flags.cgroupns.as_deref().unwrap_or_default())?,
        oom_score_adj: flags.oom_score_adj,
        cgroup_parent: flags.cgroup_parent.clone(),
        log: LogConfig {
            driver: flags.log_driver.clone().unwrap_or_default(),
            options: env::parse_pairs("log option", &flags.log_opt)?,
        },
        ..ContainerSpec::default()
    };
    add_storage(&mut spec, flags, &environment.directory)?;
    add_ports(&mut spec, flags)?;
    add_devices(&mut spec, flags)?;
    Ok(spec)
}

fn labels(
    flags: &CreateFlags,
    environment: &Environment<'_>,
) -> Result<std::collections::BTreeMap<String, String>> {
    let mut lines = Vec::new();
    for file in &flags.label_file {
        lines.extend(env::parse_label_file(file, &(environment.read)(file)?)?);
    }
    let to_text = |value: Option<bool>| value.map(|value| value.to_string());
    let flag_labels = [
        (
            orc_host::container::HEALTH_ON_FAILURE_LABEL,
            flags.health_on_failure.clone(),
        ),
        (NET_RATE_LABEL, flags.net_rate.clone()),
        (PROC_LIMITS_LABEL, to_text(flags.proc_limits)),
        (SYSTEMD_LABEL, to_text(flags.systemd)),
    ];
    let flag_labels = flag_labels.map(|(label, value)| Some(format!("{label}={}", value?)));
    env::parse_pairs(
        "label",
        lines
            .iter()
            .chain(&flags.label)
            .chain(flag_labels.iter().flatten()),
    )
}

/// The address and alias flags apply to the first `--network`.
fn networks(flags: &CreateFlags) -> Result<(NetworkMode, Vec<EndpointSpec>)> {
    let (mode, mut networks) = network::networks(&flags.network)?;
    let lists = [&flags.network_alias, &flags.link_local_ip, &flags.link];
    let single = [&flags.ip, &flags.ip6, &flags.mac_address];
    let has_endpoint_flags =
        lists.iter().any(|list| !list.is_empty()) || single.iter().any(|flag| flag.is_some());
    if !has_endpoint_flags {
        return Ok((mode, networks));
    }
    if mode != NetworkMode::Networks {
        return Err(Error::invalid(
            "`--network-alias`, `--ip`, `--ip6`, `--link-local-ip`, `--link` and `--mac-address` cannot be used with network mode host, none or container",
        ));
    }
    if networks.is_empty() {
        networks.push(EndpointSpec {
            network: "bridge".into(),
            ..EndpointSpec::default()
        });
    }
    let first = &mut networks[0];
    first.aliases.extend(flags.network_alias.iter().cloned());
    if let Some(ip) = &flags.ip {
        first.ipv4 = Some(network::ipv4(ip)?);
    }
    if let Some(ip) = &flags.ip6 {
        first.ipv6 = Some(network::ipv6(ip)?);
    }
    for ip in &flags.link_local_ip {
        first.link_local.push(network::link_local_ip(ip)?);
    }
    first
        .links
        .extend(flags.link.iter().map(|text| network::link(text)));
    first.mac = flags.mac_address.clone().or_else(|| first.mac.take());
    Ok((mode, networks))
}

fn add_storage(spec: &mut ContainerSpec, flags: &CreateFlags, directory: &Path) -> Result<()> {
    let driver = flags.volume_driver.as_deref().unwrap_or_default();
    spec.volume_driver = (!driver.is_empty()).then(|| driver.to_owned());
    for text in &flags.volume {
        spec.security_modules
            .relabel
            .extend(orc_notation::mount::relabel(text));
        match mount::volume(text, directory)? {
            mount::Volume::Anonymous(target) => drop(spec.anonymous_volumes.insert(target)),
            mount::Volume::Mount(mount) => spec.mounts.push(mount.with_volume_driver(driver)),
        }
    }
    for text in &flags.mount {
        spec.mounts.push(mount::mount(text, directory)?);
    }
    for text in &flags.volumes_from {
        spec.volumes_from.push(mount::volumes_from(text)?);
    }
    for text in &flags.tmpfs {
        spec.mounts.push(mount::tmpfs(text)?);
    }
    let mut targets = std::collections::BTreeSet::new();
    let mounts = spec.mounts.iter().map(|mount| mount.target());
    for target in mounts.chain(spec.anonymous_volumes.iter().map(String::as_str)) {
        if !targets.insert(target.trim_end_matches('/')) {
            return Err(Error::invalid(format!(
                "duplicate mount point `{target}`: remove one of the mounts"
            )));
        }
    }
    Ok(())
}

fn add_devices(spec: &mut ContainerSpec, flags: &CreateFlags) -> Result<()> {
    for text in &flags.gpus {
        spec.device_requests.push(gpus::request(text)?);
    }
    let mut names = Vec::new();
    for text in &flags.device {
        if orc_notation::cdi::is_qualified_name(text) {
            names.push(text.clone());
        } else {
            spec.devices.push(limits::device(text)?);
        }
    }
    spec.device_requests
        .extend(DeviceRequest::from_cdi_names(names));
    Ok(())
}

fn add_ports(spec: &mut ContainerSpec, flags: &CreateFlags) -> Result<()> {
    for text in &flags.publish {
        spec.ports.extend(port::publish(text)?);
    }
    for text in &flags.expose {
        spec.exposed_ports.extend(port::expose(text)?);
    }
    spec.exposed_ports
        .extend(spec.ports.iter().map(|binding| binding.port));
    Ok(())
}

fn resources(flags: &CreateFlags) -> Result<Resources> {
    let shared = flags.limits.resources()?;
    let rates = |flag: &str, texts: &[String], rate: fn(&str) -> Option<u64>| {
        let parse_rate = |text: &String| limits::device_rate(flag, text, rate);
        texts.iter().map(parse_rate).collect::<Result<_>>()
    };
    let (bytes, number) = (limits::bytes_per_second, limits::operations_per_second);
    Ok(Resources {
        memory_swappiness: flags
            .memory_swappiness
            .filter(|number| *number != -1)
            .map(limits::swappiness)
            .transpose()?,
        oom_kill_disable: flags.oom_kill_disable.then_some(true),
        block_io: BlockIo {
            weight: shared.block_io.weight,
            device_weights: flags
                .blkio_weight_device
                .iter()
                .map(|text| limits::device_weight(text))
                .collect::<Result<_>>()?,
            read_bytes: rates("device-read-bps", &flags.device_read_bps, bytes)?,
            write_bytes: rates("device-write-bps", &flags.device_write_bps, bytes)?,
            read_operations: rates("device-read-iops", &flags.device_read_iops, number)?,
            write_operations: rates("device-write-iops", &flags.device_write_iops, number)?,
        },
        ..shared
    })
}

/// Rejects compatibility flags that are set to an unsupported value.
fn reject_unsupported(flags: &CreateFlags) -> Result<()> {
    if let Some(mode) = flags
        .isolation
        .as_deref()
        .filter(|mode| !matches!(*mode, "" | "default"))
    {
        return Err(Error::unsupported(format!(
            "`--isolation {mode}` is not supported: other isolation modes only apply to Windows"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use orc_host::container::{Mount, NamespaceMode};

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: CreateFlags,
    }

    fn parse(line: &str) -> std::result::Result<ContainerSpec, String> {
        let args = std::iter::once("run").chain(line.split_whitespace());
        let flags = TestCli::try_parse_from(args)
            .map_err(|error| error.kind().to_string())?
            .flags;
        let environment = Environment {
            directory: "/here".into(),
            variable: &|name| (name == "HOME").then(|| "/root".into()),
            read: &|file| match file {
                "vars" => Ok("A=1\nHOME\n".into()),
                "profile.json" => Ok("{\"defaultAction\": \"SCMP_ACT_ALLOW\"}".into()),
                _ => Err(Error::not_found(format!(
                    "read {file}: no such file or directory"
                ))),
            },
        };
        spec(&flags, true, &environment).map_err(|error| error.to_string())
    }

    /// Formats the fields that differ from the default spec.
    fn non_default_fields(line: &str) -> String {
        match parse(line) {
            Err(error) => format!("error: {error}"),
            Ok(spec) => {
                let default = serde_json::to_value(ContainerSpec::default()).unwrap();
                let spec = serde_json::to_value(spec).unwrap();
                let fields = spec
                    .as_object()
                    .unwrap()
                    .iter()
                    .filter(|(name, value)| default[*name] != **value);
                fields
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            }
        }
    }

    fn check(line: &str, expected: &str) {
        assert_eq!(non_default_fields(line), expected, "{line}");
    }

    #[test]
    fn flags_match_docker_semantics() {
        check("busybox", r#"image="busybox""#);
        check(
            "busybox -d --rm x",
            r#"command=["-d","--rm","x"] image="busybox""#,
        );
        check(
            "-it --rm -w /x -u 1:2 -h me a:b sh -c true",
            concat!(
                r#"auto_remove=true command=["sh","-c","true"] hostname="me" image="a:b" open_stdin=true "#,
                r#"stdin_once=true tty=true user="1:2" working_dir="/x""#
            ),
        );
        check(
            "-e A=b -e HOME -e NOPE --env-file vars a",
            r#"env=["A=1","HOME=/root","A=b","HOME=/root","NOPE"] image="a""#,
        );
        check("--entrypoint= a", r#"entrypoint=[""] image="a""#);
        check(
            "-p 127.0.0.1:80:8080/udp a",
            concat!(
                r#"exposed_ports=[{"number":8080,"protocol":"udp"}] image="a" "#,
                r#"ports=[{"host_ip":"127.0.0.1","host_ports":[80,80],"port":{"number":8080,"protocol":"udp"}}]"#
            ),
        );
        check(
            "--health-cmd true --health-interval=1s --health-retries 2 a",
            concat!(
                r#"healthcheck={"interval":{"nanos":0,"secs":1},"retries":2,"start_interval":null,"start_period":null,"#,
                r#""test":["CMD-SHELL","true"],"timeout":null} image="a""#
            ),
        );
        check(
            "--restart on-failure:2 --init --read-only -l a=b --cap-drop ALL a",
            r#"cap_drop=["ALL"] image="a" init=true labels={"a":"b"} read_only=true restart={"on-failure":{"max_retries":2}}"#,
        );
        check(
            "--security-opt no-new-privileges --sysctl net.core.somaxconn=9 --shm-size 1m --stop-timeout 3 a",
            concat!(
                r#"image="a" no_new_privileges=true shm_bytes=1048576 stop_timeout={"nanos":0,"secs":3} "#,
                r#"sysctls={"net.core.somaxconn":"9"}"#
            ),
        );
    }

    #[test]
    fn networks_and_namespaces() {
        let spec =
            parse("--network front --network back --network-alias x --ip 10.0.0.2 --pid host a")
                .unwrap();
        assert_eq!(spec.networks.len(), 2);
        assert_eq!(spec.networks[0].aliases, ["x"]);
        assert_eq!(spec.networks[0].ipv4.unwrap().to_string(), "10.0.0.2");
        let six = parse("--ip6 fd00::2 --link-local-ip 169.254.0.2 --link db:base a").unwrap();
        let first = &six.networks[0];
        assert_eq!(first.ipv6.unwrap().to_string(), "fd00::2");
        assert_eq!(first.link_local[0].to_string(), "169.254.0.2");
        assert_eq!(
            (&*first.links[0].peer, &*first.links[0].alias),
            ("db", "base")
        );
        assert!(parse("--ip6 10.0.0.2 a").is_err());
        assert_eq!(spec.pid, NamespaceMode::Host);
        assert_eq!(
            parse("--network none a").unwrap().network_mode,
            NetworkMode::None
        );
        assert_eq!(
            parse("--network-alias x a").unwrap().networks[0].network,
            "bridge"
        );
    }

    #[test]
    fn storage_and_limits() {
        let spec = parse("-v ./x:/a:ro -v data:/b -v /c --tmpfs /d -m 64m --cpus 0.5 --memory-swap -1 --pids-limit -1 a").unwrap();
        assert!(
            matches!(&spec.mounts[0], Mount::Bind { source, read_only: true, .. } if source == Path::new("/here/x"))
        );
        assert!(matches!(&spec.mounts[1], Mount::Volume { name, .. } if name == "data"));
        assert!(spec.anonymous_volumes.contains("/c"));
        assert_eq!(spec.resources.memory_bytes, Some(64 << 20));
        assert_eq!(spec.resources.nano_cpus, Some(500_000_000));
        assert_eq!(
            (spec.resources.memory_swap_bytes, spec.resources.pids),
            (Some(-1), Some(-1))
        );
    }

    #[test]
    fn block_io_and_realtime_limits() {
        check(
            "--device-write-bps /dev/sda:1mb --device-read-bps /dev/sda:2k a",
            concat!(
                r#"image="a" resources={"block_io":{"device_weights":[],"read_bytes":[{"path":"/dev/sda","rate":2048}],"#,
                r#""read_operations":[],"weight":null,"write_bytes":[{"path":"/dev/sda","rate":1048576}],"write_operations":[]},"#,
                r#""cpu_period_us":null,"cpu_quota_us":null,"cpu_realtime_period_us":null,"cpu_realtime_runtime_us":null,"#,
                r#""cpu_shares":null,"cpuset_cpus":null,"cpuset_mems":null,"memory_bytes":null,"memory_reservation_bytes":null,"#,
                r#""memory_swap_bytes":null,"memory_swappiness":null,"nano_cpus":null,"oom_kill_disable":null,"pids":null}"#
            ),
        );
        let io = parse(
            "--blkio-weight 300 --blkio-weight-device /dev/sda:20 --device-read-iops /dev/sda:9 \
             --device-write-iops /dev/sda:8 a",
        );
        let io = io.unwrap().resources.block_io;
        assert_eq!((io.weight, io.device_weights[0].weight), (Some(300), 20));
        assert_eq!(
            (io.read_operations[0].rate, io.write_operations[0].rate),
            (9, 8)
        );
        let others =
            "--memory-swappiness 0 --oom-kill-disable --cpu-rt-runtime 5 --cpu-rt-period 10 a";
        let others = parse(others).unwrap().resources;
        assert_eq!(
            (others.memory_swappiness, others.oom_kill_disable),
            (Some(0), Some(true))
        );
        assert_eq!(
            (
                others.cpu_realtime_runtime_us,
                others.cpu_realtime_period_us
            ),
            (Some(5), Some(10))
        );
        assert_eq!(
            parse("--memory-swappiness -1 --blkio-weight 0 a")
                .unwrap()
                .resources,
            Resources::default()
        );
    }

    #[test]
    fn shared_resources_and_compatibility_flags() {
        check(
            "--volumes-from data --volumes-from other:ro a",
            r#"image="a" volumes_from=[{"container":"data","read_only":false},{"container":"other","read_only":true}]"#,
        );
        check(
            "--security-opt seccomp=profile.json --use-api-socket a",
            r#"api_socket=true image="a" seccomp_profile="{\"defaultAction\":\"SCMP_ACT_ALLOW\"}""#,
        );
        check(
            "--isolation default --userns host --disable-content-trust a",
            r#"image="a""#,
        );
        check("--runtime kata a", r#"image="a" runtime="kata""#);
        let spec = parse("--pid container:db --annotation a=b a").unwrap();
        assert_eq!(spec.pid, NamespaceMode::Container("db".into()));
        assert_eq!(spec.annotations["a"], "b");
        let args = ["run", "--device-cgroup-rule", "c 188:* rwm", "a"];
        assert_eq!(
            TestCli::try_parse_from(args)
                .unwrap()
                .flags
                .device_cgroup_rule,
            ["c 188:* rwm"]
        );
    }

    #[test]
    fn rejects_invalid_flags() {
        for bad in [
            "",
            "--nope a",
            "--rm --restart always a",
            "-p 0 a",
            "-v x a",
            "-v /a:/x -v /b:/x/ a",
            "--ip 1.2.3 a",
            "--network host --ip 10.0.0.2 a",
            "--network host --network b a",
            "--env-file none a",
            "--cpus 0 a",
            "--cpus 1 --cpu-quota 5 a",
            "-m x a",
            "--no-healthcheck --health-cmd x a",
            "--pull sometimes a",
            "--ulimit x a",
            "--device x a",
            "--security-opt x a",
            "--restart sometimes a",
            "--mount type=bind a",
            "--tmpfs x a",
            "--shm-size x a",
            "--health-interval x a",
            "-e =x a",
            "--label =x a",
            "--add-host x a",
            "--pid x a",
            "--userns nomap a",
            "--isolation hyperv a",
            "--disable-content-trust=false a",
            "--blkio-weight-device /dev/sda a",
            "--blkio-weight-device sda:10 a",
            "--device-read-bps /dev/sda:x a",
            "--device-read-iops /dev/sda:1k a",
            "--memory-swappiness 101 a",
            "--memory-swappiness -2 a",
            "--volumes-from :ro a",
            "--volumes-from x:what a",
            "--security-opt seccomp=none.json a",
            "--security-opt seccomp=vars a",
        ] {
            assert!(parse(bad).is_err(), "{bad}: {}", non_default_fields(bad));
        }
    }
}
