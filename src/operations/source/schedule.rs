//! Polls the sources that are due, and works through their runs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Error, Kind, Result, fs};
use orc_docker_api::sources::{Action, Job, Report, Run, Source, Status, Step};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::job;
use crate::record::{Record, RunLog};
use crate::service::Service;
use crate::webhook::Listeners;

/// How soon a change by another manager is noticed, and how often a log is stored.
const TICK: Duration = Duration::from_secs(1);
/// While there is no source.
const IDLE_TICK: Duration = Duration::from_secs(10);
/// One push can concern many projects, whose builds would overload the host.
static RUN_SLOTS: Semaphore = Semaphore::const_new(2);

#[derive(Default)]
struct Workers {
    /// At most one for each source.
    tasks: BTreeMap<String, AbortOnDropHandle<Result<()>>>,
    started: BTreeMap<String, Instant>,
    listeners: Listeners,
}

impl Service {
    /// Dropping it interrupts the runs, which the next daemon starts again.
    pub async fn run(self: Arc<Self>) {
        let (mut duty, mut workers) = (Duty::new("git-sources", TICK), Workers::default());
        loop {
            duty.attempt(self.dispatch(&mut workers)).await;
            let tick = if workers.started.is_empty() {
                IDLE_TICK
            } else {
                TICK
            };
            let _ = tokio::time::timeout(tick, self.changed.notified()).await;
        }
    }

    async fn dispatch(self: &Arc<Self>, workers: &mut Workers) -> Result<()> {
        let mut errors = Vec::new();
        for (name, task) in
            Vec::from_iter(workers.tasks.extract_if(.., |_, task| task.is_finished()))
        {
            let result = task
                .await
                .unwrap_or_else(|_| Err(Error::internal("it panicked")));
            let error = result.err().filter(|error| error.kind() != Kind::NotFound);
            errors.extend(error.map(|error| error.within(format!("source {name}"))));
        }
        // Those that cannot be read are reported by `list`.
        let records = Vec::from_iter(self.store.sources.list().await?.into_iter().flatten());
        workers.listeners.update(self, &records).await;
        workers.started.retain(|name, _| {
            workers.tasks.contains_key(name)
                || records.iter().any(|record| record.source.project == *name)
        });
        for record in &records {
            let name = &record.source.project;
            let interval = Duration::from_secs(record.source.settings.interval_seconds.into());
            let is_due = workers
                .started
                .get(name)
                .is_none_or(|last| last.elapsed() >= interval);
            if !workers.tasks.contains_key(name)
                && (is_due || record.poll_requested || record.is_busy())
            {
                let task = tokio::spawn(self.clone().work(name.clone()));
                workers
                    .tasks
                    .insert(name.clone(), AbortOnDropHandle::new(task));
                workers.started.insert(name.clone(), Instant::now());
            }
        }
        for directory in fs::list(&self.directory(""))? {
            if !workers.started.keys().any(|name| directory.ends_with(name)) {
                orc_base::task::blocking(move || fs::remove_dir_all(&directory)).await?;
            }
        }
        Error::all(errors)
    }

    /// It holds only what can be fetched again.
    fn directory(&self, project: &str) -> PathBuf {
        self.daemon.data_root.join("sources/cache").join(project)
    }

    /// Polls, and carries out one run.
    async fn work(self: Arc<Self>, name: String) -> Result<()> {
        let (record, project) = self.store.follow(&name).await?;
        if record.source.cluster && !self.daemon.is_leader().await? {
            return Ok(());
        }
        let observe = |record: &mut Record| {
            record.observe(&project);
            record.poll_requested &= record.is_busy();
            Ok(record.clone())
        };
        let record = self.store.change(&name, observe).await?;
        if !record.is_busy() && record.source.paused.is_none() {
            self.fetch(&record, None).await?;
        }
        if !self.store.get(&name).await?.is_busy() {
            return Ok(());
        }

        let start = |record: &mut Record| Ok(record.start().map(|run| (run, record.clone())));
        if let Some((mut run, record)) = self.store.change(&name, start).await? {
            let report = self.execute(&record, &mut run).await?;
            let finish = |record: &mut Record| {
                record.finish(&run, report.clone());
                Ok(())
            };
            self.store.change(&name, finish).await?;
            self.store.follow(&name).await?;
        }
        Ok(())
    }

