//! Decides whether a service carries the user's registry credentials to the nodes.

use std::time::Duration;

use orc_host::Host;
use orc_host::image::Credentials;
use orc_terminal::out;

/// The time allowed for the anonymous lookup that shows an image to be public.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The credentials that the nodes get for `image`. If `share` is `None`, the `stored` credentials are shared
/// only for a private image.
pub async fn for_nodes(
    host: &dyn Host,
    image: &str,
    share: Option<bool>,
    stored: impl Future<Output = Option<Credentials>>,
) -> Option<Credentials> {
    if share == Some(false) || orc_host::volume::project_files::is_cluster_image(image) {
        return None;
    }
    let stored = stored.await?;
    if share.is_none() {
        if !is_private(host, image).await {
            return None;
        }
        out::note(&format!(
            "Storing your registry credentials for {image} in the cluster so that nodes can pull it"
        ));
    }
    Some(stored)
}

/// Whether the image comes from a registry and cannot be read there anonymously.
async fn is_private(host: &dyn Host, image: &str) -> bool {
    if host
        .inspect_image(image)
        .await
        .is_ok_and(|local| local.digests.is_empty())
    {
        return false;
    }
    let anonymous = host.resolve_image(image, Some(Credentials::default()));
    !matches!(
        tokio::time::timeout(PROBE_TIMEOUT, anonymous).await,
        Ok(Ok(_))
    )
}
