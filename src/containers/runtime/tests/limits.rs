//! Tests of cgroup limits, OOM kills, pausing and stats.

use std::time::Duration;

use orc_base::Kind;
use orc_host::container::block_io::{BlockIo, DeviceRate};
use orc_runtime::signal;
use orc_runtime::spec::{Device, DeviceKind, DeviceRule, Resources};

use crate::fixture::Fixture;

crate::tests! {
    memory_limit_causes_oom_kill
    pids_are_limited
    cpus_are_limited
    optional_limits_are_applied_or_reported
    limits_change_while_a_container_runs
    freeze_suspends_processes
    stats_report_usage
    requested_devices_are_created
    device_rules_allow_created_nodes
    invalid_limits_are_rejected
    cgroup_in_use_is_a_conflict
}

async fn memory_limit_causes_oom_kill(fixture: Fixture) {
    let mut spec = fixture.script("x=xxxxxxxxxxxxxxxx; while :; do x=$x$x; done");
    spec.resources = Resources {
        memory_bytes: Some(16 << 20),
        memory_swap_bytes: Some(16 << 20),
        ..Resources::default()
    };
    let outcome = fixture.run(&spec).await;
    assert_eq!(outcome.exit.code, 137, "{outcome:?}");
    assert!(outcome.exit.oom_killed);
    fixture.assert_no_leaks(&spec);
    let healthy = fixture.run(&fixture.spec(["/bin/true"])).await;
    assert!(!healthy.exit.oom_killed);
}

