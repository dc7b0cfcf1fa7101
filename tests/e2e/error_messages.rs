//! Checks the exact error messages for common beginner mistakes. Each should state what failed, on which
//! object, why, and how to fix it.

use crate::support::lab::{Lab, wait_until};

/// Each case is a command, its exit code and its stderr. `~` stands for the test's directory.
const CASES: &[(&str, i32, &str)] = &[
    // Invalid commands and flags.
    (
        "orc rnu example/busybox:1",
        1,
        "orc: unrecognized subcommand `rnu`; did you mean `run`?; see `orc --help`",
    ),
    (
        "orc ps --al",
        125,
        "orc: unexpected argument `--al` found; a similar argument exists: `--all`; see `orc ps --help`",
    ),
    (
        "orc stop -t soon web",
        125,
        "orc: invalid value `soon` for `--timeout <SECONDS>`: expected an integer; see `orc stop --help`",
    ),
    (
        "orc --log-level loud ps",
        1,
        "orc: `--log-level loud`: must be one of error, warn, info, debug, trace",
    ),
    (
        "orc search nginx",
        1,
        "orc: `orc search` is not supported: registries have no standard search API: use the registry's website, or `orc registry tags NAME` to list a repository's tags",
    ),
    (
        "orc run -m lots example/busybox:1",
        125,
        "orc: `--memory`: invalid size `lots`: use a value such as 512k, 64m or 1g",
    ),
    (
        "orc run -p web example/busybox:1",
        125,
        "orc: invalid `-p web`: invalid containerPort or hostPort: web: use a port from 1 to 65535 or a range",
    ),
    (
        "orc run -v data example/busybox:1",
        125,
        "orc: invalid `-v data`: the target must be an absolute path in the container",
    ),
    (
        "orc run -it example/busybox:1 sh",
        1,
        "orc: the input device is not a TTY: omit `-t`, or run the command in a terminal",
    ),
    // Missing objects and files.
    (
        "orc logs wbe",
        1,
        "orc: No such container: wbe: did you mean `web`?",
    ),
    ("orc stop nobody", 1, "orc: No such container: nobody"),
    (
        "orc exec web bash",
        127,
        "OCI runtime exec failed: exec failed: exec `bash`: executable file not found in $PATH: no such file or directory in the image\nIf the image lacks the program, `orc debug web` opens a shell with tools beside it.",
    ),
    (
        "orc run --rm --name x example/busybox:1 bash",
        127,
        "orc: start x: exec `bash`: executable file not found in $PATH: no such file or directory in the image",
    ),
    (
        "orc run --rm --name x example/busybox:1 /etc",
        126,
        "orc: start x: exec `/etc`: permission denied: the file is not executable by this user, or its filesystem is mounted noexec",
    ),
    (
        "orc run --rm localhost:1/nothing",
        125,
        "image localhost:1/nothing not found locally: pulling it\norc: pull localhost:1/nothing:latest: no response from registry localhost:1: connection refused",
    ),
    (
        "orc run --rm localhost:1/sohp:1",
        125,
        "image localhost:1/sohp:1 not found locally: pulling it\norc: pull localhost:1/sohp:1: no response from registry localhost:1: connection refused; did you mean the local image localhost:1/shop:1?",
    ),
    (
        "orc run --rm --pull never nothing",
        125,
        "orc: No such image: nothing:latest",
    ),
    (
        "orc run --rm BusyBox",
        125,
        "orc: invalid image reference `BusyBox`: repository name must be lowercase; did you mean `busybox`?",
    ),
    (
        "orc run --env-file none example/busybox:1",
        125,
        "orc: read none: no such file or directory",
    ),
    (
        "orc run --network nowhere example/busybox:1",
        125,
        "orc: network nowhere not found",
    ),
    (
        "orc run --mount type=bind,source=/nowhere,target=/x example/busybox:1",
        125,
        "orc: invalid mount config for type \"bind\": bind source path does not exist: /nowhere",
    ),
    ("orc build .", 1, "orc: no Dockerfile found in ~"),
    (
        "orc load -i none.tar",
        1,
        "orc: read none.tar: no such file or directory",
    ),
    (
        "orc cp none web:/",
        1,
        "orc: lstat ~/none: no such file or directory",
    ),
    (
        "orc up",
        1,
        "orc: no configuration file provided: not found: create a compose.yaml or specify a file with `-f`",
    ),
    // Conflicts with objects in use.
    (
        "orc run --name web example/busybox:1 true",
        125,
        "orc: Conflict. The container name \"/web\" is already in use by container \"ID\". You have to remove (or rename) that container to be able to reuse that name.",
    ),
    (
        "orc run --rm --name x -p 8080:80 example/busybox:1 true",
        125,
        "orc: start x: publish 8080/tcp on 0.0.0.0: port is already allocated by container `web`",
    ),
    (
        "orc rm web",
        1,
        "orc: cannot remove container web: container is running: stop the container before removing or force remove",
    ),
    (
        "orc network rm bridge",
        1,
        "orc: bridge is a pre-defined network and cannot be removed",
    ),
    // Connecting to the daemon.
    (
        "orc -H orc.sock ps",
        1,
        "orc: invalid daemon address `orc.sock`: use unix:///PATH, ssh://[USER@]HOST[:PORT] or tcp://HOST:PORT",
    ),
    (
        "orc -H unix:///nowhere/x.sock ps",
        1,
        "orc: no daemon is listening on /nowhere/x.sock, and the daemon for ~/data listens on ~/run/orc.sock: omit `--host`, or use a different `--data-root` and `--run-root`",
    ),
    (
        "setpriv --reuid 65534 --regid 65534 --clear-groups orc ps",
        1,
        "orc: permission denied on ~/run/orc.sock: use sudo, or join the group `orc` with `sudo groupadd -rf orc && sudo usermod -aG orc $USER && sudo orc daemon restart` and log in again",
    ),
    // Invalid Compose files.
    (
        "orc compose -f tabs.yaml up",
        1,
        "orc: tabs.yaml:2:2: invalid YAML: tabs disallowed within this context (block indentation): indent with spaces\n     2 |  web:\n       |  ^^^",
    ),
    (
        "orc compose -f typo.yaml up",
        1,
        "orc: typo.yaml:3:5: services.web: additional properties 'imgae' not allowed: did you mean `image`?\n     3 |     imgae: x\n       |     ^^^^^",
    ),
    (
        "orc compose -f none.yaml up",
        1,
        "orc: open ~/none.yaml: no such file or directory",
    ),
];

