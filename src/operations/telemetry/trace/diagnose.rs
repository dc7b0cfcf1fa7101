//! Turns the data collected for a trace into a diagnosis. Performs no I/O.
//!
//! The real connection attempt is authoritative: if it succeeded, no check fails. The host firewall is
//! identified by elimination, when orc's own rules allow a packet that does not arrive.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use orc_host::network::cluster::POD_NETWORK;
use orc_host::network::policy::AllowRule;
use orc_host::network::trace::{
    DestinationFindings, Outcome, Rules, SourceFindings, Step, Trace, TraceRequest,
};

enum Finding {
    Passed(String),
    Failed(String),
    Unknown(String),
}

use Finding::{Failed, Passed, Unknown};

/// The inputs for diagnosing one endpoint.
struct Diagnosis<'a> {
    request: &'a TraceRequest,
    attempt: &'a SourceFindings,
    endpoint: Option<SocketAddrV4>,
    listener: Option<&'a DestinationFindings>,
    source: String,
}

/// `listeners` has the probe result for each of the attempt's endpoints. If there are several, the first that
/// fails is reported.
pub fn diagnose(
    request: &TraceRequest,
    attempt: &SourceFindings,
    listeners: &[Option<DestinationFindings>],
) -> Trace {
    let trace = |index: usize| {
        let case = Diagnosis {
            request,
            attempt,
            endpoint: attempt.endpoints.get(index).copied(),
            listener: listeners.get(index).and_then(Option::as_ref),
            source: attempt.source.display_name(),
        };
        case.trace()
    };
    // Blame the firewall only if no endpoint fails for another reason.
    let has_non_firewall_failure = |trace: &Trace| {
        trace
            .stopped_by
            .as_ref()
            .is_some_and(|check| check != "firewall")
    };
    (0..attempt.endpoints.len())
        .map(trace)
        .find(has_non_firewall_failure)
        .unwrap_or_else(|| trace(0))
}

