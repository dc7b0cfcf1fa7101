//! Tests building images from Dockerfiles, with orc's CLI and with Docker's.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::isolation::{USER_SHELL, replay};
use crate::support::lab::{CommandOutput, Lab, wait_until};

/// Creates a build context containing the given files.
fn create_context(lab: &Lab, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let directory = lab.path().join(name);
    for (path, text) in files {
        let path = directory.join(path);
        std::fs::create_dir_all(path.parent().expect("the path has no parent"))
            .expect("the path has no parent");
        std::fs::write(path, text).expect("read or write the file");
    }
    directory
}

/// Builds the context in `directory` and returns the progress output.
#[track_caller]
fn build_image(lab: &Lab, directory: &Path, flags: &str) -> String {
    let output = lab.sh(directory, &format!("orc build --progress plain {flags} ."));
    assert!(output.code == 0, "{output}");
    output.stderr
}

/// Runs a shell command in a new container and returns its stdout.
#[track_caller]
fn run_in(lab: &Lab, image: &str, command: &str) -> String {
    let mut args = vec!["run", "--rm", image, "sh", "-c"];
    args.push(command);
    lab.orc(args).ok()
}

fn inspect_image(lab: &Lab, image: &str, template: &str) -> String {
    lab.orc(["image", "inspect", "--format", template, image])
        .ok()
        .trim()
        .to_owned()
}

const BASE: &str = "FROM example/busybox:1\n";

/// An image built `FROM scratch` contains only the copied files.
#[test]
fn from_scratch() {
    let lab = Lab::new("scratch");
    let directory = create_context(
        &lab,
        "app",
        &[(
            "Dockerfile",
            "FROM scratch\nCOPY busybox /bin/busybox\nENTRYPOINT [\"/bin/busybox\"]\nCMD [\"echo\", \"alone\"]\n",
        )],
    );
    std::fs::copy("/bin/busybox", directory.join("busybox"))
        .expect("copy /bin/busybox (install busybox-static)");
    build_image(&lab, &directory, "-t alone");
    assert_eq!(lab.orc_line("run --rm alone").ok(), "alone\n");
    assert_eq!(lab.orc_line("run --rm alone ls /").ok().lines().count(), 5);
    assert_eq!(inspect_image(&lab, "alone", "{{len .RootFS.Layers}}"), "1");
}

