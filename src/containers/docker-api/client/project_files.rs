//! [`ProjectFiles`] over a daemon's socket.

use std::path::PathBuf;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::{AttachRequest, PathState, ProjectFiles, SentDirectory};
use orc_host::volume::writers::{PlaceUse, WriterQuery};

use crate::client::Client;
use crate::client::connection::ConnectionPool;
use crate::client::request::Peer;

/// The files of a node, or of the daemon itself if `node` is empty.
pub(crate) struct NodeFiles {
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
}

impl Peer for NodeFiles {
    fn peer(&self) -> (&ConnectionPool, Option<&str>) {
        (&*self.client.connections, Some(self.node.as_str()))
    }
}

#[async_trait]
impl ProjectFiles for Client {
    async fn inspect_path(&self, path: PathBuf, fingerprint: bool) -> Result<PathState> {
        NodeFiles::local(self).inspect_path(path, fingerprint).await
    }

    async fn find_writers(&self, query: &WriterQuery) -> Result<Vec<PlaceUse>> {
        NodeFiles::local(self).find_writers(query).await
    }

    async fn seed_volume(&self, name: &str, version: &str, tar: Stream<Bytes>) -> Result<()> {
        NodeFiles::local(self).seed_volume(name, version, tar).await
    }

    async fn sent_directory(&self, name: &str, compare: bool) -> Result<Option<SentDirectory>> {
        NodeFiles::local(self).sent_directory(name, compare).await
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
