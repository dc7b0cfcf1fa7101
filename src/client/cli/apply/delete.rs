//! `orc delete`: deletes the objects defined in manifests.

use std::time::Duration;

use clap::Args;
use orc_apply::deletion::wait_until_deleted;
use orc_apply::manifest::Manifest;
use orc_apply::prune;
use orc_base::{Error, units};
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_terminal::{error, out};

use crate::apply::command::FileFlags;
use crate::kube::flags::ClusterFlags;
use crate::protection::{ProtectionFlags, data_of};
use crate::session::Session;

/// Delete the Kubernetes objects defined in manifests
#[derive(Debug, Clone, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    files: FileFlags,
    /// Do not fail if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Return immediately instead of waiting for the objects to be deleted
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = units::parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    protection: ProtectionFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Delete {
    /// Deletes in reverse apply order, so that dependents go first.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        or_interrupted(self.delete(session)).await
    }

    async fn delete(self, session: &Session) -> Outcome {
        let cluster = self.cluster.require(session).await?;
        let mut manifests = self
            .files
            .read(session, &self.cluster, &cluster.namespace)
            .await?;
        manifests.reverse();
        let targets = Vec::from_iter(manifests.iter().map(Manifest::target));
        let data = data_of(&*cluster.objects, &targets).await?;
        self.protection
            .confirm_in_cluster(session, &self.cluster, "deletes", &data)
            .await?;
        let mut code = OK;
        for manifest in &manifests {
            let title = manifest.display_name();
            match prune::remove(&*cluster.objects, &manifest.target(), false).await {
                Ok(true) => out::line(&format!("{title} deleted")),
                Ok(false) if self.ignore_not_found => {}
                Ok(false) => {
                    error::print(&Error::not_found(format!("{title} not found")));
                    code = 1;
                }
                Err(status) => {
                    manifest
                        .rejection_errors(&status)
                        .iter()
                        .for_each(error::print);
                    code = 1;
                }
            }
        }
        let removed = prune::remove_obsolete(&*cluster.objects, &manifests, |_| true, false).await;
        for title in removed.map_err(Error::from)? {
            out::line(&format!("{title} deleted"));
        }
        if !self.no_wait {
            wait_until_deleted(&*cluster.objects, &manifests, self.timeout).await?;
        }
        match code {
            OK => Ok(OK),
            code => Err(Failure::silent(code)),
        }
    }
}