/// Covers `ARG`, `ENV`, `RUN`, `WORKDIR`, `COPY` and `CMD`, the layer count and the build cache.
#[test]
fn common_instructions() {
    let lab = Lab::with_busybox("everyday");
    let dockerfile = format!(
        "ARG VERSION=0\n{BASE}ARG VERSION\nARG WHO=nobody\nENV GREETING=\"hello $WHO\"\n\
         RUN echo \"home is $HOME\"\nRUN [\"echo\", \"home is $HOME\"]\n\
         WORKDIR /x\nWORKDIR a\nRUN pwd > where && echo $VERSION > version\n\
         COPY index.html /var/www/index.html\n\
         RUN <<EOF\necho one > /one\necho two > /two\nEOF\n\
         CMD httpd -f -p 80 -h /var/www\n"
    );
    let directory = create_context(
        &lab,
        "app",
        &[
            ("sub/my.Dockerfile", &dockerfile),
            ("index.html", "<h1>from the build</h1>\n"),
        ],
    );
    let flags = "-t app:1 -t app:latest -f sub/my.Dockerfile --build-arg WHO=you --label made=here";
    let progress = build_image(&lab, &directory, flags);
    assert!(progress.contains(" home is /root\n"), "{progress}");
    assert!(progress.contains(" home is $HOME\n"), "{progress}");
    assert_eq!(
        run_in(
            &lab,
            "app:1",
            "echo $GREETING; pwd; cat where version /one /two"
        ),
        "hello you\n/x/a\n/x/a\n0\none\ntwo\n"
    );
    assert_eq!(
        inspect_image(
            &lab,
            "app",
            "{{.Config.Labels.made}} {{.Config.WorkingDir}}"
        ),
        "here /x/a"
    );
    let base: usize = inspect_image(&lab, "example/busybox:1", "{{len .RootFS.Layers}}")
        .parse()
        .expect("parse the layer count");
    let layers: usize = inspect_image(&lab, "app", "{{len .RootFS.Layers}}")
        .parse()
        .expect("parse the layer count");
    // Up to seven new layers: two `RUN`s that change nothing, two `WORKDIR`s, `RUN`, `COPY` and `RUN`.
    assert!(layers > base + 3 && layers <= base + 7, "{layers}");
    let history = lab.orc_line("history --no-trunc app").ok();
    assert!(
        history.contains("COPY index.html /var/www/index.html # buildkit"),
        "{history}"
    );
    lab.orc_line("run -d --name web -p 8080:80 app").ok();
    wait_until("the page is served", || {
        (lab.http("http://127.0.0.1:8080/").stdout == "<h1>from the build</h1>\n").then_some(())
    });
    assert_eq!(lab.orc_line("run --rm app echo instead").ok(), "instead\n");
    lab.orc_line("rm -f web").ok();

    let again = build_image(&lab, &directory, flags);
    let cached = again.matches(" CACHED\n").count();
    assert!(
        cached >= 6 && !again.contains(" home is /root\n"),
        "{again}"
    );
    let other = build_image(&lab, &directory, &format!("{flags} --build-arg VERSION=7"));
    assert!(other.contains(" home is /root\n"), "{other}");
    assert_eq!(run_in(&lab, "app", "cat version"), "7\n");
    let rebuilt = build_image(&lab, &directory, &format!("{flags} --no-cache"));
    assert!(!rebuilt.contains(" CACHED\n"), "{rebuilt}");
}

/// A multi-stage build skips unused stages and stops at `--target`.
#[test]
fn builds_only_required_stages() {
    let lab = Lab::with_busybox("stages");
    let dockerfile = format!(
        "{BASE_AS} AS builder\nRUN echo built > /result\n{BASE_AS} AS unused\nRUN exit 3\n\
         {BASE_AS} AS test\nCOPY --from=builder /result /result\nRUN echo testing\n\
         {BASE_AS}\nCOPY --from=builder /result /\nCOPY --from=more note /\nCOPY --from=example/busybox:1 /etc/passwd /passwd\n",
        BASE_AS = BASE.trim(),
    );
    let directory = create_context(&lab, "app", &[("Dockerfile", &dockerfile)]);
    create_context(&lab, "more", &[("note", "from another context\n")]);
    let progress = build_image(&lab, &directory, "-t last --build-context more=../more");
    assert!(
        !progress.contains("exit 3") && !progress.contains("testing"),
        "{progress}"
    );
    assert_eq!(
        run_in(&lab, "last", "cat /result /note; head -n 1 /passwd"),
        "built\nfrom another context\nroot:x:0:0:root:/root:/bin/sh\n"
    );
    let progress = build_image(&lab, &directory, "-t tested --target test");
    assert!(progress.contains("testing"), "{progress}");
    let output = lab.sh(&directory, "orc build --target nope .");
    assert!(output.expect_failure().contains("nope"));
}

