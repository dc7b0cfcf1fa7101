//! Tests of signals, stdin, terminals and logs, and of recovery after the daemon, launcher or shim dies.

use std::io::Write;
use std::time::Duration;

use orc_base::Kind;
use orc_runtime::log::{LogReader, Stream};
use orc_runtime::spec::{LogSpec, Stdio};
use orc_runtime::{Adopted, signal};

use crate::fixture::Fixture;

crate::tests! {
    signals_reach_the_process
    stdin_stays_open_until_closed
    terminal_supports_input_and_resize
    all_waiters_get_the_exit_status
    the_built_in_init_forwards_and_reaps
    adopts_running_container
    adopts_exit_status
    a_killed_launcher_is_replaced
    container_is_killed_when_shim_dies
    cancelled_start_leaves_nothing
    logging_continues_without_daemon
    logs_rotate
    a_container_without_a_log_runs
    full_disk_only_drops_output
    shim_memory_is_small
}

async fn signals_reach_the_process(fixture: Fixture) {
    let spec =
        fixture.script("trap 'echo got it; exit 7' TERM; echo ready; while :; do sleep 0.01; done");
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    assert_eq!(shim.signal(0).map_err(|error| error.kind()), Ok(()));
    assert_eq!(shim.signal(999).unwrap_err().kind(), Kind::Invalid);
    shim.signal(signal::TERM).unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    assert_eq!(
        (outcome.exit.code, outcome.stdout.as_str()),
        (7, "ready\ngot it\n")
    );
    assert_eq!(
        shim.signal(signal::TERM).unwrap_err().kind(),
        Kind::NotFound
    );

    let shim = fixture.start(&fixture.spec(["/bin/sleep", "1000"])).await;
    shim.signal(signal::KILL).unwrap();
    assert_eq!(shim.wait().await.code, 137);
    assert_eq!(shim.exit_status().unwrap().code, 137);
}

async fn stdin_stays_open_until_closed(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/cat"]);
    spec.stdio.stdin = true;
    let shim = fixture.start(&spec).await;
    for line in ["first\n", "second\n"] {
        let mut stdin = std::fs::File::from(shim.stdin().await.unwrap().unwrap());
        stdin.write_all(line.as_bytes()).unwrap();
        drop(stdin);
        fixture.wait_for_output(&spec, line).await;
    }
    shim.close_stdin().await.unwrap();
    shim.close_stdin().await.unwrap();
    assert!(shim.stdin().await.unwrap().is_none());
    assert_eq!(shim.wait().await.code, 0);

    // Unless requested, stdin is empty.
    let spec = fixture.spec(["/bin/cat"]);
    let shim = fixture.start(&spec).await;
    assert!(shim.stdin().await.unwrap().is_none());
    assert_eq!(shim.wait().await.code, 0);
}

