//! The API of sources.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::{Error, Id, Kind, Name, Result, fs, redact};
use orc_compose::record::Record as Project;
use orc_docker_api::sources::{Definition, Job, Log, Report, Request, STOP, Source, Sources, Step};
use orc_notation::git::Repository;
use orc_records::Daemon;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::job;
use crate::record::Record;
use crate::store::Store;

/// With its runs, it has to fit in a Secret.
const MAX_DEFINITION_BYTES: usize = 512 << 10;

pub struct Service {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) runner: job::Runner,
    pub(crate) store: Store,
    pub(crate) changed: Notify,
    pub(crate) listen_errors: Mutex<BTreeMap<SocketAddr, String>>,
}

fn validate(definition: &Definition) -> Result<()> {
    let settings = &definition.settings;
    settings.repository.parse::<Repository>()?;
    if settings.interval_seconds == 0 || settings.timeout_seconds == 0 {
        return Err(Error::invalid(
            "the interval and the timeout must be at least 1s",
        ));
    }
    if serde_json::to_vec(definition)?.len() > MAX_DEFINITION_BYTES {
        return Err(Error::exhausted(format!(
            "the keys, variables and files of a source exceed {} KiB",
            MAX_DEFINITION_BYTES >> 10
        )));
    }
    Ok(())
}

fn latest(project: &Project) -> u64 {
    project.revisions.last().map_or(0, |latest| latest.number)
}

impl Service {
    pub fn new(daemon: Arc<Daemon>, proxies: Vec<(&'static str, String)>) -> Self {
        Self {
            runner: job::Runner {
                socket: daemon.socket.clone(),
                proxies,
            },
            store: Store::new(daemon.clone()),
            daemon,
            changed: Notify::new(),
            listen_errors: Mutex::default(),
        }
    }

    /// The variable with which a command can decrypt the files of a project's source.
    pub async fn sops_variable(self: Arc<Self>, project: String) -> Option<(&'static str, String)> {
        let record = self.store.sources.get(&project).await.ok()??;
        job::sops_variable(&record.source, &record.secrets)
    }

    fn describe(&self, record: Record) -> Source {
        let mut source = record.source;
        source.settings.repository = redact::logins(source.settings.repository);
        source.webhook_error = source
            .settings
            .webhook
            .and_then(|address| self.listen_errors.lock().get(&address).cloned());
        source
    }

    pub(crate) async fn request_poll(&self, project: &str) -> Result<()> {
        let request = |record: &mut Record| {
            record.poll_requested = true;
            Ok(())
        };
        self.store.change(project, request).await?;
        self.changed.notify_one();
        Ok(())
    }
}

#[async_trait]
impl Sources for Service {
    async fn list(&self) -> Result<Vec<Source>> {
        let records = self.store.sources.list().await?.into_iter();
        let mut all = Vec::from_iter(records.map(|record| match record {
            Ok(record) => self.describe(record),
            Err(error) => Source {
                error: Some(error.to_string()),
                ..Source::default()
            },
        }));
        all.sort_by(|a, b| a.project.cmp(&b.project));
        Ok(all)
    }

    async fn inspect(&self, project: &Name) -> Result<Source> {
        Ok(self.describe(self.store.get(project.as_str()).await?))
    }

    async fn probe(&self, definition: Definition) -> Result<Report> {
        validate(&definition)?;
        let Definition {
            project,
            settings,
            secrets,
        } = definition;
        let runner = self.runner.clone();
        let job = Job {
            step: Step::Probe,
            source: Source {
                project,
                settings,
                ..Source::default()
            },
            secrets,
            directory: self
                .daemon
                .data_root
                .join(format!("staging/source-{}", Id::random().short())),
        };
        // It cleans up even if the client leaves.
        let probed = tokio::spawn(async move {
            let report = job::run(&runner, &job, |_| {}).await;
            fs::remove_dir_all(&job.directory).and(report)
        });
        let report = probed
            .await
            .map_err(|error| Error::internal(error.to_string()))??;
        if report.status.is_good() {
            Ok(report)
        } else {
            Err(Error::invalid(report.message))
        }
    }