async fn pids_are_limited(fixture: Fixture) {
    let mut spec = fixture.script("for i in 1 2 3 4 5 6 7 8; do sleep 5 & done; wait");
    spec.resources.pids = Some(4);
    let shim = fixture.start(&spec).await;
    while !fixture
        .output(&spec, orc_runtime::log::Stream::Stderr)
        .contains("fork")
    {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(fixture.cgroup(&spec).processes().unwrap().len() <= 4);
    let _ = shim.signal(signal::KILL);
    shim.wait().await;
}

async fn cpus_are_limited(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/sleep", "1000"]);
    spec.resources = Resources {
        nano_cpus: Some(500_000_000),
        cpu_shares: Some(512),
        cpuset_cpus: Some("0".into()),
        ..Resources::default()
    };
    let shim = fixture.start(&spec).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", shim.pid())).unwrap();
    assert!(status.contains("Cpus_allowed_list:\t0\n"), "{status}");
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

/// Reads a file of the container's cgroup, if the host has it in v1 or v2.
fn cgroup_file(
    spec: &orc_runtime::spec::ContainerSpec,
    controller: &str,
    file: &str,
) -> Option<String> {
    let roots = [
        format!("/sys/fs/cgroup/{controller}"),
        "/sys/fs/cgroup".to_owned(),
    ];
    roots.iter().find_map(|root| {
        std::fs::read_to_string(format!("{root}{}/{file}", spec.cgroup))
            .ok()
            .map(|text| text.trim().to_owned())
    })
}

/// The device number of any whole disk on this host.
fn any_disk() -> Option<(u32, u32)> {
    let disks = std::fs::read_dir("/sys/block").ok()?;
    disks.flatten().find_map(|disk| {
        let read = |file: &str| std::fs::read_to_string(disk.path().join(file)).ok();
        if read("size")?.trim() == "0" {
            return None;
        }
        let numbers = read("dev")?;
        let (major, minor) = numbers.trim().split_once(':')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    })
}

async fn optional_limits_are_applied_or_reported(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/sleep", "1000"]);
    spec.resources = Resources {
        memory_bytes: Some(64 << 20),
        memory_swappiness: Some(7),
        oom_kill_disable: Some(true),
        block_io: BlockIo {
            weight: Some(300),
            read_bytes: Vec::from_iter(any_disk().map(|_| DeviceRate {
                path: "/dev/disk".into(),
                rate: 1 << 20,
            })),
            ..BlockIo::default()
        },
        ..Resources::default()
    };
    spec.block_devices
        .extend(any_disk().map(|number| ("/dev/disk".into(), number)));
    let warnings = fixture
        .cgroup(&spec)
        .unsupported_limits(&spec.resources, &spec.block_devices)
        .unwrap()
        .join("\n");
    let shim = fixture.start(&spec).await;
    for (controller, files, value) in [
        ("memory", &["memory.swappiness"][..], "7"),
        ("memory", &["memory.oom_control"], "oom_kill_disable 1"),
        (
            "blkio",
            &[
                "blkio.weight",
                "blkio.bfq.weight",
                "io.bfq.weight",
                "io.weight",
            ],
            "300",
        ),
    ] {
        match files
            .iter()
            .find_map(|file| cgroup_file(&spec, controller, file))
        {
            Some(text) => {
                let applied = text.contains(value) || text.contains("2930");
                assert!(applied, "{files:?}: {text}");
                assert!(!warnings.contains(files[0]), "{warnings}");
            }
            None => assert!(warnings.contains(files[0]), "{files:?}: {warnings}"),
        }
    }
    if let Some((major, minor)) = any_disk() {
        let v1 = cgroup_file(&spec, "blkio", "blkio.throttle.read_bps_device");
        if let Some(text) = v1.or_else(|| cgroup_file(&spec, "io", "io.max")) {
            let device = format!("{major}:{minor}");
            assert!(text.contains(&device) && text.contains("1048576"), "{text}");
        }
    }
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn limits_change_while_a_container_runs(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/sleep", "1000"]);
    let limit = |megabytes: u64| Resources {
        memory_bytes: Some(megabytes << 20),
        memory_swap_bytes: Some((2 * (megabytes as i64)) << 20),
        pids: Some(megabytes as i64),
        nano_cpus: Some(megabytes * 10_000_000),
        ..Resources::default()
    };
    spec.resources = limit(64);
    let shim = fixture.start(&spec).await;
    let cgroup = fixture.cgroup(&spec);
    // Raise and lower: cgroup v1 requires the memory and swap limits in opposite orders.
    for megabytes in [256, 32, 64] {
        assert_eq!(
            cgroup
                .update(&limit(megabytes), &spec.block_devices)
                .unwrap(),
            [""; 0]
        );
        let stats = cgroup.stats().unwrap();
        assert_eq!(stats.memory_limit_bytes, megabytes << 20);
        assert_eq!(stats.pids_max, Some(megabytes));
        let quota = cgroup_file(&spec, "cpu", "cpu.cfs_quota_us")
            .or_else(|| cgroup_file(&spec, "cpu", "cpu.max"));
        let quota = quota.unwrap();
        assert!(
            quota.starts_with(&(megabytes * 1000).to_string()),
            "{quota}"
        );
    }
    let mut bad = limit(64);
    bad.cpuset_cpus = Some("4000".into());
    let error = cgroup.update(&bad, &spec.block_devices).unwrap_err();
    assert!(error.to_string().contains("cpuset.cpus"), "{error}");
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn device_rules_allow_created_nodes(fixture: Fixture) {
    let script = "mknod /dev/mine c 10 229; : < /dev/mine && echo opened";
    assert_eq!(fixture.run(&fixture.script(script)).await.stdout, "");
    let mut spec = fixture.script(script);
    spec.device_rules = vec![DeviceRule {
        kind: Some(DeviceKind::Char),
        major: Some(10),
        minor: None,
        access: "rwm".into(),
    }];
    if !std::path::Path::new("/dev/fuse").exists() {
        return orc_base::skip_test("the device rule test needs /dev/fuse");
    }
    assert_eq!(fixture.run(&spec).await.stdout, "opened\n");
}

async fn freeze_suspends_processes(fixture: Fixture) {
    let spec = fixture.script("while :; do echo x; sleep 0.005; done");
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "x\nx\n").await;
    let cgroup = fixture.cgroup(&spec);
    cgroup.freeze().unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let paused = fixture
        .output(&spec, orc_runtime::log::Stream::Stdout)
        .len();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(
        fixture
            .output(&spec, orc_runtime::log::Stream::Stdout)
            .len(),
        paused
    );
    cgroup.thaw().unwrap();
    fixture
        .wait_for_output(&spec, &"x\n".repeat(paused / 2 + 2))
        .await;

    // A frozen container can be removed: it is thawed so that it can exit.
    cgroup.freeze().unwrap();
    cgroup.remove().unwrap();
    assert_eq!(shim.wait().await.code, 137);
    fixture.assert_no_leaks(&spec);
}

async fn stats_report_usage(fixture: Fixture) {
    let mut spec =
        fixture.script("i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done; echo ready; sleep 1000");
    spec.resources.memory_bytes = Some(64 << 20);
    spec.resources.pids = Some(50);
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    let stats = fixture
        .runtime
        .cgroup(&spec.cgroup)
        .unwrap()
        .stats()
        .unwrap();
    assert!(
        stats.cpu_ns.unwrap() > 0 && stats.memory_bytes.unwrap() > 0,
        "{stats:?}"
    );
    assert_eq!(stats.memory_limit_bytes, 64 << 20);
    assert!((1..=2).contains(&stats.pids.unwrap()), "{stats:?}");
    assert_eq!(stats.pids_max, Some(50));
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn requested_devices_are_created(fixture: Fixture) {
    // Devices that the default filter denies, and that are otherwise safe for any process to open.
    let candidates = [
        ("/dev/fuse", 229),
        ("/dev/net/tun", 200),
        ("/dev/loop-control", 237),
    ];
    let found = candidates
        .iter()
        .find(|(path, _)| std::path::Path::new(path).exists());
    let (_, minor) = found.expect("the host needs one of the devices fuse, tun and loop-control");
    let script = "stat -c '%F %t %a %u' /dev/deep/one; : < /dev/deep/one && echo opened";
    let mut spec = fixture.script(script);
    spec.devices = vec![Device {
        path: "/dev/deep/one".into(),
        kind: DeviceKind::Char,
        major: 10,
        minor: *minor,
        mode: 0o640,
        uid: 33,
        gid: 0,
        access: "r".into(),
    }];
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout, "character special file a 640 33\nopened\n",
        "{outcome:?}"
    );
    spec = fixture.script(&format!(
        "mknod /dev/one c 10 {minor}; : < /dev/one && echo opened"
    ));
    assert_eq!(fixture.run(&spec).await.stdout, "");
}

async fn invalid_limits_are_rejected(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/true"]);
    spec.resources.cpuset_cpus = Some("4000".into());
    let error = fixture.start_error(&spec).await;
    assert!(error.to_string().contains("cpuset.cpus"), "{error}");
    let mut spec = fixture.spec(["/bin/true"]);
    spec.resources.nano_cpus = Some(1);
    assert_eq!(fixture.start_error(&spec).await.kind(), Kind::Invalid);
}

async fn cgroup_in_use_is_a_conflict(fixture: Fixture) {
    let spec = fixture.spec(["/bin/sleep", "1000"]);
    let shim = fixture.start(&spec).await;
    let mut again = spec.clone();
    again.state_dir = fixture.path("state").join("another");
    std::fs::create_dir(&again.state_dir).unwrap();
    let error = fixture.runtime.start(&again).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    // The running container is unaffected.
    assert!(shim.exit_status().is_none());
    assert!(!fixture.cgroup(&spec).processes().unwrap().is_empty());
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}
