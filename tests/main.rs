//! The one integration binary: the shape of the tree, the contract of the seams, and the whole
//! program end to end.

mod behaviours;
mod contract;
mod docs;
mod e2e;
mod fixtures;
mod layers;
mod lint;
mod support;

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");

/// The binary to test. `ORC_BIN` selects another, such as a release build, which must also be named `orc`.
fn orc_binary() -> std::path::PathBuf {
    std::env::var_os("ORC_BIN").map_or(env!("CARGO_BIN_EXE_orc").into(), Into::into)
}
