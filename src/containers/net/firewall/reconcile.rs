//! Finds the host's firewalls and keeps orc's rules in them, also after they start or reload.
//!
//! This runs on a thread of its own, so that a slow tool does not delay containers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Error, Result};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::firewall::clients::InputFilter;
use crate::firewall::iptables::{Iptables, chain_name};
use crate::firewall::listing::Listing;
use crate::firewall::nftables::{self, Chain};
use crate::firewall::policy::{HOOKS, RequiredAccess, is_orc_table};
use crate::firewall::ruleset::Family;
use crate::firewall::settings::Mode;
use crate::firewall::ufw::Ufw;
use crate::firewall::{firewalld, tool};
use crate::kernel::nft::Nft;
use crate::model::PublishedPort;
use crate::worker::Worker;

/// iptables-legacy sends no change notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A reload consists of many transactions. Holds the quiet period to wait for, and the most changes to wait
/// through.
const DEBOUNCE: (Duration, usize) = (Duration::from_millis(20), 50);
const MAX_POLLS_BETWEEN_RETRIES: u32 = 60;

/// The host's firewalls, in the network namespace in which this was opened.
pub(crate) struct HostFirewall {
    tag: String,
    mode: Mode,
    nft: Nft,
    /// While this is `None`, the previous daemon's rules are left in place.
    required: Option<RequiredAccess>,
    /// The interfaces that this process may have added to firewalld's trusted zone.
    trusted_interfaces: BTreeSet<String>,
    /// Consecutive failed updates, and polls since the last one.
    failures: u32,
    polls: u32,
}

/// The result of an update.
#[derive(Default)]
pub(crate) struct UpdateReport {
    pub(crate) mode: Mode,
    /// The firewalls that deny by default.
    pub(crate) denying_firewalls: BTreeSet<String>,
    input_filters: Vec<InputFilter>,
    pub(crate) errors: Vec<Error>,
    listings: Vec<(Family, Listing)>,
}

impl UpdateReport {
    pub(crate) fn names(&self) -> String {
        if self.denying_firewalls.is_empty() {
            return "no default-deny firewall found".into();
        }
        Vec::from_iter(self.denying_firewalls.iter().map(String::as_str)).join(", ")
    }
}

impl HostFirewall {
    pub(crate) fn open(tag: String, mode: Mode) -> Result<Self> {
        Ok(Self {
            tag,
            mode,
            nft: Nft::open()?,
            required: None,
            trusted_interfaces: BTreeSet::new(),
            failures: 0,
            polls: 0,
        })
    }

    pub(crate) fn set_required(&mut self, required: RequiredAccess) {
        self.required = Some(required);
        self.update();
    }

    /// Updates every firewall. Failures are logged and retried; containers start regardless.
    pub(crate) fn update(&mut self) -> UpdateReport {
        let mut report = self.update_tables();
        if let Some(required) = &self.required
            && report.denying_firewalls.contains(firewalld::TABLE)
            && !(required.is_empty() && self.trusted_interfaces.is_empty())
        {
            self.trusted_interfaces
                .extend(required.interfaces.iter().cloned());
            match firewalld::reconcile(&self.tag, required, &self.trusted_interfaces) {
                Ok(()) => self.trusted_interfaces.clone_from(&required.interfaces),
                Err(error) => report.errors.push(error),
            }
        }
        self.polls = 0;
        self.failures = if report.errors.is_empty() {
            0
        } else {
            self.failures.saturating_add(1)
        };
        for error in report.errors.iter().filter(|_| self.failures == 1) {
            tracing::warn!(%error, "cannot update the host's firewall; retrying (see `orc doctor`)");
        }
        report
    }

    /// Keeps those of `ports` that ufw's default policy closes to other hosts.
    pub(crate) fn blocked_by_ufw<T>(
        &mut self,
        mut ports: Vec<(T, PublishedPort)>,
        are_forwarded: bool,
    ) -> Vec<(T, PublishedPort)> {
        ports.retain(|(_, port)| !port.host_ip.is_loopback());
        if are_forwarded && self.mode != Mode::Auto || ports.is_empty() {
            return Vec::new();
        }
        let listings = self.update_tables().listings;
        ports.retain(|(_, port)| {
            listings.iter().any(|(family, listing)| {
                (*family == Family::Ip6) == port.host_ip.is_ipv6()
                    && Ufw::detect(listing).is_some_and(|ufw| ufw.blocks(port, are_forwarded))
            })
        });
        ports
    }

    /// The command that opens the cluster port to a client, if a firewall denies by default.
    pub(crate) fn client_command(&mut self) -> Option<String> {
        let port = self.required.as_ref()?.cluster_port.as_ref()?.port;
        let filters = self.update_tables().input_filters;
        let mut commands = Vec::from_iter(filters.iter().map(|filter| filter.command(port)));
        commands.dedup();
        (!commands.is_empty()).then(|| commands.join(" && "))
    }

    fn poll(&mut self) {
        self.polls = self.polls.saturating_add(1);
        let mut report = UpdateReport::default();
        if let Some(required) = self
            .required
            .as_ref()
            .filter(|required| !required.is_empty())
        {
            self.update_legacy(required, &mut report);
        }
        if (self.failures > 0 || !report.errors.is_empty())
            && self.polls >= self.failures.min(MAX_POLLS_BETWEEN_RETRIES)
        {
            self.update();
        }
    }

