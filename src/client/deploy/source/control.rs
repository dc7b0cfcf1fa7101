//! Requests and follows the runs of a source.

use std::time::Duration;

use orc_base::{Error, Kind, Name, Result};
use orc_docker_api::sources::{Request, Run, Sources, Status};
use orc_terminal::escape;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For a restart of the daemon or an election, after which the run goes on.
const OUTAGE_LIMIT: Duration = Duration::from_mins(2);
/// A run that stays queued has no daemon.
const QUEUE_LIMIT: Duration = Duration::from_hours(2);

/// Gives a run's log to `output` as it grows, and returns the finished run.
pub async fn follow(
    sources: &dyn Sources,
    project: &Name,
    number: u64,
    output: impl Fn(&str),
) -> Result<Run> {
    let (began, mut answered, mut printed) = (Instant::now(), Instant::now(), 0_usize);
    loop {
        let read = async {
            let run = sources.inspect(project).await?.run(number).cloned();
            let run = run
                .ok_or_else(|| Error::not_found(format!("source {project} has no run {number}")))?;
            Ok::<_, Error>((run, sources.log(project, number).await?))
        };
        match read.await {
            Ok((run, log)) => {
                let new = log
                    .text
                    .get(printed.saturating_sub(log.dropped)..)
                    .unwrap_or_default();
                escape::text(new).lines().for_each(&output);
                (answered, printed) = (Instant::now(), log.dropped + log.text.len());
                if run.status.is_finished() {
                    return Ok(run);
                } else if run.status == Status::Queued && began.elapsed() > QUEUE_LIMIT {
                    return Err(Error::timeout(format!("run {number} is still queued")));
                }
            }
            Err(error) if error.kind() == Kind::NotFound || answered.elapsed() > OUTAGE_LIMIT => {
                return Err(error);
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What a finished run did, as an error unless it is good.
pub fn verdict(run: &Run) -> Result<String> {
    let text = run.describe();
    if run.status.is_good() {
        Ok(text)
    } else {
        Err(Error::conflict(text))
    }
}

/// Requests a run, and waits for its [`verdict`].
pub async fn run(
    sources: &dyn Sources,
    project: &Name,
    request: Request,
    output: impl Fn(&str),
) -> Result<String> {
    let number = sources.request(project, request).await?;
    verdict(&follow(sources, project, number, output).await?)
}
