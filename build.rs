//! Linker options that shorten the start of the binary.

use std::env::var;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value| var(name).is_ok_and(|actual| actual == value);
    if !is("CARGO_CFG_TARGET_ENV", "gnu") {
        return;
    }
    if is("PROFILE", "debug") {
        // Unoptimized, it would have 400,000 relocations, and the tests start it thousands of times.
        println!("cargo::rustc-link-arg-bins=-no-pie");
    } else if var("HOST") == var("TARGET") && glibc_version() >= Some((2, 36)) {
        // Older versions cannot load packed relocations.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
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
