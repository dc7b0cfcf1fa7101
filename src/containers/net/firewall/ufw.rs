//! Applies ufw's rules for incoming traffic to published ports.
//!
//! ufw filters host ports in `INPUT`, but a published port is translated first and passes `FORWARD` with the
//! container's address and port. So each input rule is copied to match the connection's original destination,
//! and `ufw allow 8080/tcp` has the same effect on a container as on a host process.

use crate::firewall::listing::{Listing, Rule};
use crate::model::PublishedPort;

/// An enabled ufw, for one address family.
pub(super) struct Ufw<'a> {
    listing: &'a Listing,
    prefix: &'static str,
}

impl<'a> Ufw<'a> {
    /// `ufw disable` leaves some chains behind, but not those with the user's rules.
    pub(super) fn detect(listing: &'a Listing) -> Option<Self> {
        let prefix = ["ufw", "ufw6"]
            .into_iter()
            .find(|prefix| listing.has_chain(&format!("{prefix}-user-input")))?;
        Some(Self { listing, prefix })
    }

    fn rules(&self, direction: &str) -> &'a [Rule] {
        self.listing
            .rules(&format!("{}-user-{direction}", self.prefix))
    }

    /// Whether `ufw default allow incoming` is set. The `INPUT` policy is unreliable, because it is `ACCEPT`
    /// during a reload.
    fn allows_by_default(&self) -> bool {
        self.listing
            .rules(&format!("{}-skip-to-policy-input", self.prefix))
            .iter()
            .any(accepts)
    }

    /// The iptables rules for connections to published ports behind `interface`.
    pub(super) fn translate(&self, interface: &str) -> Vec<String> {
        let published = format!("-o {interface} -m conntrack --ctstate DNAT");
        let mut rules = Vec::new();
        for rule in self.rules("input") {
            // A jump to one of ufw's chains would keep ufw from deleting that chain.
            let target = match rule.target() {
                _ if accepts(rule) => " -j ACCEPT",
                "DROP" => " -j DROP",
                "REJECT" | "ufw-user-limit" | "ufw6-user-limit" => " -j REJECT",
                // `ufw limit` counts connections with such a rule.
                "" => "",
                _ => continue,
            };
            let address = rule
                .value("-d")
                .map(|address| format!(" --ctorigdst {address}"));
            let (address, others) = (address.unwrap_or_default(), without_destination(rule));
            for ports in port_ranges(rule) {
                rules.push(format!(
                    "{published}{address} --ctorigdstport {ports}{others}{target}"
                ));
            }
        }
        if self.allows_by_default() {
            rules.push(format!("{published} -j ACCEPT"));
        }
        rules
    }

    /// Whether the default policy blocks the port and no explicit rule covers it. A rule for all ports of
    /// some clients, such as a trusted VPN interface, does not count. Without `is_forwarded`, the port
    /// belongs to a host process.
    pub(super) fn blocks(&self, port: &PublishedPort, is_forwarded: bool) -> bool {
        let decides = |direction, number| {
            self.rules(direction).iter().any(|rule| {
                let some_clients = rule.value("-s").or(rule.value("-i")).is_some();
                rule.value("-p")
                    .is_none_or(|name| name == port.protocol.to_string())
                    && port_ranges(rule).any(|range| {
                        contains(range, number) && !(some_clients && range == ALL_PORTS)
                    })
            })
        };
        let is_routed =
            !self.listing.denies_by_default("FORWARD") || decides("forward", port.container_port);
        !(self.allows_by_default() || decides("input", port.host_port) || is_forwarded && is_routed)
    }
}

const ALL_PORTS: &str = "1:65535";

fn accepts(rule: &Rule) -> bool {
    rule.target() == "ACCEPT" || rule.target().ends_with("-user-limit-accept")
}

fn port_ranges(rule: &Rule) -> impl Iterator<Item = &str> {
    rule.value("--dport")
        .or(rule.value("--dports"))
        .unwrap_or(ALL_PORTS)
        .split(',')
}

fn contains(range: &str, port: u16) -> bool {
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&port))
}

/// The rule's matches except destination and comment, each after a space.
fn without_destination(rule: &Rule) -> String {
    let words: Vec<&str> = rule.matches().iter().map(String::as_str).collect();
    let (mut rest, mut kept) = (words.as_slice(), String::new());
    loop {
        rest = match rest {
            ["-d" | "--dport", _, rest @ ..]
            | ["-m", _, "--dports" | "--comment", _, rest @ ..] => rest,
            [word, rest @ ..] => {
                kept.extend([" ", word]);
                rest
            }
            [] => return kept,
        };
    }
}
