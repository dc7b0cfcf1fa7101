//! Derives the firewall rules and DNS names from the runner's records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orc_base::{Id, Kind, Result};

use crate::dns::zone::{HostLookup, Zone};
use crate::firewall::rules::{self, DNS_PORT, RenderInput};
use crate::firewall::ruleset::Ruleset;
use crate::model::Sandbox;
use crate::registry::Registry;
use crate::runner::Runner;

impl Runner {
    /// The incremental form of [`Runner::publish`] for one added sandbox.
    pub(super) fn publish_sandbox(&mut self, sandbox: &Sandbox) -> Result<()> {
        self.dns.update_zone(|zone| zone.add(sandbox));
        match self.rules_without_and_with(sandbox) {
            Some([without, with]) if self.nft.try_apply_diff(&without, &with) => Ok(()),
            _ => self.set_rules(),
        }
    }

    /// The incremental form of [`Runner::publish`] for one removed sandbox.
    pub(super) fn withdraw_sandbox(&mut self, sandbox: &Sandbox) -> Result<()> {
        self.dns.update_zone(|zone| zone.remove(sandbox));
        match self.rules_without_and_with(sandbox) {
            Some([without, with]) if self.nft.try_apply_diff(&with, &without) => Ok(()),
            _ => self.set_rules(),
        }
    }

    pub(crate) fn hide_addresses(&self, addresses: BTreeSet<IpAddr>) {
        self.dns.update_zone(|zone| zone.hide(addresses));
    }

    pub(crate) fn set_host_lookup(&self, lookup: HostLookup) {
        self.dns.update_zone(|zone| zone.set_host_lookup(lookup));
    }

    pub(crate) fn mark_stopping(&self, container: &Id) {
        if let Some(sandbox) = self.registry().sandboxes.get(container) {
            self.dns.update_zone(|zone| zone.mark_stopping(sandbox));
        }
    }

    /// Renders only the sandbox's networks, without and with the sandbox, so that the two differ by its set
    /// elements. `None` if a full update is needed, as when the sandbox can affect the DNS port mapping of a
    /// gateway.
    fn rules_without_and_with(&self, sandbox: &Sandbox) -> Option<[Ruleset; 2]> {
        let all = self.registry();
        let is_gateway = |server| {
            all.networks
                .values()
                .any(|network| network.gateway == server)
        };
        if !self.has_rules
            || sandbox.dns.iter().copied().any(is_gateway)
            || sandbox.ports.iter().any(|port| port.host_port == DNS_PORT)
        {
            return None;
        }
        let mut part = Registry::default();
        for endpoint in &sandbox.endpoints {
            let network = all.networks.get(&endpoint.network)?;
            part.networks.insert(network.id.clone(), network.clone());
        }
        let without = self.render(&part);
        part.sandboxes
            .insert(sandbox.container.clone(), sandbox.clone());
        Some([without, self.render(&part)])
    }

    /// Rebuilds the firewall rules and DNS records from the registry.
    pub(crate) fn publish(&mut self) -> Result<()> {
        self.publish_dns_records();
        self.set_rules()
    }

    pub(super) fn publish_dns_records(&self) {
        let zone = {
            let registry = self.registry();
            Zone::new(
                &registry.networks,
                &registry.sandboxes,
                self.cluster.clone(),
            )
        };
        let segments = self.segments.clone().unwrap_or_default();
        self.dns
            .update_zone(|old| old.replace(zone.with_segments(segments)));
    }

    /// Replaces the main table, which another program may have removed.
    pub(crate) fn set_rules(&mut self) -> Result<()> {
        let ruleset = self.ruleset();
        let replaced = self.nft.replace(&self.settings.table, &ruleset);
        self.has_rules = replaced.is_ok();
        match replaced {
            Err(error) if error.kind() == Kind::Unsupported && self.bridge_filter => {
                tracing::warn!(
                    %error,
                    "this kernel does not support bridge filtering: containers can spoof source addresses"
                );
                self.bridge_filter = false;
                self.set_rules()
            }
            // The kernel reports an unsupported expression as `ENOENT`.
            Err(error) if error.kind() == Kind::NotFound && self.fib_ipv6 => {
                self.fib_ipv6 = false;
                self.set_rules().inspect_err(|_| self.fib_ipv6 = true)?;
                tracing::warn!(
                    "this kernel lacks nft_fib_ipv6: the daemon proxies ports published on IPv6"
                );
                Ok(())
            }
            other => other,
        }
    }

    /// Replaces all tables after another program has changed some.
    pub(crate) fn restore_rules(&mut self) -> Result<()> {
        self.nft.invalidate_cache();
        self.set_all_rules()
    }

    pub(super) fn set_all_rules(&mut self) -> Result<()> {
        self.set_guard_rules()?;
        self.set_rules()?;
        self.set_service_rules()?;
        self.set_segment_rules()?;
        self.set_policy_rules()?;
        self.set_delegation_rules()?;
        self.reconcile_host()
    }

    /// The main table for the current registry.
    pub(crate) fn ruleset(&self) -> Ruleset {
        self.render(&self.registry())
    }

    fn render(&self, registry: &Registry) -> Ruleset {
        let registry = registry.bridged();
        let resolvers = self.dns.gateway_ports(&registry);
        let ruleset = rules::render(&RenderInput {
            table: &self.settings.table,
            networks: &registry.networks,
            sandboxes: &registry.sandboxes,
            resolvers: &resolvers,
            bridge_filter: self.bridge_filter,
            overlay: self.overlay.as_ref(),
        });
        if self.fib_ipv6 {
            ruleset
        } else {
            rules::without_ipv6_fib(ruleset)
        }
    }
}
