//! `orc why`: why a pod is where it is, or nowhere.

use clap::Args;
use orc_client::exit::{OK, Outcome};
use orc_ui::out;

use crate::cli::kube::flags::ClusterFlags;
use crate::cli::session::Session;

/// Explain a pod's placement, or why it is not running
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc why web-0                 show which nodes reject a pod, or its startup progress\n  \
    orc why web                   explain the pods of a workload or service\n  \
    orc why -n shop deploy/web    use kubectl's TYPE/NAME form")]
pub(crate) struct Why {
    /// Namespace to search [default: the context's namespace, then all namespaces]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Name of a pod, workload, service or task
    name: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Why {
    /// Prints an answer a pod; troubles come first.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let cluster = self.cluster.require(session).await?;
        let namespace = self.namespace.as_ref().unwrap_or(&cluster.namespace);
        let only = self.namespace.is_some();
        let answers = orc_cluster::why::ask(&*cluster.objects, &self.name, namespace, only).await?;
        answers.iter().for_each(|answer| out::line(answer));
        Ok(OK)
    }
}
