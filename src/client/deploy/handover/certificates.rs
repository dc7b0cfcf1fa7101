//! Has the daemon copy a project's automatic certificates and their settings to its new target.

use std::collections::BTreeSet;

use orc_apply::connect;
use orc_base::Result;
use orc_compose::model::Project;
use orc_host::ingress::CertificateHandover;
use orc_host::ingress::settings::{RouteSettings, Tls};
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;
use crate::deploy::record;
use crate::target::location::{Location, is_manager};

/// For a project that is down, and last ran on the other target.
pub(crate) async fn follow(to: &ProjectContext<'_>) -> Result<()> {
    let location = to.target.location();
    if to.options.dry_run
        || to.connection.is_scoped()
        || automatic_hosts(to.project).is_empty()
        || record::read_or_empty(to).await?.location != Some(location.other())
    {
        return Ok(());
    }
    if location == Location::Cluster {
        connect::ensure_cluster(&*to.connection.membership().await?).await?;
    } else if !is_manager(to.connection).await? {
        return Ok(());
    }
    copy(to).await
}

pub(super) async fn copy(to: &ProjectContext<'_>) -> Result<()> {
    let hosts = automatic_hosts(to.project);
    let Some(ingress) = to.host.ingress().filter(|_| !hosts.is_empty()) else {
        return Ok(());
    };
    let to_cluster = to.target.location() == Location::Cluster;
    let request = CertificateHandover { hosts, to_cluster };
    let keys = ingress
        .copy_certificates(&to.project.name, &request)
        .await?;
    note_adopted(&keys, to_cluster);
    Ok(())
}

/// A rollback keeps the settings, because another project may depend on them by then.
fn note_adopted(keys: &[String], to_cluster: bool) {
    if keys.is_empty() {
        return;
    }
    let (target, remedy) = if to_cluster {
        (
            "cluster",
            "delete the Secret kube-system/orc-ingress-adopted-settings and restart the leader",
        )
    } else {
        (
            "host",
            "remove ingress/adopted-settings from the data root and restart the daemon",
        )
    };
    out::note(&format!(
        "The {target} has adopted these settings for all its routes, even if the move fails: {}. To drop them, {remedy}",
        keys.join(", ")
    ));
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
