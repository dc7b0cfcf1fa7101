//! The wire between the machines of a lab: a bridge of this machine, by the network layer.
//!
//! Each command opens the layer with the lab's own name for tables and links, hands it what the record
//! has, and ends; what it made stays in the kernel. So nothing here may need a process that answers:
//! machines find each other by their `/etc/hosts`, and no server of this layer is asked for names.

use std::collections::BTreeSet;

use orc_base::subnet::Subnet;
use orc_base::{Error, Name, Result};
use orc_net::addressing::pools::Pool;
use orc_net::cluster::partition::Cut;
use orc_net::model::{
    AttachRequest, EndpointSpec, Network, NetworkSpec, PortRange, PortSpec, PublishedPort, Sandbox,
};
use orc_net::{Config, Net};

use crate::record::{LabDirs, Node, Record};

/// Labs take their addresses from here, apart from those that daemons give their networks first, also the
/// daemons in the labs.
const POOL: &str = "172.30.0.0/16";
/// One lab has the addresses of a /24.
const PREFIX: u8 = 24;

/// The network layer, opened for one lab.
pub(crate) struct Wires {
    net: Net,
}

impl Wires {
    /// Finds again what the record says is there, and removes links of the lab that are not in it.
    pub(crate) async fn open(record: &Record, places: &LabDirs) -> Result<Self> {
        let mut config = Config::new(places.namespaces());
        config.table = format!("lab_{}", record.id.short());
        config.pools = vec![Pool::new(POOL.parse::<Subnet>()?, PREFIX)?];
        config.firewall.exact_interfaces = true;
        let net = Net::open(config).await?;
        let networks = record.network.iter().cloned().collect();
        let plugged = record.nodes.iter().filter(|node| node.plugged);
        let plugged = plugged.filter_map(|node| node.place.clone()).collect();
        net.restore(networks, plugged).await?;
        Ok(Self { net })
    }

    /// Makes the wire.
    pub(crate) async fn create(&self, record: &Record) -> Result<Network> {
        let spec = NetworkSpec::new(record.id.clone(), record.name.clone());
        self.net.create_network(spec).await
    }

    /// Puts a machine on the wire: where it was before, if it was.
    pub(crate) async fn plug(&self, network: &Network, node: &Node) -> Result<Sandbox> {
        self.unplug(node).await?;
        let mut endpoint = EndpointSpec::new(network.id.clone());
        endpoint.address = node.address();
        let request = AttachRequest {
            container: node.id.clone(),
            name: node.name.clone(),
            namespace: self.net.create_namespace(&node.id).await?,
            endpoints: vec![endpoint],
            ports: node.ports.clone(),
            dns: Vec::new(),
            // It is a machine with containers of its own behind it.
            forwards: true,
        };
        let plugged = self.net.attach(request).await;
        if plugged.is_err() {
            let _ = self.net.remove_namespace(&node.id).await;
        }
        plugged
    }

    /// Takes a machine off the wire, with all that the kernel knew of its network; fine when it is off.
    pub(crate) async fn unplug(&self, node: &Node) -> Result<()> {
        let detached = self.net.detach(&node.id).await;
        let removed = self.net.remove_namespace(&node.id).await;
        self.net.settle().await?;
        Error::all([detached, removed].into_iter().filter_map(Result::err))
    }

    /// Makes these the cuts, in the record's sense.
    pub(crate) async fn cut(&self, record: &Record) -> Result<()> {
        let id = |name: &Name| record.node(name.as_str()).map(|node| node.id.clone());
        let cuts = record.cuts.iter().map(|(from, to)| {
            Ok(Cut {
                network: record.id.clone(),
                from: id(from)?,
                to: id(to)?,
            })
        });
        self.net.set_cuts(cuts.collect::<Result<_>>()?).await
    }

    /// Removes everything that this lab has in the kernel's network, known or not.
    pub(crate) async fn remove(record: &Record, places: &LabDirs) -> Result<()> {
        let mut nothing = record.clone();
        nothing.network = None;
        nothing.nodes.clear();
        let wires = Self::open(&nothing, places).await?;
        let mut errors = Vec::new();
        errors.extend(wires.net.set_cuts(BTreeSet::new()).await.err());
        for node in &record.nodes {
            errors.extend(wires.net.remove_namespace(&node.id).await.err());
        }
        errors.extend(wires.net.settle().await.err());
        Error::all(errors)
    }
}

/// The ports that were chosen for a machine, as a wish for the next time.
pub(crate) fn fixed(ports: &[PublishedPort]) -> Vec<PortSpec> {
    let fixed = |port: &PublishedPort| PortSpec {
        host_ip: (!port.host_ip.is_unspecified()).then_some(port.host_ip),
        host_port: PortRange::one(port.host_port).ok(),
        container_port: port.container_port,
        protocol: port.protocol,
    };
    ports.iter().map(fixed).collect()
}

/// Refuses ports that another lab has: nobody holds them while no command runs, so the kernel would not.
pub(crate) fn check_ports(record: &Record, others: &[Record]) -> Result<()> {
    let wanted = record.nodes.iter().flat_map(|node| &node.ports);
    for port in wanted.filter_map(published) {
        for other in others.iter().filter(|other| other.id != record.id) {
            let theirs = other.nodes.iter().filter_map(|node| node.place.as_ref());
            let mut theirs = theirs.flat_map(|place| &place.ports);
            if theirs.any(|their| their.overlaps(&port)) {
                return Err(Error::conflict(format!(
                    "port {port} is already published by lab `{}`: choose another port, or remove that lab",
                    other.name
                )));
            }
        }
    }
    Ok(())
}

/// A port whose number was asked for.
fn published(port: &PortSpec) -> Option<PublishedPort> {
    Some(PublishedPort {
        host_ip: port
            .host_ip
            .unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into()),
        host_port: port.host_port?.ports().next()?,
        container_port: port.container_port,
        protocol: port.protocol,
    })
}
