//! Tests the client-only builds against this build's daemon. `make clients` builds them and runs these tests.

use std::path::Path;

use orc_transcript::replay;

use crate::support::lab::Lab;

/// `client` is a shell command.
fn run_transcripts(system: &str, client: &str) {
    let lab = Lab::with_busybox("client");
    // The project is on a file system that the daemon does not see.
    let mut shell = lab.command(["unshare", "--mount", "bash"]);
    shell.env("CLIENT", client).env("SYSTEM", system);
    let texts = [system, "remote"].map(|name| {
        let path = Path::new(crate::REPOSITORY).join(format!("tests/e2e/clients/{name}.txt"));
        std::fs::read_to_string(path).expect("read the transcript")
    });
    replay(
        shell.env("SOURCE", crate::REPOSITORY),
        lab.path().join("work"),
        &texts,
    );
}

#[test]
#[ignore = "needs the build of `make clients`"]
fn the_linux_client_runs_a_remote_project() {
    let directory = std::env::var("ORC_CLIENT")
        .expect("ORC_CLIENT must name the directory of the client binary");
    run_transcripts("linux", &format!("{directory}/orc"));
}

#[test]
#[ignore = "needs the build of `make clients`, and Wine"]
fn the_windows_client_runs_a_remote_project() {
    run_transcripts(
        "windows",
        &std::env::var("ORC_WINDOWS").expect("ORC_WINDOWS must be the path of orc.exe"),
    );
}
