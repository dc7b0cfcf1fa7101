//! Integration tests that run real containers through the runtime's public API.
//!
//! They need root and Debian's static busybox. This binary also serves as the launcher, so it has its own
//! `main` instead of the usual harness: invoked as `orc launcher` it runs the launcher, and otherwise it runs
//! the tests whose names contain the first argument.

#![expect(clippy::unwrap_used, reason = "tests may panic on failure")]

mod confinement;
mod exec;
mod fixture;
mod lifecycle;
mod limits;
mod mounts;
mod start;
mod view;

use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::FutureExt;

use crate::fixture::Fixture;

/// The timeout of one test, far above what a busy host needs.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Test {
    name: &'static str,
    run: fn(Fixture) -> futures_util::future::BoxFuture<'static, ()>,
}

/// Registers async functions that take a [`Fixture`] as the tests of their module.
#[macro_export]
macro_rules! tests {
    ($($name:ident)*) => {
        pub(crate) const TESTS: &[$crate::Test] = &[$($crate::Test {
            name: concat!(module_path!(), "::", stringify!($name)),
            run: |fixture| Box::pin($name(fixture)),
        }),*];
    };
}

fn main() -> ExitCode {
    let mut args = std::env::args();
    // The runtime invokes this binary as `orc launcher`.
    let arg0 = args.next();
    let filter = args.find(|arg| !arg.starts_with('-')).unwrap_or_default();
    if arg0.as_deref() == Some("orc") && filter == "launcher" {
        return ExitCode::from(orc_runtime::run_launcher() as u8);
    }
    if std::env::args().any(|arg| arg == "--list") {
        for test in all() {
            println!("{}: test", test.name);
        }
        return ExitCode::SUCCESS;
    }
    let runtime = tokio::runtime::Runtime::new().expect("create the tokio runtime");
    let failed = runtime.block_on(run_all(&filter));
    fixture::remove_shared_cgroup();
    match failed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn all() -> impl Iterator<Item = &'static Test> {
    [
        start::TESTS,
        lifecycle::TESTS,
        exec::TESTS,
        confinement::TESTS,
        mounts::TESTS,
        limits::TESTS,
        view::TESTS,
    ]
    .into_iter()
    .flatten()
}

async fn run_all(filter: &str) -> usize {
    let mut failed = 0;
    for test in all().filter(|test| test.name.contains(filter)) {
        let run = AssertUnwindSafe((test.run)(Fixture::new(test.name))).catch_unwind();
        let outcome = match tokio::time::timeout(TIMEOUT, run).await {
            Ok(Ok(())) => "ok",
            Ok(Err(_)) => "FAILED",
            Err(_) => "FAILED (timeout)",
        };
        println!("test {} ... {outcome}", test.name);
        failed += usize::from(outcome != "ok");
    }
    println!("\ntest result: {failed} failed");
    failed
}