/// Replaces 64-digit hex IDs, which differ between runs, with `ID`.
fn mask_ids(text: &str) -> String {
    let word = |word: &str| {
        let id = word.trim_matches(['"', '.']);
        match id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            true => word.replace(id, "ID"),
            false => word.to_owned(),
        }
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn common_mistakes_have_clear_errors() {
    let lab = Lab::with_busybox("newcomer");
    let directory = lab.path();
    std::fs::write(
        directory.join("tabs.yaml"),
        "services:\n\tweb:\n\t\timage: x\n",
    )
    .expect("write the file");
    std::fs::write(
        directory.join("typo.yaml"),
        "services:\n  web:\n    imgae: x\n",
    )
    .expect("write the file");
    // Let other users traverse the directory, so that they can run the binary and fail at the socket.
    lab.exec(["chmod", "711", &directory.display().to_string()])
        .ok();
    lab.orc_line("tag example/busybox:1 localhost:1/shop:1")
        .ok();
    lab.orc_line("run -d --name web -p 8080:80 --stop-signal KILL example/busybox:1 sleep 1000")
        .ok();
    wait_until("the container is running", || {
        (lab.orc_line("exec web true").code == 0).then_some(())
    });
    let directory_text = directory.display().to_string();
    let mut mismatches = Vec::new();
    for (line, code, expected) in CASES {
        let output = lab.sh(directory, line);
        let text = mask_ids(&output.stderr.replace(&directory_text, "~"));
        if output.code != *code || text.trim_end() != *expected {
            mismatches.push(format!("{line}\n  {} not {code}\n  {text}", output.code));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    lab.orc_line("rm -f web").ok();
}

#[test]
fn doctor_reports_problems() {
    let lab = Lab::new("doctor");
    let healthy = lab.orc_line("doctor").ok();
    assert!(
        healthy.lines().all(|line| line.starts_with("ok ")),
        "{healthy}"
    );
    let listener = "python3 -c 'import socket, time; s = socket.create_server((\"\", 2377)); time.sleep(1000)'";
    let mut listener = lab.spawn(["sh", "-c", &format!("exec {listener}")]);
    wait_until("doctor reports the port as in use", || {
        let report = lab.orc_line("doctor").ok();
        report
            .contains("warn    cluster port 2377/tcp: ")
            .then_some(())
    });
    listener
        .kill()
        .and_then(|()| listener.wait())
        .expect("stop the listener");
    let unprivileged = lab.exec([
        "setpriv",
        "--regid=65534",
        "--reuid=65534",
        "--clear-groups",
        "orc",
        "doctor",
    ]);
    assert_eq!(unprivileged.code, 1, "{unprivileged}");
    assert!(
        unprivileged.stdout.contains("FAIL    daemon: "),
        "{unprivileged}"
    );
}

#[test]
fn doctor_tries_an_overlay_in_the_data_root() {
    let lab = Lab::new("doctor-overlay");
    // ramfs has no whiteouts.
    let script = "orc daemon stop; mkdir -p $ORC_DATA_ROOT && unshare --mount sh -c 'mount -t ramfs ramfs $ORC_DATA_ROOT \
        && orc doctor; ls -A $ORC_DATA_ROOT; orc daemon stop'";
    let report = lab.sh(lab.path(), script).stdout;
    assert!(report.contains("FAIL    overlayfs: "), "{report}");
    assert!(!report.contains("overlay-check-"), "{report}");
}

#[test]
fn dry_run_prefixes_progress_on_stderr() {
    let lab = Lab::with_busybox("dryrun");
    let project = lab.project(
        "dry",
        "services: {a: {image: 'example/busybox:1', command: sleep 1000}}",
    );
    let dry = lab.sh(&project, "orc compose --dry-run up -d");
    assert!(dry.stdout.contains("create dry-a-1"), "{dry}");
    let prefixed = " DRY-RUN MODE -  1 create dry-a-1  (does not exist)  after 0";
    assert!(dry.stderr.lines().any(|line| line == prefixed), "{dry}");
    let quiet = lab.sh(&project, "orc compose --dry-run --progress quiet up -d");
    assert_eq!((&*quiet.stderr, quiet.code), ("", 0), "{quiet}");
    assert_eq!(lab.orc_line("ps -aq").ok(), "");
}

#[test]
fn no_message_has_the_login_of_an_image() {
    super::project::host("../operations/image_logins");
}
