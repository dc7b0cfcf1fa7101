//! The output of one run for an attached client.
//!
//! It comes from the shim and not through the log, so it is complete with any log driver and on a full disk, and a
//! slow client slows the container. Only what precedes the attachment is replayed from the log.

use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, Time};
use orc_host::stream::Begin;
use orc_runtime::Attachment;
use orc_runtime::log::LogReader;
use tokio::sync::oneshot;

use crate::container::handle::{ContainerHandle, WaitState};
use crate::core::Core;
use crate::stdio::early_clients::HOLD_TIMEOUT;
use crate::stdio::follower::{Entry, Follower, read_entry};

pub(crate) struct RunOutput {
    container: Arc<ContainerHandle>,
    from: Begin,
    /// The container's exit count before the run.
    exit_count: u64,
    /// What remains to be replayed.
    history: Option<LogReader>,
    source: Source,
}

enum Source {
    /// The client has been waiting for the start since this time.
    NextRun(Time, oneshot::Receiver<Attachment>),
    Shim(Attachment),
    /// The run is over, or its shim is from 0.4.0 or older.
    Log(Follower),
}

impl RunOutput {
    /// Attaches to the current run, or else to the next. With `Begin::Start`, a container that has exited and will not
    /// restart has no next run. With `replays`, the log comes first.
    pub(crate) async fn open(
        core: &Core,
        container: &Arc<ContainerHandle>,
        from: Begin,
        replays: bool,
    ) -> Result<Self> {
        let log = core.store.log_path(container.id());
        let mut history = replays.then(|| LogReader::from_start(&log));
        let follow = |history: &mut Option<LogReader>| -> Result<Source> {
            let reader = history
                .take()
                .map_or_else(|| LogReader::from_end(&log), Ok)?;
            Ok(Source::Log(Follower::new(core, container, reader, true)))
        };
        loop {
            let state = container.wait_until(|state| !state.starting).await;
            let source = if replays && container.record().awaits_client() && state.has_started() {
                history = None;
                Source::Shim(held_output(container)?)
            } else if state.running {
                let run = match container.require_running() {
                    Err(_) if container.wait_state().exit_count > state.exit_count => continue,
                    run => run?,
                };
                match run.shim.attach().await? {
                    Some(attachment) => Source::Shim(attachment),
                    None => follow(&mut history)?,
                }
            } else if is_over(&state, from) {
                follow(&mut history)?
            } else {
                let has_begun = || {
                    let now = container.wait_state();
                    now.starting || now.running || now.exit_count > state.exit_count
                };
                let since = SystemClock.now();
                let Some(next) = container.early_clients.wait(has_begun)? else {
                    continue;
                };
                Source::NextRun(since, next)
            };
            return Ok(Self {
                container: container.clone(),
                from,
                exit_count: state.exit_count,
                history,
                source,
            });
        }
    }

    /// The next entry, or `None` once all output has been returned and the container's state shows the exit.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        if let Some(entry) = self.replay().await? {
            return Ok(Some(entry));
        }
        let (exit_count, from) = (self.exit_count, self.from);
        let has_ended =
            move |state: &WaitState| state.has_exited_since(exit_count) || is_over(state, from);
        loop {
            match &mut self.source {
                Source::NextRun(_, next) => tokio::select! {
                    biased;
                    Ok(attachment) = next => self.source = Source::Shim(attachment),
                    _ = self.container.wait_until(has_ended) => return Ok(None),
                },
                Source::Shim(attachment) => {
                    let record = attachment.next().await?;
                    if record.is_none() {
                        self.container.wait_until(has_ended).await;
                    }
                    return Ok(record.map(Entry::Record));
                }
                Source::Log(follower) => return follower.next().await,
            }
        }
    }

    /// The next entry of the log that the source does not have.
    async fn replay(&mut self) -> Result<Option<Entry>> {
        let Some(history) = &mut self.history else {
            return Ok(None);
        };
        let attached_at = match &mut self.source {
            Source::NextRun(since, _) => Some(*since),
            Source::Shim(attachment) => attachment.began_at().await?,
            Source::Log(_) => None,
        };
        // A record from the future was written before the clock was set back.
        let is_live = |at| attached_at.is_some_and(|since| since < at && at <= SystemClock.now());
        while let Some(entry) = read_entry(history)? {
            if !matches!(&entry, Entry::Record(record) if is_live(record.at)) {
                return Ok(Some(entry));
            }
        }
        self.history = None;
        Ok(None)
    }
}

fn is_over(state: &WaitState, from: Begin) -> bool {
    from == Begin::Start && state.stopped && state.has_started()
}

fn held_output(container: &ContainerHandle) -> Result<Attachment> {
    container.early_clients.take_held().ok_or_else(|| {
        Error::unavailable(format!(
            "the output of container {} is no longer held, because the daemon has restarted or no client attached within {}s: its log may still have it",
            container.record().name,
            HOLD_TIMEOUT.as_secs()
        ))
    })
}