/// Covers `COPY` and `ADD`: `.dockerignore`, ownership, modes and archive extraction.
#[test]
fn copy_and_add_from_context() {
    let lab = Lab::with_busybox("copy");
    let dockerfile = format!(
        "{BASE}COPY . /all/\nCOPY --chown=12:34 --chmod=755 run.sh /bin/run.sh\n\
         COPY [\"with space.txt\", \"/with space.txt\"]\nADD a.tar.gz /d/\nADD a.tar.gz plain\nCOPY a.tar.gz /kept.tar.gz\n"
    );
    let directory = create_context(
        &lab,
        "app",
        &[
            ("Dockerfile", &dockerfile),
            (".dockerignore", "*.log\nsecret\n!keep.log\n"),
            ("drop.log", "x"),
            ("keep.log", "x"),
            ("secret/key", "x"),
            ("run.sh", "#!/bin/sh\necho run\n"),
            ("with space.txt", "spaced\n"),
            ("packed/in/side", "inside\n"),
        ],
    );
    lab.sh(&directory, "tar -C packed -czf a.tar.gz in").ok();
    build_image(&lab, &directory, "-t copied");
    assert_eq!(
        run_in(
            &lab,
            "copied",
            "ls /all | tr '\\n' ' '; stat -c '%u:%g %a' /bin/run.sh; run.sh; cat '/with space.txt' /d/in/side /plain/in/side; tar -tzf /kept.tar.gz | head -n 1"
        ),
        "Dockerfile a.tar.gz keep.log packed run.sh with space.txt 12:34 755\nrun\nspaced\ninside\ninside\nin/\n"
    );
    std::fs::write(lab.path().join("outside"), "secret").expect("read or write the file");
    for instruction in ["COPY ../outside /", "COPY secret/key /", "COPY nothere /"] {
        std::fs::write(directory.join("Bad"), format!("{BASE}{instruction}\n"))
            .expect("read or write the file");
        let output = lab.sh(&directory, "orc build -f Bad .");
        let error = output.expect_failure();
        assert!(error.contains("not found"), "{instruction}: {error}");
        assert!(
            error.contains("Bad:2"),
            "the error should name the Dockerfile line: {error}"
        );
    }
    // Symlinks in the context cannot reach files outside it.
    let links = create_context(
        &lab,
        "links",
        &[("Dockerfile", &format!("{BASE}COPY . /in/\nCOPY out /out\n"))],
    );
    std::os::unix::fs::symlink(lab.path().join("outside"), links.join("out"))
        .expect("create the symlink");
    let output = lab.sh(&links, "orc build -t links .");
    assert!(output.expect_failure().contains("not found"));
}

