//! [`Storage`] over the daemon's socket.

use std::path::Path;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::{Error, Kind, Name, Result, os};
use orc_host::stream::{Bytes, Stream};
use serde_json::Value;

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::uri::RequestUri;
use crate::storage::{MirrorUpdate, StagingDirectory, Storage};

const HANDOVER: &str = "/orc/v1/compose/{}/handover";
const HISTORY: &str = "/orc/v1/compose/{}/history";

/// Maps `NotFound` to a request to restart the daemon. For routes that never return 404 themselves, it means
/// that the daemon was started before an upgrade.
pub(super) fn map_outdated_daemon(error: Error) -> Error {
    if error.kind() == Kind::NotFound {
        Error::unsupported("the running daemon is older than this client: run `orc daemon restart`")
    } else {
        error
    }
}

/// Like [`map_outdated_daemon`], for a route that can also fail to find an object. Docker's API marks an unknown
/// route only by this text.
pub(super) fn map_unknown_route(error: Error) -> Error {
    if error.to_string() == "page not found" {
        map_outdated_daemon(error)
    } else {
        error
    }
}

#[async_trait]
impl Storage for Client {
    async fn history(&self, project: &Name) -> Result<Value> {
        let request = ApiRequest::get(RequestUri::with_name(HISTORY, project.as_str()));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn set_history(&self, project: &Name, history: Value) -> Result<()> {
        let request =
            ApiRequest::put(RequestUri::with_name(HISTORY, project.as_str())).json(&history)?;
        request
            .execute(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn lock_project(&self, project: &Name) -> Result<Stream<bool>> {
        let request = ApiRequest::post(RequestUri::with_name(
            "/orc/v1/compose/{}/lock",
            project.as_str(),
        ));
        request
            .lines(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn handover(&self, project: &Name) -> Result<Value> {
        let request = ApiRequest::get(RequestUri::with_name(HANDOVER, project.as_str()));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn set_handover(&self, project: &Name, journal: Value) -> Result<()> {
        let request =
            ApiRequest::put(RequestUri::with_name(HANDOVER, project.as_str())).json(&journal)?;
        request
            .execute(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
        let request = ApiRequest::post(RequestUri::new("/orc/v1/staging/probe"))
            .json(&os::daemon_path(path))?;
        let identity: Option<_> = request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)?;
        // Hosts made from one disk image have the same device and inode numbers.
        Ok(identity.filter(|_| !self.is_remote()))
    }

    async fn upload(&self, tar: Stream<Bytes>) -> Result<Stream<StagingDirectory>> {
        let request = ApiRequest::post(RequestUri::new("/orc/v1/staging")).tar(tar);
        request.lines(&self.connections).await
    }

    async fn open_mirror(&self, key: &str) -> Result<Stream<StagingDirectory>> {
        let request = ApiRequest::post(RequestUri::new("/orc/v1/mirrors").param("key", key));
        request
            .lines(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn update_mirror(
        &self,
        name: &Name,
        update: MirrorUpdate,
        tar: Stream<Bytes>,
    ) -> Result<()> {
        let line = Bytes::from(serde_json::to_string(&update)? + "\n");
        let request = ApiRequest::put(RequestUri::with_name("/orc/v1/mirrors/{}", name.as_str()));
        request
            .tar(Box::pin(stream::iter([Ok(line)]).chain(tar)))
            .execute(&self.connections)
            .await
    }

    async fn download(&self, name: &Name) -> Result<Stream<Bytes>> {
        let request = ApiRequest::get(RequestUri::with_name("/orc/v1/staging/{}", name.as_str()));
        request.bytes(&self.connections).await
    }
}
