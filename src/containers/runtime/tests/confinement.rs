//! Tests of the default confinement: capabilities, seccomp, masked paths, devices and namespaces.

use orc_runtime::isolation::capability::{Capability, Set};
use orc_runtime::spec::Seccomp;

use crate::fixture::Fixture;

crate::tests! {
    capabilities_are_the_default_set
    non_root_users_have_no_capabilities
    requested_capabilities_are_granted
    seccomp_is_enabled_by_default
    no_new_privs_is_applied
    only_stdio_is_inherited
    working_directory_cannot_escape_root
    paths_are_masked_and_read_only
    devices_are_the_default_set
    all_namespaces_are_new
    runtime_binary_cannot_be_overwritten
    supplementary_groups
    sysctls_do_not_affect_host
    privileged_lifts_restrictions
}

async fn capabilities_are_the_default_set(fixture: Fixture) {
    let text = fixture
        .stdout_of("grep ^Cap /proc/self/status")
        .await
        .replace('\t', " ");
    assert_eq!(
        text,
        "CapInh: 0000000000000000\nCapPrm: 00000000a80425fb\nCapEff: 00000000a80425fb\nCapBnd: 00000000a80425fb\nCapAmb: 0000000000000000\n"
    );
}

async fn non_root_users_have_no_capabilities(fixture: Fixture) {
    for user in ["33", "web", "1000:29"] {
        let mut spec = fixture.script("grep -E '^Cap(Inh|Prm|Eff|Amb)' /proc/self/status; id -u");
        spec.process.user = user.into();
        let text = fixture.run(&spec).await.stdout.replace('\t', " ");
        let zero = "0000000000000000";
        let uid = if user == "1000:29" { "1000" } else { "33" };
        assert_eq!(
            text,
            format!("CapInh: {zero}\nCapPrm: {zero}\nCapEff: {zero}\nCapAmb: {zero}\n{uid}\n")
        );
    }
}

async fn requested_capabilities_are_granted(fixture: Fixture) {
    let mut spec = fixture.script("grep CapEff /proc/self/status");
    spec.process.capabilities = [Capability::parse("NET_ADMIN").unwrap()]
        .into_iter()
        .collect();
    assert_eq!(
        fixture.run(&spec).await.stdout,
        "CapEff:\t0000000000001000\n"
    );
    let mut spec = fixture.script(
        "grep -E 'CapEff|CapBnd' /proc/self/status; chmod 700 /tmp && echo own; cat /etc/secret",
    );
    std::fs::write(fixture.image().join("etc/secret"), "").unwrap();
    std::os::unix::fs::chown(fixture.image().join("etc/secret"), Some(5), Some(5)).unwrap();
    use std::os::unix::fs::PermissionsExt;
    let secret = std::fs::Permissions::from_mode(0o600);
    std::fs::set_permissions(fixture.image().join("etc/secret"), secret).unwrap();
    spec.process.capabilities = Set::EMPTY;
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout,
        "CapEff:\t0000000000000000\nCapBnd:\t0000000000000000\nown\n"
    );
    assert!(outcome.stderr.contains("denied"), "{outcome:?}");
}

async fn seccomp_is_enabled_by_default(fixture: Fixture) {
    let text = fixture
        .stdout_of("grep Seccomp: /proc/self/status; mount -t tmpfs none /tmp || echo no mount; umount /dev/shm || echo no umount")
        .await;
    assert_eq!(text, "Seccomp:\t2\nno mount\nno umount\n");
    let mut spec = fixture.script("grep Seccomp: /proc/self/status");
    spec.process.seccomp = Seccomp::Unconfined;
    assert_eq!(fixture.run(&spec).await.stdout, "Seccomp:\t0\n");
    // With CAP_SYS_ADMIN, the filter allows mount.
    let mut spec =
        fixture.script("grep Seccomp: /proc/self/status; mount -t tmpfs none /tmp && echo mounted");
    let admin = [Capability::parse("SYS_ADMIN").unwrap()]
        .into_iter()
        .collect();
    spec.process.capabilities = Set::DEFAULT.union(admin);
    assert_eq!(fixture.run(&spec).await.stdout, "Seccomp:\t2\nmounted\n");
}

