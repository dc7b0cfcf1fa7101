//! Runs each `compose` subcommand that `compose.rs` does not cover at least once, on real containers.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::lab::{Lab, wait_until};
use crate::support::registry::Registry;

const SLEEPER: &str = "image: example/busybox:1\n    command: sleep 100000\n    init: true";
const TICKER: &str = "image: example/busybox:1\n    command: sh -c 'while :; do echo tick; sleep 0.1; done'\n    init: true";

fn two_services(lab: &Lab, name: &str) -> std::path::PathBuf {
    let file = format!(
        "services:\n  a:\n    {SLEEPER}\n    volumes: ['data:/data']\n  b:\n    {SLEEPER}\nvolumes:\n  data:\n  spare:\n"
    );
    let project = lab.project(name, &file);
    lab.sh(&project, "orc up -d").ok();
    project
}

#[test]
fn pause_unpause_and_scale() {
    let lab = Lab::with_busybox("pausing");
    let project = two_services(&lab, "pausing");
    let with_status = |status: &str| {
        let line = format!("orc compose ps -a --status {status} --format '{{{{.Name}}}}'");
        lab.sh(&project, &line).ok()
    };
    let output = lab.sh(&project, "orc compose --progress plain pause a");
    assert!(
        output.stderr.contains(" Container pausing-a-1 Paused"),
        "{output}"
    );
    assert_eq!(with_status("paused"), "pausing-a-1\n");
    assert_eq!(with_status("running"), "pausing-b-1\n");
    let dry = lab.sh(&project, "orc compose --dry-run unpause").ok();
    assert_eq!(dry, "unpause pausing-a-1\n");
    assert_eq!(
        with_status("paused"),
        "pausing-a-1\n",
        "a dry run changed the container's state"
    );
    lab.sh(&project, "orc compose unpause").ok();
    assert_eq!(with_status("paused"), "");

    lab.sh(&project, "orc compose scale b=3").ok();
    assert_eq!(
        with_status("running"),
        "pausing-a-1\npausing-b-1\npausing-b-2\npausing-b-3\n"
    );
    lab.sh(&project, "orc compose scale a=0 b=1").ok();
    assert_eq!(with_status("running"), "pausing-b-1\n");
    lab.sh(&project, "orc compose scale b").expect_failure();
    lab.sh(&project, "orc down -v").ok();
}

#[test]
fn cp_commit_and_export_by_service_name() {
    let lab = Lab::with_busybox("copying");
    let project = two_services(&lab, "copying");
    lab.sh(&project, "orc compose scale b=2").ok();
    std::fs::write(project.join("note"), "for all\n").expect("read or write the file");
    lab.sh(&project, "orc compose cp note b:/tmp/note").ok();
    for index in [1, 2] {
        let line = format!("orc compose exec -T --index {index} b cat /tmp/note");
        assert_eq!(lab.sh(&project, &line).ok(), "for all\n");
    }
    lab.sh(&project, "orc compose cp --index 2 note b:/tmp/second")
        .ok();
    lab.sh(&project, "orc compose exec -T --index 1 b cat /tmp/second")
        .expect_failure();
    lab.sh(&project, "orc compose cp b:/tmp/note back").ok();
    assert_eq!(
        std::fs::read_to_string(project.join("back")).expect("read or write the file"),
        "for all\n"
    );
    lab.sh(&project, "orc compose cp nope:/tmp/note x")
        .expect_failure();

    // `compose commit` and `compose export`.
    let id = lab
        .sh(
            &project,
            "orc compose commit -m 'with a note' b example/noted:1",
        )
        .ok();
    assert!(id.starts_with("sha256:"), "{id}");
    let content = lab.orc_line("run --rm example/noted:1 cat /tmp/note").ok();
    assert_eq!(content, "for all\n");
    lab.sh(&project, "orc compose export -o whole.tar b").ok();
    let listed = lab.sh(&project, "tar -tf whole.tar tmp/note").ok();
    assert_eq!(listed, "tmp/note\n");
    lab.sh(&project, "orc down -v").ok();
}

