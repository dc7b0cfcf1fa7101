//! The members of a cluster that begins again, from a backup or after it lost its majority.

use std::net::SocketAddr;

use orc_base::{Error, Result};
use orc_store::{NodeId, Read};

use crate::membership::records::{self, ClusterRecord, NodeRecord, Records};
use crate::membership::{Members, serial, sign};
use orc_kube::pki::authority;
use orc_kube::pki::identity::{NodeIdentity, Role, served_names};
use orc_kube::pki::join::JoinAnswer;

impl Members {
    /// How often the cluster has begun again, as this manager knows it.
    pub async fn beginnings(&self) -> Result<u32> {
        Ok(Records::read(&*self.store, Read::Local)
            .await?
            .cluster
            .again)
    }

    /// Makes `node` the only manager, as `member` of a store that began again: what it would be answered for
    /// joining, and the key of its certificate. Other managers become workers, and learn it when they ask.
    pub async fn begin_again(
        &self,
        node: &str,
        member: NodeId,
        address: SocketAddr,
    ) -> Result<(JoinAnswer, String)> {
        let (request, key_of_node) = authority::request()?;
        let answer = self.change(|records, now| {
            let identity = NodeIdentity::new(&records.cluster.id, node, Role::Manager)?;
            let names = served_names(
                Role::Manager,
                address.ip(),
                &records.cluster.networks.api_addresses(),
            );
            let life = records.cluster.node_life();
            let answer = sign(&records.roots, &identity, None, &request, names, now, life)?;
            let cluster = ClusterRecord {
                again: records.cluster.again + 1,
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
            let (share, mut certificates) = match records.nodes.get(node) {
                Some((held, _)) => (held.share, held.certificates.clone()),
                None => {
                    let share = records.free_share();
                    let share = share.ok_or_else(|| {
                        Error::exhausted("the cluster's address pool has no free node subnets")
                    })?;
                    changes.push(records::put("shares", &share.to_string(), &node)?);
                    (share, Vec::new())
                }
            };
            certificates.push(serial(&answer)?);
            let own = NodeRecord {
                role: Role::Manager,
                member: Some(member),
                address,
                share,
                joined: now,
                certificates,
            };
            changes.push(records::put("nodes", node, &own)?);
            Ok((answer, vec![records.roots_unchanged()?], changes))
        });
        Ok((answer.await?, key_of_node))
    }
}
