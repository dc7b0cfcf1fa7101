//! The build options that affect planning.

use std::collections::{BTreeMap, BTreeSet};

use crate::graph::Network;
use crate::syntax::ignore::Ignore;
use orc_registry::oci::platform::Platform;

/// The planner's inputs other than the Dockerfile and the base images.
#[derive(Debug, Clone)]
pub struct PlanOptions {
    /// The stage to build. Defaults to the last one.
    pub target: Option<String>,
    /// Plan all stages, not only those that the target needs. Used for a check without a target.
    pub all_stages: bool,
    /// `--build-arg`.
    pub args: BTreeMap<String, String>,
    /// Image labels, which override those of the Dockerfile.
    pub labels: BTreeMap<String, String>,
    /// The target platform. Defaults to that of the base image, or to the build platform.
    pub platform: Option<Platform>,
    /// The platform of this host.
    pub build_platform: Platform,
    /// The names of the additional build contexts.
    pub contexts: BTreeSet<String>,
    /// The default network mode of `RUN` steps.
    pub network: Network,
    /// Whether `RUN --network=host` is allowed.
    pub allow_host_network: bool,
    /// Whether `RUN --security=insecure` is allowed.
    pub allow_insecure: bool,
    /// The ignore patterns of the main context. Used only for a warning.
    pub ignore: Ignore,
}

impl PlanOptions {
    /// Default options for a build on `build_platform`.
    pub fn new(build_platform: Platform) -> Self {
        Self {
            target: None,
            all_stages: false,
            args: BTreeMap::new(),
            labels: BTreeMap::new(),
            platform: None,
            build_platform,
            contexts: BTreeSet::new(),
            network: Network::Default,
            allow_host_network: false,
            allow_insecure: false,
            ignore: Ignore::default(),
        }
    }

    /// The platform of stages that do not specify one.
    pub fn target_platform(&self) -> &Platform {
        self.platform.as_ref().unwrap_or(&self.build_platform)
    }
}
