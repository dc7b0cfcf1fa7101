//! Tests of starting a container, and of the errors when that fails.

use orc_base::Kind;
use orc_runtime::spec::{Mount, Propagation, Submounts, Ulimit};

use crate::fixture::Fixture;

crate::tests! {
    reports_exit_codes
    logs_stdout_and_stderr_separately
    explains_exec_failures
    rejects_invalid_users
    leaves_nothing_when_a_mount_fails
    searches_the_container_path
    sets_environment_directory_and_limits
    concurrent_starts
    stacks_layers_topmost_first
}

async fn reports_exit_codes(fixture: Fixture) {
    for (program, code) in [("/bin/true", 0), ("/bin/false", 1)] {
        let spec = fixture.spec([program]);
        let outcome = fixture.run(&spec).await;
        assert_eq!(outcome.exit.code, code, "{outcome:?}");
        assert!(!outcome.exit.oom_killed);
        fixture.assert_no_leaks(&spec);
    }
    let killed = fixture.run(&fixture.script("kill -9 $$")).await;
    // The kernel protects the first process of a PID namespace from its own signals.
    assert_eq!(killed.exit.code, 0);
    let code = fixture.run(&fixture.script("exit 42")).await.exit.code;
    assert_eq!(code, 42);
}

async fn logs_stdout_and_stderr_separately(fixture: Fixture) {
    let outcome = fixture
        .run(&fixture.script("echo out; echo err >&2; printf '\\0\\377'"))
        .await;
    assert_eq!(outcome.stderr, "err\n");
    assert!(outcome.stdout.starts_with("out\n\0"), "{outcome:?}");
    let lines = fixture.stdout_of("seq 1 50000").await;
    assert_eq!(lines.lines().count(), 50_000);
    assert!(lines.ends_with("\n50000\n"));
}