    fn job(&self, record: &Record, step: Step) -> Job {
        Job {
            step,
            source: record.source.clone(),
            secrets: record.secrets.clone(),
            directory: self.directory(&record.source.project),
        }
    }

    async fn fetch(&self, record: &Record, run: Option<&Run>) -> Result<Report> {
        let report = job::run(&self.runner, &self.job(record, Step::Fetch), |_| {}).await;
        let report = report.unwrap_or_else(|error| Report::failed(error.to_string()));
        let polled = |record: &mut Record| {
            if let Some(run) = run.and_then(|run| record.attempt(run)) {
                run.commit.clone_from(&report.commit);
            }
            record.polled(&report, self.daemon.clock.now())
        };
        self.store.change(&record.source.project, polled).await?;
        Ok(report)
    }

    /// After an error, the run counts as interrupted.
    async fn execute(&self, record: &Record, run: &mut Run) -> Result<Report> {
        let (source, project) = (&record.source, record.source.project.clone());
        let mut log = RunLog {
            project,
            run: run.number,
            log: Default::default(),
        };
        if run.attempts > 1 {
            log.log = self
                .store
                .log(&log.project, run.number)
                .await
                .unwrap_or_default();
            log.append("The run was interrupted, and starts again\n");
        }
        if matches!(run.request.action, Action::Push | Action::Sync) {
            let fetched = self.fetch(record, Some(run)).await?;
            run.commit.clone_from(&fetched.commit);
            if fetched.status == Status::Failed {
                return Ok(fetched);
            }
        }
        let (log, job) = (Mutex::new(log), self.job(record, Step::Run(run.clone())));
        let (attempt, mut stored) = (run.clone(), None);
        let output = |line: &str| {
            run.has_warnings |= line.starts_with("warning: ");
            log.lock().append(line);
        };
        let flush = async {
            while self.is_wanted(source, &attempt).await {
                self.flush(source, &attempt, &log, &mut stored).await;
                tokio::time::sleep(TICK).await;
            }
        };
        let release = async {
            if RUN_SLOTS.available_permits() == 0 {
                log.lock().append("Waiting for the runs of other sources\n");
            }
            let _slot = RUN_SLOTS.acquire().await;
            job::run(&self.runner, &job, output).await
        };
        let report = tokio::select! {
            report = release => report,
            () = flush => Err(Error::not_found("the run was cancelled")),
        };
        job::clean(&job).await?;
        if let Err(error) = &report {
            log.lock().append(&format!("{error}\n"));
        }
        self.flush(source, &attempt, &log, &mut stored).await;
        report
    }

    /// Not after it was cancelled or taken over, or its source was removed.
    async fn is_wanted(&self, source: &Source, run: &Run) -> bool {
        match self.store.get(&source.project).await {
            Ok(mut record) => record.attempt(run).is_some(),
            Err(error) => error.kind() != Kind::NotFound,
        }
    }

    /// A full disk must not stop a release.
    async fn flush(
        &self,
        source: &Source,
        run: &Run,
        log: &Mutex<RunLog>,
        stored: &mut Option<RunLog>,
    ) {
        let log = log.lock().clone();
        if stored.as_ref() != Some(&log)
            && let Ok(mut record) = self.store.get(&source.project).await
            && record.attempt(run).is_some()
        {
            match self.store.write_log(&log, record.source.cluster).await {
                Ok(()) => *stored = Some(log),
                Err(error) => {
                    tracing::warn!(%error, "cannot store the log of Git source {}", source.project);
                }
            }
        }
    }
}
