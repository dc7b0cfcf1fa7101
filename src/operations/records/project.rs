//! The record and the journal of each Compose project. Only jobs write them, under the project's lock.
//!
//! For a project on a cluster, the managers share a second copy. The newer record wins, so it follows the project from
//! the host to the cluster and back. In what these functions take and return, this node has the empty name.

use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::Clock;
use orc_base::{Context, Id, Kind, Result};
use orc_compose::record::journal::Journal;
use orc_compose::record::{Location, Record, Running};
use orc_compose::state::target::{local_node, optional};
use orc_host::backup::{Deployment, Scope};
use orc_host::swarm::{LocalNode, Membership};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::copies::{Copies, Document, Files, Secrets};
use crate::daemon::Daemon;
use crate::store::Records;

const MAX_BYTES: usize = 16 << 20;

/// The cluster keeps its copy in a Secret.
const MAX_SHARED_BYTES: usize = 700 << 10;

/// Drops revisions until the record fits: first those that nothing needs, and then the oldest.
fn encode(record: &mut Record, running: &Running, max_bytes: usize) -> Result<Value> {
    loop {
        let json = record.to_json()?;
        if record.revisions.is_empty() || json.to_string().len() <= max_bytes {
            return Ok(json);
        }
        if !record.drop_oldest(running, |_| true) {
            record.revisions.remove(0);
        }
    }
}

pub struct ProjectRecords {
    pub host: Arc<dyn Copies>,
    pub cluster: Arc<dyn Copies>,
    pub membership: Arc<dyn Membership>,
    pub clock: Arc<dyn Clock>,
    /// Release 0.4.0 kept a journal's entry there.
    pub deployments: Option<Records<Deployment>>,
}

/// Which copies a write goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    Host,
    /// Also the cluster's, which must not fail for long.
    HostFirst,
    Both,
    /// For the user of a kubeconfig.
    Cluster,
}

/// The host's copy of a journal.
#[derive(Default, Serialize, Deserialize)]
struct LocalJournal {
    #[serde(flatten)]
    journal: Journal,
    /// The ID of the cluster that got the same. That copy then counts, because another manager may have continued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shared_with: Option<String>,
}

impl ProjectRecords {
    pub fn new(daemon: &Arc<Daemon>) -> Self {
        Self {
            host: Arc::new(Files(daemon.clone())),
            cluster: Arc::new(Secrets(daemon.clone())),
            membership: daemon.membership.clone(),
            clock: daemon.clock.clone(),
            deployments: Some(Records::new(daemon.clone())),
        }
    }

    pub(crate) async fn manager(&self) -> Result<Option<LocalNode>> {
        Ok(local_node(&*self.membership)
            .await?
            .filter(|node| node.is_manager))
    }

    /// The record of one target, whether or not the other's is newer.
    pub async fn copy(&self, project: &str, location: Location) -> Result<Record> {
        let copies = if location == Location::Host {
            &self.host
        } else {
            &self.cluster
        };
        let mut record = Record::from_json(copies.read(Document::Record, project).await?)?;
        let own_name = match location {
            Location::Host => record.node.clone(),
            Location::Cluster => self.manager().await?.unwrap_or_default().name,
        };
        record.data.rename_node(&own_name, "");
        Ok(record)
    }

