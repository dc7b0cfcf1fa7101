//! The implementation of each target.

use orc_compose::record::Location;

use crate::context::{ProjectContext, Target};
use crate::target::cluster::ClusterTarget;
use crate::target::host::HostTarget;

pub(crate) fn target(location: Location) -> &'static dyn Target {
    match location {
        Location::Host => &HostTarget,
        Location::Cluster => &ClusterTarget,
    }
}

/// The same project on the other target.
pub(crate) fn other<'a>(context: &ProjectContext<'a>) -> ProjectContext<'a> {
    ProjectContext {
        target: target(context.location().other()),
        ..context.clone()
    }
}
