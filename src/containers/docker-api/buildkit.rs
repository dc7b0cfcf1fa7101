//! The interface between the API server and an implementation of BuildKit's API.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::image::build::BuildRequest;
use orc_host::stream::{Bytes, Stream};
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection after its upgrade to HTTP/2.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// An element of the `outputs` parameter of `POST /build`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Output {
    /// The exporter, such as `local`.
    #[serde(rename = "Type", alias = "type")]
    pub kind: String,
    /// The exporter's options.
    #[serde(rename = "Attrs", alias = "attrs", default)]
    pub attributes: Option<BTreeMap<String, String>>,
}

/// A progress message of `POST /build?version=2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildProgress {
    /// An encoded `moby.buildkit.v1.StatusResponse`.
    Trace(Bytes),
    /// The ID of the built image.
    Image(String),
}

/// Identifies the main context of a session across builds.
pub const SHARED_KEY_HEADER: &str = "x-docker-expose-session-sharedkey";

/// The routes `/grpc`, `/session` and `/build?version=2`.
#[async_trait]
pub trait BuildKit: Send + Sync {
    /// Serves gRPC calls until the client disconnects.
    async fn serve_control(&self, connection: Box<dyn Connection>) -> Result<()>;

    /// Makes the client's gRPC services available to builds until it disconnects.
    async fn serve_session(
        &self,
        id: String,
        shared_key: Option<String>,
        connection: Box<dyn Connection>,
    ) -> Result<()>;

    /// Runs a build with the session of that ID, if any. Dropping the stream cancels the build.
    fn build(
        &self,
        request: BuildRequest,
        session: Option<&str>,
        outputs: Vec<Output>,
    ) -> Result<Stream<BuildProgress>>;
}
