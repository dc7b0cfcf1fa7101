//! Settings that the daemon passes to the engine's subsystems.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use orc_base::Result;
use orc_host::container::Ulimit;
use orc_host::system::doctor::Check;
use orc_runtime::process::process_limits::ProcessLimits;
use orc_runtime::spec::OciRuntime;

/// Checks for `orc doctor` that only the daemon can perform. They may block.
pub type HostChecks = Box<dyn Fn() -> Vec<Check> + Send + Sync>;

/// The limits of containers and build steps that set none.
#[derive(Debug, Clone, Default)]
pub struct DefaultLimits {
    pub ulimits: Vec<Ulimit>,
    /// The size of `/dev/shm`.
    pub shm_bytes: Option<u64>,
    /// The number of processes and threads; -1 is no limit.
    pub pids: Option<i64>,
}

impl DefaultLimits {
    /// Rejects ulimits that the kernel would reject.
    pub fn validate(&self) -> Result<()> {
        let limits = ProcessLimits {
            ulimits: self.ulimits.clone(),
            oom_score_adj: None,
        };
        limits.validate()
    }

    /// The requested ulimits, followed by the defaults for other resources.
    pub(crate) fn ulimits(&self, requested: &[Ulimit]) -> Vec<Ulimit> {
        let is_unset = |limit: &&Ulimit| requested.iter().all(|own| own.name != limit.name);
        let defaults = self.ulimits.iter().filter(is_unset);
        requested.iter().chain(defaults).cloned().collect()
    }

    /// A request for 0 bytes means the default.
    pub(crate) fn shm_bytes(&self, requested: Option<u64>) -> Option<u64> {
        let default = self.shm_bytes.or(requested);
        requested.filter(|bytes| *bytes > 0).or(default)
    }
}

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

/// Called with the labels of a starting container that is in no pod, once it has its addresses. Its program waits for
/// the result, and an error fails the start.
pub type BeforeStart =
    Box<dyn Fn(&BTreeMap<String, String>) -> BoxFuture<'static, Result<()>> + Send + Sync>;
