//! `context install`: installs or upgrades orc on the server of a context.

use orc_base::{Context, Error, Result};
use orc_host::System as _;
use orc_terminal::{escape, out};

use crate::provision::binary::Binaries;
use crate::provision::target_host::TargetHost;
use crate::remote::address::Address;
use crate::remote::endpoint::Endpoint;

/// Leaves the daemon running as a service, and checks that the context reaches it.
pub async fn install(context: &str, endpoint: &Endpoint, binaries: &mut Binaries) -> Result<()> {
    let installed = async {
        let login = match endpoint.host.parse()? {
            Address::Ssh(login) if login.socket.is_none() => login,
            _ => {
                return Err(Error::invalid(format!(
                    "context `{context}` needs an address of the form ssh://[USER@]HOST[:PORT]"
                )));
            }
        };
        let host = TargetHost(Some(login));
        let facts = host.probe().await?;
        facts.require_linux()?;
        let name = facts.get("hostname");
        let binary = binaries.get(facts.architecture()).await?;
        // The nodes of a cluster have to be upgraded together, and in an order that keeps the quorum.
        let refusal = match facts.get("state") {
            _ if facts.has_binary(&binary) || facts.get("digest").is_empty() => None,
            "inactive" => None,
            "" => Some(format!(
                "cannot tell whether {name} is a node of a cluster, because its daemon does not start: run `orc daemon run --validate` there"
            )),
            _ => Some(format!(
                "{name} is a node of a cluster: upgrade it with `orc --context {context} swarm upgrade`"
            )),
        };
        Error::all(refusal.map(Error::conflict))?;
        if !facts.is_in_cluster() {
            host.set_up(name, &facts, &binary).await?;
        }
        host.admit_login().await?;
        let info = endpoint.connect().await?.info().await?;
        out::line(&format!("{name} runs orc {}", escape::line(&info.version)));
        Ok(())
    };
    installed
        .await
        .context(|| format!("install orc on {}", endpoint.host))
}
