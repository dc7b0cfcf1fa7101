//! Connects to a real dockerd, as Docker's client does.

use std::fmt;
use std::process::Stdio;

use async_trait::async_trait;
use orc_base::{Context, Error, Kind, Result, os};
use orc_docker_api::client::Dial;
use orc_docker_api::dockerd::Dockerd;
use orc_host::container::sandbox::Connection;

use crate::remote::address::{Address, SshAddress};
use crate::remote::endpoint::Endpoint;
use crate::remote::ssh;
use crate::remote::tcp::Tcp;

pub async fn connect(endpoint: &Endpoint) -> Result<Dockerd> {
    let dialer = Dialer {
        address: endpoint.host.parse()?,
        endpoint: endpoint.clone(),
    };
    Dockerd::connect(dialer)
        .await
        .context(|| format!("connect to dockerd at {}", endpoint.host))
}

struct Dialer {
    address: Address,
    endpoint: Endpoint,
}

#[async_trait]
impl Dial for Dialer {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        match &self.address {
            Address::Unix(path) => match os::connect(path).await {
                Ok(stream) => Ok(Box::new(stream)),
                // A missing socket must not pass for a missing container.
                Err(error) => Err(Error::from(error).with_kind(Kind::Unavailable)),
            },
            Address::Tcp { host, port } => {
                Tcp::new(host.clone(), *port, self.endpoint.tls.as_ref())?
                    .dial()
                    .await
            }
            Address::Ssh(address) => dial_stdio(address).await,
        }
    }

    fn is_remote(&self) -> bool {
        self.address.host().is_some()
    }

    fn server(&self) -> &'static str {
        "dockerd"
    }
}

/// `ssh` exits when the connection is dropped.
async fn dial_stdio(address: &SshAddress) -> Result<Box<dyn Connection>> {
    let mut command = ssh::command(address).await;
    command.arg("docker");
    if let Some(socket) = &address.socket {
        command.arg(ssh::quote(&format!("--host=unix://{socket}")));
    }
    command
        .arg("system dial-stdio")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    os::ignore_interrupt(&mut command);
    let mut child = ssh::spawn(&mut command)?;
    let pipes = child.stdout.take().zip(child.stdin.take());
    let (output, input) = pipes.ok_or_else(|| Error::internal("ssh has no pipes"))?;
    Ok(Box::new(tokio::io::join(output, input)))
}

impl fmt::Display for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.endpoint.host)
    }
}