async fn no_new_privs_is_applied(fixture: Fixture) {
    for (enabled, text) in [(false, "NoNewPrivs:\t0\n"), (true, "NoNewPrivs:\t1\n")] {
        let mut spec =
            fixture.script("grep NoNewPrivs /proc/self/status; grep Seccomp: /proc/self/status");
        spec.process.no_new_privs = enabled;
        spec.process.user = "33".into();
        assert_eq!(
            fixture.run(&spec).await.stdout,
            format!("{text}Seccomp:\t2\n")
        );
    }
}

/// The daemon's descriptors must not leak into a container (CVE-2024-21626).
async fn only_stdio_is_inherited(fixture: Fixture) {
    let held: Vec<_> = (0..300)
        .map(|_| std::fs::File::open("/etc/passwd").unwrap())
        .collect();
    let leaking: Vec<_> = (0..20)
        .map(|_| rustix::io::fcntl_dupfd_cloexec(&held[0], 3).unwrap())
        .collect();
    for fd in &leaking {
        rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty()).unwrap();
    }
    // A new launcher, which inherits those descriptors.
    let runtime = fixture.restarted_runtime();
    for init in [false, true] {
        // The shell opens the directory that it lists as descriptor 3.
        let mut spec = fixture.script("echo /proc/self/fd/*; echo /proc/1/fd/*");
        spec.init = init;
        let shim = runtime.start(&spec).await.unwrap();
        let outcome = fixture.outcome(&spec, shim.wait().await);
        for line in outcome.stdout.lines() {
            let open: Vec<&str> = line
                .split(' ')
                .map(|path| path.rsplit('/').next().unwrap())
                .collect();
            let shell_only = open
                .iter()
                .all(|fd| matches!(*fd, "0" | "1" | "2" | "3" | "10"));
            assert!(shell_only, "{outcome:?}");
        }
    }
    drop(held);
}

async fn working_directory_cannot_escape_root(fixture: Fixture) {
    for path in (3..64).map(|number| format!("/proc/self/fd/{number}")) {
        let mut spec = fixture.script("pwd");
        spec.process.cwd = path;
        fixture.start_error(&spec).await;
    }
    let mut spec = fixture.script("pwd; ls");
    spec.process.cwd = "/../../..".into();
    assert!(
        fixture
            .run(&spec)
            .await
            .stdout
            .starts_with("/\nbin\ndev\netc\n")
    );
}

async fn paths_are_masked_and_read_only(fixture: Fixture) {
    let text = fixture
        .stdout_of(
            "for p in /proc/kcore /proc/keys /proc/timer_list /proc/interrupts; do [ -e $p ] && stat -c '%t:%T' $p; done | grep -v ^1:3$; \
             for p in /proc/acpi /proc/scsi /sys/firmware; do [ -e $p ] && ls -A $p; done; \
             for p in /proc/sys/kernel/hostname /proc/sysrq-trigger /proc/irq/x /sys/x /sys/fs/cgroup/x; do (echo x > $p) 2>/dev/null && echo wrote $p; done; \
             grep -c ' - proc ' /proc/self/mountinfo; readlink /proc/self/root; hostname",
        )
        .await;
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert_eq!(lines[1..], ["/", "bed"], "{text}");
    let mounts = fixture.stdout_of("cat /proc/self/mountinfo").await;
    let mount_at = |target: &str| {
        mounts
            .lines()
            .rev()
            .find(|line| line.split(' ').nth(4) == Some(target))
            .unwrap_or_else(|| panic!("no mount at {target}: {mounts}"))
            .to_owned()
    };
    for (target, kind, access) in [
        ("/", " - overlay overlay ", " rw,relatime "),
        ("/proc", " - proc ", " rw,nosuid,nodev,noexec"),
        ("/proc/sys", " - proc ", " ro,nosuid,nodev,noexec"),
        ("/sys", " - sysfs ", " ro,nosuid,nodev,noexec"),
        ("/dev", " - tmpfs ", " rw,nosuid"),
        ("/dev/pts", " - devpts ", " rw,nosuid,noexec"),
        ("/dev/shm", " - tmpfs ", " rw,nosuid,nodev,noexec"),
        ("/dev/mqueue", " - mqueue ", " rw,nosuid,nodev,noexec"),
    ] {
        let line = mount_at(target);
        assert!(line.contains(kind) && line.contains(access), "{line}");
    }
    // All mounts are private, and none of the host's is visible.
    let directory = fixture.path("");
    assert!(
        !mounts.contains("shared:") && !mounts.contains("master:"),
        "{mounts}"
    );
    let host = mounts.lines().filter(|line| {
        line.split(' ')
            .nth(4)
            .unwrap()
            .starts_with(directory.to_str().unwrap())
    });
    assert_eq!(host.count(), 0);
}

