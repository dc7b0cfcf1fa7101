//! The Git commit, and linker options that make the binary smaller and faster to start.

use std::env::var;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The linker of `make dist` reads it.
    println!("cargo::rerun-if-changed=packaging/hot-functions.gz");
    println!(
        "cargo::rustc-env=ORC_COMMIT={}",
        commit().unwrap_or_default()
    );
    let is = |name, value| var(name).is_ok_and(|actual| actual == value);
    if !is("CARGO_CFG_TARGET_ENV", "gnu") {
        return;
    }
    if is("PROFILE", "debug") {
        // Unoptimized, it would have 400,000 relocations, and the tests start it thousands of times.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    } else if var("HOST") == var("TARGET") {
        // Older versions cannot load packed relocations.
        if glibc_version() >= Some((2, 36)) {
            println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        }
        // GNU ld cannot fold identical functions.
        if linker_accepts("-Wl,--icf=all") == Some(true) {
            println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
        }
    }
}

/// `None` outside a checkout, also if the sources are unpacked inside another repository.
fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .args(["--git-dir=.git", "rev-parse"])
            .args(arguments)
            .output()
            .ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    for name in ["HEAD", "logs/HEAD", &branch] {
        // Cargo would run this script on every build if the file is missing.
        if let Some(path) = git(&["--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["--short=8", "HEAD"])
}

fn linker_accepts(option: &str) -> Option<bool> {
    let directory = var("OUT_DIR").ok()?;
    let source = format!("{directory}/probe.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let output = Command::new(var("RUSTC").ok()?)
        .args([
            &source,
            "--out-dir",
            &directory,
            &format!("-Clink-arg={option}"),
        ])
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(
            var("CARGO_ENCODED_RUSTFLAGS")
                .ok()?
                .split_terminator('\x1f'),
        )
        .output();
    Some(output.ok()?.status.success())
}

fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf")
        .arg("GNU_LIBC_VERSION")
        .output()
        .ok()?;
    let text = str::from_utf8(&output.stdout)
        .ok()?
        .strip_prefix("glibc ")?;
    let mut numbers = text.trim().split('.').map_while(|part| part.parse().ok());
    numbers.next().zip(numbers.next())
}
