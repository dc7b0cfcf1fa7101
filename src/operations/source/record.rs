//! A stored source and its transitions. Does no I/O.

use orc_base::format::Format;
use orc_base::{Error, Result, Time};
use orc_compose::record::Record as Project;
use orc_docker_api::sources::{
    Action, Log, Report, Request, Run, STOP, Secrets, Source, Status, USER, is_in_checkout,
};
use orc_records::Stored;
use serde::{Deserialize, Serialize};

const MAX_RUNS: usize = 20;
const MAX_UNFINISHED: usize = 8;
/// A release that takes the daemon down with it must not do so for ever.
const MAX_ATTEMPTS: u32 = 3;
const MAX_MESSAGE_BYTES: usize = 4 << 10;
const MAX_LOG_BYTES: usize = 128 << 10;

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) source: Source,
    pub(crate) secrets: Secrets,
    /// By a webhook, which any manager may have received.
    pub(crate) poll_requested: bool,
    /// The project's latest revision when the source was added or resumed.
    pub(crate) resumed_at: u64,
}

impl Stored for Record {
    const FORMAT: Format = Format {
        name: "Git source",
        version: 1,
    };
    const PREFIX: &str = "source";
    const DIRECTORY: &str = "sources";
    const LABEL: &str = "orc.dev/source";
    const KEY: &str = "source.json";

    fn subject(&self) -> String {
        self.source.project.clone()
    }
}

impl Record {
    pub(crate) fn is_busy(&self) -> bool {
        self.source.runs.iter().any(|run| !run.status.is_finished())
    }

    /// Returns the number of the run. `latest` is that of the project's latest revision.
    pub(crate) fn enqueue(&mut self, mut request: Request, latest: u64, time: Time) -> Result<u64> {
        let source = &mut self.source;
        source.settings.grants.append(&mut request.grants);
        if request.action == Action::Sync {
            (source.paused, self.resumed_at) = (None, latest);
        }
        let number = match source.runs.last() {
            Some(last) if last.status == Status::Queued && last.request == request => {
                return Ok(last.number);
            }
            last => last.map_or(1, |last| last.number + 1),
        };
        // Each is the answer to a run that does not end.
        if request.action == Action::Rollback || request.allow_empty_volumes {
            self.cancel(if request.action == Action::Rollback {
                "rollback"
            } else {
                "source sync"
            });
        }
        let source = &mut self.source;
        if source
            .runs
            .iter()
            .filter(|run| !run.status.is_finished())
            .count()
            >= MAX_UNFINISHED
        {
            return Err(Error::exhausted(format!(
                "source {} already has {MAX_UNFINISHED} unfinished runs",
                source.project
            )));
        }
        // The commits of other projects in the repository must not displace a failure's log.
        if source.runs.len() >= MAX_RUNS {
            let mut older = source.runs[..MAX_RUNS - MAX_UNFINISHED].iter();
            source.runs.remove(
                older
                    .position(|run| run.status == Status::Unchanged)
                    .unwrap_or(0),
            );
        }
        source.runs.push(Run {
            number,
            time,
            request,
            ..Run::default()
        });
        Ok(number)
    }

    /// `start` undoes only what `stop` alone has done.
    pub(crate) fn pause(&mut self, command: &str) {
        if command != STOP || self.source.paused.is_none() {
            self.source.paused = Some(command.to_owned());
        }
        self.cancel(command);
    }

    /// Ends the run in progress, and those that only a poll has asked for.
    pub(crate) fn cancel(&mut self, command: &str) {
        for run in &mut self.source.runs {
            run.status = match run.status {
                Status::Running => Status::Failed,
                Status::Queued if run.request.action == Action::Push => Status::Skipped,
                _ => continue,
            };
            run.message = format!("was cancelled by `{command}`");
            self.source.head = run.commit.clone().or(self.source.head.take());
        }
    }

    /// Takes the result of a fetch, and queues a run for a new commit.
    pub(crate) fn polled(&mut self, report: &Report, time: Time) -> Result<()> {
        self.source.error = report.commit.is_none().then(|| report.message.clone());
        let is_new = report.commit.is_some() && report.commit != self.source.head;
        if is_new && self.source.paused.is_none() && !self.is_busy() {
            let request = Request {
                action: Action::Push,
                ..Request::default()
            };
            self.enqueue(request, self.resumed_at, time)?;
        }
        Ok(())
    }

