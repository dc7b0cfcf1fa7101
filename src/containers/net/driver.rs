//! The [`Driver`] trait, which realizes networks and endpoints in the kernel.
//!
//! A driver makes no decisions: addresses, names and order are chosen by the caller. Every method is
//! idempotent, leaves correct state alone, and never touches foreign interfaces. Removal is asynchronous;
//! [`Driver::flush_removals`] signals its completion.

pub(crate) mod bridge;
pub(crate) mod reaper;
pub(crate) mod underlay;

use std::net::IpAddr;
use std::os::fd::BorrowedFd;

use orc_base::{Id, Result};
use tokio::sync::oneshot;

use crate::model::{Endpoint, Network, Sandbox};

/// The container side of an endpoint.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndpointTarget<'a> {
    pub(crate) container: &'a Id,
    pub(crate) namespace: BorrowedFd<'a>,
    /// Whether this endpoint has the IPv4 default route.
    pub(crate) primary: bool,
    /// Whether this endpoint has the IPv6 default route.
    pub(crate) primary_ipv6: bool,
}

impl<'a> EndpointTarget<'a> {
    pub(crate) fn new(
        sandbox: &'a Sandbox,
        endpoint: &Endpoint,
        namespace: BorrowedFd<'a>,
    ) -> Self {
        Self {
            container: &sandbox.container,
            namespace,
            primary: sandbox.primary() == Some(endpoint),
            primary_ipv6: sandbox.primary_ipv6() == Some(endpoint),
        }
    }

    /// The gateways of `endpoint` that get a default route.
    pub(crate) fn gateways(&self, endpoint: &Endpoint) -> Vec<IpAddr> {
        let ipv4 = endpoint.gateway.map(IpAddr::V4);
        let ipv6 = endpoint.ipv6.and_then(|ipv6| ipv6.gateway);
        let ipv4 = ipv4.filter(|_| self.primary);
        let ipv6 = ipv6.map(IpAddr::V6).filter(|_| self.primary_ipv6);
        ipv4.into_iter().chain(ipv6).collect()
    }
}

/// Connects containers to networks.
pub(crate) trait Driver: Send {
    fn create_network(&mut self, network: &Network) -> Result<()>;

    /// Starts removing the network, which must have no endpoints. Its subnets and bridge name can be reused
    /// immediately.
    fn remove_network(&mut self, network: &Network) -> Result<()>;

    /// Creates the container's interface, assigns its addresses and brings it up.
    fn attach(
        &mut self,
        target: &EndpointTarget<'_>,
        network: &Network,
        endpoint: &Endpoint,
    ) -> Result<()>;

    /// Moves the default routes that `target` selects to an existing endpoint.
    fn set_default_routes(
        &mut self,
        target: &EndpointTarget<'_>,
        endpoint: &Endpoint,
    ) -> Result<()>;

    /// Starts removing a container's interface.
    fn detach(&mut self, container: &Id, endpoint: &Endpoint) -> Result<()>;

    /// Starts removing each of this daemon's links whose network or container ID fails `is_live`.
    fn remove_orphans(&mut self, is_live: &dyn Fn(&Id) -> bool) -> Result<()>;

    /// Fires when all pending removals have completed.
    fn flush_removals(&mut self) -> oneshot::Receiver<()>;
}

/// An in-memory driver for tests.
#[cfg(test)]
pub(crate) mod fake {
    use std::collections::{BTreeMap, BTreeSet};

    use orc_base::Error;

    use super::{Driver, Endpoint, EndpointTarget, Id, Network, Result, oneshot};

    /// Maps link names to their owners.
    #[derive(Debug, Default)]
    pub(crate) struct FakeDriver(BTreeMap<String, Id>);

    impl FakeDriver {
        pub(crate) fn links(&self) -> BTreeSet<String> {
            self.0.keys().cloned().collect()
        }

        fn existing(&self, name: &str) -> Result<()> {
            match self.0.contains_key(name) {
                true => Ok(()),
                false => Err(Error::not_found(format!("interface {name} not found"))),
            }
        }
    }

    impl Driver for FakeDriver {
        fn create_network(&mut self, network: &Network) -> Result<()> {
            self.0.insert(network.bridge.clone(), network.id.clone());
            Ok(())
        }

        fn remove_network(&mut self, network: &Network) -> Result<()> {
            self.0.remove(&network.bridge);
            Ok(())
        }

        fn attach(
            &mut self,
            target: &EndpointTarget<'_>,
            network: &Network,
            endpoint: &Endpoint,
        ) -> Result<()> {
            self.existing(&network.bridge)?;
            self.0
                .insert(endpoint.veth.clone(), target.container.clone());
            Ok(())
        }

        fn set_default_routes(
            &mut self,
            _: &EndpointTarget<'_>,
            endpoint: &Endpoint,
        ) -> Result<()> {
            self.existing(&endpoint.veth)
        }

        fn detach(&mut self, _: &Id, endpoint: &Endpoint) -> Result<()> {
            self.0.remove(&endpoint.veth);
            Ok(())
        }

        fn remove_orphans(&mut self, is_live: &dyn Fn(&Id) -> bool) -> Result<()> {
            self.0.retain(|_, owner| is_live(owner));
            Ok(())
        }

        fn flush_removals(&mut self) -> oneshot::Receiver<()> {
            let (done, receiver) = oneshot::channel();
            let _ = done.send(());
            receiver
        }
    }
}
