//! Tests the flags of `run`, `update` and `stop`, by checking inside the container and in its cgroups.

use crate::support::lab::{Lab, wait_until};

#[test]
fn run_flags_take_effect() {
    let lab = Lab::with_busybox("runflags");
    let before = lab.snapshot();
    let sh = |script: &str| lab.sh(lab.path(), script);
    // `--volumes-from` with `:ro`.
    sh("orc run --name data -v kept:/kept example/busybox:1 sh -c 'echo here > /kept/it'").ok();
    let read = sh(
        "orc run --rm --volumes-from data:ro example/busybox:1 sh -c 'cat /kept/it; echo x > /kept/it'",
    );
    assert_eq!(read.stdout, "here\n", "{read}");
    assert!(read.stderr.contains("Read-only"), "{read}");
    // Image mounts, whole and with a subpath.
    let image = "orc run --rm --mount type=image,source=example/busybox:1,target=/i \
         --mount type=image,source=example/busybox:1,target=/b,image-subpath=bin \
         example/busybox:1 sh -c 'test -x /i/bin/busybox && test -x /b/busybox && echo both'";
    assert_eq!(sh(image).ok(), "both\n");
    // A custom seccomp profile.
    let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls":
        [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}"#;
    std::fs::write(lab.path().join("profile.json"), profile).expect("write the seccomp profile");
    let error = sh("orc run --rm --security-opt seccomp=profile.json example/busybox:1 mkdir /x")
        .expect_failure();
    assert!(error.contains("not permitted"), "{error}");
    sh("orc run --rm example/busybox:1 mkdir /x").ok();
    // `--device-cgroup-rule` allows a device by its number.
    let open = "example/busybox:1 sh -c 'mknod /dev/l c 10 237 && : < /dev/l'";
    let denied = sh(&format!("orc run --rm {open}")).expect_failure();
    assert!(denied.contains("not permitted"), "{denied}");
    sh(&format!(
        "orc run --rm --device-cgroup-rule 'c 10:237 r' {open}"
    ))
    .ok();
    sh("orc rm data && orc volume rm kept").ok();
    before.assert_no_leaks(&lab);
}

/// The Dev Containers CLI takes a version below 2 for Compose 1.
#[test]
fn the_short_compose_version_is_that_of_docker_compose() {
    let version = Lab::new("version").orc_line("compose version --short").ok();
    assert!(
        version.starts_with("5.") && version.contains("+orc."),
        "{version}"
    );
}

#[test]
fn run_flags_appear_in_inspect() {
    let lab = Lab::with_busybox("keptflags");
    let sh = |script: &str| lab.sh(lab.path(), script);
    let created = sh(
        "orc create --name a --annotation k=v --memory-swappiness 5 --oom-kill-disable -m 64m \
         --blkio-weight 300 --runtime runc --userns host --isolation default --disable-content-trust \
         --health-cmd true --health-start-interval 2s --volume-driver local --pid host \
         --cidfile id example/busybox:1 true",
    );
    let id = created.ok();
    let cidfile =
        std::fs::read_to_string(lab.path().join("id")).expect("read the container ID file");
    assert_eq!(cidfile, id.trim());
    for id in [&cidfile[..], &cidfile[..12]] {
        assert_eq!(sh(&format!("orc why {id}")).ok(), sh("orc why a").ok());
    }
    let inspect = sh(
        "orc inspect -f '{{.HostConfig.Annotations.k}} {{.HostConfig.MemorySwappiness}} \
         {{.HostConfig.OomKillDisable}} {{.HostConfig.BlkioWeight}} {{.HostConfig.PidMode}} \
         {{.Config.Healthcheck.StartInterval}}' a",
    );
    assert_eq!(inspect.ok(), "v 5 true 300 host 2s\n");
    // An existing `--cidfile` is an error before the container is created.
    let again = sh("orc run --name second --cidfile id example/busybox:1 true");
    assert_eq!(again.code, 125, "{again}");
    assert!(again.stderr.contains("the file already exists"), "{again}");
    assert_eq!(sh("orc inspect second").code, 1);
    // A failed `run` leaves no `--cidfile`.
    let failed = sh("orc run --cidfile other --network nowhere example/busybox:1 true");
    assert_ne!(failed.code, 0, "{failed}");
    assert!(!lab.path().join("other").exists(), "{failed}");
    sh("orc rm a").ok();
}