#[test]
fn metadata_instructions_set_image_config() {
    let lab = Lab::with_busybox("config");
    let dockerfile = format!(
        "{BASE}LABEL a=1 b=\"two words\"\nEXPOSE 80/tcp 53/udp\nVOLUME [\"/data\"]\nUSER nobody:nogroup\n\
         HEALTHCHECK --interval=5s --retries=2 CMD true\nSTOPSIGNAL SIGUSR1\nSHELL [\"/bin/sh\", \"-ec\"]\n\
         ONBUILD RUN echo triggered\nENTRYPOINT [\"echo\"]\nCMD [\"hi\"]\n"
    );
    let directory = create_context(&lab, "app", &[("Dockerfile", &dockerfile)]);
    build_image(&lab, &directory, "-t configured");
    for (template, expected) in [
        ("{{.Config.Labels.b}}", "two words"),
        (
            "{{json .Config.ExposedPorts}}",
            r#"{"53/udp":{},"80/tcp":{}}"#,
        ),
        ("{{json .Config.Volumes}}", r#"{"/data":{}}"#),
        ("{{.Config.User}}", "nobody:nogroup"),
        ("{{.Config.StopSignal}}", "SIGUSR1"),
        (
            "{{json .Config.Healthcheck.Test}}",
            r#"["CMD-SHELL","true"]"#,
        ),
        ("{{json .Config.Entrypoint}}", r#"["echo"]"#),
        ("{{json .Config.Cmd}}", r#"["hi"]"#),
    ] {
        assert_eq!(
            inspect_image(&lab, "configured", template),
            expected,
            "{template}"
        );
    }
    assert_eq!(lab.orc_line("run --rm configured").ok(), "hi\n");
    let child = create_context(
        &lab,
        "child",
        &[("Dockerfile", "FROM configured\nUSER root\n")],
    );
    let progress = build_image(&lab, &child, "-t child");
    assert!(progress.contains(" triggered\n"), "{progress}");
}

/// A `RUN` step gets `/etc/hosts`, `/etc/resolv.conf` and its mounts, but none of them end up in its layer.
#[test]
fn run_step_mounts_do_not_leak_into_the_image() {
    let lab = Lab::with_busybox("trace");
    let dockerfile = format!(
        "{BASE}RUN --mount=type=tmpfs,target=/scratch/deep --mount=type=bind,target=/ctx,source=. \\\n\
         cat /etc/hosts /etc/resolv.conf; hostname; id -u; cat /ctx/file; grep -c . /proc/self/status; touch /made; \\\n\
         ls /proc/sys/kernel/hostname && ! echo x > /proc/sys/kernel/hostname; grep CapEff /proc/self/status\n\
         RUN --network=none ip link | grep -c mtu\n\
         RUN touch /etc/mine\n"
    );
    let directory = create_context(
        &lab,
        "app",
        &[("Dockerfile", &dockerfile), ("file", "context\n")],
    );
    lab.orc_line("ps").ok();
    let progress = build_image(&lab, &directory, "-t traced --add-host db:10.9.8.7");
    for line in [
        "10.9.8.7\tdb",
        "nameserver 127.0.0.11",
        " buildkitsandbox\n",
        " context\n",
        "CapEff:\t00000000a80425fb",
    ] {
        assert!(progress.contains(line), "expected {line} in {progress}");
    }
    lab.orc_line("save -o image.tar traced").ok();
    let layers = lab.sh(
        lab.path(),
        "mkdir u && tar -xf image.tar -C u && for l in $(find u -type f -size +0); do tar -tf $l 2>/dev/null; done | grep -v blobs | grep -E 'etc|made|scratch|ctx|proc|sys|dev' | sort | uniq",
    );
    let files = layers.ok();
    for trace in ["hosts", "hostname", "resolv.conf", "scratch", "ctx"] {
        assert!(
            !files.contains(trace),
            "{trace} leaked into the image: {files}"
        );
    }
    assert!(
        files.contains("made") && files.contains("etc/mine"),
        "{files}"
    );
    assert_eq!(
        run_in(
            &lab,
            "traced",
            "ls -d /scratch /ctx 2>/dev/null; cat /etc/hostname | wc -l"
        ),
        "1\n"
    );
}

/// Secrets and SSH agents are available only to the step that mounts them.
#[test]
fn secrets_do_not_leak_into_image_or_logs() {
    let lab = Lab::with_busybox("secrets");
    let dockerfile = format!(
        "{BASE}RUN --mount=type=secret,id=token,required=true --mount=type=secret,id=other,env=OTHER \\\n\
         wc -c < /run/secrets/token; echo ${{#OTHER}}; stat -c %a /run/secrets/token\n\
         RUN --mount=type=ssh,uid=7,mode=0640 stat -c '%F %u %a' $SSH_AUTH_SOCK; printf ask | nc -w 5 local:$SSH_AUTH_SOCK || true\n\
         RUN test ! -e /run/secrets && test -z \"$SSH_AUTH_SOCK\"\n"
    );
    let directory = create_context(
        &lab,
        "app",
        &[
            ("Dockerfile", &dockerfile),
            ("token.txt", "s3cr3t-of-the-lab"),
        ],
    );
    let agent = std::os::unix::net::UnixListener::bind(lab.path().join("agent"))
        .expect("bind the agent socket");
    let progress = build_image(
        &lab,
        &directory,
        "-t secretive --secret id=token,src=token.txt --secret id=other,env=HOME --ssh default=../agent",
    );
    drop(agent);
    assert!(progress.contains(" 17\n"), "{progress}");
    assert!(progress.contains(" 400\n"), "{progress}");
    assert!(progress.contains(" socket 7 640\n"), "{progress}");
    lab.orc_line("save -o image.tar secretive").ok();
    let found = lab.sh(
        lab.path(),
        "mkdir u && tar -xf image.tar -C u && find u -type f | while read f; do zcat -f $f; done | grep -c s3cr3t; grep -rc s3cr3t data/images/*.json data/daemon.log | grep -v ':0'; true",
    );
    assert_eq!(found.ok(), "0\n");
    let output = lab.sh(&directory, "orc build --no-cache .");
    assert!(
        output.expect_failure().contains("token"),
        "the error should name the missing required secret"
    );
}

#[test]
fn cache_mounts_persist_across_builds() {
    let lab = Lab::with_busybox("cachemount");
    let dockerfile = format!(
        "{BASE}ARG N\nRUN --mount=type=cache,target=/cache echo $N >> /cache/log; cat /cache/log | tr '\\n' ' '; echo .\n"
    );
    let directory = create_context(&lab, "app", &[("Dockerfile", &dockerfile)]);
    build_image(&lab, &directory, "--build-arg N=1");
    let progress = build_image(&lab, &directory, "--build-arg N=2 -t cached");
    assert!(progress.contains(" 1 2 .\n"), "{progress}");
    assert_eq!(
        run_in(&lab, "cached", "ls -d /cache 2>/dev/null | wc -l"),
        "0\n"
    );
}

/// A failed build reports the cause and leaks nothing.
#[test]
fn failures_are_explained() {
    let lab = Lab::with_busybox("failures");
    lab.orc_line("ps").ok();
    let directory = create_context(
        &lab,
        "app",
        &[
            (
                "Dockerfile",
                &format!("{BASE}RUN echo before; \\\n  exit 9\nCMD x\n"),
            ),
            ("Typo", &format!("{BASE}RUM x\nCOPY --chwon=1 a b\n")),
            ("Insecure", &format!("{BASE}RUN --security=insecure true\n")),
            ("Host", &format!("{BASE}RUN --network=host true\n")),
            ("Program", &format!("{BASE}RUN [\"/no/such\"]\n")),
            ("User", &format!("{BASE}USER who\nRUN true\n")),
        ],
    );
    // The first build creates persistent cache directories, so run it before the snapshot.
    lab.sh(&directory, "orc build --check .");
    let before = lab.snapshot();
    let run = |flags: &str| lab.sh(&directory, &format!("orc build --no-cache {flags} ."));
    let failed: CommandOutput = run("-t nope");
    assert_eq!(failed.code, 1, "{failed}");
    for part in [
        " > [2/2] RUN echo before;",
        " before\n",
        "Dockerfile:2\n",
        "   2 | >>> RUN echo before; \\",
        "   3 | >>>   exit 9",
        "did not complete successfully: exit code: 9",
    ] {
        assert!(failed.stderr.contains(part), "expected {part} in {failed}");
    }
    let typo = run("-f Typo").expect_failure();
    assert!(
        typo.contains("did you mean RUN?") && typo.contains("did you mean --chown?"),
        "{typo}"
    );
    for (file, expected) in [
        ("Insecure", "security.insecure"),
        ("Host", "network.host"),
        ("Program", "/no/such"),
        ("User", "who"),
        ("Missing", "/Missing not found"),
    ] {
        let text = run(&format!("-f {file}")).expect_failure();
        assert!(text.contains(expected), "expected {expected} in {text}");
    }
    assert!(!lab.orc_line("images").ok().contains("nope"));
    before.assert_no_leaks(&lab);
}

/// With the `security.insecure` entitlement, a step has the capabilities of a privileged container.
#[test]
fn entitlements() {
    let lab = Lab::with_busybox("entitled");
    let directory = create_context(
        &lab,
        "app",
        &[(
            "Dockerfile",
            &format!(
                "{BASE}RUN --security=insecure grep CapEff /proc/self/status\nRUN --network=host ip link | grep -c lo:\n"
            ),
        )],
    );
    let progress = build_image(
        &lab,
        &directory,
        "--allow security.insecure --allow network.host",
    );
    let caps = progress
        .split("CapEff:\t")
        .nth(1)
        .expect("the output has no CapEff line");
    assert!(
        caps.starts_with("000001ff") || caps.starts_with("000003ff"),
        "{progress}"
    );
}

/// Covers a context or Dockerfile on stdin, and `--output`, `--iidfile` and `--progress rawjson`.
#[test]
fn stdin_inputs_and_exporters() {
    let lab = Lab::with_busybox("inout");
    let directory = create_context(
        &lab,
        "app",
        &[
            ("Dockerfile", &format!("{BASE}COPY file /out/file\n")),
            ("file", "content\n"),
        ],
    );
    let id = lab.sh(&directory, "tar c . | orc build -q -t piped -").ok();
    assert!(id.starts_with("sha256:") && id.len() == 72, "{id}");
    assert_eq!(run_in(&lab, "piped", "cat /out/file"), "content\n");
    lab.sh(&directory, "tar cz . | orc build -q -").ok();
    lab.sh(
        &directory,
        "printf 'FROM example/busybox:1\\nRUN echo x > /x\\n' | orc build -q --iidfile id -",
    )
    .ok();
    let written = std::fs::read_to_string(directory.join("id")).expect("read the image ID file");
    assert!(written.starts_with("sha256:"), "{written}");
    lab.sh(
        &directory,
        "printf 'FROM scratch\\nCOPY file /\\n' | orc build -f - -o out .",
    )
    .ok();
    let out = std::fs::read_to_string(directory.join("out/file")).expect("read or write the file");
    assert_eq!(out, "content\n");
    let listed = lab.sh(&directory, "orc build -o - . | tar -t | grep out/");
    assert!(listed.ok().contains("out/file"));
    lab.sh(
        &directory,
        "orc build -t kept -o type=oci,dest=oci.tar . && orc rmi kept && orc load -i oci.tar",
    )
    .ok();
    assert_eq!(run_in(&lab, "kept", "cat /out/file"), "content\n");
    let json = lab
        .sh(
            &directory,
            "orc build --progress rawjson . 2>&1 | head -n 1",
        )
        .ok();
    assert!(
        json.starts_with('{') && json.contains("Planned") || json.contains("Dockerfile"),
        "{json}"
    );
    let empty = lab.sh(&directory, "orc build - < /dev/null");
    assert!(empty.expect_failure().contains("standard input is empty"));
    let not_a_directory = lab.sh(&directory, "orc build ../app/file");
    assert!(not_a_directory.expect_failure().contains("not a directory"));
}

/// Docker's CLI can build, with and without `DOCKER_BUILDKIT=0`.
#[test]
fn dockers_client_builds() {
    let lab = Lab::with_busybox("dbuild");
    lab.orc_line("ps").ok();
    let directory = create_context(
        &lab,
        "app",
        &[
            (
                "Dockerfile",
                &format!("{BASE}ARG A=0\nRUN echo building $A > /a\nCMD [\"cat\", \"/a\"]\n"),
            ),
            ("Bad", &format!("{BASE}RUN exit 7\n")),
            (".dockerignore", "Bad\n"),
        ],
    );
    let progress = lab.sh(
        &directory,
        "DOCKER_BUILDKIT=0 docker build -t classic --build-arg A=5 . 2>/dev/null",
    );
    let progress = progress.ok();
    for line in [
        "Step 1/",
        "Successfully built ",
        "Successfully tagged classic:latest",
    ] {
        assert!(progress.contains(line), "expected {line} in {progress}");
    }
    assert_eq!(lab.docker("run --rm classic").ok(), "building 5\n");
    let again = lab
        .sh(
            &directory,
            "docker build -t plain --build-arg A=5 . 2>/dev/null",
        )
        .ok();
    assert!(again.contains("Using cache"), "{again}");
    let quiet = lab
        .sh(
            &directory,
            "DOCKER_BUILDKIT=0 docker build -q . 2>/dev/null",
        )
        .ok();
    assert!(quiet.starts_with("sha256:"), "{quiet}");
    let failed = lab.sh(
        &directory,
        "printf 'FROM example/busybox:1\\nRUN exit 7\\n' | DOCKER_BUILDKIT=0 docker build -",
    );
    assert_eq!(
        failed.code, 7,
        "expected the exit code of the RUN step: {failed}"
    );
    assert!(failed.stderr.contains("non-zero code: 7"), "{failed}");
    let history = lab.docker("history --no-trunc classic").ok();
    assert!(history.contains("echo building"), "{history}");
}

const PRELUDE: &str = include_str!("build/prelude.txt");
const CACHE_MISSES: [&str; 2] = [PRELUDE, include_str!("build/cache_misses.txt")];
const DEBUG: [&str; 2] = [PRELUDE, include_str!("build/debug.txt")];

#[test]
fn cache_misses_are_explained() {
    replay("misses", &["bash"], &CACHE_MISSES);
}

#[test]
fn cache_misses_are_explained_rootless() {
    replay("misses-rootless", USER_SHELL, &CACHE_MISSES);
}

#[test]
fn debug_opens_a_shell_in_the_failed_step() {
    replay("build-debug", &["bash"], &DEBUG);
}

#[test]
fn debug_opens_a_shell_rootless() {
    replay("build-debug-rootless", USER_SHELL, &DEBUG);
}

/// Interrupting or killing the client cancels the build.
#[test]
fn cancelled_build_leaks_nothing() {
    let lab = Lab::with_busybox("cancel");
    let directory = create_context(
        &lab,
        "app",
        &[(
            "Dockerfile",
            &format!("{BASE}RUN echo begun; sleep 71001\n"),
        )],
    );
    lab.sh(&directory, "orc build --check .").ok();
    let before = lab.snapshot();
    for signal in ["-INT", "-KILL"] {
        let mut command = lab.command(["orc", "build", "--progress", "plain", "."]);
        let mut build = command
            .current_dir(&directory)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("spawn the build");
        wait_until("the RUN step is running", || {
            lab.exec(["pgrep", "-f", "sleep 71001"])
                .stdout
                .lines()
                .next()
                .map(drop)
        });
        lab.exec(["kill", signal, &build.id().to_string()]).ok();
        build.wait().expect("wait for the build");
        before.assert_no_leaks(&lab);
    }
}

/// Stopping the daemon cancels its builds and reports the reason to the client.
#[test]
fn daemon_stop_cancels_builds() {
    let lab = Lab::with_busybox("endbuild");
    let file = format!("{BASE}RUN echo begun; sleep 71003\n");
    let directory = create_context(&lab, "app", &[("Dockerfile", &file)]);
    lab.sh(&directory, "orc build --check .").ok();
    let before = lab.snapshot();
    let mut command = lab.command(["orc", "build", "."]);
    let build = command
        .current_dir(&directory)
        .stderr(Stdio::piped())
        .spawn()
        .expect("spawn the build");
    let step = wait_until("the RUN step is running", || {
        let pids = lab.exec(["pgrep", "-f", "sleep 71003"]).stdout;
        pids.lines().next().map(str::to_owned)
    });
    lab.orc_line("daemon stop").ok();
    assert!(!Path::new(&format!("/proc/{step}")).exists());
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("read /proc/self/mounts");
    let builds = lab.data_root().join("images/builds");
    assert!(!mounts.contains(&*builds.to_string_lossy()), "{mounts}");
    let build = build.wait_with_output().expect("wait for the build");
    let error = String::from_utf8_lossy(&build.stderr);
    assert_eq!(build.status.code(), Some(1), "{error}");
    assert!(error.contains("the daemon is shutting down"), "{error}");
    lab.orc_line("ps").ok();
    before.assert_no_leaks(&lab);
}

/// If the daemon is killed during a build, it cleans up on its next start.
#[test]
fn restart_cleans_up_interrupted_build() {
    let lab = Lab::with_busybox("killbuild");
    let directory = create_context(
        &lab,
        "app",
        &[(
            "Dockerfile",
            &format!("{BASE}RUN --mount=type=cache,target=/c echo begun; sleep 71002\n"),
        )],
    );
    lab.sh(&directory, "orc build --check .").ok();
    lab.orc_line("daemon stop").ok();
    lab.orc_line("ps").ok();
    let before = lab.snapshot();
    let mut command = lab.command(["orc", "build", "."]);
    let mut build = command
        .current_dir(&directory)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("spawn the build");
    let step = wait_until("the RUN step is running", || {
        let pids = lab.exec(["pgrep", "-f", "sleep 71002"]).stdout;
        pids.lines().next().map(str::to_owned)
    });
    lab.exec(["kill", "-9", &lab.daemon_pid().to_string()]).ok();
    assert!(build.wait().expect("wait for the build").code() != Some(0));
    lab.orc_line("ps").ok();
    wait_until("the RUN step has exited", || {
        (!Path::new(&format!("/proc/{step}")).exists()).then_some(())
    });
    lab.orc_line("builder prune -af").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn compose_builds_project_images() {
    let lab = Lab::with_busybox("cbuild");
    let directory = lab.project(
        "demo",
        "services:\n  web:\n    build:\n      context: ./web\n      args: {WHO: compose, MODE: \"${MODE:-none}\"}\n      additional_contexts: {base: \"service:base\"}\n      secrets: [token]\n    command: cat /made\n  base:\n    build:\n      dockerfile_inline: |\n        FROM example/busybox:1\n        RUN echo base > /base\n    scale: 0\nsecrets:\n  token: {environment: TOKEN}\n",
    );
    create_context(
        &lab,
        "demo/web",
        &[(
            "Dockerfile",
            "FROM base\nARG WHO\nARG MODE\nRUN --mount=type=secret,id=token echo $WHO $MODE $(wc -c < /run/secrets/token) $(cat /base) > /made\n",
        )],
    );
    let dry = lab.sh(&directory, "TOKEN=12345 orc up -d --dry-run").ok();
    assert!(
        dry.contains("build demo-base") && dry.contains("build demo-web"),
        "{dry}"
    );
    let up = lab.sh(&directory, "TOKEN=12345 orc compose build && TOKEN=12345 orc up -d && orc compose logs --no-log-prefix web");
    assert_eq!(up.ok(), "compose none 5 base\n");
    let config = lab.sh(&directory, "TOKEN=1 orc compose config").ok();
    assert!(config.contains("WHO: compose"), "{config}");
    // The image is rebuilt, and the container recreated, only with `--build`.
    let unchanged = lab.sh(
        &directory,
        "TOKEN=12345 MODE=fast orc up -d --wait 2>&1; orc compose logs --no-log-prefix web",
    );
    assert!(
        unchanged.stdout.ends_with("compose none 5 base\n"),
        "{unchanged}"
    );
    let rebuilt = lab.sh(&directory, "TOKEN=12345 MODE=fast orc up -d --build && sleep 1 && orc compose logs --no-log-prefix web");
    assert_eq!(rebuilt.ok(), "compose fast 5 base\n");
    lab.sh(&directory, "orc down --rmi local").ok();
    let images = lab.orc_line("images").ok();
    assert!(!images.contains("demo-web"), "{images}");
    let no_build = lab.sh(&directory, "TOKEN=1 orc up -d --no-build");
    assert!(no_build.expect_failure().contains("building is disabled"));
}

#[test]
fn key_files_are_left_out_of_contexts() {
    super::project::host("../operations/key_files");
}
