//! Has the daemon copy a project's automatic certificates and their settings to its new target.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_compose::job::notice::{Notice, Report};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_host::ingress::CertificateHandover;
use orc_host::ingress::settings::{RouteSettings, Tls};

use crate::context::ProjectContext;
use crate::record;

/// For a project that is down, and last ran on the other target.
pub(crate) async fn follow(to: &ProjectContext<'_>) -> Result<()> {
    let location = to.location();
    if to.options.dry_run
        || to.world.is_scoped()
        || automatic_hosts(to.project).is_empty()
        || record::read_or_empty(to).await?.location != Some(location.other())
    {
        return Ok(());
    }
    if location == Location::Cluster {
        to.world.ensure_cluster().await?;
    } else if !to.world.is_manager().await? {
        return Ok(());
    }
    copy(to).await
}

#[derive(Clone)]
struct Copied;

pub(super) async fn copy(to: &ProjectContext<'_>) -> Result<()> {
    to.world.job.check_inputs()?;
    if to.turn.stage::<Copied>().is_some() {
        return Ok(());
    }
    let hosts = automatic_hosts(to.project);
    let Some(ingress) = to.world.host.ingress().filter(|_| !hosts.is_empty()) else {
        return Ok(());
    };
    let to_cluster = to.location() == Location::Cluster;
    let request = CertificateHandover { hosts, to_cluster };
    let keys = ingress
        .copy_certificates(&to.project.name, &request)
        .await?;
    to.turn.set_stage(Some(Copied));
    // A rollback keeps the settings, because another project may depend on them by then.
    if !keys.is_empty() {
        to.notice(Notice::AdoptedSettings {
            keys,
            by: to.location(),
        });
    }
    Ok(())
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
