//! The options that gVisor needs to behave like the other runtimes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use orc_runtime::spec::OciRuntime;
use parking_lot::Mutex;

/// Since 2023, runsc keeps changes to the root file system in an overlay of its own. A restart would discard them, and
/// `cp`, `diff` and `commit` would not see them.
const NO_OVERLAY: &str = "--overlay2=none";

/// Whether each program accepts [`NO_OVERLAY`].
static ACCEPTS: Mutex<BTreeMap<PathBuf, bool>> = Mutex::new(BTreeMap::new());

pub(super) fn with_defaults(mut runtime: OciRuntime) -> OciRuntime {
    let is_overlay = |arg: &String| arg.trim_start_matches('-').starts_with("overlay");
    if !runtime.is_gvisor() || runtime.args.iter().any(is_overlay) {
        return runtime;
    }
    let mut known = ACCEPTS.lock();
    if !known.contains_key(&runtime.path)
        && let Ok(output) = Command::new(&runtime.path)
            .args([NO_OVERLAY, "--version"])
            .output()
    {
        known.insert(runtime.path.clone(), output.status.success());
    }
    if known.get(&runtime.path) == Some(&true) {
        runtime.args.push(NO_OVERLAY.into());
    }
    runtime
}
