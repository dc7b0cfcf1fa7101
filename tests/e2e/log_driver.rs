//! `LogPath` is a file of Docker's JSON lines or empty, and the daemon's log defaults apply.

use serde_json::Value;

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
