//! Prevents a Service from taking a host port that the cluster or another Service already uses on the nodes.
//!
//! Conflicts between two node ports are handled by the allocator. A load balancer without addresses waits for
//! its ports.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orc_kube::annotation::or_warn;
use orc_kube::kinds::{NAMESPACE, NODE, SERVICE};
use orc_kube::node_keys::ADDRESS;
use orc_kube::{Object, Result, Target};
use orc_store::Consistency;
use orc_swarm::keys::PROXY_PORTS;

use crate::local::admission::references::{PortKind, node_ports};
use crate::local::admission::request::{Plugin, Request};

pub(super) struct NodePorts;

#[async_trait]
impl Plugin for NodePorts {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &SERVICE
    }

    async fn validate(&self, request: &Request<'_>, service: &Object) -> Result<()> {
        let added = &ports_on_nodes(request, service)
            - &request
                .old
                .map(|old| ports_on_nodes(request, old))
                .unwrap_or_default();
        if added.is_empty() {
            return Ok(());
        }
        let cluster = request.cluster;
        let nodes = cluster.list_stored(&NODE, "", Consistency::Local).await?;
        let mut others = cluster
            .list_stored(&SERVICE, "", Consistency::Local)
            .await?;
        others.retain(|other| other.uid() != service.uid());
        let system = request
            .objects
            .get(&Target::new(&NAMESPACE, "", "kube-system"), "0")
            .await
            .unwrap_or_default();
        for (kind, number, protocol) in added {
            let is_reserved = if cluster.settings.reserved_ports.contains(&number) {
                // For a node port, the allocator rejects it and reports the field.
                kind == PortKind::LoadBalancer
            } else {
                let suffix = format!(":{number}");
                nodes
                    .iter()
                    .filter_map(|node| node.annotation(ADDRESS.name))
                    .any(|address| address.ends_with(&suffix))
            };
            if is_reserved {
                return request.forbid(
                    service,
                    &format!("port {number} is reserved for use by the cluster's nodes"),
                );
            }
            let conflicts = |other: &&Object| {
                ports_on_nodes(request, other)
                    .into_iter()
                    .any(|other_port| {
                        (other_port.1, other_port.2) == (number, protocol)
                            && [kind, other_port.0].contains(&PortKind::LoadBalancer)
                            && is_open(other, other_port.0)
                    })
            };
            if is_open(service, kind)
                && let Some(other) = others.iter().find(conflicts)
            {
                let message = format!(
                    "port {number} of the nodes is used by service {}/{}",
                    other.namespace(),
                    other.name()
                );
                return request.forbid(service, &message);
            }
            // Not an error, because the same deployment may remove the last route.
            let proxy_ports =
                or_warn(PROXY_PORTS.parse(system.annotation(PROXY_PORTS.name))).unwrap_or_default();
            if protocol == "TCP" && proxy_ports.contains(&number) {
                request.warn(format!("port {number} of the nodes is used by the built-in proxy until its routes are removed: see `orc route ls`"));
            }
        }
        Ok(())
    }
}

/// A cloud provider's load balancer has addresses of its own.
fn ports_on_nodes<'s>(
    request: &Request<'_>,
    service: &'s Object,
) -> BTreeSet<(PortKind, u16, &'s str)> {
    let mut ports = node_ports(service);
    ports.retain(|port| {
        port.0 != PortKind::LoadBalancer || !request.cluster.settings.config.has_cloud_provider
    });
    ports
}

/// Whether the nodes currently listen on a Service's ports of this kind.
fn is_open(service: &Object, kind: PortKind) -> bool {
    let mut addresses = service.list(&["status", "loadBalancer", "ingress"]).iter();
    kind != PortKind::LoadBalancer || addresses.any(|address| address["ipMode"] == "Proxy")
}
