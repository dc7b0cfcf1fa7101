//! Moves a project between the host and the cluster.

use orc_base::{Error, Result};
use orc_compose::plan::Up;

use crate::execute::Work;

/// Moves the project from `from` to `to`. The caller holds its lock.
pub(crate) async fn hand_over(from: &Work<'_>, to: &Work<'_>, _wanted: &Up) -> Result<()> {
    Err(Error::conflict(format!(
        "project {} runs on {}: remove it there with `orc down` before you start it on {}",
        from.project.name,
        from.target.location(),
        to.target.location()
    )))
}
