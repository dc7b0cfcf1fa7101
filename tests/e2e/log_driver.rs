//! `LogPath` is a file of Docker's JSON lines or empty, and the daemon's log defaults apply.

use serde_json::{Value, json};

use crate::support::lab::Lab;

/// Runs a script to its end and inspects the container.
fn run(lab: &Lab, flags: &str, script: &str) -> Value {
    let command = format!(
        "id=$(orc run -d --network none {flags} example/busybox:1 sh -c '{script}') && orc wait $id >/dev/null && orc inspect $id"
    );
    let inspected: Value = lab.sh(lab.path(), &command).ok().parse().expect("JSON");
    inspected[0].clone()
}

fn log_file(container: &Value, suffix: &str) -> std::io::Result<String> {
    let path = container["LogPath"].as_str().expect("a LogPath");
    std::fs::read_to_string(format!("{path}{suffix}"))
}

/// The messages of one stream, as a log shipper reads them.
fn messages(text: &str, stream: &str) -> Vec<Value> {
    text.lines()
        .map(|line| line.parse::<Value>().expect("one JSON object per line"))
        .filter(|entry| entry["stream"] == stream)
        .map(|entry| entry["log"].clone())
        .collect()
}

#[test]
fn log_path_is_json_lines_or_empty() {
    let lab = Lab::with_busybox("json-file");
    let container = run(
        &lab,
        "--log-driver json-file",
        "echo a; echo b >&2; printf c",
    );
    let text = log_file(&container, "").expect("the log");
    assert_eq!(messages(&text, "stdout"), ["a\n", "c"]);
    assert_eq!(messages(&text, "stderr"), ["b\n"]);
    assert_eq!(run(&lab, "", "echo a")["LogPath"], "");
}

#[test]
fn configured_defaults_apply_to_new_containers() {
    let lab = Lab::new("log-defaults");
    lab.configure(
        r#"{"log-driver": "json-file", "log-opts": {"max-size": "8k", "max-file": "5"}}"#,
    );
    lab.import("busybox", "example/busybox:1");
    let container = run(&lab, "--log-opt max-file=2", "seq 1000");
    assert_eq!(
        container["HostConfig"]["LogConfig"],
        json!({"Type": "json-file", "Config": {"max-size": "8k", "max-file": "2"}})
    );
    let files = [".1", ""].map(|suffix| log_file(&container, suffix).expect("a log file"));
    assert!(files.iter().all(|text| text.len() <= 8192) && files[0].len() > 8000);
    assert!(log_file(&container, ".2").is_err());
    let kept = messages(&files.concat(), "stdout");
    let last: Vec<_> = (1001 - kept.len()..=1000)
        .map(|n| format!("{n}\n"))
        .collect();
    assert_eq!(kept, last);

    let other = run(&lab, "--log-driver local", "true");
    assert_eq!(
        other["HostConfig"]["LogConfig"],
        json!({"Type": "local", "Config": {}})
    );
}

#[test]
fn bad_defaults_name_the_key() {
    let lab = Lab::new("log-errors");
    for (config, key, fix) in [
        (
            r#"{"log-driver": "gelf"}"#,
            "log-driver",
            "use local, json-file or none",
        ),
        (
            r#"{"log-opts": {"max-file": "0"}}"#,
            "log-opts",
            "use 1 to 64",
        ),
    ] {
        lab.configure(config);
        let error = lab.orc_line("daemon run").refused();
        assert!(error.contains(key) && error.contains(fix), "{error}");
    }
}
