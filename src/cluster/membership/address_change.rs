//! Changes the address of a node.
//!
//! The cluster learns it with a renewal of the certificate, which names the address. The node then
//! restarts its cluster components, and a manager updates its raft membership as it does when it joins.
//! If the managers have moved too, the node first finds them, and managers regain their quorum through address
//! hints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orc_apiserver::join::{self, ListenAddress, Manager, ManagerClient};
use orc_base::{Error, Kind, Result};
use orc_host::swarm::AddressSpec;
use orc_kube::pki::identity::Role;

use crate::addresses::{self, AddressOptions, is_local};
use crate::listeners::bind_error;
use crate::record::{Identity, MemberRecord};
use crate::transition::Transition;
use crate::{Member, MemberState, cluster_port, damage, manager_search, nodes, record_file};

impl Member {
    pub(crate) async fn change_address(&self, spec: &AddressSpec) -> Result<SocketAddr> {
        let (identity, manager) = match &*self.state.lock().await {
            MemberState::Inactive => {
                return Err(Error::unavailable("This node is not part of a swarm"));
            }
            MemberState::Active(running) => (running.identity.clone(), running.manager.clone()),
            MemberState::Halted(identity, _) => (identity.clone(), None),
            MemberState::Locked => return Err(record_file::locked_error()),
            MemberState::Damaged(error) => return Err(damage::unreadable_record_error(error)),
        };
        let record = identity.record();
        let (listen, address) = choose_addresses(&record, spec)?;
        let is_alone = match &manager {
            Some(manager) => nodes::count(&*manager.objects).await == 1,
            None => false,
        };
        if address.ip().is_loopback() && !is_alone {
            return Err(Error::invalid(format!(
                "other nodes cannot reach {address}"
            )));
        }
        let status = manager.map(|manager| manager.store.status());
        let is_leader = status.is_some_and(|status| status.leader == Some(status.node));
        let is_manager = record.role() == Role::Manager;
        if is_manager
            && !spec.managers.is_empty()
            && listen != record.listen
            && record.has_lost_address().await
        {
            // There is no quorum until the other managers can connect.
            identity.update(|record| record.listen = listen)?;
            self.halt_for_address().await;
            self.resume_after_address().await?;
        }
        let registration = async {
            let found = manager_search::find(&identity, &spec.managers).await?;
            if is_manager {
                manager_search::introduce(&identity, address, &found).await?;
            }
            let mut managers = found.clone();
            if managers.is_empty() {
                managers = identity.manager_client()?.managers;
                // The other managers cannot reach a leader that has moved.
                if is_leader {
                    managers.reverse();
                }
            }
            Ok::<_, Error>((register(&identity, managers, listen, address).await?, found))
        };
        let registration = registration.await;
        let (changes_role, found) =
            registration.map_err(|error| with_advice(error, address.ip()))?;
        self.halt_for_address().await;
        if changes_role {
            self.remove_store_of_previous_role();
        }
        // Some managers may not have registered their own addresses yet.
        let managers = with_found(
            identity.record().join_response.managers,
            &found,
            &record.node,
        );
        let stored = identity.set_managers(managers);
        self.resume_after_address().await.and(stored)?;
        if let Ok(context) = self.manager_context().await {
            context.poll_nodes(true).await?;
        }
        Ok(address)
    }

    async fn halt_for_address(&self) {
        self.halt(Error::unavailable("the node's address is being changed"))
            .await;
    }

    async fn resume_after_address(&self) -> Result<()> {
        if !self.resume().await {
            let _ = self.transitions.send(Transition::Retry).await;
            if let MemberState::Halted(_, reason) = &*self.state.lock().await {
                return Err(reason
                    .clone()
                    .within("the address was changed, but the node is still trying to rejoin"));
            }
        }
        Ok(())
    }
}

/// Puts the other managers that were `found` first, with their current addresses.
fn with_found(mut managers: Vec<Manager>, found: &[Manager], own: &str) -> Vec<Manager> {
    for manager in managers.iter_mut().filter(|manager| manager.node != own) {
        if let Some(moved) = found.iter().find(|moved| moved.node == manager.node) {
            manager.address = moved.address;
        }
    }
    managers.sort_by_key(|manager| !found.contains(manager));
    managers
}