impl Diagnosis<'_> {
    fn trace(&self) -> Trace {
        let mut findings = vec![("dns", self.check_dns())];
        if self.attempt.address.is_some() {
            findings.extend([
                ("network", self.check_network()),
                ("policy", self.check_policy()),
            ]);
            let is_stopped = findings
                .iter()
                .any(|(_, finding)| matches!(finding, Failed(_)));
            let listener = self.check_listener();
            let firewall = self.check_firewall(is_stopped, &listener);
            findings.extend([("firewall", firewall), ("listener", listener)]);
        } else if matches!(self.attempt.same_name_container, Some((_, true))) {
            findings.push(("network", self.check_network()));
        }
        let is_connected = self.attempt.outcome == Some(Outcome::Connected);
        let step = |(check, finding): (&str, Finding)| {
            let (passed, detail) = match finding {
                Passed(detail) => (Some(true), detail),
                Failed(_) | Unknown(_) if is_connected => {
                    (Some(true), "the connection succeeded".into())
                }
                Failed(detail) => (Some(false), detail),
                Unknown(detail) => (None, detail),
            };
            Step {
                check: check.to_owned(),
                passed,
                detail,
            }
        };
        let steps: Vec<Step> = findings.into_iter().map(step).collect();
        let mut failed = steps.iter().filter(|step| step.passed == Some(false));
        // A name resolves only on a shared network, so a missing network is the cause of both failures.
        let cause = if self.attempt.address.is_some() {
            failed.next()
        } else {
            failed.next_back()
        };
        Trace {
            from: self.source.clone(),
            stopped_by: cause.map(|step| step.check.clone()),
            steps,
        }
    }

    fn check_dns(&self) -> Finding {
        let (
            SourceFindings {
                address,
                resolution,
                same_name_container: namesake,
                ..
            },
            host,
        ) = (self.attempt, &self.request.host);
        match (address, namesake) {
            (Some(_), _) if resolution.is_empty() => Passed(format!("{host} is an address")),
            (Some(address), _) => Passed(format!("{host} is {address}, from {resolution}")),
            (None, Some((name, false))) => Failed(format!(
                "{host} does not resolve because container {name} is not running: run `orc start {name}`"
            )),
            (None, Some(_)) if self.shared_network() == Some("bridge") => Failed(format!(
                "{host} does not resolve because the default bridge has no DNS names: connect both containers to a network from `orc network create`"
            )),
            (None, _) => Failed(resolution.clone()),
        }
    }

    /// A network that both ends are on, preferably one that lets its containers communicate.
    fn shared_network(&self) -> Option<&str> {
        let source_networks = self.attempt.networks.iter();
        let shared =
            source_networks.filter(|item| self.attempt.target_networks.contains(&item.network));
        shared
            .min_by_key(|item| item.isolated)
            .map(|item| item.network.as_str())
    }

    fn check_network(&self) -> Finding {
        let (attempt, source) = (self.attempt, &self.source);
        let is_source_address =
            |address: Ipv4Addr| address.is_loopback() || attempt.addresses.contains(&address);
        let source_networks: Vec<&str> = attempt
            .networks
            .iter()
            .map(|item| item.network.as_str())
            .collect();
        let (source_networks, target_networks) = (
            source_networks.join(", "),
            attempt.target_networks.join(", "),
        );
        let is_internal = attempt.networks.iter().all(|item| item.internal);
        let target = &self.request.host;
        if attempt.on_host {
            return Passed(format!("{source} uses the host's network"));
        }
        if attempt.address.is_some_and(is_source_address) {
            return Passed(format!("{target} is {source} itself"));
        }
        if attempt.networks.is_empty() {
            return Failed(format!("{source} is connected to no network"));
        }
        match self.shared_network() {
            Some(name)
                if attempt
                    .networks
                    .iter()
                    .any(|item| item.network == name && item.isolated) =>
            {
                Failed(format!(
                    "network {name} has `com.docker.network.bridge.enable_icc=false`, so its containers cannot reach each other"
                ))
            }
            Some(POD_NETWORK) => Passed("both are on the pod network".into()),
            Some(name) => Passed(format!("both are on network {name}")),
            None if attempt.is_unconfined && attempt.is_cluster && target_networks.is_empty() => {
                Passed("both are on the pod network".into())
            }
            None if !target_networks.is_empty() && target_networks != POD_NETWORK => {
                Failed(format!(
                    "no shared network: {source} is on {source_networks}, and {target} is on {target_networks}; connect them to the same one"
                ))
            }
            None if is_internal => Failed(format!(
                "{source} is only on internal networks ({source_networks}), which have no IP route to {target}"
            )),
            None => Passed(format!(
                "{source} has an IP route through {source_networks}"
            )),
        }
    }

    fn check_policy(&self) -> Finding {
        let Some(endpoint) = self.endpoint.filter(|_| !self.attempt.on_host) else {
            return Passed("no network policy applies".into());
        };
        let protocol = self.request.protocol.number();
        let allows = |rule: &AllowRule, peers: &[Ipv4Addr]| {
            rule.has_port(protocol, endpoint.port())
                && peers
                    .iter()
                    .any(|&peer| rule.has_peer(peer.into(), Some(peer)))
        };
        let denial = |rules: &Rules, peers: &[Ipv4Addr], traffic: String| {
            let is_allowed = rules
                .allowed
                .as_ref()?
                .iter()
                .any(|rule| allows(rule, peers));
            let names = if rules.names.is_empty() {
                "a NetworkPolicy".into()
            } else {
                format!("NetworkPolicy {}", rules.names.join(", "))
            };
            (!is_allowed).then(|| {
                Failed(format!(
                    "{traffic} on port {} is denied by {names}",
                    endpoint.port()
                ))
            })
        };
        let (egress, source) = (&self.attempt.egress, &self.source);
        let outgoing = denial(
            egress,
            &[*endpoint.ip()],
            format!("egress from {source} to {}", endpoint.ip()),
        );
        let incoming = self.listener.and_then(|listener| {
            let traffic = format!(
                "ingress to {} from {source}",
                listener.origin.display_name()
            );
            denial(&listener.ingress, &self.attempt.addresses, traffic)
        });
        let applies = egress.allowed.is_some()
            || self
                .listener
                .is_some_and(|item| item.ingress.allowed.is_some());
        let passed = if applies {
            "the network policies allow it"
        } else {
            "no network policy applies"
        };
        outgoing
            .or(incoming)
            .unwrap_or_else(|| Passed(passed.into()))
    }

    fn check_firewall(&self, is_stopped: bool, listener: &Finding) -> Finding {
        let Some(outcome) = self.attempt.outcome else {
            return Unknown("not checked: UDP has no handshake".into());
        };
        // A closed port refuses the connection. Any other result means that the packet did not arrive.
        let is_responsive = self
            .listener
            .is_some_and(|item| item.outcome != Some(Outcome::Timeout));
        let should_arrive =
            matches!(listener, Passed(_)) || is_responsive && outcome != Outcome::Refused;
        let symptom = match outcome {
            Outcome::Connected => return Passed("the connection succeeded".into()),
            _ if is_stopped => return Unknown("not checked: the packet is stopped before".into()),
            Outcome::Refused if !should_arrive => {
                return Passed("the destination responded".into());
            }
            _ if !should_arrive => {
                return Unknown("not checked: the destination does not respond".into());
            }
            Outcome::Timeout => "drops",
            Outcome::Refused | Outcome::Unreachable => "rejects",
        };
        let overlay = if self.attempt.is_cluster {
            "; between nodes, the overlay's UDP port (4789 by default) must be open"
        } else {
            ""
        };
        Failed(format!(
            "orc allows the connection, but a firewall {symptom} it: find the rule with `sudo nft list ruleset` or `sudo iptables -vnL`{overlay}"
        ))
    }

    fn check_listener(&self) -> Finding {
        let (attempt, host) = (self.attempt, &self.request.host);
        let Some(endpoint) = self.endpoint else {
            let ports: Vec<String> = attempt.service_ports.iter().map(u16::to_string).collect();
            if attempt
                .service_ports
                .iter()
                .any(|port| [0, self.request.port].contains(port))
            {
                return Failed(format!(
                    "service {host} has no ready endpoint for this port: run `orc why {host}`"
                ));
            }
            return Failed(format!(
                "service {host} has no port {}, only {}",
                self.request.port,
                ports.join(", ")
            ));
        };
        let Some(listener) = self.listener else {
            return match attempt.outcome_from_host.or(attempt.outcome) {
                Some(Outcome::Connected) => Passed(format!("{endpoint} accepts connections")),
                Some(Outcome::Refused) => Failed(format!("nothing listens on {endpoint}")),
                _ if attempt.is_cluster => Failed(format!(
                    "no running pod on a reachable node has the address {}",
                    endpoint.ip()
                )),
                Some(_) => Failed(format!("{endpoint} does not respond, not even to the host")),
                None => Unknown(format!("not checked: {} is not a container", endpoint.ip())),
            };
        };
        let name = listener.origin.display_name();
        let on_port = || {
            listener
                .sockets
                .iter()
                .filter(|socket| socket.port() == endpoint.port())
        };
        let accepts_address =
            |socket: &&SocketAddr| socket.ip().is_unspecified() || socket.ip() == *endpoint.ip();
        match (
            on_port().find(accepts_address),
            on_port().next(),
            listener.outcome,
        ) {
            (Some(socket), _, None | Some(Outcome::Connected)) => {
                Passed(format!("{name} listens on {socket}"))
            }
            (Some(socket), ..) => Failed(format!(
                "{name} listens on {socket} but accepts no IPv4 connection, even from itself: the socket is IPv6-only, its backlog is full, or the container has its own firewall"
            )),
            (None, Some(socket), _) => Failed(format!(
                "{name} listens only on {socket}: make it listen on 0.0.0.0:{}",
                endpoint.port()
            )),
            (None, None, _) => {
                let sockets: Vec<String> =
                    listener.sockets.iter().map(ToString::to_string).collect();
                let other_sockets = if sockets.is_empty() {
                    String::new()
                } else {
                    format!(", only on {}", sockets.join(", "))
                };
                Failed(format!(
                    "nothing in {name} listens on port {}{other_sockets}",
                    endpoint.port()
                ))
            }
        }
    }
}