async fn explains_exec_failures(fixture: Fixture) {
    let script = |name: &str, text: &str, mode: u32| {
        use std::os::unix::fs::PermissionsExt;
        let path = fixture.image().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    script("no-interpreter", "#!/bin/nothing\n", 0o755);
    script("bin/crlf", "#!/bin/sh\r\n", 0o755);
    script("no-program", "\u{1}\u{2}\u{3}", 0o755);
    script("no-permission", "#!/bin/sh\n", 0o644);
    for (program, kind, text) in [
        (
            "/bin/nope",
            Kind::NotFound,
            "exec `/bin/nope`: no such file or directory in the image",
        ),
        (
            "nope",
            Kind::NotFound,
            "exec `nope`: executable file not found in $PATH: no such file or directory",
        ),
        (
            "/no-interpreter",
            Kind::NotFound,
            "its interpreter or dynamic loader does not: the script needs `/bin/nothing`",
        ),
        (
            "crlf",
            Kind::NotFound,
            "`#!/bin/sh` ends with a carriage return",
        ),
        ("/no-permission", Kind::Denied, "permission denied"),
        ("/etc", Kind::Denied, "permission denied"),
        ("/no-program", Kind::Invalid, "exec format error"),
    ] {
        let error = fixture.start_error(&fixture.spec([program])).await;
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }
}

async fn rejects_invalid_users(fixture: Fixture) {
    for (user, kind) in [
        ("4294967296", Kind::Invalid),
        ("-1", Kind::Invalid),
        ("65536000000:0", Kind::Invalid),
        ("+0", Kind::Invalid),
        (" 0", Kind::Invalid),
        ("nobody-here", Kind::NotFound),
    ] {
        let mut spec = fixture.spec(["/bin/true"]);
        spec.process.user = user.into();
        let error = fixture.start_error(&spec).await;
        assert_eq!(error.kind(), kind, "{user}: {error}");
    }
}

async fn leaves_nothing_when_a_mount_fails(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/true"]);
    spec.mounts = vec![Mount::Bind {
        source: fixture.path("missing"),
        target: "/data".into(),
        readonly: false,
        submounts: Submounts::Follow,
        propagation: Propagation::Private,
    }];
    let error = fixture.start_error(&spec).await;
    assert_eq!(error.kind(), Kind::NotFound, "{error}");
    assert!(error.to_string().contains("open mount source"), "{error}");

    let mut spec = fixture.spec(["/bin/true"]);
    spec.rootfs.lowers = vec![fixture.path("no-layer")];
    let error = fixture.start_error(&spec).await;
    assert!(error.to_string().contains("no-layer"), "{error}");
}

async fn searches_the_container_path(fixture: Fixture) {
    let mut spec = fixture.spec(["true"]);
    assert_eq!(fixture.run(&spec).await.exit.code, 0);
    spec = fixture.spec(["true"]);
    spec.process.env = vec!["PATH=/nowhere:/etc".into()];
    assert_eq!(fixture.start_error(&spec).await.kind(), Kind::NotFound);
    let mut spec = fixture.spec(["./true"]);
    spec.process.cwd = "/bin".into();
    assert_eq!(fixture.run(&spec).await.exit.code, 0);
}

async fn sets_environment_directory_and_limits(fixture: Fixture) {
    let mut spec = fixture.script("pwd; env | grep -E '^(HOME|A)='; ulimit -n; ulimit -c; umask; hostname; cat /proc/self/oom_score_adj");
    spec.process.env.push("A=b c".into());
    spec.process.cwd = "/made/here".into();
    spec.process.limits.ulimits = vec![
        Ulimit {
            name: "nofile".into(),
            soft: 100,
            hard: 200,
        },
        Ulimit {
            name: "core".into(),
            soft: 0,
            hard: 0,
        },
    ];
    spec.process.limits.oom_score_adj = Some(500);
    let outcome = fixture.run(&spec).await;
    let mut lines: Vec<&str> = outcome.stdout.lines().collect();
    lines[1..3].sort_unstable();
    assert_eq!(
        lines,
        [
            "/made/here",
            "A=b c",
            "HOME=/root",
            "100",
            "0",
            "0022",
            "bed",
            "500"
        ],
        "{outcome:?}"
    );
}

async fn concurrent_starts(fixture: Fixture) {
    let specs: Vec<_> = (0..12)
        .map(|index| fixture.script(&format!("exit {index}")))
        .collect();
    let runs = specs.iter().map(|spec| fixture.run(spec));
    let outcomes = futures_util::future::join_all(runs).await;
    let codes: Vec<i32> = outcomes.iter().map(|outcome| outcome.exit.code).collect();
    assert_eq!(codes, (0..12).collect::<Vec<_>>());
    for spec in &specs {
        fixture.assert_no_leaks(spec);
    }
}

async fn stacks_layers_topmost_first(fixture: Fixture) {
    // Longer than the 255 bytes that fsconfig(2) accepts for one layer.
    let deep = fixture.path(&"d".repeat(200)).join("e".repeat(150));
    std::fs::create_dir_all(deep.join("etc")).unwrap();
    std::fs::write(deep.join("etc/group"), "from the top\n").unwrap();
    let mut spec = fixture.script("cat /etc/group; echo changed > /etc/group");
    spec.rootfs.lowers.insert(0, deep.clone());
    assert_eq!(fixture.run(&spec).await.stdout, "from the top\n");
    let changed = std::fs::read_to_string(spec.rootfs.upper.join("etc/group")).unwrap();
    assert_eq!(changed, "changed\n");
    let original = std::fs::read_to_string(deep.join("etc/group")).unwrap();
    assert_eq!(original, "from the top\n");

    // Reuse the same root, as a restart does.
    spec.process.args = vec!["/bin/cat".into(), "/etc/group".into()];
    spec.log.as_mut().unwrap().path = fixture.path("second-log");
    assert_eq!(fixture.run(&spec).await.stdout, "changed\n");
}
