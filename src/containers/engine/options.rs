//! Settings that the daemon passes to the engine's subsystems.

use std::collections::BTreeMap;

use orc_host::system::doctor::Check;
use orc_runtime::spec::OciRuntime;

/// Checks for `orc doctor` that only the daemon can perform. They may block.
pub type HostChecks = Box<dyn Fn() -> Vec<Check> + Send + Sync>;

/// The daemon-wide isolation settings.
#[derive(Debug, Clone, Default)]
pub struct IsolationOptions {
    /// Whether `/proc` reflects a container's limits by default.
    pub proc_limits: bool,
    /// Whether containers get SELinux labels; by default if the daemon runs as `container_runtime_t`.
    pub selinux: Option<bool>,
    /// External OCI runtimes, by name.
    pub runtimes: BTreeMap<String, OciRuntime>,
}
