//! What a namespace session may know about backups: its project's settings, and whether its data is whole.

use orc_base::Result;
use orc_host::backup::{
    Backup, Backups, Deployment, Event, Item, Manifest, Origin, Policy, PolicyStatus,
    ProjectDefinition, Removal, Repository, Scope,
};
use orc_host::journal::Access;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::snapshot::Destination;
use orc_kube::kinds::DEPLOYMENT;
use orc_swarm::names::label;
use serde_json::json;

use crate::session::view::{ScopedDaemon, restricted};

const SETTINGS: &str = "x-orc-backup";

impl ScopedDaemon {
    async fn authorize_subject(&self, subject: &str) -> Result<()> {
        let project = subject.strip_prefix(&Scope::project_subject(""));
        if project.is_none_or(|project| label(project) != self.session.namespace()) {
            return Err(orc_docker_api::server::scoped::denied());
        }
        self.authorize("create", &DEPLOYMENT).await
    }
}

restricted! {
    Backups deny {
        policies() -> Vec<PolicyStatus>;
        set_policy(Policy) -> ();
        remove_policy(&str) -> ();
        probe(Policy) -> Vec<String>;
        set_deployment(Deployment) -> ();
        prune(Repository, Removal) -> Stream<Event>;
        create(Policy) -> Stream<Event>;
        list(Repository) -> Vec<Backup>;
        check(Repository, bool) -> Stream<Event>;
        locate(Scope) -> Vec<Item>;
        open(Origin) -> Stream<Event>;
        manifest(&str) -> Manifest;
        read(&str, usize) -> Stream<Bytes>;
        stage(&str, usize, &str) -> Stream<Event>;
        stage_archive(Stream<Bytes>, &str) -> Stream<Event>;
        install(&str, &str, Destination) -> ();
    }

    async fn policy(&self, subject: &str) -> Result<Option<Policy>> {
        self.authorize_subject(subject).await?;
        let policy = self.daemon.backups().policy(subject).await?;
        let mut policy = policy.filter(|policy| policy.scope.is_on_cluster());
        if let Some(Policy { scope: Scope::Project(project), .. }) = &mut policy {
            let compose = json!({ SETTINGS: project.compose[SETTINGS] });
            let excluded_volumes = std::mem::take(&mut project.excluded_volumes);
            **project = ProjectDefinition { compose, excluded_volumes, ..ProjectDefinition::default() };
        }
        Ok(policy)
    }

    async fn deployment(&self, subject: &str) -> Result<Deployment> {
        self.authorize_subject(subject).await?;
        let journal = self.daemon.backups().deployment(subject).await?.journal;
        let journal = journal.filter(|entry| !entry.allows(Access::Start));
        Ok(Deployment { journal, ..Deployment::default() })
    }
}
