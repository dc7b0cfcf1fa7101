//! `orc kube credential`: the credentials that `orc kube config` has issued.

use std::collections::BTreeSet;

use clap::Subcommand;
use orc_apply::connect::no_cluster_error;
use orc_apply::kubeconfig::{self, Identity};
use orc_base::{Context as _, Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_kube::credentials::{self, Credential, State};
use orc_kube::kinds::SECRET;
use orc_kube::pki::peer::Peer;
use orc_kube::user::User;
use orc_kube::{FieldSelector, ListOptions, Objects, Scope};
use orc_terminal::format::{Column, Format, Row};
use orc_terminal::out;

use crate::batch::report;
use crate::format_flags::FormatFlags;
use crate::kube::flags::ClusterFlags;
use crate::session::Session;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("USER", "User"),
    ("ROLE", "Role"),
    ("SCOPE", "Scope"),
    ("EXPIRES", "Expires"),
    ("STATUS", "Status"),
];

#[derive(Debug, Subcommand)]
pub(super) enum Credentials {
    /// List the credentials that have not been revoked
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        format: FormatFlags,
        /// Print only IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Accept credentials again that a restore of the cluster has suspended
    Resume {
        /// Credential IDs
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Revoke credentials permanently
    Revoke {
        /// Credential IDs
        #[arg(required_unless_present = "user", value_name = "ID")]
        ids: Vec<String>,
        /// Revoke all files of this user, including those that are not listed
        #[arg(long, value_name = "NAME", conflicts_with = "ids")]
        user: Option<String>,
    },
}

impl Credentials {
    pub(super) async fn run(&self, session: &Session, flags: &ClusterFlags) -> Outcome {
        let source = flags
            .find_reachable(session)
            .await?
            .ok_or_else(no_cluster_error)?;
        let objects = flags.open(session, &source).await?.objects;
        let mut all = credentials::list(&*objects, session.now()).await?;
        let listed = Vec::from_iter(
            all.iter()
                .filter(|(_, state)| *state != State::Revoked)
                .map(|(credential, _)| credential.id.clone()),
        );
        let mut ids = match self {
            Self::Ls { quiet: true, .. } => return print(&all, &Format::parse_lenient("{{.ID}}")?),
            Self::Ls { format, .. } => return print(&all, &format.parse()?),
            Self::Revoke {
                user: Some(user), ..
            } => select_user(&mut all, user)?,
            Self::Resume { ids } | Self::Revoke { ids, .. } => ids.clone(),
        };
        let own = match kubeconfig::access(&source.config, flags.context.as_deref())?.identity {
            Identity::Certificate(pem, _) => {
                Some(credentials::id_of(&Peer::from_pem(&pem)?.common_name))
            }
            Identity::Token(_) => None,
        };
        // No request succeeds after the caller's own credential is revoked.
        ids.sort_by_key(|id| own.as_ref() == Some(id));
        ids.dedup();
        if matches!(self, Self::Revoke { .. }) {
            let selected = all.iter().map(|(credential, _)| credential);
            let selected = Vec::from_iter(selected.filter(|file| ids.contains(&file.id)));
            warn_of_token_secrets(&*objects, &selected).await;
        }
        let mut results = Vec::new();
        // One at a time, because they may share a role binding.
        for id in &ids {
            let result: Result<()> = match all.iter().find(|(credential, _)| credential.id == *id) {
                None => Err(Error::not_found("not found: see `orc kube credential ls`")),
                Some((credential, state)) if matches!(self, Self::Resume { .. }) => {
                    credentials::resume(&*objects, credential, *state).await
                }
                Some((credential, _)) if own.as_ref() == Some(id) => {
                    credentials::revoke_own(&*objects, credential, session.now()).await
                }
                Some((credential, _)) => {
                    credentials::revoke(&*objects, credential, session.now()).await
                }
            };
            // `--user` also covers files from before 0.4.0, which may never have existed.
            let is_shown =
                listed.contains(id) || !matches!(self, Self::Revoke { user: Some(_), .. });
            results.push(
                result
                    .map(|()| if is_shown { id.clone() } else { String::new() })
                    .context(|| format!("credential {id}")),
            );
        }
        report(results)
    }
}

/// Their tokens belong to no credential, so they outlive the revocation for whoever has read them.
async fn warn_of_token_secrets(objects: &dyn Objects, revoked: &[&Credential]) {
    let roles = revoked.iter().flat_map(|credential| &credential.roles);
    let readers = roles.filter(|role| role.name != "view");
    let mut namespaces = BTreeSet::from_iter(readers.map(|role| role.namespace.as_str()));
    if namespaces.contains("") || revoked.iter().any(|credential| credential.is_admin()) {
        namespaces = BTreeSet::from([""]);
    }
    let options = ListOptions {
        fields: FieldSelector::equal("type", "kubernetes.io/service-account-token"),
        ..ListOptions::default()
    };
    for namespace in namespaces {
        let scope = Scope::namespaced(&SECRET, namespace);
        match objects.list(&scope, &options).await {
            Ok(secrets) => {
                for secret in &secrets.items {
                    let (namespace, name) = (secret.namespace(), secret.name());
                    out::warning(&format!(
                        "the token in Secret {namespace}/{name} keeps working for whoever has read it: to revoke it, run `orc kube delete secret -n {namespace} {name}`"
                    ));
                }
            }
            Err(status) => out::warning(&format!(
                "cannot list the Secrets with service account tokens, which keep working: {}",
                Error::from(status)
            )),
        }
    }
}

/// Leaves only the user's credentials in `all`, with the legacy one even if it was not listed. Returns their IDs.
fn select_user(all: &mut Vec<(Credential, State)>, user: &str) -> Result<Vec<String>> {
    if user.is_empty() || User::split_credential(user).is_some() {
        return Err(Error::invalid("--user needs a user's name, without `#ID`"));
    }
    all.retain(|(credential, _)| credential.user == user);
    if all.is_empty() {
        out::warning(&format!(
            "no credential of {user:?} is listed: revoking any files from before orc 0.4.0"
        ));
    }
    if !all.iter().any(|(credential, _)| credential.is_legacy()) {
        all.insert(0, (Credential::legacy(user), State::Unbound));
    }
    Ok(all.iter().map(|(file, _)| file.id.clone()).collect())
}

fn print(all: &[(Credential, State)], format: &Format) -> Outcome {
    let listed = all.iter().filter(|(_, state)| *state != State::Revoked);
    let rows = listed.map(|(credential, state)| {
        let roles = credential.roles.iter().map(|role| role.name.as_str());
        let scopes = credential
            .roles
            .iter()
            .map(|role| match role.namespace.as_str() {
                "" => "*",
                namespace => namespace,
            });
        let roles = roles.chain(credential.is_admin().then_some("administrator"));
        let scopes = scopes.chain(credential.is_admin().then_some("*"));
        let expires = credential.expires.map(orc_kube::format_time);
        Row::default()
            .with("ID", credential.id.as_str())
            .with("User", credential.user.as_str())
            .with("Role", Vec::from_iter(roles).join(","))
            .with("Scope", Vec::from_iter(scopes).join(","))
            .with("Expires", expires.as_deref().unwrap_or("unknown"))
            .with("Status", state.to_string())
    });
    format.print(COLUMNS, &Vec::from_iter(rows))?;
    Ok(OK)
}

/// Follows a restore of the cluster's state.
pub(crate) fn note_suspension() {
    out::note(
        "Any credentials from `orc kube config` are suspended, because the backup lacks later revocations: see `orc kube credential ls`, then `resume` or `revoke` each. A file from before orc 0.4.0 whose user is in no role binding needs `revoke --user NAME`",
    );
}
