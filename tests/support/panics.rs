//! Finds panics in the daemons' logs. A daemon survives most of them, so a test would not notice otherwise.

use std::path::Path;

/// The panics that no failpoint caused, on a host and on the nodes of its labs.
pub(super) fn find(data_root: &Path) -> Vec<String> {
    let list = |directory: &Path| orc_base::fs::list(directory).unwrap_or_default();
    let mut roots = vec![data_root.to_owned()];
    for lab in list(&data_root.join("labs")) {
        roots.extend(
            list(&lab.join("nodes"))
                .iter()
                .map(|node| node.join("data")),
        );
    }
    let logs = roots
        .iter()
        .flat_map(|root| [root.join("daemon.log.1"), root.join("daemon.log")]);
    let mut found = Vec::new();
    // A transcript's `lab rm` saves the nodes' logs in the last one.
    for path in logs.chain([data_root.with_extension("removed.log")]) {
        let log = std::fs::read(&path).unwrap_or_default();
        for panic in unexpected(&String::from_utf8_lossy(&log)) {
            found.push(format!("{}: {panic}", path.display()));
        }
    }
    found
}

/// Fails the test, unless it is failing already.
pub(super) fn assert_none(panics: &[String]) {
    let text = panics[..panics.len().min(5)].join("\n");
    if std::thread::panicking() {
        eprintln!("{text}");
    } else {
        assert!(panics.is_empty(), "a daemon panicked:\n{text}");
    }
}

fn unexpected(log: &str) -> Vec<String> {
    log.split(" panicked at ")
        .skip(1)
        .map(|rest| Vec::from_iter(rest.lines().take(2)).join(" "))
        .filter(|panic| !panic.contains("base/failpoint.rs:"))
        .collect()
}

#[test]
fn only_a_failpoint_may_panic() {
    let log = "thread 'main' (7) panicked at src/common/base/failpoint.rs:49:9:\nfailpoint in the duty a\n\
        ERROR a duty panicked and will restart\n\
        thread 'main' (7) panicked at src/a.rs:1:2:\noverflow\nnote: run with\n";
    assert_eq!(unexpected(log), ["src/a.rs:1:2: overflow"]);
}