    async fn add(&self, definition: Definition, replace: bool) -> Result<u64> {
        validate(&definition)?;
        let Definition {
            project: name,
            settings,
            secrets,
        } = definition;
        name.parse::<Name>()?;
        let (project, cluster) = match self.store.follow(&name).await {
            Err(error)
                if error.kind() == Kind::NotFound || replace && error.kind() == Kind::Invalid =>
            {
                self.store.project(&name, false).await?
            }
            found => found.map(|(record, project)| (project, record.source.cluster))?,
        };
        let request = Request {
            cluster: settings.prefers_cluster,
            ..Request::default()
        };
        let number = Mutex::new(Ok(0));
        let add = |stored: Option<Record>| {
            let (mut record, mut number) = (stored.clone().unwrap_or_default(), number.lock());
            if stored.is_some() && !replace {
                *number = Err(Error::conflict(format!(
                    "project {name} already has the source {}: use `--replace`, or another name with `-p`",
                    record.source.settings.repository
                )));
                return stored;
            }
            let webhook = secrets.webhook.clone().or(record.secrets.webhook.take());
            (record.source.project, record.source.cluster) = (name.clone(), cluster);
            (record.source.settings, record.secrets) = (settings.clone(), secrets.clone());
            record.secrets.webhook = webhook;
            *number = record.enqueue(request.clone(), latest(&project), self.daemon.clock.now());
            if number.is_ok() { Some(record) } else { stored }
        };
        let before = self.store.get(&name).await;
        self.store.sources.update(&name, cluster, &add).await?;
        self.changed.notify_one();
        if let Ok(before) = before {
            let after = self.store.get(&name).await?;
            self.store
                .remove_displaced_logs(&before.source, &after.source)
                .await?;
        }
        number.into_inner()
    }

    async fn update_files(
        &self,
        project: &Name,
        files: BTreeMap<String, String>,
    ) -> Result<Vec<String>> {
        let update = |record: &mut Record| {
            let (settings, mut secrets) = (record.source.settings.clone(), record.secrets.clone());
            let mut changed = files.clone();
            changed.retain(|path, content| {
                settings.followed_files.contains(path) && secrets.files.get(path) != Some(content)
            });
            let paths = Vec::from_iter(changed.keys().cloned());
            secrets.files.append(&mut changed);
            let definition = Definition {
                project: project.to_string(),
                settings,
                secrets,
            };
            validate(&definition)?;
            record.secrets = definition.secrets;
            Ok(paths)
        };
        self.store.change(project.as_str(), update).await
    }

    async fn remove(&self, project: &Name) -> Result<()> {
        let source = match self.store.get(project.as_str()).await {
            Err(error) if error.kind() == Kind::Invalid => Source {
                project: project.to_string(),
                ..Source::default()
            },
            record => record?.source,
        };
        self.store.remove(&source).await?;
        self.changed.notify_one();
        Ok(())
    }

    async fn pause(&self, project: &Name, command: &str) -> Result<()> {
        let pause = |record: &mut Record| {
            record.pause(command);
            Ok(())
        };
        self.store.change(project.as_str(), pause).await
    }

    async fn resume(&self, project: &Name) -> Result<bool> {
        self.store
            .change(project.as_str(), |record| {
                Ok(record
                    .source
                    .paused
                    .take_if(|command| command == STOP)
                    .is_some())
            })
            .await
    }

    async fn cancel(&self, project: &Name, command: &str) -> Result<()> {
        let cancel = |record: &mut Record| {
            record.cancel(command);
            Ok(())
        };
        self.store.change(project.as_str(), cancel).await
    }

    async fn poll(&self, project: &Name) -> Result<()> {
        // A run that moves its project stays with this daemon until it ends.
        if !self.store.get(project.as_str()).await?.is_busy() {
            self.store.follow(project.as_str()).await?;
        }
        self.request_poll(project.as_str()).await
    }

    async fn request(&self, project: &Name, request: Request) -> Result<u64> {
        let (name, now) = (project.as_str(), self.daemon.clock.now());
        let is_shared = self.store.get(name).await?.source.cluster;
        let latest = latest(&self.store.project(name, is_shared).await?.0);
        let number = self
            .store
            .change(name, |record| record.enqueue(request.clone(), latest, now))
            .await?;
        self.changed.notify_one();
        Ok(number)
    }

    async fn log(&self, project: &Name, run: u64) -> Result<Log> {
        self.store.log(project.as_str(), run).await
    }
}
