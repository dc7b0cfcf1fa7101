//! How soon the dashboard is usable with many containers or pods, and what sampling costs the daemon.
//!
//! `cargo bench --bench dashboard -- pods` runs one part. The measuring is in `src/dashboard/web/tests/bench.js`.

#[path = "../../tests/support/mod.rs"]
#[expect(dead_code, reason = "a benchmark needs only part of the test support")]
mod support;

use crate::support::lab::Lab;

const PARTS: [&str; 3] = ["sampling", "containers", "pods"];

fn main() {
    let only = std::env::args().find(|word| PARTS.contains(&word.as_str()));
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/dashboard/web/tests/bench.js"
    );
    for part in PARTS
        .into_iter()
        .filter(|part| only.as_ref().is_none_or(|only| only == part))
    {
        let host = Lab::with_busybox("dashboard");
        let status = host
            .command(["timeout", "900", "node", script, part])
            .status();
        assert!(status.expect("node runs").success(), "{part} failed");
    }
}
