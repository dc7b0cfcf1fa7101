//! [`ProjectFiles`] over a daemon's socket.

use std::path::PathBuf;

use async_trait::async_trait;
use orc_base::{Result, os};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::{AttachRequest, PathState, ProjectFiles};

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_outdated_daemon;
use crate::client::uri::RequestUri;

/// The files of a node, or of the daemon itself if `node` is empty.
pub(super) struct NodeFiles {
    pub(super) client: Client,
    pub(super) node: String,
}

impl NodeFiles {
    fn local(client: &Client) -> Self {
        Self {
            client: client.clone(),
            node: String::new(),
        }
    }

    fn volume_uri(&self, name: &str) -> RequestUri {
        RequestUri::with_name("/orc/v1/project-files/volumes/{}", name).param("node", &self.node)
    }
}

#[async_trait]
impl ProjectFiles for NodeFiles {
    async fn inspect_path(&self, path: PathBuf, fingerprint: bool) -> Result<PathState> {
        let uri = RequestUri::new("/orc/v1/project-files/inspect").param("node", &self.node);
        let request =
            ApiRequest::post(uri.flag("fingerprint", fingerprint)).json(&os::daemon_path(path))?;
        request
            .read(&self.client.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn seed_volume(&self, name: &str, tar: Stream<Bytes>) -> Result<()> {
        ApiRequest::put(self.volume_uri(name))
            .tar(tar)
            .execute(&self.client.connections)
            .await
    }

    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()> {
        let request = AttachRequest {
            path: request.path.as_ref().map(os::daemon_path),
            ..request.clone()
        };
        ApiRequest::post(self.volume_uri(name))
            .json(&request)?
            .execute(&self.client.connections)
            .await
    }

    async fn moved_version(&self, name: &str) -> Result<Option<String>> {
        let uri = RequestUri::with_name("/orc/v1/project-files/versions/{}", name);
        let request = ApiRequest::get(uri.param("node", &self.node));
        request
            .read(&self.client.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>> {
        ApiRequest::delete(self.volume_uri(name))
            .read(&self.client.connections)
            .await
    }
}

#[async_trait]
impl ProjectFiles for Client {
    async fn inspect_path(&self, path: PathBuf, fingerprint: bool) -> Result<PathState> {
        NodeFiles::local(self).inspect_path(path, fingerprint).await
    }

    async fn seed_volume(&self, name: &str, tar: Stream<Bytes>) -> Result<()> {
        NodeFiles::local(self).seed_volume(name, tar).await
    }

    async fn attach_volume(&self, name: &str, request: &AttachRequest) -> Result<()> {
        NodeFiles::local(self).attach_volume(name, request).await
    }

    async fn moved_version(&self, name: &str) -> Result<Option<String>> {
        NodeFiles::local(self).moved_version(name).await
    }

    async fn release_volume(&self, name: &str) -> Result<Option<PathBuf>> {
        NodeFiles::local(self).release_volume(name).await
    }
}
