//! The client's side of [`crate::forward`].

use hyper::header::{CONNECTION, UPGRADE};
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use orc_host::container::sandbox::Connection;

use crate::client::Client;
use crate::client::request::{ApiRequest, map_unknown_route};
use crate::forward::{Destination, Ports};

impl Client {
    /// The published ports of a project, on the host or on its cluster.
    pub async fn project_ports(&self, project: &str) -> Result<Ports> {
        self.connections.project_ports(project).await
    }

    /// Connects to a port of a project through the daemon.
    pub async fn connect_to_project(
        &self,
        project: &str,
        destination: &Destination,
    ) -> Result<Box<dyn Connection>> {
        let request = self.connections.connect_to_project(project, destination);
        self.upgrade_to_tcp(request.await?).await
    }

    async fn upgrade_to_tcp(&self, request: ApiRequest) -> Result<Box<dyn Connection>> {
        let request = request
            .header(CONNECTION.as_str(), "Upgrade".into())
            .header(UPGRADE.as_str(), "tcp".into());
        let response = request
            .open(&self.connections)
            .await
            .map_err(map_unknown_route)?;
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| {
            Error::unavailable(format!("upgrade the connection to the daemon: {error}"))
        })?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }
}

#[async_trait::async_trait]
impl orc_host::Sandboxes for Client {
    async fn connect_to_container(&self, name: &str, port: u16) -> Result<Box<dyn Connection>> {
        let request = self.connections.connect_to_container(name, &port);
        self.upgrade_to_tcp(request.await?).await
    }
}
