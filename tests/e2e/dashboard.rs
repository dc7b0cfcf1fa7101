//! `orc ui` in headless Chromium. The tests themselves are in `src/client/dashboard/web/tests`.

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

fn run(host: &Lab, script: &str) {
    let script = format!(
        "{}/src/client/dashboard/web/tests/{script}",
        env!("CARGO_MANIFEST_DIR")
    );
    let output = host
        .command(["timeout", "600", "node", &script])
        .output()
        .expect("run node");
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
fn displays_and_controls_a_host() {
    run(&Lab::with_busybox("dashboard"), "host.js");
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn displays_and_controls_a_cluster() {
    run(Cluster::new("dashboard", 1, 2).host(), "cluster.js");
}
