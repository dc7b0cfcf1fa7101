//! Tests Compose provider services and models, with real provider executables and real containers.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::lab::{CommandOutput, Lab};

/// A fake provider that logs its arguments and prints the contents of the file `answer`.
const FAKE_PROVIDER: &str = r#"#!/bin/sh
echo "$*" >>"$LOG"
case "$2" in
metadata)
    echo '{"description": "a cloud", "up": {"parameters": [{"name": "size", "required": true}]},'
    echo ' "down": {"parameters": []}, "stop": {"parameters": []}}'
    exit ;;
esac
for verb in "$@"; do
    case "$verb" in
    up)
        echo '{"type": "info", "message": "preparing 50%"}'
        echo '{"type": "debug", "message": "for me"}'
        cat "$(dirname "$LOG")/answer" ;;
    esac
done
"#;

const PROJECT: &str = "
services:
  web:
    image: example/busybox:1
    command: [sh, -c, 'env; exec sleep 1000']
    stop_signal: SIGKILL
    depends_on: [db]
  db:
    provider: {type: awesomecloud, options: {size: 10, unknown: x}}
";

fn write_executable(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().expect("the path has no parent"))
        .expect("the path has no parent");
    std::fs::write(path, text).expect("write the file");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
        .expect("make the file executable");
}

/// Runs a shell command with the project's `bin` directory in `PATH`.
fn run_with_provider(lab: &Lab, directory: &Path, line: &str) -> CommandOutput {
    let line = format!("export LOG=$PWD/log PATH=$PWD/bin:$PATH; {line}");
    lab.sh(directory, &line)
}

/// Asserts that the command succeeded and returns its output.
#[track_caller]
fn assert_ok(output: CommandOutput) -> CommandOutput {
    assert_eq!(output.code, 0, "{output}");
    output
}