    /// Empty if the project has none. Fails with `Invalid` if it is damaged.
    pub async fn read(&self, project: &str, location: Location) -> Result<Record> {
        let local = self.copy(project, Location::Host).await;
        let is_here = local
            .as_ref()
            .is_ok_and(|record| record.location == Some(Location::Host));
        if is_here && location == Location::Host || self.manager().await?.is_none() {
            return local;
        }
        let shared = self.copy(project, Location::Cluster);
        let shared = match location {
            Location::Cluster => shared.await,
            Location::Host => Ok(optional(shared).await.unwrap_or_default()),
        };
        match (local, shared) {
            (Ok(local), Ok(shared)) => Ok(std::cmp::max_by_key(shared, local, Record::time)),
            (Ok(intact), Err(error)) | (Err(error), Ok(intact))
                if error.kind() == Kind::Invalid && intact.time().is_some() =>
            {
                Ok(intact)
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }

    /// Stamps and trims `record`, and stores it.
    pub async fn write(
        &self,
        project: &str,
        record: &mut Record,
        running: &Running,
        sharing: Sharing,
    ) -> Result<()> {
        if record.id.is_empty() {
            record.id = Id::random().short().to_owned();
        }
        // The clocks of managers need not agree.
        record.updated = Some(self.clock.now()).max(
            record
                .time()
                .map(|time| time.plus(Duration::from_millis(1))),
        );
        record.trim(running);
        self.remove_old_secrets(project, record).await;
        let node = local_node(&*self.membership).await?.unwrap_or_default();
        let mut stored = Record {
            node: node.name,
            ..record.clone()
        };
        stored.data.rename_node("", &stored.node);
        if sharing != Sharing::Cluster {
            self.host
                .write(
                    Document::Record,
                    project,
                    encode(&mut stored, running, MAX_BYTES)?,
                )
                .await?;
        }
        let shared = async {
            self.cluster
                .write(
                    Document::Record,
                    project,
                    encode(&mut stored, running, MAX_SHARED_BYTES)?,
                )
                .await
        };
        match sharing {
            Sharing::Both | Sharing::Cluster if node.is_manager => shared.await,
            Sharing::HostFirst if node.is_manager => optional(shared).await,
            _ => Ok(()),
        }
    }

    /// Needs no quorum.
    pub async fn journal(&self, project: &str) -> Result<Journal> {
        let read = async {
            let local: Option<LocalJournal> =
                serde_json::from_value(self.host.read(Document::Journal, project).await?)?;
            let cluster = self.manager().await?.map(|node| node.cluster);
            let mut journal = match local {
                Some(local) if cluster.is_none() || local.shared_with != cluster => local.journal,
                _ if cluster.is_some() => self.shared_journal(project).await?,
                _ => Journal::default(),
            };
            if let (None, Some(deployments)) = (&journal.entry, &self.deployments) {
                journal.entry = deployments
                    .get(&Scope::project_subject(project))
                    .await?
                    .and_then(|stored| stored.journal);
            }
            Ok::<_, orc_base::Error>(journal)
        };
        read.await
            .context(|| format!("read the journal of project {project}"))
    }

    async fn shared_journal(&self, project: &str) -> Result<Journal> {
        let stored: Option<Journal> =
            serde_json::from_value(self.cluster.read(Document::Journal, project).await?)?;
        Ok(stored.unwrap_or_default())
    }

    /// A host that has left its cluster, or has lost the quorum, must still be able to finish. So only the host's copy is
    /// required.
    pub async fn set_journal(
        &self,
        project: &str,
        journal: &Journal,
        location: Location,
    ) -> Result<()> {
        let write = async {
            let mut local = LocalJournal {
                journal: journal.clone(),
                shared_with: None,
            };
            self.host
                .write(Document::Journal, project, serde_json::to_value(&local)?)
                .await?;
            let mut is_needed = !journal.is_empty();
            if let Some(node) = self.manager().await? {
                // Another manager can finish all but a takeover from this host's dockerd.
                let is_shared = journal.docker.is_none()
                    && (location == Location::Cluster || !journal.replicas.is_empty());
                let copy = if is_shared && !journal.is_empty() {
                    serde_json::to_value(journal)?
                } else {
                    Value::Null
                };
                let shared = async {
                    if copy.is_null()
                        && self.shared_journal(project).await?.is_empty()
                        && location == Location::Host
                    {
                        return Ok(());
                    }
                    self.cluster.write(Document::Journal, project, copy).await
                };
                match optional(shared).await {
                    Ok(()) => local.shared_with = is_shared.then_some(node.cluster),
                    Err(error) => {
                        tracing::debug!(%error, "the cluster has no copy of the journal");
                        is_needed = true;
                    }
                }
            }
            if !is_needed {
                self.host
                    .write(Document::Journal, project, Value::Null)
                    .await?;
            } else if local.shared_with.is_some() {
                self.host
                    .write(Document::Journal, project, serde_json::to_value(&local)?)
                    .await?;
            }
            self.forget_earlier_entry(project).await
        };
        write
            .await
            .context(|| format!("write the journal of project {project}"))
    }

    async fn forget_earlier_entry(&self, project: &str) -> Result<()> {
        let (Some(deployments), subject) = (&self.deployments, Scope::project_subject(project))
        else {
            return Ok(());
        };
        let Some(stored) = deployments
            .get(&subject)
            .await?
            .filter(|stored| stored.journal.is_some())
        else {
            return Ok(());
        };
        let change = |stored: Option<Deployment>| {
            stored.map(|stored| Deployment {
                journal: None,
                ..stored
            })
        };
        deployments.update(&subject, stored.cluster, &change).await
    }
}

impl Daemon {
    /// See [`ProjectRecords::copy`].
    pub async fn project_record(
        self: &Arc<Self>,
        project: &str,
        on_cluster: bool,
    ) -> Result<Record> {
        let location = if on_cluster {
            Location::Cluster
        } else {
            Location::Host
        };
        ProjectRecords::new(self).copy(project, location).await
    }
}

#[cfg(test)]
mod tests {
    use orc_base::clock::SystemClock;
    use orc_host::fake::FakeHost;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::journal::Entry;

    use super::*;

    fn open(root: &std::path::Path) -> ProjectRecords {
        let clock = Arc::new(SystemClock);
        ProjectRecords::new(&Arc::new(Daemon {
            host: Arc::new(FakeHost::new(clock.clone())),
            membership: Arc::new(FakeCluster::new(clock.clone())),
            objects: Box::new(|| {
                Box::pin(async { Err(orc_base::Error::unavailable("no cluster")) })
            }),
            lock_project: Box::new(|_| orc_host::stream::lease(true, ())),
            clock,
            data_root: root.into(),
            socket: root.join("socket"),
        }))
    }

    #[tokio::test]
    async fn a_stored_secret_is_found_through_its_revision() {
        let records = open(
            concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../../../tests/fixtures/compose-secret-1"
            )
            .as_ref(),
        );
        let record = records.read("shop", Location::Host).await.unwrap();
        let id = &record.revisions[0].services["web"].secrets["secrets.token"];
        let value = records
            .secret("shop", id, Location::Host)
            .await
            .unwrap()
            .unwrap();
        assert!(
            value.content == orc_compose::model::paths::Encoded::new(b"hunter2\n")
                && value.mode == 0o644
        );
        assert!(record.secrets.contains(id) && record.revisions[0].on_trial_since().is_some());
    }

    #[tokio::test]
    async fn the_journal_has_the_entry_that_0_4_0_kept_with_the_backups() {
        let root = tempfile::tempdir().unwrap();
        let records = open(root.path());
        let (deployments, subject) = (
            records.deployments.as_ref().unwrap(),
            Scope::project_subject("shop"),
        );
        let old = Deployment {
            subject: subject.clone(),
            hosts: ["a".to_owned()].into(),
            journal: Some(Entry::Clone),
            ..Deployment::default()
        };
        deployments
            .update(&subject, false, &|_| Some(old.clone()))
            .await
            .unwrap();
        let mut journal = records.journal("shop").await.unwrap();
        assert_eq!(journal.entry, Some(Entry::Clone));

        records
            .set_journal("shop", &journal, Location::Host)
            .await
            .unwrap();
        assert_eq!(
            deployments.get(&subject).await.unwrap(),
            Some(Deployment {
                journal: None,
                ..old
            })
        );
        assert_eq!(records.journal("shop").await.unwrap(), journal);

        journal.finish();
        records
            .set_journal("shop", &journal, Location::Host)
            .await
            .unwrap();
        assert!(records.journal("shop").await.unwrap().is_empty());
    }
}
