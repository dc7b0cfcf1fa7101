//! Manages the host settings outside orc's own tables, from the network thread.

use std::path::Path;

use orc_base::Result;
use tokio::runtime::Handle;

use crate::cluster::overlay::Overlay;
use crate::firewall::forwarding::{Forwarding, IPV4, IPV6};
use crate::firewall::policy::{ClusterPort, RequiredAccess};
use crate::firewall::reconcile::HostFirewall;
use crate::firewall::settings::Settings;
use crate::kernel::nft::Nft;
use crate::kernel::route::Rtnetlink;
use crate::model::Network;
use crate::worker::Worker;

/// IP forwarding and the host's firewall.
pub(crate) struct HostAccess {
    settings: Settings,
    forwarding: Forwarding,
    firewall: Worker<HostFirewall>,
    runtime: Handle,
    applied: Option<RequiredAccess>,
    pub(crate) cluster_port: Option<ClusterPort>,
    pub(crate) has_client_tunnel: bool,
}

impl HostAccess {
    /// `marker_dir` is a directory for state that lasts until a reboot. Must be called within a runtime.
    pub(crate) fn new(
        settings: Settings,
        tag: &str,
        marker_dir: &Path,
        firewall: Worker<HostFirewall>,
    ) -> Self {
        Self {
            settings,
            forwarding: Forwarding::new(settings, tag, marker_dir),
            firewall,
            runtime: Handle::current(),
            applied: None,
            cluster_port: None,
            has_client_tunnel: false,
        }
    }

    pub(crate) fn enable_forwarding(
        &self,
        network: &Network,
        nft: &mut Nft,
        routes: &mut Rtnetlink,
    ) -> Result<()> {
        if network.underlay.is_some() {
            return Ok(());
        }
        let switches = [IPV4].into_iter().chain(network.ipv6.map(|_| IPV6));
        for switch in switches {
            self.forwarding.enable(switch, nft, routes)?;
        }
        Ok(())
    }

    /// Grants these networks access through the host's firewall, and revokes what is no longer needed. Waits
    /// for the firewall thread only if its rules have to change.
    pub(crate) fn reconcile(
        &mut self,
        networks: &[Network],
        overlay: Option<&Overlay>,
        nft: &mut Nft,
        routes: &mut Rtnetlink,
    ) -> Result<()> {
        let ipv6 = networks.iter().any(|network| network.ipv6.is_some());
        let forwarding = [(IPV4, !networks.is_empty()), (IPV6, ipv6)]
            .into_iter()
            .try_for_each(|(switch, needed)| {
                self.forwarding.reconcile(switch, needed, nft, routes)
            });
        let mut required = RequiredAccess::new(
            self.settings,
            networks.iter(),
            overlay,
            self.cluster_port.clone(),
        );
        if let Some(overlay) = overlay.filter(|_| self.has_client_tunnel && !required.is_empty()) {
            required.add_client_tunnel(overlay);
        }
        if self.applied.as_ref() != Some(&required) {
            self.applied = Some(required.clone());
            self.runtime.block_on(self.firewall.run(|firewall| {
                firewall.set_required(required);
                Ok(())
            }))?;
        }
        forwarding
    }
}
