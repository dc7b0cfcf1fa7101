//! Manages the listeners of the embedded DNS server.
//!
//! Each container has a listener on 127.0.0.11 in its own network namespace, so its queries never pass
//! through the host's firewall. Each network also has one on its gateway, for gVisor and for containers
//! whose `resolv.conf` was written by an earlier release. Both bind a high port, and nftables rules map port 53
//! to it, so a container or the host can still run a DNS server on 0.0.0.0:53.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use orc_base::{Context, Id, Result};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::dns::forward::Forwarder;
use crate::dns::handler::{Handler, Owner};
use crate::dns::resolv::EMBEDDED_DNS_ADDRESS;
use crate::dns::server::{Server, Sockets};
use crate::dns::zone::Zone;
use crate::firewall::rules::DNS_PORT;
use crate::firewall::ruleset::{
    Chain, Family, Field, HookKind, HookPoint, Ruleset, Statement, Table, Value,
};
use crate::kernel::netns;
use crate::kernel::nft::Nft;
use crate::model::{Network, Protocol, Sandbox};
use crate::registry::Registry;

/// The nftables table in each container's namespace.
const TABLE: &str = "orc_dns";
/// Hook priorities before and after all standard chains.
const FIRST_PRIORITY: i32 = -500;
const LAST_PRIORITY: i32 = 500;
const NAT_PRIORITY: i32 = -100;
const TO_SERVER: [Field; 2] = [Field::Destination, Field::DestinationPort];
const FROM_SERVER: [Field; 2] = [Field::Source, Field::SourcePort];

/// All listeners of a daemon.
pub(crate) struct Listeners {
    runtime: Handle,
    zone: watch::Sender<Zone>,
    forwarder: Arc<Forwarder>,
    /// By network or container id.
    servers: BTreeMap<Id, Server>,
}

impl Listeners {
    /// Must be called within the runtime that is to answer the queries.
    pub(crate) fn new(forwarder: Forwarder) -> Self {
        Self {
            runtime: Handle::current(),
            zone: watch::Sender::default(),
            forwarder: Arc::new(forwarder),
            servers: BTreeMap::new(),
        }
    }

    /// Changes the zone that all listeners answer from.
    pub(crate) fn update_zone(&self, change: impl FnOnce(&mut Zone)) {
        self.zone.send_modify(change);
    }

    /// Listens on the gateway of a network.
    pub(crate) fn add_network(&mut self, network: &Network) -> Result<()> {
        let sockets = Sockets::bind_high(network.gateway)
            .context(|| format!("start the DNS server at {}", network.gateway))?;
        self.start(&network.id, sockets, None)
    }

    /// Listens inside a container's namespace, replacing the rules of an earlier daemon.
    pub(crate) fn add_sandbox(&mut self, sandbox: &Sandbox) -> Result<()> {
        let namespace = netns::open(&sandbox.namespace)?;
        let sockets = netns::run_in(namespace.as_fd(), || {
            let sockets = Sockets::bind_high(EMBEDDED_DNS_ADDRESS)?;
            let mut nft = Nft::open()?;
            let mut map = |chains| nft.replace(TABLE, &table(chains));
            // Recent kernels forbid payload rewriting in a user namespace.
            let mapped = match orc_linux::userns::in_user_namespace() {
                true => map(nat_chains(sockets.port)),
                false => {
                    map(rewrite_chains(sockets.port)).or_else(|_| map(nat_chains(sockets.port)))
                }
            };
            if let Err(error) = mapped {
                tracing::warn!(%error, container = %sandbox.name, "cannot redirect DNS traffic; the DNS server binds port 53 in this container instead");
                return Ok((Sockets::bind(EMBEDDED_DNS_ADDRESS, DNS_PORT)?, nft));
            }
            Ok((sockets, nft))
        });
        let (sockets, nft) =
            sockets.context(|| format!("start the DNS server at {EMBEDDED_DNS_ADDRESS}"))?;
        // Closing the socket after a transaction waits for an RCU grace period.
        self.runtime.spawn_blocking(move || drop(nft));
        let owner = Owner {
            container: sandbox.container.clone(),
            namespace: sandbox.namespace.clone(),
        };
        self.start(&sandbox.container, sockets, Some(owner))
    }

    fn start(&mut self, id: &Id, sockets: Sockets, owner: Option<Owner>) -> Result<()> {
        let _runtime = self.runtime.enter();
        let handler = Handler::new(self.zone.subscribe(), Arc::clone(&self.forwarder), owner);
        self.servers
            .insert(id.clone(), Server::start(sockets, handler)?);
        Ok(())
    }

    /// Stops the listener of a network or container. A container's rules are removed with its namespace.
    pub(crate) fn remove(&mut self, id: &Id) {
        self.servers.remove(id);
    }

    /// The port that the listener of a network has bound.
    pub(crate) fn port(&self, id: &Id) -> Option<u16> {
        Some(self.servers.get(id)?.port)
    }

    /// The port that each network's gateway port 53 maps to. A gateway that is configured as an upstream
    /// server is omitted, because it then refers to a DNS server on the host.
    pub(crate) fn gateway_ports(&self, registry: &Registry) -> BTreeMap<Id, u16> {
        let configured = registry.sandboxes.values().flat_map(|sandbox| &sandbox.dns);
        let upstreams: HashSet<&IpAddr> = configured.chain(self.forwarder.defaults()).collect();
        registry
            .networks
            .iter()
            .filter(|(_, network)| !upstreams.contains(&IpAddr::V4(network.gateway)))
            .filter_map(|(id, _)| Some((id.clone(), self.servers.get(id)?.port)))
            .collect()
    }
}

/// Maps 127.0.0.11:53 to `port` without NAT, which would turn on connection tracking for all of the
/// container's traffic. Queries are rewritten last and responses first, so a firewall inside the
/// container sees port 53 in both directions.
fn rewrite_chains(port: u16) -> Vec<Chain> {
    let set = |field, to| move |protocol| Statement::SetPort(protocol, field, to);
    let queries = rules(TO_SERVER, DNS_PORT, set(Field::DestinationPort, port));
    let responses = rules(FROM_SERVER, port, set(Field::SourcePort, DNS_PORT));
    vec![
        Chain::base(
            "queries",
            HookKind::Filter,
            HookPoint::Input,
            LAST_PRIORITY,
            queries,
        ),
        Chain::base(
            "responses",
            HookKind::Filter,
            HookPoint::Output,
            FIRST_PRIORITY,
            responses,
        ),
    ]
}

/// Maps 127.0.0.11:53 to `port` as Docker does.
fn nat_chains(port: u16) -> Vec<Chain> {
    let queries = rules(TO_SERVER, DNS_PORT, |_| Statement::DnatPort(port));
    vec![Chain::base(
        "queries",
        HookKind::Nat,
        HookPoint::Output,
        NAT_PRIORITY,
        queries,
    )]
}

fn rules(
    [address, field]: [Field; 2],
    port: u16,
    action: impl Fn(Protocol) -> Statement,
) -> Vec<Vec<Statement>> {
    Vec::from([Protocol::Udp, Protocol::Tcp].map(|protocol| {
        vec![
            Statement::Equals(address, Value::Address(EMBEDDED_DNS_ADDRESS.into())),
            Statement::Equals(Field::Protocol, Value::Protocol(protocol)),
            Statement::Equals(field, Value::Port(port)),
            action(protocol),
        ]
    }))
}

fn table(chains: Vec<Chain>) -> Ruleset {
    Ruleset {
        tables: vec![Table {
            family: Family::Ip,
            name: TABLE.into(),
            sets: Vec::new(),
            chains,
        }],
    }
}
