//! Applies endpoint changes incrementally, by rendering only the affected objects before and after the change
//! and sending the difference.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use orc_base::{Error, Result};
use orc_host::network::endpoints::{EndpointChanges, SegmentChange};

use crate::cluster::segments::{self, Segment};
use crate::cluster::{ipv6, services};
use crate::firewall::ruleset::Ruleset;
use crate::runner::Runner;
use crate::runner::cluster::Services;

impl Runner {
    /// Changes to the local members of segments are handled by [`Runner::set_segments`] instead.
    pub(crate) fn update_endpoints(&mut self, changes: &EndpointChanges) -> Result<()> {
        let changed = self
            .update_segments_and_names(changes)
            .and_then(|()| self.set_routed_call_rules())
            .and_then(|()| self.update_services(changes));
        // The kernel's state is unknown, so the next full update must not be skipped.
        changed.inspect_err(|_| (self.services, self.segments) = (None, None))
    }

    fn update_services(&mut self, changes: &EndpointChanges) -> Result<()> {
        let all = Arc::make_mut(self.services.as_mut().ok_or_else(not_ready_error)?);
        let (mut before, mut after) = (Services::default(), Services::default());
        let mut is_incremental = !all.has_conflicts;
        for (family, changes) in changes.families.iter().enumerate() {
            for (index, endpoints) in &changes.ports {
                let port = &mut all.families[family][*index];
                is_incremental &= services::can_update_incrementally(port, endpoints);
                before.families[family].push(port.clone());
                port.endpoints.clone_from(endpoints);
                after.families[family].push(port.clone());
            }
        }
        if before == after {
            return Ok(());
        }
        let mut ports = after.families.iter().flatten();
        if ports.any(|port| port.relays_ipv6) {
            self.restrict_relays();
        }
        let table = services::table_name(&self.settings.table);
        let render =
            |runner: &Self, ipv6| [&before, &after].map(|part| runner.service_rules(part, ipv6));
        if !(is_incremental && self.patch_tables(&table, render)) {
            self.set_service_rules()?;
        }
        if after
            .families
            .iter()
            .flatten()
            .any(|port| port.node_port.is_some())
        {
            self.sync_published_targets()?;
        }
        self.flush_stale_udp_flows(&before, &after)
    }

    fn update_segments_and_names(&mut self, changes: &EndpointChanges) -> Result<()> {
        let node = self.local_node().ok_or_else(not_ready_error)?;
        let is_remote_member =
            |change: &&SegmentChange| change.name.is_none() && !node.pods.contains(change.address);
        let members: Vec<_> = changes.segments.iter().filter(is_remote_member).collect();
        let addresses: BTreeSet<_> = members.iter().map(|change| change.address).collect();
        // The chains depend on the local members. Remote members are only set elements.
        let reduce = |segment: &Segment| {
            let local = segment
                .pods
                .range::<Ipv4Addr, _>(node.pods.address()..)
                .take_while(|pod| node.pods.contains(**pod));
            Segment {
                pods: local
                    .chain(addresses.intersection(&segment.pods))
                    .copied()
                    .collect(),
                internal: segment.internal,
                outsiders: segment.outsiders.clone(),
                ..Segment::default()
            }
        };
        let (cluster, all) = self
            .cluster
            .as_mut()
            .zip(self.segments.as_mut())
            .ok_or_else(not_ready_error)?;
        let before: Vec<_> = all.iter().map(reduce).collect();
        self.dns.update_zone(|zone| {
            // Drop the zone's references first, so that `Arc::make_mut` does not clone.
            zone.set_cluster(None, Arc::default());
            Arc::make_mut(cluster).apply(changes);
            for change in members {
                for segment in Arc::make_mut(all)
                    .iter_mut()
                    .filter(|entry| entry.name == change.network)
                {
                    if change.present {
                        segment.pods.insert(change.address);
                    } else {
                        segment.pods.remove(&change.address);
                    }
                }
            }
            zone.set_cluster(Some(cluster.clone()), all.clone());
        });
        let after: Vec<_> = all.iter().map(reduce).collect();
        let table = segments::table_name(&self.settings.table);
        let render = |_: &Self, _| {
            [&before, &after].map(|part| segments::render(&table, part, node, &BTreeSet::new()))
        };
        if before == after || self.patch_tables(&table, render) {
            return Ok(());
        }
        self.set_segment_rules()
    }

    /// Patches a table and its IPv6 counterpart. If this returns false, they need a full update.
    fn patch_tables(&mut self, table: &str, render: impl Fn(&Self, bool) -> [Ruleset; 2]) -> bool {
        let parts = render(self, false);
        self.nft.try_patch(table, &parts)
            && self.ipv6_prefix().is_none_or(|prefix| {
                let parts = render(self, true).map(|part| self.for_ipv6(part, prefix));
                self.nft.try_patch(&ipv6::table_name(table), &parts)
            })
    }
}

fn not_ready_error() -> Error {
    Error::unavailable("the cluster network is not ready")
}