#[test]
fn update_changes_running_containers() {
    let lab = Lab::with_busybox("updateverb");
    let sh = |script: &str| lab.sh(lab.path(), script);
    sh("orc run -d --name a -m 64m --stop-signal KILL example/busybox:1 sleep 1000").ok();
    sh("orc run -d --name b --stop-signal KILL example/busybox:1 sleep 1000").ok();
    let output = sh("orc update -m 96m --memory-swap 128m --restart on-failure:2 a b");
    assert_eq!(output.stdout, "a\nb\n", "{output}");
    let inspect = "orc inspect -f '{{.HostConfig.Memory}} {{.HostConfig.RestartPolicy.Name}} \
         {{.HostConfig.RestartPolicy.MaximumRetryCount}}' a b";
    let expected = format!("{} on-failure 2\n", 96 << 20);
    assert_eq!(sh(inspect).ok(), expected.repeat(2));
    let limit = "orc exec a sh -c 'cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null; true'";
    assert_eq!(sh(limit).ok(), format!("{}\n", 96 << 20));
    // Docker's CLI can update limits too.
    lab.docker("update --pids-limit 50 a").ok();
    let pids = sh("orc inspect -f '{{.HostConfig.PidsLimit}} {{.HostConfig.Memory}}' a");
    assert_eq!(pids.ok(), format!("50 {}\n", 96 << 20));
    let error = sh("orc update a").expect_failure();
    assert!(error.contains("nothing to update"), "{error}");
    let missing = sh("orc update -m 64m nobody a");
    assert_eq!((missing.code, &*missing.stdout), (1, "a\n"), "{missing}");
    assert!(missing.stderr.contains("nobody"), "{missing}");
    sh("orc rm -f a b").ok();
}

#[test]
fn stop_and_restart_accept_a_signal() {
    let lab = Lab::with_busybox("stopsignal");
    let sh = |script: &str| lab.sh(lab.path(), script);
    let script = "trap \"exit 7\" USR1; echo ready; while :; do sleep 0.05; done";
    sh(&format!(
        "orc run -d --name a --restart always example/busybox:1 sh -c '{script}'"
    ))
    .ok();
    let wait_for_starts = |count: usize| {
        wait_until("the container has installed its signal handler", || {
            (sh("orc logs a").ok().lines().count() == count).then_some(())
        });
    };
    wait_for_starts(1);
    assert_eq!(sh("orc restart -t 60 -s USR1 a").ok(), "a\n");
    wait_for_starts(2);
    let error = sh("orc stop -s NOSUCH a").expect_failure();
    assert!(error.contains("NOSUCH"), "{error}");
    assert_eq!(
        sh("orc ps -q").ok().lines().count(),
        1,
        "the container should still be running"
    );
    lab.docker("stop -t 60 -s USR1 a").ok();
    let state = sh("orc inspect -f '{{.State.Status}} {{.State.ExitCode}}' a");
    assert_eq!(
        state.ok(),
        "exited 7\n",
        "the restart policy should not restart a stopped container"
    );
    sh("orc rm a").ok();
}

#[test]
fn image_commands_reject_other_platforms() {
    let lab = Lab::with_busybox("oneplatform");
    let sh = |script: &str| lab.sh(lab.path(), script);
    let other = match std::env::consts::ARCH {
        "aarch64" => "linux/amd64",
        _ => "linux/arm64",
    };
    for verb in ["history", "image inspect", "push", "save -o x.tar", "rmi"] {
        let error =
            sh(&format!("orc {verb} --platform {other} example/busybox:1")).expect_failure();
        assert!(error.contains(&format!(", not {other}")), "{error}");
    }
    sh("orc history --platform linux example/busybox:1").ok();
    assert_eq!(sh("orc images -q").ok().lines().count(), 1);
}

#[test]
fn content_trust_refuses_tags() {
    super::project::host("../operations/content_trust");
}