#[test]
fn volumes_images_and_stats() {
    let lab = Lab::with_busybox("listing");
    let project = two_services(&lab, "listing");
    assert_eq!(
        lab.sh(&project, "orc compose volumes -q").ok(),
        "listing_data\n"
    );
    assert_eq!(lab.sh(&project, "orc compose volumes -q b").ok(), "");
    let json = lab.sh(&project, "orc compose volumes --format json").ok();
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["Name"], "listing_data");

    let images = lab.sh(&project, "orc compose images --format json").ok();
    let images: serde_json::Value = serde_json::from_str(&images).expect("JSON");
    assert_eq!(images.as_array().map(Vec::len), Some(2), "{images}");
    assert_eq!(images[0]["Repository"], "example/busybox");
    assert!(images[0]["Size"].as_u64() > Some(1000), "{images}");

    // A busy loop, so that CPU usage is not zero.
    lab.sh(
        &project,
        "orc compose exec -d a sh -c 'while :; do :; done'",
    )
    .ok();
    let stats = lab
        .sh(&project, "orc compose stats --no-stream --format json")
        .ok();
    let mut rows: Vec<serde_json::Value> = stats
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    rows.sort_by_key(|row| row["Name"].to_string());
    assert_eq!(rows.len(), 2, "{stats}");
    let percent = |row: &serde_json::Value| -> f64 {
        let text = row["CPUPerc"].as_str().expect("expected a JSON string");
        text.trim_end_matches('%')
            .parse()
            .expect("parse the number")
    };
    assert!(percent(&rows[0]) > 5.0, "{stats}");
    assert!(percent(&rows[1]) < percent(&rows[0]), "{stats}");
    for row in &rows {
        assert!(
            !row["MemUsage"]
                .as_str()
                .expect("expected a JSON string")
                .starts_with("0B"),
            "{row}"
        );
        assert_ne!(row["PIDs"], "0", "{row}");
    }
    let docker = lab.docker("stats --no-stream --format {{.Name}}").ok();
    assert!(
        docker.contains("listing-a-1") && docker.contains("listing-b-1"),
        "{docker}"
    );
    lab.sh(&project, "orc compose stop b").ok();
    let all = lab
        .sh(
            &project,
            "orc compose stats -a --no-stream --format '{{.Name}} {{.CPUPerc}}'",
        )
        .ok();
    assert!(all.contains("listing-b-1 0.00%"), "{all}");
    let one = lab
        .orc_line("stats --no-stream --format {{.PIDs}} listing-a-1")
        .ok();
    assert!(
        one.trim().parse::<u64>().expect("parse the number") >= 2,
        "{one}"
    );
    lab.sh(&project, "orc down -v").ok();
}

#[test]
fn logs_are_merged_by_timestamp() {
    let lab = Lab::with_busybox("merged");
    let printer = |delay: &str, lines: &str| {
        format!(
            "image: example/busybox:1\n    command: sh -c 'sleep {delay}; for i in {lines}; do echo $$i; sleep 1; done'"
        )
    };
    let file = format!(
        "services:\n  a:\n    {}\n  b:\n    {}\n",
        printer("0", "a1 a2 a3"),
        printer("0.5", "b1 b2 b3")
    );
    let project = lab.project("merged", &file);
    lab.sh(&project, "orc up -d").ok();
    lab.sh(
        &project,
        "orc compose wait a b; orc wait merged-a-1 merged-b-1",
    )
    .ok();
    let stamped = lab.sh(&project, "orc compose logs --no-log-prefix -t").ok();
    let times: Vec<&str> = stamped
        .lines()
        .map(|line| line.split(' ').next().expect("the line has no timestamp"))
        .collect();
    assert_eq!(times.len(), 6, "{stamped}");
    assert!(times.is_sorted(), "{stamped}");
    let names: String = stamped
        .lines()
        .filter_map(|line| line.split(' ').nth(1)?.chars().next())
        .collect();
    assert!(
        names.contains("ab") && names.contains("ba"),
        "the logs are not interleaved: {stamped}"
    );
    lab.sh(&project, "orc down").ok();
}

