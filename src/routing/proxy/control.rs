//! The daemon's side of the control socket.

use std::borrow::Cow;
use std::path::PathBuf;
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::ingress::table::RouteTable;
use orc_host::ingress::traffic::Traffic;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

use crate::protocol::{self, Command};

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A client of the proxy process. Errors are [`Kind::Unavailable`] while no proxy listens.
#[derive(Debug, Clone)]
pub struct Control {
    socket: PathBuf,
}

impl Control {
    /// Does not connect: each call has its own connection.
    pub fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    /// Replaces the route table. Returns once it is in effect and the proxy has tried to bind its ports.
    pub async fn configure(&self, table: &RouteTable) -> Result<Traffic> {
        self.call(&Command::Configure(Box::new(Cow::Borrowed(table))))
            .await
    }

    /// The proxy's state and counters.
    pub async fn traffic(&self) -> Result<Traffic> {
        self.call(&Command::Traffic).await
    }

    /// Returns when a request has started waiting for an upstream without endpoints since the last completed
    /// call. Fails when the proxy exits. Cancelling a call loses no wake-up.
    pub async fn wait_for_demand(&self) -> Result<()> {
        let exchange = self.exchange(&Command::Demand).await;
        let ((), stream) = exchange.context(|| self.name())?;
        // If the acknowledgement is lost, the next call simply returns immediately.
        let _ = stream.try_write(protocol::ACK);
        Ok(())
    }

    /// The routes' metrics in Prometheus's text format.
    pub async fn metrics(&self) -> Result<String> {
        self.call(&Command::Metrics).await
    }

    /// The proxy's process ID, in its own PID namespace. The reply shows that all of its threads work.
    pub async fn pid(&self) -> Result<u32> {
        self.call(&Command::Pid).await
    }

    /// Returns when the ports and the control socket are closed. In-flight requests then get up to 30 s.
    pub async fn stop(&self) -> Result<()> {
        self.call(&Command::Stop).await
    }

    async fn call<T: DeserializeOwned>(&self, command: &Command<'_>) -> Result<T> {
        let exchange = async {
            match self.exchange(command).await {
                // A proxy that is being replaced drops the commands that it has not started.
                Err(error) if error.kind() == Kind::Unavailable => self.exchange(command).await,
                result => result,
            }
        };
        let result = tokio::time::timeout(REPLY_TIMEOUT, exchange).await;
        let on_timeout = |_| Err(Error::timeout(format!("no reply within {REPLY_TIMEOUT:?}")));
        Ok(result.unwrap_or_else(on_timeout).context(|| self.name())?.0)
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        command: &Command<'_>,
    ) -> Result<(T, UnixStream)> {
        let connected = UnixStream::connect(&self.socket).await;
        let mut stream =
            connected.map_err(|error| Error::from(error).with_kind(Kind::Unavailable))?;
        protocol::write(&mut stream, command).await?;
        Ok((protocol::read_reply(&mut stream).await?, stream))
    }

    fn name(&self) -> String {
        format!("proxy at {}", self.socket.display())
    }
}
