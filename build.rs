//! Links the unoptimized binary at a fixed address. As a position-independent executable it has 400,000
//! relocations, which take most of its start-up time, and the tests start it thousands of times.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value| std::env::var(name).is_ok_and(|actual| actual == value);
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
