//! [`Images`]: the image operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::image::build::{BuildEvent, BuildRequest};
use crate::image::{Credentials, Image, ImportSource, Progress, Removal};
use crate::stream::{Bytes, Stream};

/// Local images, and how they are pulled, pushed and built.
#[async_trait]
pub trait Images: Send + Sync {
    /// Pulls `reference` from its registry. The stream ends after success, or after an error item.
    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>>;

    /// Pushes a local image to its registry.
    async fn push_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>>;

    /// Adds a reference to an image.
    async fn tag_image(&self, name: &str, reference: &str) -> Result<()>;

    /// All images, newest first.
    async fn list_images(&self) -> Result<Vec<Image>>;

    async fn inspect_image(&self, name: &str) -> Result<Image>;

    /// Removes a reference, and the image if that was its last one.
    async fn remove_image(&self, name: &str, force: bool) -> Result<Vec<Removal>>;

    /// Creates an image from a tar archive of a root file system. The stream's last item holds its ID.
    async fn import_image(&self, source: ImportSource) -> Result<Stream<Progress>>;

    /// Streams the images as one tar archive that is valid both in Docker's format and as an OCI layout.
    async fn save_images(&self, names: &[String]) -> Result<Stream<Bytes>>;

    /// Loads the images of an archive that `save` wrote on this or another host.
    async fn load_images(&self, tar: Stream<Bytes>) -> Result<Stream<Progress>>;

    /// Builds an image from a Dockerfile. An invalid request fails the call; a later failure is the stream's
    /// last item. The stream ends after success. Dropping it cancels the build and cleans up the running
    /// steps.
    async fn build_image(&self, request: BuildRequest) -> Result<Stream<BuildEvent>>;
}
