//! Tells the DNS server what `host.docker.internal` means to each container.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use orc_base::{Id, Result};
use orc_net::HostLookup;

use crate::config::etc_files::host_gateway;
use crate::core::Core;

pub(crate) async fn serve(core: &Arc<Core>) -> Result<()> {
    let weak = Arc::downgrade(core);
    let lookup = move |id: &Id, name: &str, bridge: Option<Ipv4Addr>| {
        let core = weak.upgrade();
        core.map_or_else(Vec::new, |core| addresses(&core, id, name, bridge))
    };
    core.net.set_host_lookup(HostLookup(Box::new(lookup))).await
}

/// The extra hosts take precedence, also for a program that does not read `/etc/hosts`.
fn addresses(core: &Core, id: &Id, name: &str, bridge: Option<Ipv4Addr>) -> Vec<IpAddr> {
    let extra_hosts = match core.containers.get(id) {
        Some(container) => Some(container.record().spec.extra_hosts.clone()),
        None => (core.sandboxes.get(id)).map(|sandbox| sandbox.spec.extra_hosts.clone()),
    };
    let entries = extra_hosts.iter().flatten();
    let own = entries.filter(|(host, _)| host.eq_ignore_ascii_case(name));
    let mut found = Vec::from_iter(own.filter_map(|(_, address)| address.parse::<IpAddr>().ok()));
    if found.is_empty() {
        found.extend(bridge.map(|bridge| host_gateway(core.net.config(), bridge)));
    }
    found
}
