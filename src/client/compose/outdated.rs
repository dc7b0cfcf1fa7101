//! Compares the images that a project runs with their registries. It pulls and changes nothing.

mod in_use;
mod tags;

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::image::Credentials;
use orc_host::image::registry::KnownImage;
use orc_notation::reference::{Reference, registry_host, split};
use serde::Serialize;

pub use in_use::{ImageInUse, images_in_use};

/// For all requests about one service.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_LOOKUPS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Current,
    /// The tag has moved, or there are newer ones.
    Outdated,
    /// The Compose file names a digest or an ID.
    Pinned,
    Built,
    /// Not known to be from a registry.
    Local,
    /// The check failed.
    #[default]
    Unknown,
}

/// The result for one service.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageStatus {
    pub service: String,
    pub image: String,
    pub status: Status,
    /// The registry digest of what runs. Empty if it has none.
    pub digest: String,
    /// What the tag points to now. Empty if it was not looked up.
    pub latest_digest: String,
    pub moved: bool,
    /// Newest first.
    pub newer_tags: Vec<String>,
    /// Why the result is incomplete. Empty otherwise.
    pub error: String,
}

/// `logins` are registries with their credentials. For any other registry, `host` uses its own.
pub async fn check(
    host: &dyn Host,
    images: &[ImageInUse],
    logins: &[(String, Credentials)],
    with_tags: bool,
) -> Vec<ImageStatus> {
    let checks = Vec::from_iter(
        images
            .iter()
            .map(|image| check_image(host, image, logins, with_tags)),
    );
    stream::iter(checks).buffered(MAX_LOOKUPS).collect().await
}

async fn check_image(
    host: &dyn Host,
    image: &ImageInUse,
    logins: &[(String, Credentials)],
    with_tags: bool,
) -> ImageStatus {
    let digest = image
        .versions
        .iter()
        .find_map(|known| known.digests.first());
    let mut row = ImageStatus {
        service: image.service.clone(),
        image: image.name.clone(),
        digest: digest.cloned().unwrap_or_default(),
        ..ImageStatus::default()
    };
    let result =
        tokio::time::timeout(TIMEOUT, look_up(host, image, logins, with_tags, &mut row)).await;
    let timed_out = |_| {
        Err(Error::timeout(format!(
            "the registry did not respond within {TIMEOUT:?}"
        )))
    };
    match result.unwrap_or_else(timed_out) {
        Ok(status) => row.status = status,
        // An image that was loaded or taken over from Docker has no digest, but may be on its registry.
        Err(error)
            if digest.is_none()
                && row.latest_digest.is_empty()
                && image.versions.iter().any(|known| known.id.is_some()) =>
        {
            row.status = Status::Local;
            if !matches!(error.kind(), Kind::NotFound | Kind::Denied) {
                row.error = error.to_string();
            }
        }
        Err(error) => row.error = error.to_string(),
    }
    if row.moved || !row.newer_tags.is_empty() {
        row.status = Status::Outdated;
    }
    row
}

/// Adds the updates to `row`, and returns the status that it has without any.
async fn look_up(
    host: &dyn Host,
    image: &ImageInUse,
    logins: &[(String, Credentials)],
    with_tags: bool,
    row: &mut ImageStatus,
) -> Result<Status> {
    let name = &image.name;
    if image.is_built {
        return Ok(Status::Built);
    }
    if image.is_never_pulled && row.digest.is_empty() {
        return Ok(Status::Local);
    }
    if name.starts_with("sha256:") {
        return Ok(Status::Pinned);
    }
    let reference = Reference::parse(name)?;
    let login = logins
        .iter()
        .find(|(server, _)| registry_host(server) == registry_host(reference.registry()))
        .map(|(_, login)| login);
    let (repository, tag, pin) = split(name);
    if pin.is_none() {
        if image.versions.is_empty() || image.versions.contains(&KnownImage::default()) {
            return Err(Error::unavailable(
                "cannot tell which image its replicas have",
            ));
        }
        for known in &image.versions {
            let found = host.compare_tag(name, known, login.cloned()).await?;
            (row.latest_digest, row.moved) = (found.digest, found.moved);
            if row.moved {
                row.digest = known.digests.first().cloned().unwrap_or_default();
                break;
            }
        }
    }
    if with_tags && let Some(version) = tag.and_then(tags::Version::parse) {
        row.newer_tags = version.successors(&host.list_tags(repository, login.cloned()).await?);
    }
    Ok(if pin.is_some() {
        Status::Pinned
    } else {
        Status::Current
    })
}
