//! Settings that the daemon passes to the parts of its engine.

use std::collections::BTreeMap;

use orc_host::doctor::Check;
use orc_runtime::spec::OciRuntime;

/// Checks for `orc doctor` that only the daemon can make. They may block.
pub type HostChecks = Box<dyn Fn() -> Vec<Check> + Send + Sync>;

/// The defaults and choices for the isolation of containers.
#[derive(Debug, Clone, Default)]
pub struct IsolationOptions {
    /// Whether `/proc` shows the limits of containers that do not say.
    pub proc_limits: bool,
    /// Whether containers get SELinux labels; by default if the daemon runs as `container_runtime_t`.
    pub selinux: Option<bool>,
    /// Other OCI runtimes, by name.
    pub runtimes: BTreeMap<String, OciRuntime>,
}