/// Device nodes can be created, but only the default ones can be opened.
async fn devices_are_the_default_set(fixture: Fixture) {
    let text = fixture
        .stdout_of(
            "ls /dev | tr '\\n' ' '; echo; \
             for d in null zero full random urandom; do dd if=/dev/$d of=/dev/null bs=1 count=1 2>/dev/null || echo $d closed; done; \
             echo x > /dev/full || echo full is full; \
             mknod /dev/disk b 8 0; mknod /dev/mem c 1 1; mknod /dev/shm/null c 1 3; mknod /tmp/null c 1 3; \
             for d in /dev/disk /dev/mem /dev/shm/null /tmp/null; do dd if=$d of=/dev/null bs=1 count=1 2>/dev/null && echo opened $d; done; \
             ls -l /dev/fd /dev/stdin /dev/ptmx | sed 's/.*-> //'",
        )
        .await;
    assert_eq!(
        text,
        "core fd full mqueue null ptmx pts random shm stderr stdin stdout tty urandom zero \nfull is full\nopened /tmp/null\n/proc/self/fd\npts/ptmx\n/proc/self/fd/0\n"
    );
}

async fn all_namespaces_are_new(fixture: Fixture) {
    let text = fixture
        .stdout_of("ps | grep -c -v PID; for n in pid mnt net ipc uts cgroup; do readlink /proc/self/ns/$n; done; cat /proc/self/cgroup; cat /proc/net/dev | grep -c :; cat /sys/class/net/lo/flags")
        .await;
    let mut lines = text.lines();
    assert!(lines.next().unwrap().parse::<u32>().unwrap() <= 3, "{text}");
    for name in ["pid", "mnt", "net", "ipc", "uts", "cgroup"] {
        let host_namespace = std::fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
        assert_ne!(
            lines.next().unwrap(),
            host_namespace.to_str().unwrap(),
            "{name}"
        );
    }
    let (cgroups, rest): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.contains(':'));
    assert!(
        cgroups.iter().all(|line| line.ends_with(":/")),
        "{cgroups:?}"
    );
    assert_eq!(
        rest,
        ["1", "0x9"],
        "expected only the loopback interface, in state up"
    );
}