/// Returns the listen address and the advertise address. The ports are unchanged unless `spec` gives new
/// ones.
fn choose_addresses(record: &MemberRecord, spec: &AddressSpec) -> Result<(SocketAddr, SocketAddr)> {
    let (old, unspecified) = (record.listen, Ipv4Addr::UNSPECIFIED.into());
    let default = if old.ip().is_unspecified() {
        old
    } else {
        SocketAddr::new(unspecified, old.port())
    };
    let (listen, address) = addresses::choose(&AddressOptions {
        listen: spec.listen.or(Some(default)),
        advertise: spec.advertise,
        interface: spec.interface.as_deref(),
    })?;
    let listen = listen_address(old, listen, spec.listen.is_some(), address.ip())?;
    Ok((listen, address))
}

/// Adapts `listen` to the advertised `ip` unless the user gave it, and checks that it can be bound.
fn listen_address(
    old: SocketAddr,
    mut listen: SocketAddr,
    is_given: bool,
    ip: IpAddr,
) -> Result<SocketAddr> {
    let is_specific = !old.ip().is_unspecified() && !old.ip().is_loopback();
    if !is_given {
        if !is_local(ip) {
            return Err(Error::invalid(format!(
                "address {ip} is not assigned to this host: if the host is behind NAT, add `--listen-addr 0.0.0.0`"
            )));
        }
        if is_specific || ip.is_loopback() {
            listen.set_ip(ip);
        }
    }
    // The node still listens on its old port.
    let probe = SocketAddr::new(
        listen.ip(),
        if listen.port() == old.port() {
            0
        } else {
            listen.port()
        },
    );
    std::net::TcpListener::bind(probe).map_err(|error| bind_error(error, listen))?;
    Ok(listen)
}

/// Sends the new address to one of `managers` and stores the response. Returns whether the node's role changed
/// while it was cut off.
async fn register(
    identity: &Identity,
    managers: Vec<Manager>,
    listen: SocketAddr,
    address: SocketAddr,
) -> Result<bool> {
    let _renewing = identity.renewal_lock.lock().await;
    let client = ManagerClient {
        managers,
        ..identity.manager_client()?
    };
    let advertised = ListenAddress {
        address: Some(address.ip()),
        port: address.port(),
    };
    let (response, key) = join::renew(&client, advertised)
        .await?
        .ok_or_else(|| Error::denied("this node was removed from the cluster"))?;
    let changes_role = identity.record().changes_role(&response);
    identity.apply_response(response, key)?;
    identity.update(|record| (record.listen, record.owns_address) = (listen, false))?;
    Ok(changes_role)
}

/// Adds the ways out to the error of a node that reached no manager with a quorum.
fn with_advice(error: Error, address: IpAddr) -> Error {
    let error = error.within("register the new address");
    if !matches!(error.kind(), Kind::Unavailable | Kind::Timeout) {
        return error;
    }
    let text = format!(
        "{error}; if the managers have new addresses too, run `orc swarm update --advertise-addr ADDRESS --manager ADDRESS,…` with all of those, first on the managers"
    );
    cluster_port::with_advice(Error::new(error.kind(), text), Some(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_advertises_loopback_listens_only_there() {
        let old = "0.0.0.0:4000".parse().unwrap();
        let listen = listen_address(old, old, false, Ipv4Addr::LOCALHOST.into());
        assert_eq!(listen.unwrap().to_string(), "127.0.0.1:4000");
    }

    #[test]
    fn an_address_behind_nat_needs_a_listen_address() {
        let (old, public) = ("127.0.0.1:4000".parse().unwrap(), [203, 0, 113, 77].into());
        let error = listen_address(old, old, false, public).unwrap_err();
        assert!(error.to_string().contains("--listen-addr"), "{error}");
        assert_eq!(listen_address(old, old, true, public).unwrap(), old);
    }

    #[test]
    fn a_port_in_use_is_refused_unless_it_is_the_nodes_own() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let used = listener.local_addr().unwrap();
        listen_address(used, used, true, used.ip()).unwrap();
        listen_address(SocketAddr::new(used.ip(), 1), used, true, used.ip()).unwrap_err();
    }
}
