//! Measures the dashboard's load time with many containers or pods, and the daemon's cost of sampling
//! metrics.

use crate::measure::run_parts;
use crate::support::lab::Lab;

pub(crate) fn main() {
    run_parts(&[
        ("containers", || run("containers")),
        ("pods", || run("pods")),
        ("sampling", || run("sampling")),
    ]);
}

fn run(part: &str) {
    let script = format!(
        "{}/src/client/dashboard/web/tests/bench.js",
        crate::REPOSITORY
    );
    let host = Lab::with_busybox("dashboard");
    let status = host
        .command(["timeout", "900", "node", &script, part])
        .status();
    assert!(status.expect("run node").success(), "{part} failed");
}