async fn terminal_supports_input_and_resize(fixture: Fixture) {
    let mut spec = fixture.script(
        "tty; stty size; stat -c '%F %t:%T' /dev/console /dev/pts/0; echo err >&2; read line; echo \"<$line>\"; trap 'stty size; exit 3' WINCH; echo ready; while :; do sleep 0.01; done",
    );
    spec.stdio = Stdio {
        terminal: true,
        stdin: true,
        size: Some((33, 77)),
    };
    let shim = fixture.start(&spec).await;
    let mut input = std::fs::File::from(shim.stdin().await.unwrap().unwrap());
    // The terminal echoes input at once, which would land between the lines above.
    fixture.wait_for_output(&spec, "err").await;
    input.write_all(b"hello\r").unwrap();
    fixture.wait_for_output(&spec, "ready").await;
    shim.resize(40, 100).unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    assert_eq!(outcome.exit.code, 3, "{outcome:?}");
    let text = outcome.stdout.replace("\r\n", "\n");
    for part in [
        "/dev/pts/0\n",
        "33 77\n",
        // Major 136: the console is the terminal itself.
        "character special file 88:0\ncharacter special file 88:0\n",
        "err\n",
        "<hello>\n",
        "40 100\n",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
    assert_eq!(outcome.stderr, "");
    assert!(shim.resize(1, 1).is_err() || shim.exit_status().is_some());

    let without_tty = fixture.start(&fixture.spec(["/bin/sleep", "0.01"])).await;
    assert_eq!(without_tty.resize(1, 1).unwrap_err().kind(), Kind::Conflict);
    without_tty.wait().await;
}

async fn all_waiters_get_the_exit_status(fixture: Fixture) {
    let spec = fixture.script("sleep 0.05; exit 9");
    let shim = fixture.start(&spec).await;
    let waiting = (0..50).map(|_| shim.wait());
    let exits = futures_util::future::join_all(waiting).await;
    assert!(exits.iter().all(|exit| exit.code == 9 && *exit == exits[0]));
    assert_eq!(shim.wait().await, exits[0]);
}

async fn the_built_in_init_forwards_and_reaps(fixture: Fixture) {
    let mut spec = fixture.script(
        "echo $$; ls /proc/1/fd | wc -l 2>/dev/null; (sleep 0.02 &) ; sleep 0.2; ls -d /proc/[0-9]* | grep -c .; trap 'exit 5' USR1; echo ready; while :; do sleep 0.01; done",
    );
    spec.init = true;
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    shim.signal(signal::parse("USR1").unwrap()).unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    assert_eq!(outcome.exit.code, 5, "{outcome:?}");
    let number = outcome.stdout.lines().next().unwrap();
    assert_ne!(number, "1", "the command should not be PID 1: {outcome:?}");

    let mut spec = fixture.spec(["/bin/nope"]);
    spec.init = true;
    assert_eq!(fixture.start_error(&spec).await.kind(), Kind::NotFound);

    let mut spec = fixture.script("kill -9 $$");
    spec.init = true;
    assert_eq!(fixture.run(&spec).await.exit.code, 137);

    // With a terminal, the command is in the foreground process group and can read.
    let mut spec = fixture.script("read line; echo \"<$line>\"");
    spec.init = true;
    spec.stdio.terminal = true;
    let shim = fixture.start(&spec).await;
    let mut input = std::fs::File::from(shim.stdin().await.unwrap().unwrap());
    input.write_all(b"hi\r").unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    assert!(outcome.stdout.contains("<hi>"), "{outcome:?}");
}

async fn adopts_running_container(fixture: Fixture) {
    let mut spec = fixture.spec(["/bin/cat"]);
    spec.stdio.stdin = true;
    let first = fixture.start(&spec).await;
    let pid = first.pid();
    drop(first);
    let next = fixture.restarted_runtime();
    let Adopted::Running(shim) = next.adopt(&spec.state_dir).await.unwrap() else {
        panic!("expected a running container");
    };
    assert_eq!(shim.pid(), pid);
    let mut stdin = std::fs::File::from(shim.stdin().await.unwrap().unwrap());
    stdin.write_all(b"from the second\n").unwrap();
    drop(stdin);
    fixture.wait_for_output(&spec, "from the second").await;

    // Two connections are served concurrently and receive the same exit status.
    let Adopted::Running(third) = next.adopt(&spec.state_dir).await.unwrap() else {
        panic!("expected a running container");
    };
    shim.close_stdin().await.unwrap();
    drop(third.stdin().await.unwrap());
    third.close_stdin().await.unwrap();
    let (first_exit, second_exit) = tokio::join!(shim.wait(), third.wait());
    assert_eq!((first_exit.code, first_exit), (0, second_exit));
    fixture.assert_no_leaks(&spec);
}

async fn adopts_exit_status(fixture: Fixture) {
    let spec = fixture.script("sleep 0.05; exit 12");
    drop(fixture.start(&spec).await);
    let exit = loop {
        match fixture
            .restarted_runtime()
            .adopt(&spec.state_dir)
            .await
            .unwrap()
        {
            Adopted::Exited(exit) => break exit,
            Adopted::Running(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            Adopted::Lost => panic!("the exit status was lost"),
        }
    };
    assert_eq!(exit.code, 12);

    let empty_dir = fixture.path("state").join("nothing");
    std::fs::create_dir(&empty_dir).unwrap();
    let found = fixture.runtime.adopt(&empty_dir).await.unwrap();
    assert!(matches!(found, Adopted::Lost));
}

async fn a_killed_launcher_is_replaced(fixture: Fixture) {
    let spec = fixture.spec(["/bin/sleep", "1000"]);
    let shim = fixture.start(&spec).await;
    let launcher = fixture.launcher_pid();
    kill(launcher);
    // The container is unaffected, and the next start spawns a new launcher.
    assert_eq!(fixture.stdout_of("echo again").await, "again\n");
    assert_ne!(fixture.launcher_pid(), launcher);
    assert!(shim.exit_status().is_none());
    shim.signal(signal::KILL).unwrap();
    assert_eq!(shim.wait().await.code, 137);
}

async fn container_is_killed_when_shim_dies(fixture: Fixture) {
    let spec = fixture.spec(["/bin/sleep", "1000"]);
    let shim = fixture.start(&spec).await;
    kill(parent_of(shim.pid()));
    let exit = shim.wait().await;
    assert_eq!(exit.code, 137);
    fixture.assert_no_leaks(&spec);
    let found = fixture.runtime.adopt(&spec.state_dir).await.unwrap();
    assert!(matches!(found, Adopted::Exited(found) if found == exit));

    // The same while no daemon is connected.
    let spec = fixture.script("sleep 1000 & sleep 1000");
    let shim = fixture.start(&spec).await;
    let shim_pid = parent_of(shim.pid());
    drop(shim);
    kill(shim_pid);
    let found = loop {
        let found = fixture.restarted_runtime().adopt(&spec.state_dir).await;
        // The kernel may still be closing the socket.
        if let Ok(found) = found {
            break found;
        }
    };
    assert!(matches!(found, Adopted::Lost));
    fixture.assert_no_leaks(&spec);
}

async fn cancelled_start_leaves_nothing(fixture: Fixture) {
    for delay_us in [0, 500, 1_000, 2_000, 4_000, 8_000] {
        let spec = fixture.spec(["/bin/sleep", "1000"]);
        let limit = Duration::from_micros(delay_us);
        match tokio::time::timeout(limit, fixture.runtime.start(&spec)).await {
            Ok(started) => {
                let shim = started.unwrap();
                shim.signal(signal::KILL).unwrap();
                shim.wait().await;
            }
            Err(_) => {
                // The start was either rolled back or had just completed; it is never left half done.
                fixture.wait_for_shims(&spec).await;
            }
        }
        fixture.assert_no_leaks(&spec);
    }
}

async fn logging_continues_without_daemon(fixture: Fixture) {
    let spec = fixture.script("seq 1 20000; sleep 0.1; seq 20001 40000");
    drop(fixture.start(&spec).await);
    let expected: String = (1..=40_000).map(|line| format!("{line}\n")).collect();
    while fixture.output(&spec, Stream::Stdout).len() < expected.len() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(fixture.output(&spec, Stream::Stdout), expected);
}

async fn logs_rotate(fixture: Fixture) {
    let mut spec = fixture.script("seq 1 50000");
    spec.log = Some(LogSpec {
        max_bytes: 64 << 10,
        max_files: 2,
        ..LogSpec::at(fixture.path("small"))
    });
    let shim = fixture.start(&spec).await;
    shim.wait().await;
    let retained = fixture.output(&spec, Stream::Stdout);
    assert!(retained.ends_with("49999\n50000\n") && retained.len() < 200 << 10);
    let last: Vec<u8> = LogReader::tail(&fixture.path("small"), 3)
        .unwrap()
        .flat_map(|record| record.unwrap().bytes)
        .collect();
    assert_eq!(last, b"49998\n49999\n50000\n");
}

async fn a_container_without_a_log_runs(fixture: Fixture) {
    let mut spec = fixture.script("seq 1 100000; exit 6");
    spec.log = None;
    let shim = fixture.start(&spec).await;
    assert_eq!(shim.wait().await.code, 6);
}

async fn full_disk_only_drops_output(fixture: Fixture) {
    let disk = fixture.path("disk");
    std::fs::create_dir(&disk).unwrap();
    let size = c"size=256k";
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("none", &disk, "tmpfs", flags, Some(size)).unwrap();
    std::fs::write(disk.join("ballast"), vec![0; 64 << 10]).unwrap();

    let mut spec = fixture.script("seq 1 100000; echo > /written; read go; echo after; seq 1 10");
    spec.log = Some(LogSpec::at(disk.join("log")));
    spec.stdio.stdin = true;
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "10000\n").await;
    // The script creates this file after its first output, so the disk is full by then.
    let mut stdin = std::fs::File::from(shim.stdin().await.unwrap().unwrap());
    while !spec.rootfs.upper.join("written").exists() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    std::fs::remove_file(disk.join("ballast")).unwrap();
    stdin.write_all(b"\n").unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    let detach = rustix::mount::UnmountFlags::DETACH;
    rustix::mount::unmount(&disk, detach).unwrap();
    assert_eq!(outcome.exit.code, 0);
    assert!(outcome.stdout.starts_with("1\n2\n3\n"));
    assert!(
        outcome
            .stdout
            .ends_with("after\n1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n")
    );
    let note = &outcome.stderr;
    assert!(
        note.starts_with("orc: ")
            && note.ends_with(
                "bytes of output were dropped because they could not be written to the log\n"
            ),
        "{note}"
    );
}

/// Shims share the launcher's pages after the fork, and each adds little private memory.
async fn shim_memory_is_small(fixture: Fixture) {
    let specs: Vec<_> = (0..20)
        .map(|_| fixture.spec(["/bin/sleep", "1000"]))
        .collect();
    let mut shims = Vec::new();
    for spec in &specs {
        shims.push(fixture.start(spec).await);
    }
    let sizes: Vec<u64> = shims
        .iter()
        .map(|shim| private_kib(parent_of(shim.pid())))
        .collect();
    let mean = sizes.iter().sum::<u64>() / sizes.len() as u64;
    println!("monitors: {mean} KiB each");
    for shim in &shims {
        shim.signal(signal::KILL).unwrap();
    }
    for shim in &shims {
        shim.wait().await;
    }
    assert!(mean < 384, "{sizes:?}");
}

fn private_kib(pid: i32) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Private_Dirty:"))
        .unwrap();
    line.trim().trim_end_matches(" kB").trim().parse().unwrap()
}

fn parent_of(pid: i32) -> i32 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("PPid:"))
        .unwrap();
    line.trim().parse().unwrap()
}

fn kill(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
}