    /// Starts the oldest unfinished run. The caller runs no other, so one that is `Running` was interrupted.
    pub(crate) fn start(&mut self) -> Option<Run> {
        let run = self
            .source
            .runs
            .iter_mut()
            .find(|run| !run.status.is_finished())?;
        if run.attempts >= MAX_ATTEMPTS {
            let (run, message) = (
                run.clone(),
                format!("was interrupted {MAX_ATTEMPTS} times, and may run in part"),
            );
            self.finish(&run, Report::failed(message));
            return self.start();
        }
        if run.attempts > 0 {
            // Even if the repository is unreachable now, a later poll must complete the release.
            self.source.head = None;
        }
        (run.status, run.attempts) = (Status::Running, run.attempts + 1);
        Some(run.clone())
    }

    /// `None` if another daemon has taken the run over.
    pub(crate) fn attempt(&mut self, run: &Run) -> Option<&mut Run> {
        self.source
            .runs
            .iter_mut()
            .find(|stored| stored.is_attempt(run))
    }

    pub(crate) fn finish(&mut self, run: &Run, mut report: Report) {
        let Some(stored) = self.attempt(run) else {
            return;
        };
        report
            .message
            .truncate(report.message.floor_char_boundary(MAX_MESSAGE_BYTES));
        *stored = Run {
            status: report.status,
            message: report.message,
            commit: report.commit.or(run.commit.clone()),
            ..run.clone()
        };
        if run.commit.is_some() && report.status != Status::Skipped {
            self.source.head.clone_from(&run.commit);
        }
        self.source.deployed = report.deployed.or(self.source.deployed.take());
        let mut later = self
            .source
            .runs
            .iter()
            .filter(|other| other.number > run.number);
        if run.request.action == Action::Rollback
            && report.status.is_good()
            && later.all(|other| other.request.action != Action::Sync)
        {
            self.source.paused = Some("rollback".into());
        }
    }

    /// Notices what others have done to the project. A kubeconfig or an older client can roll back, but cannot pause.
    pub(crate) fn observe(&mut self, project: &Project) {
        if self.is_busy() {
            return;
        }
        let mut newer = project
            .revisions
            .iter()
            .filter(|revision| revision.number > self.resumed_at);
        if newer.any(|revision| {
            revision.by.starts_with("rollback") && revision.user.as_deref() != Some(USER)
        }) {
            self.source.paused.get_or_insert("rollback".into());
        }
        // Its trial goes on after the run has ended.
        if let Some(deployed) = &self.source.deployed
            && project
                .find(deployed.revision)
                .is_ok_and(|revision| !revision.outcome.is_good())
            && let Some(run) = self
                .source
                .runs
                .iter_mut()
                .rfind(|run| run.status != Status::Skipped)
            && run.status.is_good()
        {
            run.status = Status::Failed;
            run.message = format!(
                "has failed since it became revision {}: see `orc why`",
                deployed.revision
            );
        }
        if project
            .good()
            .next()
            .is_some_and(|good| !is_in_checkout(&good.working_dir))
        {
            self.source.deployed = None;
        }
    }
}

/// A record of its own, because sources are read far more often.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunLog {
    pub(crate) project: String,
    pub(crate) run: u64,
    pub(crate) log: Log,
}

impl Stored for RunLog {
    const FORMAT: Format = Format {
        name: "log of a Git source",
        version: 1,
    };
    const PREFIX: &str = "source-log";
    const DIRECTORY: &str = "sources/logs";
    const LABEL: &str = "orc.dev/source-log";
    const KEY: &str = "log.json";

    fn subject(&self) -> String {
        Self::name(&self.project, self.run)
    }
}

impl RunLog {
    pub(crate) fn name(project: &str, run: u64) -> String {
        format!("{project}/{run}")
    }

    pub(crate) fn append(&mut self, more: &str) {
        let Log { dropped, text } = &mut self.log;
        text.push_str(more);
        let excess = text.ceil_char_boundary(text.len().saturating_sub(MAX_LOG_BYTES));
        text.drain(..excess);
        *dropped += excess;
    }
}