#[test]
fn orphans_are_listed_unless_disabled() {
    let lab = Lab::with_busybox("psorphans");
    let project = two_services(&lab, "psorphans");
    std::fs::write(
        project.join("compose.yaml"),
        format!("services:\n  a:\n    {SLEEPER}\n"),
    )
    .expect("read or write the file");
    let names = |line: &str| lab.sh(&project, line).ok();
    assert_eq!(names("orc compose ps --services"), "a\nb\n");
    assert_eq!(names("orc compose ps --services --orphans=false"), "a\n");
    let output = lab.sh(&project, "orc up -d");
    assert!(output.stderr.contains("orphan"), "{output}");
    let silent = lab.sh(&project, "COMPOSE_IGNORE_ORPHANS=1 orc up -d");
    assert!(!silent.stderr.contains("orphan"), "{silent}");
    lab.sh(&project, "orc down --remove-orphans -v").ok();
}

#[test]
fn exit_codes_match_docker_compose() {
    let lab = Lab::with_busybox("codes");
    let file = format!(
        "services:\n  ends:\n    image: example/busybox:1\n    command: sh -c 'sleep 1; exit 7'\n  stays:\n    {SLEEPER}\n"
    );
    let project = lab.project("codes", &file);
    let code = |line: &str| lab.sh(&project, line).code;
    assert_eq!(code("orc up --abort-on-container-exit"), 7);
    assert_eq!(code("orc up --exit-code-from ends"), 7);
    assert_eq!(code("orc up -d"), 0);
    assert_eq!(code("orc compose wait ends"), 7);
    assert_eq!(code("orc compose exec -T stays sh -c 'exit 5'"), 5);
    assert_eq!(code("orc compose run --rm stays sh -c 'exit 6'"), 6);
    assert_eq!(code("orc compose port stays 80"), 1);
    assert_eq!(code("orc compose up --nope"), 1);
    assert_eq!(code("orc compose --progress tty --ansi never ps"), 1);
    assert_eq!(code("orc compose --progress plain --ansi always ps"), 1);
    // An interrupted streaming command exits with 130.
    for (signal, verb) in [("INT", "logs -f"), ("TERM", "events"), ("INT", "stats")] {
        let script =
            format!("timeout -s {signal} --preserve-status 2 orc compose {verb} >/dev/null");
        assert_eq!(code(&script), 130, "{signal} {verb}");
    }
    // So does an interrupted confirmation prompt.
    let prompt = "sleep 6 | timeout -s INT --preserve-status 2 orc compose rm ends";
    assert_eq!(code(prompt), 130);
    lab.sh(&project, "orc down").ok();
}

