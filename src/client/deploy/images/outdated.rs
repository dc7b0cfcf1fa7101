//! Checks a deployed project for image updates, with the user's registry credentials.

use orc_base::{Error, Result};
use orc_compose::outdated::{self, ImageStatus};
use orc_compose::record::Location;

use crate::context::ProjectContext;
use crate::scoped::check::require_socket;

/// One row for each of `services`, or for all that are deployed. The project needs only its name.
pub async fn list(context: &ProjectContext<'_>, services: &[String]) -> Result<Vec<ImageStatus>> {
    require_socket(context.connection, "`compose outdated`")?;
    let (host, project) = (&*context.host, &context.project.name);
    let cluster = match context.location {
        Location::Cluster => Some(context.connection.membership().await?),
        Location::Host => None,
    };
    let record = context.record_or_empty().await?;
    let mut images = outdated::images_in_use(host, cluster.as_deref(), project, &record).await?;
    if let Some(name) = services
        .iter()
        .find(|name| images.iter().all(|image| image.service != **name))
    {
        return Err(Error::not_found(format!(
            "project {project} has no deployed service {name}"
        )));
    }
    images.retain(|image| services.is_empty() || services.contains(&image.service));
    Ok(outdated::check(host, &images, &[], true).await)
}
