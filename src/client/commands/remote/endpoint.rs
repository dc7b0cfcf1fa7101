//! Connects to a daemon by its address.

use orc_base::Result;
use orc_docker_api::Client;

use crate::remote::address::Address;
use crate::remote::ssh::Ssh;
use crate::remote::tcp::{Tcp, Tls};

/// An address with its TLS settings.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The address as it was written.
    pub host: String,
    /// Applies only to `tcp://`.
    pub tls: Option<Tls>,
}

impl Endpoint {
    /// Connects and pings the daemon. Never starts a local daemon.
    pub async fn connect(&self) -> Result<Client> {
        let client = match self.host.parse::<Address>()? {
            Address::Unix(socket) => return Client::connect(&socket).await,
            Address::Ssh(address) => {
                let client = Client::with_dialer(Ssh::new(&self.host, address));
                // The ping comes first, and gets the connection that the tunnel starts with.
                tokio::try_join!(biased; client.ping(), client.preconnect())?;
                return Ok(client);
            }
            Address::Tcp { host, port } => {
                Client::with_dialer(Tcp::new(host, port, self.tls.as_ref())?)
            }
        };
        client.ping().await?;
        Ok(client)
    }
}