#[test]
fn progress_modes() {
    let lab = Lab::with_busybox("faces");
    let project = lab.project("faces", &format!("services:\n  a:\n    {SLEEPER}\n"));
    let plain = lab.sh(&project, "orc compose --progress plain up -d");
    assert!(
        plain.stderr.contains(" Container faces-a-1 Started"),
        "{plain}"
    );
    assert_eq!(plain.stdout, "", "{plain}");
    let json = lab.sh(&project, "orc compose --progress json restart -t 0");
    let line = json.stderr.lines().next().expect("stderr is empty");
    let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
    assert_eq!(line["id"], "Container faces-a-1");
    assert!(
        ["Working", "Done"].contains(&line["status"].as_str().expect("expected a JSON string"))
    );
    let failed = lab.sh(&project, "orc compose --progress json pull nope");
    let line: serde_json::Value = serde_json::from_str(failed.stderr.trim()).expect("JSON");
    assert_eq!((&line["error"], failed.code), (&true.into(), 1), "{failed}");
    let quiet = lab.sh(&project, "orc compose --progress quiet restart -t 0");
    assert_eq!((quiet.stdout.as_str(), quiet.stderr.as_str()), ("", ""));
    let on_stdout = lab.sh(&project, "COMPOSE_STATUS_STDOUT=1 orc compose restart -t 0");
    assert!(
        on_stdout.stdout.contains("faces-a-1") && on_stdout.stderr.is_empty(),
        "{on_stdout}"
    );

    // On a terminal, progress is redrawn in place: a header and one line per resource.
    let mut script = lab.command([
        "script",
        "-qec",
        "stty rows 24 cols 80; orc compose restart -t 0",
        "/dev/null",
    ]);
    let output = script
        .current_dir(&project)
        .env("TERM", "xterm")
        .stdin(Stdio::null())
        .output()
        .expect("run script(1)");
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.contains("[+] restart 1/1"), "{output:?}");
    assert!(output.contains("✔ Container faces-a-1"), "{output:?}");
    assert!(
        output.contains("\u{1b}[2A"),
        "the progress display was never redrawn: {output:?}"
    );
    let columns = output.lines().map(|line| line.chars().count()).max();
    assert!(columns.is_some_and(|columns| columns < 120), "{output:?}");
    lab.sh(&project, "orc down").ok();
}

#[test]
fn images_are_pinned_pushed_and_the_project_published() {
    let lab = Lab::with_busybox("publishing");
    let registry = Registry::start(&lab);
    let image = registry.reference("example/app:1");
    let file = format!(
        "services:\n  app:\n    image: {image}\n    build: .\n    environment:\n      GREETING: hello\n      PORT: ${{PORT:-80}}\n    volumes: ['./here:/here']\n  base:\n    image: ${{BASE:-{image}}}\n    command: ['true']\n"
    );
    let project = lab.project("publishing", &file);
    std::fs::write(
        project.join("Dockerfile"),
        "FROM example/busybox:1\nRUN echo x >/x\n",
    )
    .expect("read or write the file");
    lab.sh(&project, "orc compose build -q").ok();
    let bake = lab.sh(&project, "orc compose build --print").ok();
    let bake: serde_json::Value = serde_json::from_str(&bake).expect("JSON");
    assert_eq!(bake["target"]["app"]["tags"][0], image);
    let dry = lab.sh(&project, "orc compose --dry-run push").ok();
    assert_eq!(dry, format!("push {image}  (app)\n"));
    lab.sh(&project, "orc compose push").ok();

    let digests = lab
        .sh(
            &project,
            "orc compose config --resolve-image-digests --images",
        )
        .ok();
    assert!(
        digests.starts_with(&format!("{image}@sha256:")),
        "{digests}"
    );
    let lock = lab
        .sh(
            &project,
            "orc compose config --lock-image-digests --format json",
        )
        .ok();
    let lock: serde_json::Value = serde_json::from_str(&lock).expect("JSON");
    let pinned = digests.lines().next().expect("no image digest was printed");
    assert_eq!(lock["services"]["app"]["image"], pinned);
    assert_eq!(
        lock["services"]["app"]
            .as_object()
            .expect("expected a JSON object")
            .len(),
        1
    );

    // `publish` first warns about the values and paths that would become public.
    let name = registry.reference("example/project:1");
    let text = lab.sh(&project, &format!("orc compose publish {name} </dev/null"));
    assert_eq!(text.code, 1, "{text}");
    for concern in ["GREETING", "./here"] {
        assert!(text.stderr.contains(concern), "{text}");
    }
    assert!(
        !text.stderr.contains("PORT"),
        "an uninterpolated variable should not be reported: {text}"
    );
    let declined = format!("echo n | script -qec 'orc compose publish {name}' /dev/null");
    assert_eq!(lab.sh(&project, &declined).code, 1);
    lab.sh(
        &project,
        &format!("echo y | orc compose publish {name} | grep @sha256:"),
    )
    .ok();
    let published = lab
        .sh(
            &project,
            &format!("orc compose publish -y --resolve-image-digests {name}"),
        )
        .ok();
    assert!(
        published.starts_with(&format!("{name}@sha256:")),
        "{published}"
    );
    let raw = lab
        .exec([
            "skopeo",
            "inspect",
            "--raw",
            "--tls-verify=false",
            &format!("docker://{name}"),
        ])
        .ok();
    let manifest: serde_json::Value = serde_json::from_str(&raw).expect("parse the manifest");
    assert_eq!(
        manifest["artifactType"],
        "application/vnd.docker.compose.project"
    );
    let layer = &manifest["layers"][0];
    assert_eq!(
        layer["mediaType"],
        "application/vnd.docker.compose.file+yaml"
    );
    let document = std::fs::read_to_string(
        registry.blob_path(layer["digest"].as_str().expect("the layer has no digest")),
    )
    .expect("read the published Compose file");
    for expected in ["${PORT:-80}", "./here", pinned] {
        assert!(
            document.contains(expected),
            "{expected} is not in\n{document}"
        );
    }
    let rejected = lab.sh(
        &project,
        &format!("orc compose pull --ignore-buildable && orc compose publish --app {name}"),
    );
    assert!(rejected.stderr.contains("--app"), "{rejected}");
}

