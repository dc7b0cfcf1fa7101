//! `orc kube`: handles `config`, `credential` and `clone` itself, and passes every other subcommand to kubectl.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use orc_commands::exit::{Outcome, or_interrupted};

use crate::kube::flags::ClusterFlags;
use crate::kube::{config, credential, kubectl};
use crate::session::Session;

/// Run kubectl against the cluster, or export its kubeconfig
#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    override_usage = "orc kube [OPTIONS] <KUBECTL>...\n       orc kube [OPTIONS] <COMMAND>",
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "Examples:\n  \
    orc kube get pods -A          run any kubectl command (kubectl must be installed)\n  \
    orc kube config --merge       add the cluster to your kubeconfig"
)]
pub(crate) struct Kube {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(subcommand)]
    command: Option<KubeCommand>,
    /// Any other kubectl command; with --yes, a protected environment does not ask before deleting data
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    kubectl: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
enum KubeCommand {
    /// Print the cluster's kubeconfig, or merge it into your own
    Config(config::Config),
    Clone(crate::backup::clone::CloneNamespace),
    /// List and revoke the credentials that `config --for` has issued
    #[command(subcommand)]
    Credential(credential::Credentials),
}

impl Kube {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let flags = &self.cluster;
        let Some(command) = self.command else {
            return kubectl::run(session, flags, &self.kubectl).await;
        };
        match command {
            KubeCommand::Config(config) if config.is_builtin() => {
                or_interrupted(config.run(session, flags)).await
            }
            KubeCommand::Config(config) => {
                kubectl::run(session, flags, &config.kubectl_args()).await
            }
KubeCommand::Clone(_) if flags.kubeconfig.is_some() || flags.context.is_some() => Err(orc_base::Error::invalid("`clone` needs a manager's daemon, not a kubeconfig: use `orc --context NAME kube clone`").into()),
KubeCommand::Clone(clone) => clone.run(session).await,
            KubeCommand::Credential(command) => or_interrupted(command.run(session, flags)).await,
        }
    }
}
