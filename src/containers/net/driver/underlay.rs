//! The macvlan and ipvlan driver.
//!
//! A container's interface exists only in its namespace, where its alias names the network. The
//! host has no address and no firewall rule for such a network. A parent that orc created is tagged
//! with one of the networks that use it, and is deleted with the last of them.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use orc_base::{Context, Error, Id, Kind, Result};

use crate::driver::EndpointTarget;
use crate::driver::bridge::configure_container_end;
use crate::kernel::netns;
use crate::kernel::route::{self, Link, Rtnetlink};
use crate::model::{Endpoint, Network};
use crate::underlay::{Mode, split_vlan};

/// The kernel destroys a namespace asynchronously, and its interfaces keep their addresses until then.
const ADDRESS_RETRIES: u32 = 20;
const ADDRESS_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Manages parents in the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct UnderlayDriver {
    tag: String,
    routes: Rtnetlink,
}

impl UnderlayDriver {
    /// `tag` marks the links of this daemon.
    pub(crate) fn open(tag: &str) -> Result<Self> {
        Ok(Self {
            tag: tag.to_owned(),
            routes: Rtnetlink::open()?,
        })
    }

    fn alias(&self, network: &Id) -> String {
        format!("{}:{network}", self.tag)
    }

    /// Returns the parent interface. Creates it if it is a VLAN, or if the network names none.
    pub(crate) fn ensure_parent(&mut self, network: &Network) -> Result<Link> {
        let name = network.host_interface();
        if let Some(link) = self.routes.link(name)? {
            return Ok(link);
        }
        let create = if name == network.bridge {
            route::create_portless_bridge(name)
        } else {
            let (trunk, id) = split_vlan(name)?;
            route::create_vlan(name, self.routes.require_link(trunk)?.index, id)
        };
        let created = self.routes.apply(vec![create]);
        created.map_err(|error| with_module_hint(error, "8021q"))?;
        let alias = self.alias(&network.id);
        self.routes.apply(vec![route::set_alias(name, &alias)])?;
        if network.ipv6.is_none() {
            netns::Ipv6Sysctls::open().disable(name)?;
        }
        self.routes.apply(vec![route::set_up(name)])?;
        self.routes.require_link(name)
    }

    /// Deletes a parent that the network owns, or hands it to `successor`, another network that uses it.
    pub(crate) fn release_parent(
        &mut self,
        network: &Network,
        successor: Option<&Id>,
    ) -> Result<()> {
        let alias = Some(self.alias(&network.id));
        let parent = self.routes.link(network.host_interface())?;
        let Some(parent) = parent.filter(|parent| parent.alias == alias) else {
            return Ok(());
        };
        match successor.map(|id| self.alias(id)) {
            Some(alias) => self
                .routes
                .apply(vec![route::set_alias(&parent.name, &alias)]),
            None => self.routes.delete_links(&[parent.index]),
        }
    }

    /// Creates a container's interface. An existing one is left alone, because routers and DHCP
    /// clients reconfigure theirs.
    pub(crate) fn attach(
        &mut self,
        target: &EndpointTarget<'_>,
        network: &Network,
        endpoint: &Endpoint,
        mode: Mode,
    ) -> Result<()> {
        let alias = self.alias(&network.id);
        if !netns::run_in(target.namespace, || find_links(endpoint, &alias))?.is_empty() {
            return Ok(());
        }
        let parent = self.ensure_parent(network)?;
        // Older kernels check a new name against the host's interfaces, so the link is renamed inside.
        let create = route::create_sub_interface(&endpoint.veth, &parent, mode, target.namespace);
        let module = if mode.has_own_mac() {
            "macvlan"
        } else {
            "ipvlan"
        };
        let created = self.routes.apply(vec![create]);
        created.map_err(|error| with_module_hint(error, module))?;
        let configured = netns::run_in(target.namespace, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link(&endpoint.veth)?.index;
            routes.apply(vec![
                route::set_alias(&endpoint.veth, &alias),
                route::rename(index, &endpoint.interface),
            ])?;
            retry_while_in_use(|| {
                if mode.has_own_mac() {
                    routes.apply(vec![route::set_mac(&endpoint.interface, endpoint.mac)])?;
                }
                configure_container_end(endpoint, &target.gateways(endpoint))
            })
        });
        if configured.is_err() {
            self.detach(target.namespace, endpoint)?;
        }
        configured
    }

    /// Deletes a container's interface, so that its addresses are free on return.
    pub(crate) fn detach(&self, namespace: BorrowedFd<'_>, endpoint: &Endpoint) -> Result<()> {
        let alias = self.alias(&endpoint.network);
        netns::run_in(namespace, || {
            Rtnetlink::open()?.delete_links(&find_links(endpoint, &alias)?)
        })
        .context(|| format!("delete interface {}", endpoint.interface))
    }
}

/// The indexes of the endpoint's links in the current namespace.
fn find_links(endpoint: &Endpoint, alias: &str) -> Result<Vec<u32>> {
    let links = Rtnetlink::open()?.links()?.into_iter();
    let own =
        links.filter(|link| link.alias.as_deref() == Some(alias) || link.name == endpoint.veth);
    Ok(own.map(|link| link.index).collect())
}

fn retry_while_in_use(mut configure: impl FnMut() -> Result<()>) -> Result<()> {
    for _ in 0..ADDRESS_RETRIES {
        match configure() {
            Err(error) if error.kind() == Kind::Conflict => std::thread::sleep(ADDRESS_RETRY_DELAY),
            other => return other,
        }
    }
    configure()
}

fn with_module_hint(error: Error, module: &str) -> Error {
    if error.kind() == Kind::Unsupported {
        error.within(format!("the kernel module {module} is required"))
    } else {
        error
    }
}
