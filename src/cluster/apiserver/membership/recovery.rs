//! Resets membership when a cluster is recovered, from a backup or after losing quorum.

use std::net::SocketAddr;

use orc_base::{Error, Result};
use orc_store::{Consistency, NodeId};

use crate::membership::records::{self, ClusterRecord, NodeRecord, Records};
use crate::membership::{Membership, serial, sign};
use orc_kube::pki::ca;
use orc_kube::pki::identity::{NodeIdentity, Role, alt_names};
use orc_kube::pki::join::JoinCredentials;

impl Membership {
    /// How many times the cluster has been recovered, according to this manager's replica.
    pub async fn recovery_count(&self) -> Result<u32> {
        Ok(Records::read(&*self.store, Consistency::Local)
            .await?
            .cluster
            .recovery_count)
    }

    /// Makes `node` the only manager, with raft ID `member` in the recovered store. Returns its certificate,
    /// as a join would, and the private key. The other managers become workers, and learn that at their next
    /// request.
    pub async fn recover(
        &self,
        node: &str,
        member: NodeId,
        address: SocketAddr,
    ) -> Result<(JoinCredentials, String)> {
        let (request, node_key) = ca::new_node_csr()?;
        let issued = self.transact(|records, now| {
            let identity = NodeIdentity::new(&records.cluster.id, node, Role::Manager)?;
            let names = alt_names(Role::Manager, address.ip(), &records.cluster.api_names());
            let lifetime = records.cluster.node_certificate_lifetime();
            let issued = sign(
                &records.roots,
                &identity,
                None,
                &request,
                names,
                now,
                lifetime,
            )?;
            let cluster = ClusterRecord {
                recovery_count: records.cluster.recovery_count + 1,
                ..records.cluster.clone()
            };
            let mut changes = vec![records::put("cluster", "", &cluster)?];
            for (name, (record, _)) in &records.nodes {
                if name != node && record.role == Role::Manager {
                    let worker = NodeRecord {
                        role: Role::Worker,
                        member: None,
                        ..record.clone()
                    };
                    changes.push(records::put("nodes", name, &worker)?);
                }
            }
            let (subnet_index, mut certificates) = match records.nodes.get(node) {
                Some((existing, _)) => (existing.subnet_index, existing.certificates.clone()),
                None => {
                    let subnet_index = records.free_subnet_index();
                    let subnet_index = subnet_index.ok_or_else(|| {
                        Error::exhausted("the cluster's address pool has no free node subnets")
                    })?;
                    changes.push(records::put("shares", &subnet_index.to_string(), &node)?);
                    (subnet_index, Vec::new())
                }
            };
            certificates.push(serial(&issued)?);
            let own_record = NodeRecord {
                role: Role::Manager,
                member: Some(member),
                address,
                subnet_index,
                joined: now,
                certificates,
            };
            changes.push(records::put("nodes", node, &own_record)?);
            Ok((issued, vec![records.roots_unchanged()?], changes))
        });
        Ok((issued.await?, node_key))
    }
}
