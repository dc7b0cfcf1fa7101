//! Runs the handover of certificates between this host and the cluster that it manages.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::ingress::{CertificateHandover, CertificateState, RouteReport};

use crate::certificates::handover::{CertificateStore, Handover};
use crate::local::controller::HostIngress;
use crate::local::store::{hook_directory, host_vault};

impl HostIngress {
    pub(super) async fn hand_over(&self, request: &CertificateHandover) -> Result<Vec<String>> {
        let cluster = self.system.cluster_certificates().await?;
        let host = CertificateStore {
            vault: host_vault(&self.store.dirs),
            config: self.config.clone(),
        };
        let state = self.state.lock().await;
        let (from, to, present) = if request.to_cluster {
            (&host, &cluster, automatic_hosts(&state.cluster.report))
        } else {
            (&cluster, &host, automatic_hosts(&state.report))
        };
        drop(state);
        let hooks = hook_directory(&self.store.dirs);
        let handover = Handover {
            request,
            from,
            to,
            present,
            hooks: &hooks,
        };
        handover.run().await
    }
}

fn automatic_hosts(report: &RouteReport) -> BTreeSet<String> {
    let all = report.routes.iter().flat_map(|route| &route.certificates);
    all.filter(|(_, state)| **state != CertificateState::Secret)
        .map(|(host, _)| host.clone())
        .collect()
}