    /// Updates everything but firewalld, whose tool is slow.
    fn update_tables(&mut self) -> UpdateReport {
        let mut report = UpdateReport {
            mode: self.mode,
            ..UpdateReport::default()
        };
        let Some(required) = self.required.clone() else {
            return report;
        };
        self.update_legacy(&required, &mut report);
        let mut chains = nftables::chains(&mut self.nft).unwrap_or_else(|error| {
            report.errors.push(error);
            Vec::new()
        });
        for family in [Family::Ip, Family::Ip6] {
            self.update_iptables_nft(family, &mut chains, &required, &mut report);
        }
        for chain in chains {
            if chain.table == firewalld::TABLE {
                report.input_filters.push(InputFilter::Firewalld);
                report.denying_firewalls.insert(chain.table);
                continue;
            }
            match chain.reconcile(&mut self.nft, &self.tag, &required) {
                Ok(false) => {}
                Ok(true) => {
                    report.denying_firewalls.insert(chain.to_string());
                    if chain.filters_ipv4_input() {
                        let name = format!("{} {} {}", chain.family, chain.table, chain.name);
                        report.input_filters.push(InputFilter::Nftables(name));
                    }
                }
                Err(error) => report.errors.push(error),
            }
        }
        report
    }

    fn update_legacy(&self, required: &RequiredAccess, report: &mut UpdateReport) {
        // A kernel can have the table built in while the host has no tool to fill it.
        for table in Iptables::legacy().filter(|table| tool::find(&table.program()).is_some()) {
            match table.list() {
                Ok(listing) => self.update_iptables(table, listing, required, report),
                Err(error) => report.errors.push(error),
            }
        }
    }

    /// Updates the iptables-nft table of `family`, and removes the chains that it covers from `chains`.
    fn update_iptables_nft(
        &mut self,
        family: Family,
        chains: &mut Vec<Chain>,
        required: &RequiredAccess,
        report: &mut UpdateReport,
    ) {
        let in_table = |chain: &Chain| chain.family == family && chain.table == "filter";
        if !chains
            .iter()
            .any(|chain| in_table(chain) && chain.is_iptables())
        {
            return;
        }
        // Native rules are no substitute where they would bypass ufw or duplicate orc's chains.
        let own_prefix = chain_name(&self.tag, "");
        let needs_tool = |chain: &Chain| {
            in_table(chain)
                && (chain.name.starts_with("ufw") || chain.name.starts_with(&own_prefix))
        };
        let table = Iptables {
            family,
            legacy: false,
        };
        match table.list() {
            Ok(listing) => self.update_iptables(table, listing, required, report),
            Err(error) if chains.iter().any(needs_tool) => report.errors.push(error),
            Err(_) => return,
        }
        for chain in chains.extract_if(.., |chain| in_table(chain) && chain.is_iptables()) {
            // Removes native rules that were added while the tool was unavailable.
            report.errors.extend(
                chain
                    .reconcile(&mut self.nft, &self.tag, &RequiredAccess::default())
                    .err(),
            );
        }
    }

    fn update_iptables(
        &self,
        table: Iptables,
        listing: Listing,
        required: &RequiredAccess,
        report: &mut UpdateReport,
    ) {
        report.errors.extend(
            table
                .reconcile(&listing, &self.tag, self.mode, required)
                .err(),
        );
        if Ufw::detect(&listing).is_some() {
            report.denying_firewalls.insert("ufw".into());
        } else if HOOKS
            .iter()
            .any(|(_, chain)| listing.denies_by_default(chain))
        {
            report.denying_firewalls.insert(table.program());
        }
        if table.family == Family::Ip && listing.denies_by_default("INPUT") {
            report.input_filters.push(match Ufw::detect(&listing) {
                Some(_) => InputFilter::Ufw,
                None => InputFilter::Iptables(table.program()),
            });
        }
        report.listings.push((table.family, listing));
    }
}

/// Signals that the nftables rules of a host firewall changed.
#[derive(Clone, Default)]
pub(crate) struct ChangeNotifier(Arc<Notify>);

impl ChangeNotifier {
    /// `table` is `None` if notifications were lost.
    pub(crate) fn notify(&self, table: Option<&str>) {
        if !table.is_some_and(is_orc_table) {
            self.0.notify_one();
        }
    }

    /// Updates the firewalls after each change, until it is dropped.
    pub(crate) async fn reconcile_loop(self, firewall: Worker<HostFirewall>) {
        let changed_within = async |time| timeout(time, self.0.notified()).await.is_ok();
        let mut duty = Duty::new("host-firewall", POLL_INTERVAL);
        loop {
            let changed = changed_within(POLL_INTERVAL).await;
            for _ in 0..DEBOUNCE.1 {
                if !changed || !changed_within(DEBOUNCE.0).await {
                    break;
                }
            }
            let updated = firewall.run(move |firewall| {
                if changed {
                    firewall.update();
                } else {
                    firewall.poll();
                }
                Ok(())
            });
            duty.attempt(updated).await;
        }
    }
}
