//! `orc delete`: what files say is in the cluster no longer.

use std::time::Duration;

use clap::Args;
use orc_base::{Error, Result, units};
use orc_kube::Objects;
use tokio::time::Instant;

use crate::cli::apply::command::FileFlags;
use crate::cli::apply::manifest::Manifest;
use crate::cli::apply::{prune, send};
use crate::cli::cluster::reach::ClusterFlags;
use crate::cli::failure::{Failure, OK, Outcome, or_interrupted};
use crate::cli::session::Session;
use crate::ui::{error, out};

/// Between two looks at what is to go.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);

/// Delete the Kubernetes objects defined in manifests
#[derive(Debug, Clone, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    what: FileFlags,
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
    cluster: ClusterFlags,
}

impl Delete {
    /// What needs others goes first.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        or_interrupted(self.delete(session)).await
    }

    async fn delete(self, session: &Session) -> Outcome {
        let cluster = self.cluster.need(session).await?;
        let mut all = self.what.read(session, &cluster.namespace).await?;
        all.reverse();
        let mut code = OK;
        for manifest in &all {
            let title = manifest.title();
            match prune::remove(&*cluster.objects, &manifest.target(), false).await {
                Ok(true) => out::line(&format!("{title} deleted")),
                Ok(false) if self.ignore_not_found => {}
                Ok(false) => {
                    error::print(&Error::not_found(format!("{title} not found")));
                    code = 1;
                }
                Err(status) => {
                    manifest.refused(&status).iter().for_each(error::print);
                    code = 1;
                }
            }
        }
        if !self.no_wait {
            until_gone(&*cluster.objects, &all, self.timeout).await?;
        }
        match code {
            OK => Ok(OK),
            code => Err(Failure::silent(code)),
        }
    }
}

/// Waits until none of the objects is there.
async fn until_gone(objects: &dyn Objects, all: &[Manifest], limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    for manifest in all {
        let target = manifest.target();
        while let Some(object) = send::current(objects, &target).await? {
            // Somebody made it anew.
            if !object.is_being_deleted() {
                break;
            }
            if Instant::now() >= deadline {
                let title = manifest.title();
                return Err(Error::timeout(format!(
                    "timed out waiting for {title} to be deleted: {}",
                    why(&object)
                )));
            }
            tokio::time::sleep(BETWEEN_LOOKS).await;
        }
    }
    Ok(())
}

fn why(object: &orc_kube::Object) -> String {
    match object.finalizers().as_slice() {
        [] => "its node has not terminated it".to_owned(),
        all => format!("blocked by finalizers: {}", all.join(", ")),
    }
}
