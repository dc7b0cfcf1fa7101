//! [`Images`], a part of [`crate::Host`].

use async_trait::async_trait;
use orc_base::Result;

use crate::image::{Credentials, Image, ImportSource, Progress, Removal};
use crate::image_build::{BuildEvent, BuildRequest};
use crate::stream::{Bytes, Stream};

/// Local images, and how they are pulled, pushed and built.
#[async_trait]
pub trait Images: Send + Sync {
    /// Fetches `reference` from its registry. The stream ends after success; an error item is final.
    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>>;

    /// Sends a local image to its registry.
    async fn push_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>>;

    /// Gives an image one more reference.
    async fn tag_image(&self, name: &str, reference: &str) -> Result<()>;

    /// All images, newest first.
    async fn list_images(&self) -> Result<Vec<Image>>;

    /// All that is known of one image.
    async fn inspect_image(&self, name: &str) -> Result<Image>;

    /// Removes a reference, and the image with it when it was the last one.
    async fn remove_image(&self, name: &str, force: bool) -> Result<Vec<Removal>>;

    /// Makes an image of a root file system's tar; the stream's last item names its id.
    async fn import_image(&self, source: ImportSource) -> Result<Stream<Progress>>;

    /// The images as one tar archive: Docker's format and the OCI layout in one.
    async fn save_images(&self, names: &[String]) -> Result<Stream<Bytes>>;

    /// Takes images from a tar archive that `save` wrote, here or elsewhere.
    async fn load_images(&self, tar: Stream<Bytes>) -> Result<Stream<Progress>>;

    /// Builds an image from a Dockerfile. What is wrong with the request is an error of the call, what
    /// goes wrong later the last item of the stream; dropping the stream ends the build, and nothing
    /// of the steps that were under way is left. The stream ends after success.
    async fn build_image(&self, request: BuildRequest) -> Result<Stream<BuildEvent>>;
}
