//! Decides whether the proxy or a Service gets ports 80 and 443 on the nodes. The first user of a port keeps
//! it.
//!
//! The proxy's ports are stored in an annotation on the `kube-system` namespace, where the load balancer
//! controller reads them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Service;
use orc_base::Result;
use orc_controllers::control::load_balancer::holds_tcp_port;
use orc_host::ingress::RouteReport;
use orc_host::ingress::table::{ListenerKind, Route, RouteTable};
use orc_kube::annotation::or_warn;
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Object, Objects, Patch, Target, WriteOptions};
use orc_swarm::keys::PROXY_PORTS;
use serde_json::json;

use crate::class::{MANAGER, is_served};
use crate::gateway::gateways;
use crate::view::View;

const HTTP: u16 = 80;
const HTTPS: u16 = 443;

pub(super) struct ProxyPorts {
    /// Maps 80 and 443 to the configured ports on the nodes.
    configured: BTreeMap<u16, u16>,
    /// The ports that the proxy holds. `None` after an upgrade from a release that did not store them.
    held: Option<BTreeSet<u16>>,
}

fn namespace_target() -> Target {
    Target::new(&NAMESPACE, "", "kube-system")
}

fn port_of(route: &Route) -> Option<u16> {
    match route.matcher.listener {
        ListenerKind::Http => Some(HTTP),
        ListenerKind::Https => Some(HTTPS),
        ListenerKind::Internal(_) => None,
    }
}

impl ProxyPorts {
    pub(super) async fn load(objects: &dyn Objects, [http, https]: [u16; 2]) -> Result<Self> {
        let namespace = objects.get(&namespace_target(), "").await?;

        Ok(Self {
            configured: [(HTTP, http), (HTTPS, https)].into(),
            held: or_warn(PROXY_PORTS.get(&namespace)).map(FromIterator::from_iter),
        })
    }

    /// Returns which of 80 and 443 are taken by Services, each with an error message.
    pub(super) fn taken(&self, view: &View) -> BTreeMap<u16, String> {
        let proxy_was_first = |port: u16, service: &Object| match &self.held {
            Some(held) => held.contains(&port),
            None => view
                .all("Ingress")
                .filter(|ingress| is_served(view, ingress))
                .chain(gateways(view))
                .any(|route| route.creation_time() < service.creation_time()),
        };
        let has_cloud_provider = view.all("Node").any(|node| node.flag(&["cloud"]));
        let mut taken = BTreeMap::new();
        for service in view
            .all("Service")
            .filter(|service| service.text(&["spec", "type"]) != "ClusterIP")
        {
            let typed: Service = service.to().unwrap_or_default();
            for (&standard, &port) in &self.configured {
                if holds_tcp_port(&typed, port, has_cloud_provider)
                    && !proxy_was_first(port, service)
                {
                    let (namespace, name) = (service.namespace(), service.name());
                    taken.insert(
                        standard,
                        format!("port {port} of the nodes is used by service {namespace}/{name}"),
                    );
                }
            }
        }
        taken
    }

    /// Removes and reports the routes on `taken` ports, and stores the ports that the remaining routes use.
    pub(super) async fn claim(
        &mut self,
        objects: &dyn Objects,
        taken: &BTreeMap<u16, String>,
        table: &mut RouteTable,
        report: &mut RouteReport,
    ) {
        for (port, message) in taken {
            let lost = table
                .routes
                .extract_if(.., |route| port_of(route) == Some(*port));
            let names: BTreeSet<String> = lost.map(|route| route.name).collect();
            for status in report
                .routes
                .iter_mut()
                .filter(|status| names.contains(&status.name))
            {
                status.errors.push(message.clone());
            }
        }
        if taken.contains_key(&HTTP) {
            table.challenges.clear();
        }
        let used: BTreeSet<u16> = table
            .routes
            .iter()
            .filter_map(port_of)
            .map(|port| self.configured[&port])
            .collect();
        if self.held.as_ref() != Some(&used) {
            let list = Vec::from_iter(used.iter().map(u16::to_string)).join(",");
            let patch =
                Patch::Merge(json!({ "metadata": { "annotations": { PROXY_PORTS: list } } }));
            // An admission webhook that rejects this patch must not stop routing.
            match objects
                .patch(&namespace_target(), &patch, &WriteOptions::by(MANAGER))
                .await
            {
                Ok(_) => self.held = Some(used),
                Err(error) => tracing::debug!(%error, "store the proxy's ports"),
            }
        }
    }
}