/// CVE-2019-5736: the image's command is a symlink to `/proc/self/exe`.
async fn runtime_binary_cannot_be_overwritten(fixture: Fixture) {
    use std::os::unix::fs::symlink;
    let binary = std::env::current_exe().unwrap();
    let before = std::fs::read(&binary).unwrap();
    symlink("/proc/self/exe", fixture.image().join("self")).unwrap();
    let spec = fixture.spec(["/self"]);
    // This executes the test binary inside the container; its result does not matter.
    if let Ok(shim) = fixture.runtime.start(&spec).await {
        shim.signal(orc_runtime::signal::KILL).ok();
        shim.wait().await;
    }
    let mut spec = fixture.script(
        "for p in /proc/[0-9]*/exe; do (: >> $p) 2>/dev/null && echo wrote $(readlink $p); done; echo done",
    );
    spec.init = true;
    let text = fixture.run(&spec).await.stdout;
    assert!(
        text.ends_with("done\n") && !text.contains("orc") && !text.contains("containers"),
        "{text}"
    );
    assert!(before == std::fs::read(&binary).unwrap());

    // Even root on the host cannot write through the launcher's `exe` link.
    let exe = format!("/proc/{}/exe", fixture.launcher_pid());
    let error = std::fs::OpenOptions::new()
        .append(true)
        .open(exe)
        .unwrap_err();
    assert!(
        matches!(error.raw_os_error(), Some(errno) if errno == 30 || errno == 26),
        "{error}"
    );
}

/// `id -G` lists the primary group and the image's groups, and a file that denies its group stays
/// inaccessible (CVE-2022-36109).
async fn supplementary_groups(fixture: Fixture) {
    let mut spec = fixture.script("id -G");
    spec.process.user = "web".into();
    assert_eq!(fixture.run(&spec).await.stdout, "33 29\n");
    let mut spec = fixture.script("id -G; cat /etc/denied");
    std::fs::write(fixture.image().join("etc/denied"), "x").unwrap();
    std::os::unix::fs::chown(fixture.image().join("etc/denied"), Some(0), Some(33)).unwrap();
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::Permissions::from_mode(0o604);
    std::fs::set_permissions(fixture.image().join("etc/denied"), mode).unwrap();
    spec.process.user = "33:33".into();
    spec.process.groups = vec!["audio".into(), "5".into()];
    let outcome = fixture.run(&spec).await;
    assert!(outcome.stdout.starts_with("33 5 29\n"), "{outcome:?}");
    assert!(outcome.stderr.contains("denied"), "{outcome:?}");
}

async fn sysctls_do_not_affect_host(fixture: Fixture) {
    let before = std::fs::read_to_string("/proc/sys/kernel/shmmni").unwrap();
    let mut spec =
        fixture.script("cat /proc/sys/kernel/shmmni /proc/sys/net/ipv4/ip_unprivileged_port_start");
    spec.sysctls = [
        ("kernel.shmmni".to_owned(), "77".to_owned()),
        (
            "net.ipv4.ip_unprivileged_port_start".to_owned(),
            "0".to_owned(),
        ),
    ]
    .into();
    assert_eq!(fixture.run(&spec).await.stdout, "77\n0\n");
    assert_eq!(
        std::fs::read_to_string("/proc/sys/kernel/shmmni").unwrap(),
        before
    );
    let mut spec = fixture.script("true");
    spec.sysctls = [("net.ipv4.no_such_thing".to_owned(), "1".to_owned())].into();
    let error = fixture.start_error(&spec).await;
    assert!(error.to_string().contains("no_such_thing"), "{error}");
}

async fn privileged_lifts_restrictions(fixture: Fixture) {
    let mut spec = fixture.script(
        "mkdir /sys/fs/cgroup/pids/below && echo made; mount -t tmpfs none /tmp && echo mounted; mknod /dev/k c 1 11; : < /dev/k && echo opened; grep Seccomp: /proc/self/status",
    );
    spec.privileged = true;
    spec.masked_paths.clear();
    spec.readonly_paths.clear();
    spec.process.capabilities = Set::ALL;
    spec.process.seccomp = Seccomp::Unconfined;
    let outcome = fixture.run(&spec).await;
    assert!(outcome.stdout.contains("mounted\n"), "{outcome:?}");
    assert!(
        outcome.stdout.contains("opened\nSeccomp:\t0\n"),
        "{outcome:?}"
    );
    // The child cgroup that the container created is removed too.
    fixture.assert_no_leaks(&spec);
}
