//! Has the daemon copy a project's automatic certificates and their settings to its new target.

use std::collections::BTreeSet;

use orc_base::{Context as _, Result};
use orc_compose::model::Project;
use orc_host::ingress::settings::{RouteSettings, Tls};
use orc_host::ingress::{CertificateHandover, SyncRequest};

use crate::deploy::execute::ProjectContext;
use crate::target::location::Location;

pub(super) async fn copy(to: &ProjectContext<'_>) -> Result<()> {
    let hosts = automatic_hosts(to.project);
    let Some(ingress) = to.host.ingress().filter(|_| !hosts.is_empty()) else {
        return Ok(());
    };
    let to_cluster = to.target.location() == Location::Cluster;
    let request = SyncRequest {
        routes: None,
        handover: Some(CertificateHandover { hosts, to_cluster }),
    };
    let reply = ingress.sync(&request).await;
    reply
        .map(drop)
        .context(|| format!("move the certificates of project {}", to.project.name))
}

fn automatic_hosts(project: &Project) -> BTreeSet<String> {
    let services = project.services.values().chain(project.disabled.values());
    services
        .filter_map(|service| RouteSettings::parse_all(service.route.as_ref()?).ok())
        .flatten()
        .filter(|route| route.tls == Some(Tls::Auto))
        .filter_map(|route| route.host)
        .collect()
}
