//! Tests the lifecycle of a Compose project on a single host.

use crate::support::lab::{Lab, wait_until};

const SLEEPER: &str =
    "image: example/busybox:1\n    command: sleep 100000\n    stop_grace_period: 1s";

/// Returns the service name and ID of each of the project's containers, sorted.
fn container_ids(lab: &Lab, project: &std::path::Path) -> Vec<(String, String)> {
    let text = lab
        .sh(
            project,
            "orc compose ps -a --format '{{.Service}} {{.ID}}' | sort",
        )
        .ok();
    text.lines()
        .map(|line| {
            line.split_once(' ')
                .expect("expected a service name and an ID")
        })
        .map(|(service, id)| (service.to_owned(), id.to_owned()))
        .collect()
}

#[test]
fn up_is_idempotent_and_recreates_only_changed_services() {
    let lab = Lab::with_busybox("noop");
    let file = format!("services:\n  a:\n    {SLEEPER}\n  b:\n    {SLEEPER}\n");
    let project = lab.project("noop", &file);
    let before = lab.snapshot();
    let plan = lab.sh(&project, "orc up --dry-run").stdout;
    for expected in ["noop_default", "noop-a-1", "noop-b-1"] {
        assert!(plan.contains(expected), "{plan}");
    }
    before.assert_no_leaks(&lab);

    lab.sh(&project, "orc up -d").ok();
    let first = container_ids(&lab, &project);
    assert_eq!(first.len(), 2);
    lab.sh(&project, "orc up -d").ok();
    assert_eq!(
        container_ids(&lab, &project),
        first,
        "no container should be recreated"
    );

    std::fs::write(
        project.join("compose.yaml"),
        file.replacen("100000", "200000", 1),
    )
    .expect("read or write the file");
    lab.sh(&project, "orc up -d").ok();
    let second = container_ids(&lab, &project);
    assert_ne!(second[0], first[0], "service a should be recreated");
    assert_eq!(second[1], first[1], "service b should not be recreated");

    lab.sh(&project, "orc up -d --force-recreate b").ok();
    let third = container_ids(&lab, &project);
    assert_eq!(third[0], second[0]);
    assert_ne!(third[1], second[1]);
    lab.sh(&project, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn labels_match_docker_compose() {
    let lab = Lab::with_busybox("labels");
    let project = lab.project("labels", &format!("services:\n  a:\n    {SLEEPER}\n"));
    lab.sh(&project, "orc up -d").ok();
    let label = |key: &str| {
        let format = format!("{{{{index .Config.Labels \"com.docker.compose.{key}\"}}}}");
        lab.orc(["inspect", "-f", &format, "labels-a-1"])
            .ok()
            .trim()
            .to_owned()
    };
    assert_eq!(label("project"), "labels");
    assert_eq!(label("service"), "a");
    assert_eq!(label("container-number"), "1");
    assert_eq!(label("oneoff"), "False");
    assert_eq!(label("config-hash").len(), 64);
    assert_eq!(label("project.working_dir"), project.display().to_string());
    assert_eq!(
        label("project.config_files"),
        project.join("compose.yaml").display().to_string()
    );
    lab.sh(&project, "orc down").ok();
}

#[test]
fn orphans_are_reported_and_removed_on_request() {
    let lab = Lab::with_busybox("orphans");
    let two = format!("services:\n  a:\n    {SLEEPER}\n  b:\n    {SLEEPER}\n");
    let project = lab.project("orphans", &two);
    lab.sh(&project, "orc up -d").ok();
    std::fs::write(
        project.join("compose.yaml"),
        format!("services:\n  a:\n    {SLEEPER}\n"),
    )
    .expect("read or write the file");
    let warned = lab.sh(&project, "orc up -d");
    assert!(
        warned.stderr.contains("orphan") && warned.stderr.contains("orphans-b-1"),
        "{warned}"
    );
    assert_eq!(lab.orc(["ps", "-q"]).ok().lines().count(), 2);
    lab.sh(&project, "orc up -d --remove-orphans").ok();
    assert_eq!(lab.orc(["ps", "-aq"]).ok().lines().count(), 1);
    lab.sh(&project, "orc down").ok();
}

#[test]
fn scales_up_and_down() {
    let lab = Lab::with_busybox("replicas");
    let project = lab.project("replicas", &format!("services:\n  a:\n    {SLEEPER}\n"));
    let before = lab.snapshot();
    let names = || lab.sh(&project, "orc ps --format '{{.Names}}' | sort").ok();
    lab.sh(&project, "orc up -d --scale a=3").ok();
    assert_eq!(names(), "replicas-a-1\nreplicas-a-2\nreplicas-a-3\n");
    lab.sh(&project, "orc up -d --scale a=1").ok();
    assert_eq!(names(), "replicas-a-1\n");
    lab.sh(&project, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn profiles_select_services() {
    let lab = Lab::with_busybox("profiles");
    let file =
        format!("services:\n  a:\n    {SLEEPER}\n  debug:\n    {SLEEPER}\n    profiles: [debug]\n");
    let project = lab.project("profiles", &file);
    lab.sh(&project, "orc up -d").ok();
    assert_eq!(lab.sh(&project, "orc compose ps --services").ok(), "a\n");
    lab.sh(&project, "orc compose --profile debug up -d").ok();
    assert_eq!(lab.orc(["ps", "-q"]).ok().lines().count(), 2);
    lab.sh(&project, "orc compose --profile debug down").ok();
    assert_eq!(lab.orc(["ps", "-aq"]).ok(), "");
}

#[test]
fn environment_precedence() {
    let lab = Lab::with_busybox("env");
    let file = "
x-common: &common
  image: example/busybox:1
  environment: &env
    SHARED: from-anchor
services:
  a:
    <<: *common
    command: env
    env_file:
      - values.env
      - path: missing.env
        required: false
    environment:
      <<: *env
      FROM_DOTENV: ${DOTENV}
      DEFAULTED: ${NOPE:-default}
      LITERAL: $${NOT_EXPANDED}
      OVERRIDE: from-environment
";
    let project = lab.project("env", file);
    std::fs::write(project.join(".env"), "DOTENV=from dotenv\n").expect("read or write the file");
    std::fs::write(
        project.join("values.env"),
        "FILE='from file'\nOVERRIDE=from-file\n",
    )
    .expect("read or write the file");
    let output = lab.sh(&project, "orc compose run --rm a").ok();
    for line in [
        "SHARED=from-anchor",
        "FROM_DOTENV=from dotenv",
        "DEFAULTED=default",
        "LITERAL=${NOT_EXPANDED}",
        "FILE=from file",
        "OVERRIDE=from-environment",
    ] {
        assert!(
            output.lines().any(|found| found == line),
            "{line} is not in\n{output}"
        );
    }
    lab.sh(&project, "orc down").ok();
}

#[test]
fn later_files_override_earlier_ones() {
    let lab = Lab::with_busybox("files");
    let project = lab.project(
        "files",
        "services:\n  a:\n    image: example/busybox:1\n    command: echo first\n",
    );
    std::fs::write(
        project.join("more.yaml"),
        "services:\n  a:\n    command: echo second\n",
    )
    .expect("read or write the file");
    let output = lab
        .sh(
            &project,
            "orc compose -f compose.yaml -f more.yaml run --rm a",
        )
        .ok();
    assert_eq!(output, "second\n");
    lab.sh(&project, "orc down").ok();
}

#[test]
fn secrets_and_configs_are_files() {
    let lab = Lab::with_busybox("secrets");
    let file = "
services:
  a:
    image: example/busybox:1
    command: cat /run/secrets/token /etc/app.conf
    secrets: [token]
    configs:
      - source: app
        target: /etc/app.conf
secrets:
  token:
    file: ./token.txt
configs:
  app:
    file: ./app.conf
";
    let project = lab.project("secrets", file);
    std::fs::write(project.join("token.txt"), "s3cret\n").expect("read or write the file");
    std::fs::write(project.join("app.conf"), "key=value\n").expect("read or write the file");
    assert_eq!(
        lab.sh(&project, "orc compose run --rm a").ok(),
        "s3cret\nkey=value\n"
    );
    lab.sh(&project, "orc down").ok();
}

#[test]
fn volumes_keep_data_until_they_are_removed() {
    let lab = Lab::with_busybox("volumes");
    let file = format!(
        "services:\n  a:\n    {SLEEPER}\n    volumes: ['data:/data', './here:/here']\nvolumes:\n  data:\n"
    );
    let project = lab.project("volumes", &file);
    let before = lab.snapshot();
    lab.sh(
        &project,
        "orc up -d && orc exec a sh -c 'echo kept > /data/file; echo bound > /here/file'",
    )
    .ok();
    assert_eq!(
        std::fs::read_to_string(project.join("here/file")).expect("read or write the file"),
        "bound\n"
    );
    lab.sh(&project, "orc down && orc up -d").ok();
    assert_eq!(lab.sh(&project, "orc exec a cat /data/file").ok(), "kept\n");
    lab.sh(&project, "orc down -v").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn new_volume_is_populated_from_image() {
    let lab = Lab::with_busybox("copyup");
    let copied = lab
        .orc_line("run --rm -v www:/var/www example/busybox:1 cat /var/www/index.html")
        .ok();
    assert_eq!(copied, "<h1>Hello from orc</h1>\n");
    lab.orc([
        "run",
        "--rm",
        "-v",
        "www:/var/www",
        "example/busybox:1",
        "sh",
        "-c",
        "echo mine > /var/www/index.html",
    ])
    .ok();
    let kept = lab
        .orc_line("run --rm -v www:/var/www example/busybox:1 cat /var/www/index.html")
        .ok();
    assert_eq!(kept, "mine\n");
    lab.orc_line("volume rm www").ok();
}

#[test]
fn error_names_failed_dependency() {
    let lab = Lab::with_busybox("faileddep");
    let file = format!(
        "services:\n  job:\n    image: example/busybox:1\n    command: sh -c 'echo no database here; exit 3'\n  \
         a:\n    {SLEEPER}\n    depends_on:\n      job:\n        condition: service_completed_successfully\n"
    );
    let project = lab.project("faileddep", &file);
    let text = lab.sh(&project, "orc up -d").expect_failure();
    assert!(text.contains("job") && text.contains('3'), "{text}");
    assert!(
        text.contains("no database here"),
        "the error lacks the dependency's log tail: {text}"
    );
    lab.sh(&project, "orc down").ok();
}

#[test]
fn error_names_unhealthy_dependency() {
    let lab = Lab::with_busybox("sickdep");
    let file = format!(
        "services:\n  db:\n    {SLEEPER}\n    healthcheck:\n      test: [CMD, sh, -c, 'echo not yet; exit 1']\n      \
         interval: 200ms\n      retries: 2\n  a:\n    {SLEEPER}\n    depends_on:\n      db:\n        condition: service_healthy\n"
    );
    let project = lab.project("sickdep", &file);
    let text = lab.sh(&project, "orc up -d").expect_failure();
    assert!(text.contains("db") && text.contains("unhealthy"), "{text}");
    lab.sh(&project, "orc down").ok();
}

#[test]
fn wait_blocks_until_healthy() {
    let lab = Lab::with_busybox("wait");
    let file = format!(
        "services:\n  a:\n    {SLEEPER}\n    healthcheck:\n      test: [CMD, test, -e, /tmp/ready]\n      \
         interval: 200ms\n      retries: 100\n"
    );
    let project = lab.project("wait", &file);
    let mut up = lab
        .command(["orc", "up", "-d", "--wait"])
        .current_dir(&project)
        .spawn()
        .expect("spawn orc");
    wait_until("the container is running", || {
        (lab.sh(&project, "orc exec a true").code == 0).then_some(())
    });
    wait_until("the health check has failed", || {
        let failed = "orc inspect -f '{{.State.Health.FailingStreak}}' wait-a-1";
        let failed: u32 = lab
            .sh(&project, failed)
            .ok()
            .trim()
            .parse()
            .expect("parse the failing streak");
        (failed >= 3).then_some(())
    });
    assert!(
        up.try_wait().expect("poll `orc up`").is_none(),
        "`up --wait` exited before the service was healthy"
    );
    lab.sh(&project, "orc exec a touch /tmp/ready").ok();
    assert!(up.wait().expect("wait for `orc up`").success());
    lab.sh(&project, "orc down").ok();
}

#[test]
fn single_services_are_stopped_started_and_restarted() {
    let lab = Lab::with_busybox("verbs");
    let project = lab.project(
        "verbs",
        &format!("services:\n  a:\n    {SLEEPER}\n  b:\n    {SLEEPER}\n"),
    );
    lab.sh(&project, "orc up -d").ok();
    let running = || {
        lab.sh(
            &project,
            "orc compose ps --services --status running | sort",
        )
        .ok()
    };
    lab.sh(&project, "orc stop a").ok();
    assert_eq!(running(), "b\n");
    lab.sh(&project, "orc compose start").ok();
    assert_eq!(running(), "a\nb\n");
    let pid = || {
        lab.orc(["inspect", "-f", "{{.State.Pid}}", "verbs-b-1"])
            .ok()
    };
    let before = pid();
    lab.sh(&project, "orc compose restart b").ok();
    assert_ne!(pid(), before);
    lab.sh(&project, "orc down --rmi all").ok();
    assert_eq!(lab.orc(["images", "-q"]).ok(), "");
}

#[test]
fn config_prints_the_whole_project() {
    let lab = Lab::with_busybox("config");
    let project = lab.project(
        "config",
        "services:\n  a:\n    image: ${IMAGE:-example/busybox:1}\n    ports: ['80']\n",
    );
    let text = lab.sh(&project, "orc compose config").ok();
    assert!(
        text.contains("name: config") && text.contains("image: example/busybox:1"),
        "{text}"
    );
    let json = lab.sh(&project, "orc compose config --format json").ok();
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["services"]["a"]["ports"][0]["target"], 80);
}

#[test]
fn unsupported_key_is_reported() {
    let lab = Lab::with_busybox("unbuilt");
    let file = format!("services:\n  a:\n    {SLEEPER}\n    storage_opt:\n      size: 1G\n");
    let project = lab.project("unbuilt", &file);
    let output = lab.sh(&project, "orc up -d");
    assert!(output.stderr.contains("storage_opt"), "{output}");
    lab.sh(&project, "orc down").ok();
}

#[test]
fn plan_shows_what_up_would_do() {
    let lab = Lab::with_busybox("plan");
    let file = format!(
        "services:\n  a:\n    {SLEEPER}\n    init: true\n  b:\n    {SLEEPER}\n    init: true\n    depends_on: [a]\n"
    );
    let project = lab.project("plan", &file);
    let before = lab.snapshot();
    let first = lab.sh(&project, "orc plan --steps");
    assert_eq!(first.code, 2, "{first}");
    assert!(
        first.stdout.contains("create plan-a-1  (does not exist)"),
        "{first}"
    );
    assert_eq!(
        first.stdout,
        lab.sh(&project, "orc up --dry-run").ok(),
        "`up --dry-run` should print the same plan"
    );
    let output = lab.sh(&project, "orc compose plan --format json b");
    assert_eq!(output.code, 2, "{output}");
    let json: serde_json::Value = serde_json::from_str(&output.stdout).expect("JSON");
    let operations = json["operations"]
        .as_array()
        .expect("expected a JSON array");
    let start = operations.last().expect("the plan has no operations");
    assert_eq!(start["verb"], "start");
    assert_eq!(start["subject"], "Container plan-b-1");
    assert_eq!(start["cause"], "not running");
    assert_eq!(start["id"], operations.len() - 1);
    assert!(
        !start["after"]
            .as_array()
            .expect("expected a JSON array")
            .is_empty(),
        "{output}"
    );
    before.assert_no_leaks(&lab);

    lab.sh(&project, "orc up -d").ok();
    for command in ["orc plan", "orc plan -q b", "orc compose plan"] {
        assert_eq!(lab.sh(&project, command).ok(), "", "{command}");
    }
    let json = lab.sh(&project, "orc plan --json").ok();
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["operations"], serde_json::json!([]));

    std::fs::write(
        project.join("compose.yaml"),
        file.replacen("100000", "200000", 1),
    )
    .expect("read or write the file");
    let ids_before = container_ids(&lab, &project);
    let changed = lab.sh(&project, "orc plan --steps");
    assert_eq!(changed.code, 2, "{changed}");
    assert!(
        changed
            .stdout
            .contains("stop plan-a-1  (configuration changed)"),
        "{changed}"
    );
    assert_eq!(
        container_ids(&lab, &project),
        ids_before,
        "a dry run should change nothing"
    );
    std::fs::write(project.join("compose.yaml"), "services: []\n").expect("read or write the file");
    assert_eq!(lab.sh(&project, "orc plan --steps").code, 1);
    std::fs::write(project.join("compose.yaml"), file).expect("read or write the file");
    lab.sh(&project, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn unhealthy_dependency_shows_probe_and_log_tail() {
    let lab = Lab::with_busybox("why");
    let file = format!(
        "services:\n  db:\n    image: example/busybox:1\n    init: true\n    \
         command: sh -c 'for i in 1 2 3 4 5 6 7 8 9 10 11 12; do echo log line $$i; done; sleep 100000'\n    \
         healthcheck:\n      test: [CMD, sh, -c, 'echo connection refused; exit 1']\n      \
         interval: 200ms\n      retries: 20\n  a:\n    {SLEEPER}\n    depends_on:\n      db:\n        condition: service_healthy\n"
    );
    let project = lab.project("why", &file);
    let output = lab.sh(&project, "orc up -d --progress plain");
    assert_eq!(output.code, 1, "{output}");
    assert!(
        output.stderr.lines().any(|line| {
            line.starts_with(" Container why-db-1 Waiting: db: not healthy yet (probe ")
                && line.ends_with(" of 20: connection refused)")
        }),
        "{output}"
    );
    let error = output.stderr.split("orc: ").last().unwrap_or_default();
    let mut lines = error.lines();
    assert_eq!(
        lines.next(),
        Some("db (a depends on it): why-db-1 is unhealthy: last probe: connection refused")
    );
    assert_eq!(lines.next(), Some("  last log lines of why-db-1:"));
    let log_lines: Vec<&str> = lines.collect();
    let expected: Vec<String> = (3..=12).map(|i| format!("  | log line {i}")).collect();
    assert_eq!(log_lines, expected, "{output}");
    lab.sh(&project, "orc down").ok();
}

#[test]
fn wait_accepts_successful_one_shot() {
    let lab = Lab::with_busybox("oneshot");
    let file = format!(
        "services:\n  job:\n    image: example/busybox:1\n    command: 'true'\n    restart: 'no'\n  a:\n    {SLEEPER}\n    init: true\n"
    );
    let project = lab.project("oneshot", &file);
    lab.sh(&project, "orc up -d --wait --wait-timeout 30").ok();
    // A job that has already exited is run again, and again counts as complete.
    let job_exited = || {
        let job = "inspect -f {{.State.Status}}-{{.State.ExitCode}} oneshot-job-1";
        (lab.orc_line(job).ok().trim() == "exited-0").then_some(())
    };
    wait_until("the job has exited", job_exited);
    lab.sh(&project, "orc up -d --wait --wait-timeout 30").ok();
    wait_until("the job has exited", job_exited);
    lab.sh(&project, "orc down").ok();
}

#[test]
fn warns_when_stop_signal_is_ignored() {
    let lab = Lab::with_busybox("deaf");
    let file =
        format!("services:\n  deaf:\n    {SLEEPER}\n  polite:\n    {SLEEPER}\n    init: true\n");
    let project = lab.project("deaf", &file);
    let warning = "warning: deaf-deaf-1 ignored SIGTERM for 1s and was killed: set `init: true`, or set `stop_signal` to a signal that it handles";
    for command in ["orc compose stop", "orc down"] {
        lab.sh(&project, "orc up -d").ok();
        let output = lab.sh(&project, command);
        assert_eq!(output.code, 0, "{output}");
        assert!(
            output.stderr.lines().any(|line| line == warning),
            "{output}"
        );
        assert!(!output.stderr.contains("polite-1 ignored"), "{output}");
    }
    lab.sh(&project, "orc up -d").ok();
    let immediate = lab.sh(&project, "orc down -t 0");
    assert!(
        !immediate.stderr.contains("ignored"),
        "`-t 0` should not warn about the ignored signal: {immediate}"
    );
}
