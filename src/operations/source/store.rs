//! Keeps each source and its logs where its project runs: on the host, or in the cluster.

use std::sync::Arc;

use orc_base::{Error, Result};
use orc_compose::record::{Location, Record as Project};
use orc_docker_api::sources::{Log, Source};
use orc_records::{Daemon, Records};
use parking_lot::Mutex;

use crate::record::{Record, RunLog};

pub(crate) struct Store {
    daemon: Arc<Daemon>,
    pub(crate) sources: Records<Record>,
    logs: Records<RunLog>,
    /// A move must not lose a change.
    moving: tokio::sync::RwLock<()>,
}

fn not_found(project: &str) -> Error {
    Error::not_found(format!(
        "project {project} has no Git source: see `orc source ls`"
    ))
}

impl Store {
    pub(crate) fn new(daemon: Arc<Daemon>) -> Self {
        Self {
            sources: Records::new(daemon.clone()),
            logs: Records::new(daemon.clone()),
            moving: Default::default(),
            daemon,
        }
    }

    pub(crate) async fn get(&self, project: &str) -> Result<Record> {
        self.sources
            .read_latest(project)
            .await?
            .ok_or_else(|| not_found(project))
    }

    /// Stores nothing if `change` fails.
    pub(crate) async fn change<T: Send>(
        &self,
        project: &str,
        change: impl Fn(&mut Record) -> Result<T> + Sync,
    ) -> Result<T> {
        let _guard = self.moving.read().await;
        let before = self.get(project).await?.source;
        let outcome = Mutex::new(Err(not_found(project)));
        let apply = |stored: Option<Record>| {
            let (mut record, mut outcome) = (stored.clone()?, outcome.lock());
            *outcome = change(&mut record).map(|value| (value, record.source.clone()));
            if outcome.is_ok() {
                Some(record)
            } else {
                stored
            }
        };
        self.sources.update(project, before.cluster, &apply).await?;
        let (value, after) = outcome.into_inner()?;
        self.remove_displaced_logs(&before, &after).await?;
        Ok(value)
    }

    /// A new run displaces an old one.
    pub(crate) async fn remove_displaced_logs(
        &self,
        before: &Source,
        after: &Source,
    ) -> Result<()> {
        for run in before
            .runs
            .iter()
            .filter(|run| after.run(run.number).is_none())
        {
            self.logs
                .remove(&RunLog::name(&before.project, run.number), before.cluster)
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn remove(&self, source: &Source) -> Result<()> {
        for run in &source.runs {
            let name = RunLog::name(&source.project, run.number);
            self.logs.update(&name, source.cluster, &|_| None).await?;
        }
        self.sources
            .update(&source.project, source.cluster, &|_| None)
            .await
    }

    pub(crate) async fn log(&self, project: &str, run: u64) -> Result<Log> {
        let stored = self.logs.read_latest(&RunLog::name(project, run)).await?;
        Ok(stored.map(|stored| stored.log).unwrap_or_default())
    }

    pub(crate) async fn write_log(&self, log: &RunLog, cluster: bool) -> Result<()> {
        let name = RunLog::name(&log.project, log.run);
        self.logs
            .update(&name, cluster, &|_| Some(log.clone()))
            .await
    }

    /// The project's record, and whether its source belongs in the cluster. `is_shared` is where that is now.
    pub(crate) async fn project(&self, name: &str, is_shared: bool) -> Result<(Project, bool)> {
        let read = async |on_cluster| match self.daemon.project_record(name, on_cluster).await {
            // The next release rebuilds it.
            Err(error) if error.kind() == orc_base::Kind::Invalid => Ok(Project::default()),
            record => record,
        };
        let local = read(false).await?;
        let is_here = local.location == Some(Location::Host);
        if !is_shared && (is_here || self.daemon.manager().await.is_err()) {
            return Ok((local, false));
        }
        let shared = read(true).await?;
        if is_here && local.id == shared.id && local.updated >= shared.updated {
            return Ok((local, false));
        }
        let belongs = is_shared || shared.location == Some(Location::Cluster);
        Ok((if belongs { shared } else { local }, belongs))
    }

    /// Moves a source after its project, and returns both. The host's copy counts for as long as there are two.
    pub(crate) async fn follow(&self, name: &str) -> Result<(Record, Project)> {
        let record = self.get(name).await?;
        let (project, cluster) = self.project(name, record.source.cluster).await?;
        if cluster == record.source.cluster {
            return Ok((record, project));
        }
        let _guard = self.moving.write().await;
        let mut record = self.get(name).await?;
        let old = Source {
            cluster: !cluster,
            ..record.source.clone()
        };
        for run in old.runs.iter().map(|run| run.number) {
            let log = self.log(name, run).await.unwrap_or_default();
            self.write_log(
                &RunLog {
                    project: name.into(),
                    run,
                    log,
                },
                cluster,
            )
            .await?;
        }
        record.source.cluster = cluster;
        self.sources
            .update(name, cluster, &|_| Some(record.clone()))
            .await?;
        self.remove(&old).await?;
        Ok((record, project))
    }
}
