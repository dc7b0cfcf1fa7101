//! `orc kube config`: prints the administrator's kubeconfig or merges it into the user's, or issues one for
//! another user.

use std::ffi::OsString;
use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use orc_apply::connect::no_cluster_error;
use orc_apply::grant::Grant;
use orc_apply::{kubeconfig, kubeconfig_file};
use orc_base::{Error, Result, units};
use orc_commands::cluster_port;
use orc_commands::exit::{OK, Outcome};
use orc_compose::output::render::document;
use orc_deploy::connection::Connection;
use orc_deploy::protection::environment::ask;
use orc_deploy::scoped::leftovers;
use orc_host::swarm::LocalState;
use orc_kube::credentials::MAX_LIFETIME;
use orc_kube::pki::peer::Peer;
use orc_kube::user::User;
use orc_terminal::out;
use orc_terminal::views::info::lost_address_warning;

use crate::kube::flags::ClusterFlags;
use crate::session::Session;

const DEFAULT_USER_VALIDITY: Duration = Duration::from_secs(720 * 3600);

/// Print the cluster's kubeconfig, or merge it into your own
#[derive(Debug, Args)]
pub(super) struct Config {
    /// Merge into the first file in KUBECONFIG, or ~/.kube/config, and switch to the new context; a
    /// backup of the file is kept next to it
    #[arg(long)]
    merge: bool,
    /// Name of the cluster, user and context in the kubeconfig
    #[arg(long, value_name = "NAME", default_value = "orc")]
    name: String,
    /// Print a kubeconfig for this user, with a new credential, instead of the administrator's
    #[arg(long = "for", value_name = "USER", conflicts_with = "merge")]
    user: Option<String>,
    /// ClusterRole to bind to the user, such as view, edit, admin or cluster-admin
    #[arg(long, value_name = "ROLE", default_value = "view", requires = "user")]
    role: String,
    /// Bind the role in this namespace only, which is created if needed [default: all namespaces]
    #[arg(long, value_name = "NAMESPACE", requires = "user")]
    scope: Option<String>,
    /// Validity of the certificate, from 1h to 8760h [default: 720h with --for, otherwise 8760h]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    expires: Option<Duration>,
    /// Do not ask if a new namespace inherits the revisions, backup settings or volumes of an earlier project
    #[arg(short, long, requires = "scope")]
    yes: bool,
    // Arguments as in `orc kube config get-contexts` select kubectl's `config` command.
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<OsString>,
}

impl Config {
    /// Whether this is orc's `config` command and not kubectl's.
    pub(super) fn is_builtin(&self) -> bool {
        self.rest.is_empty()
    }

    /// The arguments to pass to kubectl.
    pub(super) fn kubectl_args(&self) -> Vec<OsString> {
        let subcommand = std::iter::once(OsString::from("config"));
        subcommand.chain(self.rest.iter().cloned()).collect()
    }

    pub(super) async fn run(&self, session: &Session, flags: &ClusterFlags) -> Outcome {
        let source = flags.find(session).await?.ok_or_else(no_cluster_error)?;
        let mut balancer = None;
        if source.is_local {
            let state = session.membership().await?.state().await?;
            lost_address_warning(&state).inspect(|text| out::warning(text));
            cluster_port::note_for_clients(&*session.membership().await?).await;
            if let LocalState::Active(node) | LocalState::Error { node, .. } = state {
                balancer = node.api_addresses.into_iter().next();
            }
        }
        let mut config = source.config;
        match (&self.user, self.expires) {
            (None, validity) if source.is_local => {
                let membership = session.membership().await?;
                let text = membership
                    .expiring_kubeconfig(validity.unwrap_or(MAX_LIFETIME))
                    .await?;
                config = kubeconfig::parse("the daemon's kubeconfig", &text)?;
                report_revocability(&config)?;
            }
            (None, Some(_)) => {
                return Err(
                    Error::invalid("`--expires` without `--for` works only on a manager").into(),
                );
            }
            _ => {}
        }
        // Only files get this address: orc's own commands must work while the balancer is down.
        if let Some(address) = balancer
            && let Some(server) = config.pointer_mut("/clusters/0/cluster/server")
        {
            *server = format!("https://{address}").into();
        }
        if let Some(context) = &flags.context {
            config["current-context"] = context.as_str().into();
        }
        // Validate the kubeconfig now instead of when kubectl uses it.
        let access = kubeconfig::access(&config, None)?;
        if source.is_local
            && access.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            && session.client().await?.is_remote()
        {
            out::warning(&format!(
                "{} is the remote host's loopback address: use `orc kube COMMAND`, which forwards it, or run `orc swarm update --advertise-addr ADDRESS`",
                access.server
            ));
        }
        if !self.merge {
            let mut renamed = kubeconfig::merge(kubeconfig::empty(), &config, &self.name);
            if let Some(user) = &self.user {
                let grant = Grant {
                    user,
                    role: &self.role,
                    namespace: self.scope.as_deref(),
                    lifetime: self.expires.unwrap_or(DEFAULT_USER_VALIDITY),
                };
                let objects = flags.require(session).await?.objects;
                if let Some(namespace) = &self.scope {
                    let manager = source.is_local.then_some(session as &dyn Connection);
                    match leftovers::describe(&*objects, manager, namespace).await {
                        Some(text) if self.yes => out::warning(&text),
                        Some(text) => ask(&text).await?,
                        None => {}
                    }
                }
                let (credentials, id) = grant.issue(&*objects).await?;
                renamed["users"] = serde_json::json!([{ "name": self.name, "user": credentials }]);
                renamed["contexts"][0]["context"]["namespace"] =
                    self.scope.as_deref().unwrap_or("default").into();
                out::note(&format!(
                    "To add roles, bind them to the user \"{user}#{id}\""
                ));
                note_revocation(&id);
            }
            out::bytes(document(&renamed)?.as_bytes());
            return Ok(OK);
        }
        let path = kubeconfig_file::default_path()?;
        match kubeconfig_file::merge(&path, &config, &self.name)? {
            true => out::note(&format!(
                "Updated {}: the current context is now {}",
                path.display(),
                self.name
            )),
            false => out::note(&format!("{} is already up to date", path.display())),
        }
        Ok(OK)
    }
}

fn note_revocation(id: &str) {
    out::note(&format!(
        "To revoke this access, run `orc kube credential revoke {id}`"
    ));
}

fn report_revocability(admin: &serde_json::Value) -> Result<()> {
    if let kubeconfig::Identity::Certificate(pem, _) = kubeconfig::access(admin, None)?.identity {
        let subject = Peer::from_pem(&pem)?.common_name;
        match User::split_credential(&subject) {
            Some((_, id)) if orc_terminal::terminal::stderr_is_terminal() => note_revocation(id),
            Some(_) => {}
            None => out::warning(
                "this certificate is not recorded, so only `orc kube credential revoke --user orc-admin` revokes it: recording needs a quorum; see the daemon's log",
            ),
        }
    }
    Ok(())
}
