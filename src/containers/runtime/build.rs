//! Compiles the init of containers into a static binary, which `process/init.rs` embeds.

use std::env::var;
use std::error::Error;
use std::process::Command;

const SOURCE: &str = "process/init/program.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    // The wrapper is Clippy, if the crate is being linted.
    let mut command = match var("RUSTC_WORKSPACE_WRAPPER") {
        Ok(wrapper) if !wrapper.is_empty() => {
            let mut command = Command::new(wrapper);
            command.arg(var("RUSTC")?);
            command
        }
        _ => Command::new(var("RUSTC")?),
    };
    command.args([SOURCE, "--edition=2024", "--target", &var("TARGET")?]);
    command.args(["-o", &format!("{}/init", var("OUT_DIR")?)]);
    command.args(["-Copt-level=s", "-Cpanic=abort", "-Cstrip=symbols"]);
    command.args(["-Crelocation-model=static", "-Clink-args=-nostdlib -static"]);
    command.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    if command.status()?.success() {
        Ok(())
    } else {
        Err(format!("cannot compile {SOURCE}").into())
    }
}
