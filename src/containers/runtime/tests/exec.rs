//! Tests of exec and nsenter in a running container.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use orc_base::Kind;
use orc_runtime::isolation::nsenter;
use orc_runtime::signal;
use orc_runtime::spec::ContainerSpec;

use crate::fixture::{Fixture, read_to_end};

crate::tests! {
    joins_all_namespaces_and_cgroups
    connects_pipes
    connects_a_terminal
    reports_start_errors
    is_confined_like_the_container
    exits_with_the_container
    resolves_users_in_the_container
    concurrent_execs
    nsenter_joins_namespaces_and_cgroups
}

fn sleeper(fixture: &Fixture) -> ContainerSpec {
    fixture.spec(["/bin/sleep", "1000"])
}

async fn joins_all_namespaces_and_cgroups(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let script = "for n in mnt pid net ipc uts cgroup; do [ $(readlink /proc/self/ns/$n) = $(readlink /proc/1/ns/$n) ] || echo $n differs; done; cat /proc/self/cgroup | grep -v ':/$'; hostname; pwd";
    let mut exec = fixture
        .runtime
        .exec(&shim, &fixture.exec_spec(&spec, script))
        .await
        .unwrap();
    let text = read_to_end(exec.stdout.take().unwrap()).await;
    assert_eq!(text, "bed\n/\n");
    assert_eq!(exec.wait().await, 0);
    let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", shim.pid())).unwrap();
    let inside = cgroups.lines().filter(|line| line.ends_with(&spec.cgroup));
    assert_eq!(inside.count(), cgroups.lines().count(), "{cgroups}");
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn connects_pipes(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let mut exec_spec = fixture.exec_spec(&spec, "cat; echo err >&2; exit 3");
    exec_spec.stdio.stdin = true;
    let mut exec = fixture.runtime.exec(&shim, &exec_spec).await.unwrap();
    assert!(exec.pid() > 0 && exec.terminal.is_none());
    let mut stdin = std::fs::File::from(exec.stdin.take().unwrap());
    stdin.write_all(b"to and fro").unwrap();
    drop(stdin);
    assert_eq!(read_to_end(exec.stdout.take().unwrap()).await, "to and fro");
    assert_eq!(read_to_end(exec.stderr.take().unwrap()).await, "err\n");
    assert_eq!(exec.wait().await, 3);
    assert_eq!(exec.wait().await, 3);
    assert_eq!(exec.resize(1, 1).unwrap_err().kind(), Kind::Conflict);

    let mut exec = fixture
        .runtime
        .exec(&shim, &fixture.exec_spec(&spec, "cat"))
        .await
        .unwrap();
    assert!(exec.stdin.is_none());
    assert_eq!(read_to_end(exec.stdout.take().unwrap()).await, "");
    assert_eq!(exec.wait().await, 0);
    // An exec's output does not go to the container's log.
    assert_eq!(fixture.output(&spec, orc_runtime::log::Stream::Stdout), "");
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn connects_a_terminal(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let mut exec_spec = fixture.exec_spec(
        &spec,
        "tty; stty size; read line; echo \"<$line>\"; stty size",
    );
    exec_spec.stdio.terminal = true;
    exec_spec.stdio.size = Some((10, 20));
    let mut exec = fixture.runtime.exec(&shim, &exec_spec).await.unwrap();
    assert!(exec.stdout.is_none() && exec.stderr.is_none());
    let terminal = exec.terminal.as_ref().unwrap().try_clone().unwrap();
    exec.resize(11, 22).unwrap();
    std::fs::File::from(terminal).write_all(b"typed\r").unwrap();
    assert_eq!(exec.wait().await, 0);
    let text = read_to_end(exec.terminal.take().unwrap()).await;
    assert!(
        text.starts_with("/dev/pts/0\r\n") || text.starts_with("typed"),
        "{text:?}"
    );
    assert!(text.contains("<typed>\r\n11 22\r\n"), "{text:?}");
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn reports_start_errors(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let mut exec_spec = fixture.exec_spec(&spec, "");
    exec_spec.process.args = vec!["/bin/nope".into()];
    let error = fixture.runtime.exec(&shim, &exec_spec).await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    assert!(
        error.to_string().contains("no such file or directory"),
        "{error}"
    );
    exec_spec.process.args = vec!["/etc".into()];
    let error = fixture.runtime.exec(&shim, &exec_spec).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Denied);
    exec_spec.process.user = "nobody-here".into();
    let error = fixture.runtime.exec(&shim, &exec_spec).await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
    let error = fixture.runtime.exec(&shim, &exec_spec).await.unwrap_err();
    assert!(
        matches!(error.kind(), Kind::Conflict | Kind::NotFound),
        "{error}"
    );
}

async fn is_confined_like_the_container(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let script = "grep -E '^(Cap|Seccomp:|NoNewPrivs)' /proc/self/status; ls /proc/self/fd | grep -c .; umount /proc/sys; echo $?";
    let mut exec = fixture
        .runtime
        .exec(&shim, &fixture.exec_spec(&spec, script))
        .await
        .unwrap();
    let text = read_to_end(exec.stdout.take().unwrap()).await;
    let text = text.replace('\t', " ");
    assert_eq!(
        text,
        "CapInh: 0000000000000000\nCapPrm: 00000000a80425fb\nCapEff: 00000000a80425fb\nCapBnd: 00000000a80425fb\nCapAmb: 0000000000000000\nNoNewPrivs: 0\nSeccomp: 2\n4\n1\n"
    );
    // CVE-2024-21626: a host descriptor cannot be used as the working directory.
    for number in 3..20 {
        let mut exec_spec = fixture.exec_spec(&spec, "pwd");
        exec_spec.process.cwd = format!("/proc/self/fd/{number}");
        let result = fixture.runtime.exec(&shim, &exec_spec).await;
        assert!(
            result.is_err(),
            "descriptor {number} was accepted as the working directory"
        );
    }
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn exits_with_the_container(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let exec = fixture
        .runtime
        .exec(&shim, &fixture.exec_spec(&spec, "sleep 1000"))
        .await
        .unwrap();
    shim.signal(signal::KILL).unwrap();
    assert_eq!(exec.wait().await, 137);
    shim.wait().await;
    fixture.assert_no_leaks(&spec);

    // Killing an exec does not affect the container.
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let exec = fixture
        .runtime
        .exec(&shim, &fixture.exec_spec(&spec, "sleep 1000"))
        .await
        .unwrap();
    exec.signal(signal::TERM).unwrap();
    assert_eq!(exec.wait().await, 143);
    assert_eq!(
        exec.signal(signal::TERM).unwrap_err().kind(),
        Kind::NotFound
    );
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(shim.exit_status().is_none());
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn resolves_users_in_the_container(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    for (user, expected) in [
        (
            "web",
            "uid=33(web) gid=33(www) groups=29(audio),33(www)\n/srv\n",
        ),
        ("1000", "uid=1000 gid=0(root) groups=0(root)\n/\n"),
    ] {
        let mut exec_spec = fixture.exec_spec(&spec, "id; echo $HOME; echo x > /dev/stderr");
        exec_spec.process.user = user.into();
        let mut exec = fixture.runtime.exec(&shim, &exec_spec).await.unwrap();
        assert_eq!(read_to_end(exec.stdout.take().unwrap()).await, expected);
        // The user owns its stderr and can reopen it.
        assert_eq!(read_to_end(exec.stderr.take().unwrap()).await, "x\n");
        assert_eq!(exec.wait().await, 0);
    }
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn concurrent_execs(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let runs = (0..10).map(|index| {
        let exec_spec = fixture.exec_spec(&spec, &format!("echo {index}; exit {index}"));
        let (runtime, shim) = (&fixture.runtime, &shim);
        async move {
            let mut exec = runtime.exec(shim, &exec_spec).await.unwrap();
            let text = read_to_end(exec.stdout.take().unwrap()).await;
            (text, exec.wait().await)
        }
    });
    let results = futures_util::future::join_all(runs).await;
    for (index, (text, code)) in results.into_iter().enumerate() {
        assert_eq!((text, code), (format!("{index}\n"), index as i32));
    }
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn nsenter_joins_namespaces_and_cgroups(fixture: Fixture) {
    let spec = sleeper(&fixture);
    let shim = fixture.start(&spec).await;
    let cgroup = fixture.cgroup(&spec);
    let enter = |script: &str, directory: &str| {
        let mut command = Command::new("sh");
        command
            .args(["-c", script])
            .env("PATH", "/bin")
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        nsenter::start(&shim, &cgroup, Path::new(directory), &mut command)
    };
    let script = "for n in mnt pid net ipc uts cgroup; do [ $(readlink /proc/self/ns/$n) = $(readlink /proc/1/ns/$n) ] || echo $n differs; done; hostname; pwd; sleep 0.1; cat /proc/self/cgroup; exit 3";
    let output = enter(script, "/bin").unwrap().wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    let text = String::from_utf8(output.stdout).unwrap();
    let (prefix, cgroups) = text.split_at("bed\n/bin\n".len());
    assert_eq!(prefix, "bed\n/bin\n", "{text}");
    assert!(
        cgroups.lines().all(|line| line.ends_with(":/")),
        "{cgroups}"
    );
    let output = enter("pwd", "/no/such")
        .unwrap()
        .wait_with_output()
        .unwrap();
    assert_eq!(output.stdout, b"/\n");

    cgroup.freeze().unwrap();
    assert!(cgroup.is_frozen().unwrap());
    cgroup.thaw().unwrap();
    assert!(!cgroup.is_frozen().unwrap());

    let mut child = enter("sleep 1000", "/").unwrap();
    shim.signal(signal::KILL).unwrap();
    assert!(!child.wait().unwrap().success());
    shim.wait().await;
    let error = enter("true", "/").unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
}
