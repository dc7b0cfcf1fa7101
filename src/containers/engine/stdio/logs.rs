//! Streams a container's output as lines: from its log, or for an attached client from its shim.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Result, Time};
use orc_host::stream::{Begin, LogLine, LogOptions, Output, Stream};
use orc_runtime::log::LogReader;
use tokio::time::{Instant, timeout_at};

use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking};
use crate::stdio::follower::{Entry, Follower, read_entry};
use crate::stdio::lines::{self, LineAssembler};
use crate::stdio::log_config;
use crate::stdio::output::RunOutput;

/// Extra lines to read for `tail` and `since`, because a line that is still being written may have begun before later
/// lines of the other stream.
const CONTEXT_LINES: usize = 64;
/// The line that stands for missing output.
const GAP: &str = "orc: gap in the log: some output was discarded before it could be read\n";

/// Streams the log as lines.
pub(crate) async fn lines(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &LogOptions,
) -> Result<Stream<LogLine>> {
    let readable = log_config::check_readable(&container.record().spec.log);
    let mut lines = Lines {
        assembler: LineAssembler::default(),
        ready: VecDeque::new(),
        options: options.clone(),
        last_at: Time::default(),
        has_gap: false,
        expects_first: false,
    };
    let source = if let Some(from) = options.attach {
        let replays = from == Begin::Start && options.tail != Some(0);
        lines.expects_first = replays && readable.is_ok();
        lines.has_gap = replays && readable.is_err() && container.wait_state().running;
        Source::Attached(RunOutput::open(core, container, from, lines.expects_first).await?)
    } else {
        readable?;
        let reader = reader(core, container, options).await?;
        let mut follower = Follower::new(core, container, reader, options.follow);
        if let Some(limit) = options.tail {
            (lines, follower) = blocking(move || {
                lines.keep_last(&mut follower, limit)?;
                Ok((lines, follower))
            })
            .await?;
        }
        Source::Log(follower)
    };
    let state = LineStream {
        source: Some(source),
        lines,
        deadline: options
            .until
            .filter(|_| options.follow)
            .map(|until| Instant::now() + until.since(core.now())),
    };
    Ok(Box::pin(stream::try_unfold(state, LineStream::next)))
}

async fn reader(
    core: &Core,
    container: &ContainerHandle,
    options: &LogOptions,
) -> Result<LogReader> {
    let path = core.store.log_path(container.id());
    let (lines, only, until) = match (options.tail, options.since) {
        (Some(lines), _) => (lines, options.only, options.until),
        (None, Some(since)) => (
            0,
            None,
            Some(Time::from_nanos(since.nanos().saturating_sub(1))),
        ),
        (None, None) => return Ok(LogReader::from_start(&path)),
    };
    blocking(move || LogReader::tail_of(&path, lines.saturating_add(CONTEXT_LINES), only, until))
        .await
}

enum Source {
    Log(Follower),
    Attached(RunOutput),
}

struct LineStream {
    /// `None` once it has ended.
    source: Option<Source>,
    lines: Lines,
    deadline: Option<Instant>,
}

impl LineStream {
    async fn next(mut self) -> Result<Option<(LogLine, Self)>> {
        loop {
            if let Some(line) = self.lines.ready.pop_front() {
                return Ok(Some((line, self)));
            }
            let Some(source) = self.source.as_mut().filter(|_| !self.lines.is_complete()) else {
                return Ok(None);
            };
            // Reading a file never yields by itself.
            tokio::task::consume_budget().await;
            let entry = async {
                match source {
                    Source::Log(follower) => follower.next().await,
                    Source::Attached(output) => output.next().await,
                }
            };
            let entry = match self.deadline {
                Some(deadline) => timeout_at(deadline, entry).await.unwrap_or(Ok(None))?,
                None => entry.await?,
            };
            if let Some(entry) = entry {
                self.lines.push(entry);
            } else {
                self.source = None;
                self.lines.finish();
            }
        }
    }
}

/// The lines that pass the filters, with a note for each gap.
struct Lines {
    assembler: LineAssembler,
    ready: VecDeque<LogLine>,
    options: LogOptions,
    /// The time of the last record.
    last_at: Time,
    /// The note waits for the next record, whose time says whether the gap is of interest.
    has_gap: bool,
    /// The next record should be the first that the container wrote.
    expects_first: bool,
}

impl Lines {
    /// Reads to the end of the log and keeps the last `limit` matching lines.
    fn keep_last(&mut self, follower: &mut Follower, limit: usize) -> Result<()> {
        let mut tail = lines::Tail::new(Some(limit));
        while !self.is_complete()
            && let Some(entry) = read_entry(&mut follower.reader)?
        {
            self.push(entry);
            self.ready.drain(..).for_each(|line| tail.push(line));
        }
        if follower.draining {
            self.finish();
            self.ready.drain(..).for_each(|line| tail.push(line));
        }
        self.ready = tail.into_lines();
        Ok(())
    }

    /// Whether all lines that began up to `until` have been read. Records are in the order of time.
    fn is_complete(&self) -> bool {
        let began = self.assembler.unfinished_since().unwrap_or(self.last_at);
        self.options.until.is_some_and(|until| began > until)
    }

    fn push(&mut self, entry: Entry) {
        let Entry::Record(record) = entry else {
            self.has_gap = true;
            return;
        };
        // An empty record links its file to an earlier one.
        self.has_gap |= std::mem::take(&mut self.expects_first) && record.bytes.is_empty();
        self.last_at = record.at;
        self.note_gap();
        let (options, ready) = (&self.options, &mut self.ready);
        self.assembler
            .push(record.stream, record.at, &record.bytes, |line| {
                if lines::matches_options(options, &line) {
                    ready.push_back(line);
                }
            });
    }

    fn finish(&mut self) {
        self.note_gap();
        let unfinished = self.assembler.finish();
        self.extend(unfinished);
    }

    /// Ends the lines that the gap has cut, so that they are not joined with what follows.
    fn note_gap(&mut self) {
        if !std::mem::take(&mut self.has_gap) {
            return;
        }
        let mut lines = self.assembler.finish();
        for line in &mut lines {
            line.bytes = [&line.bytes[..], b"\n"].concat().into();
        }
        lines.push(LogLine {
            output: self.options.only.unwrap_or(Output::Stderr),
            time: self.last_at,
            bytes: GAP.into(),
        });
        self.extend(lines);
    }

    fn extend(&mut self, mut lines: Vec<LogLine>) {
        lines.retain(|line| lines::matches_options(&self.options, line));
        self.ready.extend(lines);
    }
}
