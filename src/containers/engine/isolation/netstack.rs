//! Containers with a network stack of their own, as gVisor has by default.
//!
//! At its start, such a stack takes the addresses and routes out of the network namespace. It cannot reach the
//! DNS server on the namespace's loopback interface, and nothing else can use the namespace meanwhile.

use std::net::Ipv4Addr;

use orc_base::{Error, Id, Result};
use orc_host::container::NetworkMode;
use orc_net::model::Sandbox;

use crate::config::etc_files::{self, Params};
use crate::core::Core;
use crate::state::records::ContainerRecord;

pub(crate) fn is_used(core: &Core, record: &ContainerRecord) -> bool {
    let runtime = record
        .spec
        .runtime
        .as_ref()
        .and_then(|name| core.isolation.runtimes.get(name));
    runtime.is_some_and(|runtime| runtime.has_own_network_stack())
}

/// The DNS server on the gateway.
pub(crate) fn resolver(network: Option<&Sandbox>) -> Option<Ipv4Addr> {
    let bridged = network?.bridged();
    Some(bridged.primary().or(bridged.endpoints.first())?.resolver)
}

/// Whether a running container of the sandbox has such a stack.
pub(crate) fn is_running_in(core: &Core, sandbox: &Id) -> bool {
    !core.isolation.runtimes.is_empty()
        && core.containers.all().iter().any(|container| {
            let record = container.record();
            record.sandbox.as_ref() == Some(sandbox)
                && container.run().is_some()
                && is_used(core, &record)
        })
}

pub(crate) fn unsupported(action: &str) -> Error {
    Error::unsupported(format!(
        "gVisor's network stack cannot {action}: use a runtime with \"runtimeArgs\": [\"--network=host\"]"
    ))
}

/// Rejects a shared network, and makes a sandbox ready for its next container.
pub(crate) async fn prepare(core: &Core, record: &ContainerRecord) -> Result<()> {
    const SHARE: &str = "share its network with another running container";
    let is_own = is_used(core, record);
    let sandbox = record
        .sandbox
        .as_ref()
        .and_then(|id| core.sandboxes.get(id));
    if let NetworkMode::Container(other) = &record.spec.network_mode
        && (is_own
            || core
                .find(other)
                .is_ok_and(|other| is_used(core, &other.record())))
    {
        return Err(unsupported(SHARE));
    }
    if is_own
        && (record.spec.network_mode == NetworkMode::Host
            || sandbox
                .as_ref()
                .is_some_and(|sandbox| sandbox.spec.host_network))
    {
        return Err(unsupported("use the host's network"));
    }
    let Some(sandbox) = sandbox.filter(|_| !core.isolation.runtimes.is_empty()) else {
        return Ok(());
    };
    for container in core.containers.all() {
        let other = container.record();
        if container.phase().may_have_process()
            && other.sandbox == record.sandbox
            && other.id != record.id
            && (is_own || is_used(core, &other))
        {
            return Err(unsupported(SHARE));
        }
    }
    if is_own {
        core.net.restore_addresses(&sandbox.id).await?;
        let mut params = Params::sandbox(
            &sandbox.spec,
            &sandbox.hostname,
            sandbox.network.as_ref(),
            core.net.config(),
        );
        params.server = resolver(sandbox.network.as_ref());
        etc_files::write(&core.store.sandbox_dir(&sandbox.id), &params)?;
    }
    Ok(())
}