/// Returns whether a process exists and is not a zombie.
fn is_running(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ")
        .next()
        .is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

/// Returns the provider's invocations since the last call, except `metadata`, and clears the log.
fn take_calls(directory: &Path) -> Vec<String> {
    let path = directory.join("log");
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let _ = std::fs::remove_file(path);
    let lines = text.lines().filter(|line| !line.contains("metadata"));
    lines.map(str::to_owned).collect()
}

#[test]
fn provider_service_lifecycle() {
    let lab = Lab::with_busybox("provider");
    let before = lab.snapshot();
    let directory = lab.project("demo", PROJECT);
    let orc = |line: &str| run_with_provider(&lab, &directory, line);
    let missing = lab.sh(&directory, "orc up -d");
    assert_ne!(missing.code, 0);
    assert!(
        missing
            .stderr
            .contains("provider `awesomecloud` not found: install"),
        "{missing}"
    );
    write_executable(&directory.join("bin/awesomecloud"), FAKE_PROVIDER);
    let set_response =
        |text: &str| std::fs::write(directory.join("answer"), text).expect("write the file");
    set_response("{\"type\": \"setenv\", \"message\": \"URL=db://one\"}\n");

    let planned = orc("orc plan --steps");
    assert_eq!(planned.code, 2, "{planned}");
    assert!(
        planned
            .stdout
            .contains("run provider awesomecloud: up db  (providers always run)"),
        "{planned}"
    );
    assert_eq!(take_calls(&directory), [""; 0]);

    let up = assert_ok(orc("orc up -d"));
    assert!(
        up.stderr.contains("Provider db Waiting: preparing 50%"),
        "{up}"
    );
    assert_eq!(
        take_calls(&directory),
        ["compose --project-name=demo up --size=10 db"]
    );
    assert!(orc("orc compose logs web").ok().contains("DB_URL=db://one"));
    let id = orc("orc compose ps -q").ok();

    // Dependents are recreated only if the provider's response changes, which a dry run cannot predict.
    orc("orc up -d").ok();
    assert_eq!(orc("orc compose ps -q").ok(), id);
    set_response("{\"type\": \"setenv\", \"message\": \"URL=db://two\"}\n");
    let dry = assert_ok(orc("orc up -d --dry-run"));
    assert!(
        dry.stderr.contains("containers of web are recreated if"),
        "{dry}"
    );
    orc("orc up -d").ok();
    assert_ne!(orc("orc compose ps -q").ok(), id);
    assert!(orc("orc compose logs web").ok().contains("DB_URL=db://two"));
    let output = orc("orc compose run --rm -T web env").ok();
    assert!(output.contains("DB_URL=db://two"), "{output}");

    take_calls(&directory);
    orc("orc compose stop").ok();
    assert_eq!(
        take_calls(&directory),
        ["compose --project-name=demo stop db"]
    );
    let down = assert_ok(orc("orc down"));
    assert_eq!(
        take_calls(&directory),
        ["compose --project-name=demo down db"]
    );
    assert!(down.stderr.contains("Provider db Removed"), "{down}");
    before.assert_no_leaks(&lab);
}

#[test]
fn failed_or_interrupted_provider_leaks_nothing() {
    let lab = Lab::with_busybox("providerfails");
    let before = lab.snapshot();
    let directory = lab.project("demo", PROJECT);
    let provider = directory.join("bin/awesomecloud");
    let orc = |line: &str| run_with_provider(&lab, &directory, line);
    for (text, expected) in [
        (
            "echo '{\"type\": \"error\", \"message\": \"no quota left\"}'",
            "service db: provider awesomecloud: no quota left",
        ),
        (
            "echo oops >&2; exit 7",
            "process failed (exit status: 7): oops",
        ),
        ("echo hello", "invalid provider message `hello`"),
    ] {
        write_executable(&provider, &format!("#!/bin/sh\n{text}\n"));
        let failed = orc("orc up -d");
        assert_eq!(failed.code, 1, "{failed}");
        assert!(failed.stderr.contains(expected), "{failed}");
    }
    // Ctrl-C kills a slow provider and its child processes.
    let slow = "#!/bin/sh\n[ \"$2\" = metadata ] && exit\nsleep 999 &\necho $! >pid\nwait\n";
    write_executable(&provider, slow);
    let interrupted = orc("timeout -s INT -k 60 2 orc up -d");
    assert_ne!(
        interrupted.code, 137,
        "`orc up` ignored SIGINT: {interrupted}"
    );
    assert_ne!(interrupted.code, 0, "{interrupted}");
    let pid = std::fs::read_to_string(directory.join("pid")).expect("read the provider's PID file");
    let deadline = Instant::now() + Duration::from_secs(10);
    while is_running(pid.trim()) {
        assert!(
            Instant::now() < deadline,
            "provider process {pid} is still running"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    lab.sh(&directory, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn models_are_prepared_by_docker_model_plugin() {
    let lab = Lab::with_busybox("models");
    let before = lab.snapshot();
    let text = "
services:
  chat:
    image: example/busybox:1
    command: [sh, -c, 'env; exec sleep 1000']
    stop_signal: SIGKILL
    models: [llm]
models:
  llm: {model: ai/smollm2, context_size: 1024}
";
    let directory = lab.project("demo", text);
    let missing = lab.sh(&directory, "orc up -d");
    assert!(
        missing.stderr.contains(
            "service chat uses models, but the Docker plugin `docker-model` is not installed"
        ),
        "{missing}"
    );
    // User plugins are looked up in the test's `DOCKER_CONFIG`.
    let plugin = "#!/bin/sh
echo \"$*\" >>log
case \"$1\" in
ls) echo '[]' ;;
pull) echo 'Downloaded 3 MB of 3 MB' ;;
status) echo '{\"running\": true, \"endpoint\": \"http://models/engines/v1/\"}' ;;
esac
";
    write_executable(
        &lab.path().join("docker-config/cli-plugins/docker-model"),
        plugin,
    );
    let up = assert_ok(lab.sh(&directory, "orc up -d"));
    assert!(up.stderr.contains("Model llm Configured"), "{up}");
    assert_eq!(
        take_calls(&directory),
        [
            "ls --json",
            "pull ai/smollm2",
            "configure --context-size 1024 ai/smollm2",
            "status --json"
        ]
    );
    let logs = assert_ok(lab.sh(&directory, "orc compose logs chat"));
    assert!(
        logs.stdout.contains("LLM_URL=http://models/engines/v1/"),
        "{logs}"
    );
    assert!(logs.stdout.contains("LLM_MODEL=ai/smollm2"), "{logs}");
    lab.sh(&directory, "orc down").ok();
    before.assert_no_leaks(&lab);
}
