//! The traffic that the host's firewall must accept, independent of the firewall back end.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orc_base::subnet::Subnet;
use orc_host::network::cluster::CLIENT_TUNNEL_PORT;

use crate::cluster::overlay::{CLIENT_INTERFACE, Overlay};
use crate::firewall::ruleset::{Family, HookPoint};
use crate::firewall::settings::{Mode, Settings};
use crate::model::{Network, Protocol};

/// Matches every interface that orc names itself, in iptables notation.
pub(super) const OWN_INTERFACES: &str = "orc-+";

/// The filter hooks, with the names of their iptables chains.
pub(super) const HOOKS: [(HookPoint, &str); 3] = [
    (HookPoint::Input, "INPUT"),
    (HookPoint::Forward, "FORWARD"),
    (HookPoint::Output, "OUTPUT"),
];

/// The TCP port on which a node listens for other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterPort {
    pub port: u16,
    /// The members that the overlay may not have yet, and the hosts that are about to join.
    pub admitted: BTreeSet<Ipv4Addr>,
}

/// The access that orc needs through the host's firewall. The default needs none, which removes all rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequiredAccess {
    /// Interface names; a final `+` is a wildcard.
    pub(super) interfaces: BTreeSet<String>,
    ipv6: bool,
    /// With the overlay's peers among the admitted. Clients need a rule of the administrator's.
    pub(super) cluster_port: Option<ClusterPort>,
    /// The pod range. Pods reach the API at the cluster port.
    pods: Option<Subnet>,
    /// The other nodes and the UDP port. Only they get access, as VXLAN has no authentication.
    pub(super) vxlan: BTreeSet<(Ipv4Addr, u16)>,
}

/// One condition of an accept rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Match<'a> {
    In(&'a str),
    Out(&'a str),
    Established,
    Dnat,
    Icmp6,
    From(Ipv4Addr),
    FromSubnet(Subnet),
    To(Ipv4Addr),
    Port(Protocol, u16),
}

impl RequiredAccess {
    pub(crate) fn new<'a>(
        settings: Settings,
        networks: impl Iterator<Item = &'a Network>,
        overlay: Option<&Overlay>,
        mut cluster_port: Option<ClusterPort>,
    ) -> Self {
        let mut required = Self::default();
        if settings.mode == Mode::Off {
            return required;
        }
        let pattern = |name: &str| {
            let is_own = name.starts_with(OWN_INTERFACES.trim_end_matches('+'));
            if is_own && !settings.exact_interfaces {
                OWN_INTERFACES
            } else {
                name
            }
            .to_owned()
        };
        for network in networks {
            required.interfaces.insert(pattern(&network.bridge));
            required.ipv6 |= network.ipv6.is_some();
        }
        if let Some(overlay) = overlay {
            required.interfaces.insert(pattern(&overlay.interface()));
            required.vxlan.extend(
                overlay
                    .peers
                    .iter()
                    .map(|peer| (peer.address, overlay.port)),
            );
            required.pods = Some(overlay.cluster);
            if let Some(ClusterPort { admitted, .. }) = &mut cluster_port {
                admitted.extend(overlay.peers.iter().map(|peer| peer.address));
            }
        }
        required.cluster_port = cluster_port;
        required
    }

    pub(super) fn add_client_tunnel(&mut self, overlay: &Overlay) {
        if !self.interfaces.contains(OWN_INTERFACES) {
            self.interfaces.insert(CLIENT_INTERFACE.into());
        }
        self.vxlan.extend(
            overlay
                .peers
                .iter()
                .map(|peer| (peer.pods.address(), CLIENT_TUNNEL_PORT)),
        );
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The accept rules for one chain. `published` includes connections to published ports.
    pub(super) fn rules(
        &self,
        family: Family,
        hook: HookPoint,
        published: bool,
    ) -> Vec<Vec<Match<'_>>> {
        use Match::{Dnat, Established, From, FromSubnet, Icmp6, In, Out, Port, To};
        let mut rules = Vec::new();
        if family == Family::Ip6 && !self.ipv6 {
            return rules;
        }
        for name in &self.interfaces {
            match hook {
                HookPoint::Forward => {
                    rules.extend([vec![In(name)], vec![Out(name), Established]]);
                    rules.extend(published.then(|| vec![Out(name), Dnat]));
                }
                // Other services of the host stay behind its firewall. DNAT covers the gateway's
                // DNS server and cluster services, ICMPv6 covers neighbour discovery.
                HookPoint::Input => {
                    rules.extend([vec![In(name), Established], vec![In(name), Dnat]]);
                    rules
                        .extend((self.ipv6 && family != Family::Ip).then(|| vec![In(name), Icmp6]));
                }
                _ => rules.push(vec![Out(name)]),
            }
        }
        if hook != HookPoint::Forward && family != Family::Ip6 {
            if let Some(ClusterPort { port, admitted }) = &self.cluster_port {
                let port = Port(Protocol::Tcp, *port);
                if hook == HookPoint::Input {
                    rules.extend(admitted.iter().map(|node| vec![From(*node), port]));
                    let from_pods = |name| Some(vec![In(name), FromSubnet(self.pods?), port]);
                    rules.extend(
                        self.interfaces
                            .iter()
                            .map(String::as_str)
                            .filter_map(from_pods),
                    );
                } else {
                    rules.push(vec![port]);
                }
            }
            let peer = if hook == HookPoint::Input { From } else { To };
            rules.extend(
                self.vxlan
                    .iter()
                    .map(|&(node, port)| vec![peer(node), Port(Protocol::Udp, port)]),
            );
        }
        rules
    }
}

/// The comment of a rule: its owner and a checksum. Back ends list a rule differently from how it
/// was written, so rules are compared by comment.
pub(super) fn comment(tag: &str, rule: &str) -> String {
    format!("{tag}:{:08x}", checksum(rule))
}

/// FNV-1a, which unlike the standard hasher is the same in every release.
pub(super) fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// Whether a table belongs to any orc daemon or lab.
pub(super) fn is_orc_table(name: &str) -> bool {
    name == "orc" || name.starts_with("orc_") || name.starts_with("lab_")
}
