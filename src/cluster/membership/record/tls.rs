//! The TLS configurations of an [`Identity`]. They present the certificate that is current when each
//! connection is opened.

use std::sync::Arc;

use orc_apiserver::join;
use orc_base::{Error, Result};
use orc_kube::pki::identity::Role;
use orc_kube::pki::tls::{self, ClientAuth};
use orc_kube::pki::trust::{PeerCheck, allow_all_peers};

use crate::record::Identity;

/// Nodes ignore the validity period of a manager's certificate. Its holder has the CA key and could sign any
/// dates, and managers that were offline for a long time must form a quorum before anything can be renewed.
const MANAGERS: &[Role] = &[Role::Manager];
/// A worker with an expired certificate can only use the join protocol to renew it, and receive announcements
/// of the managers' addresses.
const ALL_NODES: &[Role] = &[Role::Manager, Role::Worker];

impl Identity {
    /// A peer check that admits only current nodes of the cluster. Until a worker has received the node list,
    /// it admits any valid certificate.
    pub(crate) fn peer_check(&self) -> PeerCheck {
        let nodes = self.nodes.clone();
        Arc::new(move |peer| {
            let nodes = nodes.read();
            let (Some(nodes), Some(node)) = (&*nodes, &peer.node) else {
                return Ok(());
            };
            let known = nodes
                .get(&node.node)
                .filter(|known| known.role == node.role);
            match known.is_some_and(|known| known.serials.contains(&peer.serial)) {
                true => Ok(()),
                false => Err(Error::denied(format!(
                    "node {} is no longer a {} in this cluster, or its certificate was replaced",
                    node.node, node.role
                ))),
            }
        })
    }

    /// The TLS configuration for outgoing connections.
    pub(crate) fn client_tls(&self) -> Result<rustls::ClientConfig> {
        self.client_tls_ignoring_validity(MANAGERS)
    }

    /// The TLS configuration for announcing the managers' addresses to a worker.
    pub(crate) fn announce_tls(&self) -> Result<rustls::ClientConfig> {
        self.client_tls_ignoring_validity(ALL_NODES)
    }

    fn client_tls_ignoring_validity(&self, roles: &'static [Role]) -> Result<rustls::ClientConfig> {
        let (certificate, trust) = (
            self.certificate.clone(),
            self.trust.ignoring_validity_for(roles),
        );
        tls::client_config(
            Some(certificate),
            trust,
            allow_all_peers(),
            &[],
            self.clock(),
        )
    }

    /// The TLS configuration for incoming connections.
    pub(crate) fn server_tls(
        &self,
        check: PeerCheck,
        client_auth: ClientAuth,
        protocols: &[&str],
    ) -> Result<Arc<rustls::ServerConfig>> {
        let roles = if protocols == [join::PROTOCOL] {
            ALL_NODES
        } else {
            MANAGERS
        };
        let (certificate, trust) = (
            self.certificate.clone(),
            self.trust.ignoring_validity_for(roles),
        );
        let config = tls::server_config(
            certificate,
            trust,
            check,
            client_auth,
            protocols,
            self.clock(),
        )?;
        Ok(Arc::new(config))
    }

    /// A join protocol client for the managers. This node itself is tried last.
    pub(crate) fn manager_client(&self) -> Result<join::ManagerClient> {
        let record = self.record();
        let mut managers = self.managers();
        managers.sort_by_key(|manager| manager.node == record.node);
        Ok(join::ManagerClient {
            cluster: record.cluster().to_owned(),
            tls: self.client_tls()?,
            managers,
        })
    }
}
