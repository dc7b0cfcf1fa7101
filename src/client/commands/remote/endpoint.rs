//! Connects to a daemon by its address, or to the first of several managers that answers.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_docker_api::Client;
use orc_host::swarm::{LocalState, Membership as _};

use crate::remote::address::Address;
use crate::remote::ssh::Ssh;
use crate::remote::tcp::{Tcp, Tls};
use crate::settings::warn_once;

/// How long a manager has to answer if there is another one to try.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// An address with its TLS settings.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The address as it was written.
    pub host: String,
    /// The other managers of the same cluster, in the order in which they are tried.
    pub other_hosts: Vec<String>,
    /// Applies only to `tcp://`.
    pub tls: Option<Tls>,
}

impl Endpoint {
    pub fn new(host: String, tls: Option<Tls>) -> Self {
        Self {
            host,
            other_hosts: Vec::new(),
            tls,
        }
    }

    /// Connects and pings the daemon. Never starts a local daemon.
    pub async fn connect(&self) -> Result<Client> {
        if self.other_hosts.is_empty() {
            return self.connect_to(&self.host, None).await;
        }
        let mut failures = Vec::new();
        for (index, host) in [&self.host]
            .into_iter()
            .chain(&self.other_hosts)
            .enumerate()
        {
            let limit = (index < self.other_hosts.len()).then_some(FAILOVER_TIMEOUT);
            match self.connect_to_manager(host, limit).await {
                Ok(client) => {
                    if let Err(error) = Error::all(failures) {
                        warn_once(&format!("using {host}: {error}"));
                    }
                    return Ok(client);
                }
                Err(error) => failures.push(error),
            }
        }
        let reasons = Vec::from_iter(failures.iter().map(Error::to_string)).join("; ");
        Err(Error::unavailable(format!(
            "no manager of the context is available: {reasons}"
        )))
    }

    /// A host that has left the cluster would run a project by itself.
    async fn connect_to_manager(&self, host: &str, limit: Option<Duration>) -> Result<Client> {
        let client = self.connect_to(host, limit).await?;
        match within(limit, host, client.state()).await? {
            LocalState::Active(node) if node.is_manager => Ok(client),
            LocalState::Error { error, .. } => Err(Error::unavailable(format!("{host}: {error}"))),
            _ => Err(Error::unavailable(format!("{host} is not a manager"))),
        }
    }

    async fn connect_to(&self, text: &str, limit: Option<Duration>) -> Result<Client> {
        let client = match text.parse::<Address>()? {
            Address::Unix(socket) => return within(limit, text, Client::connect(&socket)).await,
            Address::Ssh(address) => {
                // ssh applies the limit itself, so that it does not run during a prompt.
                let client = Client::with_dialer(Ssh::new(text, address, limit));
                // The ping comes first, and gets the connection that the tunnel starts with.
                tokio::try_join!(biased; client.ping(), client.preconnect())?;
                return Ok(client);
            }
            Address::Tcp { host, port } => {
                Client::with_dialer(Tcp::new(host, port, self.tls.as_ref())?)
            }
        };
        within(limit, text, client.ping()).await?;
        Ok(client)
    }
}

async fn within<T>(
    limit: Option<Duration>,
    host: &str,
    request: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(limit) = limit else {
        return request.await;
    };
    let response = tokio::time::timeout(limit, request).await;
    response.map_err(|_| Error::timeout(format!("{host} did not respond within {limit:?}")))?
}
