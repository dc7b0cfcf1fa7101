//! The question of a protected environment, for every command that destroys data without being a job of a project.

use clap::Args;
use orc_apply::deletion;
use orc_base::Result;
use orc_deploy::protection::data::{self, Data, Protected};
use orc_kube::{Objects, Target};

use crate::kube::flags::ClusterFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ProtectionFlags {
    /// Do not ask before destroying the data of a protected environment
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl ProtectionFlags {
    /// Whether a question is possible. Docker's commands have none.
    pub(crate) fn may_ask(self, session: &Session) -> bool {
        !self.yes && !session.endpoint.client.as_docker
    }

    /// Returns `Ok` if the command may go on. `verb` continues "this command", and `data` follows it.
    ///
    /// All data counts if `--env-name` selects a protected environment, and otherwise that of a protected project.
    pub(crate) async fn confirm(self, session: &Session, verb: &str, data: &[Data]) -> Result<()> {
        if data.is_empty() || !self.may_ask(session) {
            return Ok(());
        }
        if let Some(protected) = selected(session).await? {
            return protected.ask(verb, data).await;
        }
        let checkout = ProjectFlags::for_daemon(&session.endpoint).load_offline();
        let known = checkout.map(|own| [vec![own.name], own.sibling_names].concat());
        for (protected, own) in data::owners(session, data, known.unwrap_or_default()).await? {
            protected.ask(verb, &own).await?;
        }
        Ok(())
    }

    pub(crate) async fn confirm_volumes(
        self,
        session: &Session,
        verb: &str,
        names: impl IntoIterator<Item = String>,
    ) -> Result<()> {
        let data = Vec::from_iter(names.into_iter().map(Data::Volume));
        self.confirm(session, verb, &data).await
    }

    /// For Kubernetes objects. A cluster that is not the daemon's has none of its projects.
    pub(crate) async fn confirm_in_cluster(
        self,
        session: &Session,
        cluster: &ClusterFlags,
        verb: &str,
        data: &[Data],
    ) -> Result<()> {
        if data.is_empty() || !self.may_ask(session) {
            return Ok(());
        }
        let source = cluster.find(session).await?;
        let is_own = source.is_some_and(|source| cluster.is_daemons(session, &source));
        match selected_in_file(session) {
            _ if is_own => self.confirm(session, verb, data).await,
            Some(protected) => protected.ask(verb, data).await,
            None => Ok(()),
        }
    }
}

/// The data that is lost with `targets`.
pub(crate) async fn data_of(objects: &dyn Objects, targets: &[Target]) -> Result<Vec<Data>> {
    let mut data = Vec::new();
    for target in targets {
        if let Some(namespace) = deletion::data_namespace(objects, target).await? {
            data.push(Data::Object {
                title: orc_apply::manifest::display_name(target.kind, &target.name),
                namespace: Some(namespace),
            });
        }
    }
    Ok(data)
}

fn selected_in_file(session: &Session) -> Option<Protected> {
    let client = &session.endpoint.client;
    Some(Protected {
        project: client.environment_project.clone()?,
        environment: client.env_name.clone().filter(|_| client.is_protected)?,
    })
}

/// The environment of `--env-name`, if its file or its record protects it.
pub(crate) async fn selected(session: &Session) -> Result<Option<Protected>> {
    let project = &session.endpoint.client.environment_project;
    match (selected_in_file(session), project) {
        (None, Some(project)) => data::protection(session, project).await,
        (found, _) => Ok(found),
    }
}
