//! Stores the [`Deployment`] of each subject.

use orc_base::{Id, Result};
use orc_host::backup::{Deployment, Scope, Series, cluster_origin};
use orc_records::{ProjectRecords, Records};

pub(crate) struct Deployments(pub(crate) Records<Deployment>);

impl std::ops::Deref for Deployments {
    type Target = Records<Deployment>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Deployments {
    /// Without a record, it continues the backups that release 0.3.0 made here.
    pub(crate) async fn read(&self, subject: &str) -> Result<Deployment> {
        let mut deployment = match self.get(subject).await? {
            Some(stored) => stored,
            None => self.initial(subject).await,
        };
        if let Some(project) = project_of(subject) {
            deployment.journal = ProjectRecords::new(&self.daemon)
                .journal(project)
                .await?
                .entry;
        }
        Ok(deployment)
    }

    async fn initial(&self, subject: &str) -> Deployment {
        let cluster = self
            .daemon
            .manager()
            .await
            .map(|node| cluster_origin(&node.cluster));
        let hostname = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        Deployment {
            subject: subject.to_owned(),
            hosts: cluster.into_iter().chain([hostname]).collect(),
            ..Deployment::default()
        }
    }

    pub(crate) async fn write(&self, deployment: &Deployment) -> Result<()> {
        let initial = Deployment {
            cluster: deployment.cluster,
            ..self.initial(&deployment.subject).await
        };
        let mut deployment = deployment.clone();
        if project_of(&deployment.subject).is_some() {
            // Only a job changes a project's journal.
            deployment.journal = self
                .get(&deployment.subject)
                .await?
                .and_then(|stored| stored.journal);
        }
        self.update(&deployment.subject, deployment.cluster, &|_| {
            (deployment != initial).then(|| deployment.clone())
        })
        .await?;
        self.remove(&deployment.subject, !deployment.cluster).await
    }

    pub(crate) async fn set_scheduled(
        &self,
        deployment: Deployment,
        is_scheduled: bool,
    ) -> Result<()> {
        if deployment.is_scheduled == is_scheduled {
            return Ok(());
        }
        self.write(&Deployment {
            is_scheduled,
            ..deployment
        })
        .await
    }

    /// Gives it a series if it has none, and stores it where the scope runs.
    pub(crate) async fn register(&self, scope: &Scope) -> Result<Deployment> {
        let old = self.read(&scope.subject()).await?;
        let mut new = Deployment {
            cluster: scope.is_on_cluster(),
            ..old.clone()
        };
        if new.series.is_none() {
            let mut id = match scope {
                Scope::Project(project) => {
                    self.daemon
                        .project_record(&project.name, project.cluster)
                        .await
                        .unwrap_or_default()
                        .id
                }
                Scope::Namespace(_) | Scope::ClusterState => {
                    format!("{:.12}", self.daemon.manager().await?.cluster)
                }
            };
            if id.is_empty() {
                Id::random().short().clone_into(&mut id);
            }
            new.series = Some(Series { id, generation: 0 });
        }
        // A full disk must not prevent the backup.
        if new != old
            && let Err(error) = self.write(&new).await
        {
            tracing::warn!(%error, "cannot record the series of {}", new.subject);
        }
        Ok(new)
    }
}

fn project_of(subject: &str) -> Option<&str> {
    subject.strip_prefix(&Scope::project_subject(""))
}
