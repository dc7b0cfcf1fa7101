//! Reads a container's log as lines or raw chunks, and optionally follows it.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Kind, Result};
use orc_host::stream::{Begin, Chunk, LogLine, LogOptions, Stream};
use orc_runtime::log::{LogReader, Record};
use tokio::time::Instant;

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::core::{Core, blocking};
use crate::stdio::lines::{self, LineAssembler};
use crate::stdio::log_config;
use crate::stdio::tails::LogWatch;

/// Extra lines to read for `tail`, because a line that is still being written may have begun before later
/// lines of the other stream.
const CONTEXT_LINES: usize = 64;
/// The number of records to read before yielding to other tasks.
const RECORDS_PER_YIELD: usize = 256;

/// Follows a container's log until the container exits.
pub(crate) struct Follower {
    container: Arc<ContainerHandle>,
    reader: LogReader,
    tail: LogWatch,
    /// The container's exit count when following began.
    exit_count: u64,
    /// Stop at the current end of the log instead of waiting for more.
    draining: bool,
}

impl Follower {
    /// Follows from the position of `reader`. If `wait` is false, it stops at the end of the log.
    pub(crate) fn new(
        core: &Core,
        container: &Arc<ContainerHandle>,
        reader: LogReader,
        wait: bool,
    ) -> Self {
        let directory = core.store.log_dir(container.id());
        Self {
            exit_count: container.wait_state().exit_count,
            tail: core.log_watcher.watch(&directory),
            container: container.clone(),
            reader,
            draining: !wait,
        }
    }

    /// The next record, or `None` once the container has exited and all its output has been returned.
    pub(crate) async fn next(&mut self) -> Result<Option<Record>> {
        loop {
            if let Some(record) = read_record(&mut self.reader)? {
                return Ok(Some(record));
            }
            if self.draining {
                return Ok(None);
            }
            let exit_count = self.exit_count;
            let exited = self
                .container
                .wait_until(move |state| state.removed || state.exit_count > exit_count);
            let reader = &mut self.reader;
            tokio::select! {
                // The shim writes all output before it reports the exit.
                _ = exited => self.draining = true,
                found = self.tail.wait_for_change(|| read_record(reader).transpose()) => {
                    if let Some(found) = found {
                        return found.map(Some);
                    }
                }
            }
        }
    }
}

/// Reads the next record. A corrupt part of the log is skipped with a warning.
pub(crate) fn read_record(reader: &mut LogReader) -> Result<Option<Record>> {
    loop {
        match reader.next().transpose() {
            Err(error) if error.kind() == Kind::Invalid => tracing::warn!("{error}"),
            other => return other,
        }
    }
}

/// Streams raw output until the current or next run exits. With `Begin::Start`, a container that has already
/// exited is not waited for.
pub(crate) fn chunks(
    core: &Core,
    container: &Arc<ContainerHandle>,
    from: Begin,
) -> Result<Stream<Chunk>> {
    let log = core.store.log_path(container.id());
    let reader = match from {
        Begin::Start => LogReader::from_start(&log),
        Begin::Now => LogReader::from_end(&log)?,
    };
    let mut follower = Follower::new(core, container, reader, true);
    // Checked after creating the follower, so that it cannot miss an exit.
    let is_running = matches!(
        container.phase(),
        Phase::Running { .. } | Phase::Starting { .. }
    );
    follower.draining = from == Begin::Start && !is_running && follower.exit_count > 0;
    Ok(Box::pin(stream::unfold(
        Some(follower),
        |follower| async move {
            let mut follower = follower?;
            match follower.next().await {
                Ok(Some(record)) => {
                    let chunk = Chunk {
                        output: record.stream,
                        bytes: record.bytes.into(),
                    };
                    Some((Ok(chunk), Some(follower)))
                }
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        },
    )))
}

/// Streams the log as lines.
pub(crate) async fn lines(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &LogOptions,
) -> Result<Stream<LogLine>> {
    log_config::check_readable(&container.record().spec.log)?;
    let is_running = matches!(
        container.phase(),
        Phase::Running { .. } | Phase::Starting { .. }
    );
    let path = core.store.log_path(container.id());
    // Seeking to the tail is valid only if no filter drops lines.
    let unfiltered = options.since.is_none() && options.until.is_none() && options.only.is_none();
    let reader = match options.tail {
        Some(lines) if unfiltered => {
            let lines = lines.saturating_add(CONTEXT_LINES);
            blocking(move || LogReader::tail(&path, lines)).await?
        }
        _ => LogReader::from_start(&path),
    };
    let mut state = LineStream {
        follower: Follower::new(core, container, reader, options.follow && is_running),
        assembler: LineAssembler::default(),
        ready: VecDeque::new(),
        deadline: options
            .until
            .filter(|_| options.follow)
            .map(|until| Instant::now() + until.since(core.now())),
        options: options.clone(),
        finished: false,
    };
    if let Some(limit) = options.tail {
        state = blocking(move || state.keep_last(limit)).await?;
    }
    Ok(Box::pin(stream::unfold(Some(state), |state| async move {
        let mut state = state?;
        match state.next().await {
            Ok(Some(line)) => Some((Ok(line), Some(state))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })))
}

struct LineStream {
    follower: Follower,
    assembler: LineAssembler,
    ready: VecDeque<LogLine>,
    deadline: Option<Instant>,
    options: LogOptions,
    finished: bool,
}

impl LineStream {
    /// Reads to the end of the log and keeps the last `limit` matching lines.
    fn keep_last(mut self, limit: usize) -> Result<Self> {
        let mut tail = lines::Tail::new(Some(limit));
        while let Some(record) = read_record(&mut self.follower.reader)? {
            self.push_record(&record);
            for line in self.ready.drain(..) {
                tail.push(line);
            }
        }
        if self.follower.draining {
            self.finish();
            for line in self.ready.drain(..) {
                tail.push(line);
            }
        }
        self.ready = tail.into_lines();
        Ok(self)
    }

    async fn next(&mut self) -> Result<Option<LogLine>> {
        loop {
            if let Some(line) = self.ready.pop_front() {
                return Ok(Some(line));
            }
            if self.finished {
                return Ok(None);
            }
            match self.next_record().await? {
                Some(record) => {
                    self.push_record(&record);
                    for _ in 0..RECORDS_PER_YIELD {
                        match read_record(&mut self.follower.reader)? {
                            Some(record) => self.push_record(&record),
                            None => break,
                        }
                    }
                    tokio::task::yield_now().await;
                }
                None => self.finish(),
            }
        }
    }

    async fn next_record(&mut self) -> Result<Option<Record>> {
        match self.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, self.follower.next())
                .await
                .unwrap_or(Ok(None)),
            None => self.follower.next().await,
        }
    }

    fn push_record(&mut self, record: &Record) {
        let (options, ready) = (&self.options, &mut self.ready);
        self.assembler
            .push(record.stream, record.at, &record.bytes, |line| {
                if lines::matches_options(options, &line) {
                    ready.push_back(line);
                }
            });
    }

    fn finish(&mut self) {
        self.finished = true;
        for line in self.assembler.finish() {
            if lines::matches_options(&self.options, &line) {
                self.ready.push_back(line);
            }
        }
    }
}
