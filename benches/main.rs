//! `bench NAME [PART]` runs one of the benchmarks in `docs/reference/benchmarks.md`.
//!
//! They are one program with no features beyond orc's, so it links the crates of the release build.
//! `cargo bench` would compile all of them again, with the features of the tests.

mod cluster;
mod compose;
mod dashboard;
mod dns;
mod measure;
mod proxy;
mod sched;
mod store;
// A link to `tests/support`, since a package cannot refer to files outside itself.
#[expect(dead_code, reason = "benchmarks need only part of the test support")]
mod support;

use std::path::PathBuf;

// Unused. Because it also builds C libraries, it changes how Cargo compiles its dependencies for LTO.
use boringtun as _;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The binary to measure. Its name must be `orc`.
fn orc_binary() -> PathBuf {
    let path = std::env::var("ORC_BIN").unwrap_or_else(|_| format!("{REPOSITORY}/target/dist/orc"));
    std::fs::canonicalize(&path)
        .unwrap_or_else(|error| panic!("{path}: {error}; run `make dist` or set ORC_BIN"))
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    match args.get(1).map_or("", String::as_str) {
        "cluster" => cluster::main(),
        "compose" => compose::main(),
        "dashboard" => dashboard::main(),
        "dns" => dns::main(),
        "proxy" => proxy::main(),
        "sched" => sched::main(),
        "store" => store::main(),
        // The benchmarks run these in other namespaces.
        "client" => measure::block_on(cluster::client::run(&args[2..])),
        "dns-echo" => dns::echo(),
        "sink" => cluster::overlay::sink(),
        "source" => cluster::overlay::source(&args[2]),
        "request" => cluster::wake::time_request(),
        "program" => cluster::wake::time_bare_server(),
        _ => {
            eprintln!("usage: bench NAME [PART]; docs/reference/benchmarks.md lists them");
            std::process::exit(2);
        }
    }
}