#[test]
fn service_name_takes_precedence_over_id_prefix() {
    let lab = Lab::with_busybox("meant");
    let id = lab
        .orc_line("run -d --init example/busybox:1 sleep 100000")
        .ok();
    let name = &id[..1];
    let file = format!("services:\n  '{name}':\n    {TICKER}\n");
    let project = lab.project("meant", &file);
    lab.sh(&project, "orc up -d").ok();
    lab.sh(&project, &format!("orc stop {name}")).ok();
    let running = lab.orc_line("ps -q --no-trunc").ok();
    assert_eq!(running, id);
    lab.sh(&project, "orc down").ok();
}

#[test]
fn attach_and_pull_honor_their_flags() {
    let lab = Lab::with_busybox("flags");
    let file = format!(
        "services:\n  a:\n    {TICKER}\n  lost:\n    image: localhost:1/nowhere:1\n    profiles: [lost]\n"
    );
    let project = lab.project("flags", &file);
    let failed = lab.sh(&project, "orc compose pull lost");
    assert_eq!(failed.code, 1, "{failed}");
    let passed = lab.sh(&project, "orc compose pull --ignore-pull-failures lost");
    assert!(
        passed.code == 0 && passed.stderr.contains("nowhere"),
        "{passed}"
    );
    lab.sh(&project, "orc up -d").ok();
    // With `--sig-proxy=false`, a signal does not reach the container.
    let mut attach = lab.spawn([
        "sh",
        "-c",
        &format!(
            "cd {} && exec orc compose attach --no-stdin --sig-proxy=false a",
            project.display()
        ),
    ]);
    let mut output = BufReader::new(attach.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    output
        .read_line(&mut line)
        .expect("read the container's output");
    assert_eq!(line, "tick\n");
    let pid = attach.id().to_string();
    lab.exec(["kill", "-INT", &pid]).ok();
    wait_until("`attach` has exited", || {
        attach.try_wait().expect("poll `attach`")
    });
    let state = lab
        .orc(["inspect", "-f", "{{.State.Status}}", "flags-a-1"])
        .ok();
    assert_eq!(state, "running\n");
    let compatible = lab.sh(&project, "orc compose --compatibility -p old up -d");
    assert_eq!(compatible.code, 0, "{compatible}");
    assert!(
        lab.orc(["ps", "--format", "{{.Names}}"])
            .ok()
            .contains("old_a_1")
    );
    lab.sh(&project, "orc compose --compatibility -p old down")
        .ok();
    lab.sh(&project, "orc down").ok();
}
