//! The on-disk ledger of the CPU time and memory used by each project and namespace.
//!
//! `current.json` is a checkpoint: the last stats sample of each container, and the length of the day file at
//! that point. Records are appended to the day file first. After a crash, the file is truncated to the
//! checkpointed length and the same interval is charged again, so running containers are charged exactly
//! once.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Kind, Result, Time};
use orc_host::container::stats::ContainerStats;
use orc_host::telemetry::Usage;
use serde::{Deserialize, Serialize};

const FORMAT: Format = Format {
    name: "usage ledger",
    version: 1,
};
const CHECKPOINT_FILE: &str = "current.json";
const MAX_CHECKPOINT_BYTES: u64 = 64 << 20;
/// The extensions of day files, by their resolution.
const MINUTES_EXTENSION: &str = "minutes";
const HOURS_EXTENSION: &str = "hours";
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// How long to keep the last sample of a container that vanished without a final one.
const LAST_SAMPLE_TTL: Duration = Duration::from_secs(600);
const SECONDS_PER_DAY: i64 = 86_400;
const MINUTE_RESOLUTION_DAYS: i64 = 2;
const RETENTION_DAYS: i64 = 400;

pub(crate) struct Ledger {
    directory: PathBuf,
    /// An error if the file is of a newer version, which must stay untouched.
    checkpoint: Result<Checkpoint>,
    unsaved: RecordBuckets,
    last_saved: Time,
}

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The date of the file that is being appended to, and its valid length.
    day: String,
    length: u64,
    containers: BTreeMap<String, LastSample>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LastSample {
    started: Time,
    #[serde(rename = "read")]
    sampled_at: Time,
    cpu_ns: u64,
    memory_bytes: u64,
}

/// A line of a day file: start and end in Unix milliseconds, project, namespace, CPU-seconds and GiB-hours.
#[derive(Clone, Serialize, Deserialize)]
struct Record(i64, i64, String, String, f64, f64);

/// Records merged by start slot, end slot, project and namespace.
#[derive(Default)]
struct RecordBuckets(BTreeMap<(i64, i64, String, String), Record>);

impl RecordBuckets {
    fn add(&mut self, new: Record, slot_seconds: i64) {
        let slot = |ms: i64| ms / 1000 / slot_seconds;
        // Intervals that end in the same slot are merged, except long ones, such as the daemon's downtime.
        let start = slot(new.0) + i64::from(slot(new.0) + 1 == slot(new.1));
        let key = (start, slot(new.1), new.2.clone(), new.3.clone());
        let merge = |old: &mut Record| {
            (old.0, old.1) = (old.0.min(new.0), old.1.max(new.1));
            (old.4, old.5) = (old.4 + new.4, old.5 + new.5);
        };
        self.0.entry(key).and_modify(merge).or_insert(new);
    }

    fn to_json_lines(&self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        for record in self.0.values() {
            serde_json::to_writer(&mut text, record)?;
            text.push(b'\n');
        }
        Ok(text)
    }
}

impl Ledger {
    pub(crate) fn open(directory: PathBuf) -> Self {
        let checkpoint = match FORMAT.read(&directory.join(CHECKPOINT_FILE), MAX_CHECKPOINT_BYTES) {
            Err(error) if error.kind() != Kind::Unsupported => {
                tracing::warn!(%error, "cannot read the last usage readings; running containers are charged from their start again");
                Ok(Checkpoint::default())
            }
            result => result.map(Option::unwrap_or_default),
        };
        Self {
            directory,
            checkpoint,
            unsaved: RecordBuckets::default(),
            last_saved: Time::EPOCH,
        }
    }

    /// Charges the usage since each container's last sample. If saving fails, the records stay in memory.
    pub(crate) fn charge(
        &mut self,
        running: &[ContainerStats],
        exited: &[ContainerStats],
        now: Time,
    ) -> Result<()> {
        let Ok(Checkpoint { containers, .. }) = &mut self.checkpoint else {
            return Ok(());
        };
        // A container may have restarted since its last sample, so process the earlier run first.
        let all = running.iter().map(|sample| (sample, false));
        let mut all: Vec<_> = all
            .chain(exited.iter().map(|sample| (sample, true)))
            .collect();
        all.sort_by_key(|(sample, _)| sample.started);
        for (sample, has_exited) in all {
            let last = containers.remove(&sample.origin.id);
            let (counter, record) = usage_since(last, sample);
            self.unsaved.add(record, 60);
            if !has_exited {
                containers.insert(sample.origin.id.clone(), counter);
            }
        }
        containers.retain(|_, counter| now.since(counter.sampled_at) < LAST_SAMPLE_TTL);
        // Save immediately if a container exited, because it cannot be read again after a crash.
        if !exited.is_empty()
            || now.since(self.last_saved) >= SAVE_INTERVAL
            || now < self.last_saved
        {
            self.save(now)?;
        }
        Ok(())
    }

    pub(crate) fn save(&mut self, now: Time) -> Result<()> {
        let (Ok(checkpoint), false) = (&mut self.checkpoint, self.unsaved.0.is_empty()) else {
            return Ok(());
        };
        self.last_saved = now;
        fs::create_dir_all(&self.directory, 0o700)?;
        let (today, state) = (date(now.secs()), self.directory.join(CHECKPOINT_FILE));
        let file = |day: &str| self.directory.join(day).with_extension(MINUTES_EXTENSION);
        if checkpoint.day != today {
            if !checkpoint.day.is_empty() && file(&checkpoint.day).exists() {
                write_at(&file(&checkpoint.day), checkpoint.length, &[])?;
            }
            // Switch only the day file. The checkpoint must keep the samples whose usage is already on disk.
            let saved = FORMAT.read(&state, MAX_CHECKPOINT_BYTES).ok().flatten();
            let next = Checkpoint {
                length: file(&today).metadata().map_or(0, |file| file.len()),
                day: today,
                ..saved.unwrap_or_default()
            };
            FORMAT.write(&state, &next, Durability::Process)?;
            (checkpoint.day, checkpoint.length) = (next.day, next.length);
            expire(&self.directory, now)?;
        }
        let before = checkpoint.length;
        checkpoint.length = write_at(
            &file(&checkpoint.day),
            before,
            &self.unsaved.to_json_lines()?,
        )?;
        let written = FORMAT.write(&state, checkpoint, Durability::Process);
        written.inspect_err(|_| checkpoint.length = before)?;
        self.unsaved = RecordBuckets::default();
        Ok(())
    }

    /// Sums the usage between two times. Records that overlap only partly are prorated.
    pub(crate) fn total(&self, since: Time, until: Time) -> Result<Vec<Usage>> {
        let checkpoint = self.checkpoint.as_ref().map_err(Clone::clone)?;
        let mut sums = BTreeMap::<(String, String), (f64, f64)>::new();
        let mut add = |Record(from, to, project, namespace, cpu, memory)| {
            let to: i64 = to.max(from + 1);
            let overlap = to.min(millis(until)) - from.max(millis(since));
            if overlap > 0 {
                let share = overlap as f64 / (to - from) as f64;
                let sum = sums.entry((project, namespace)).or_default();
                *sum = (sum.0 + cpu * share, sum.1 + memory * share);
            }
        };
        // A file has no record that ends after its day.
        let first = date(since.secs());
        for (day, path) in day_files(&self.directory)? {
            if day >= first {
                let length = if day == checkpoint.day {
                    checkpoint.length
                } else {
                    u64::MAX
                };
                read_records(&path, length, &mut add)?;
            }
        }
        self.unsaved.0.values().cloned().for_each(add);
        let usage = |((project, namespace), (cpu_seconds, gib_hours))| Usage {
            node: String::new(),
            project,
            namespace,
            cpu_seconds,
            gib_hours,
        };
        Ok(sums.into_iter().map(usage).collect())
    }
}

/// The usage between two samples. Memory is assumed to change linearly; a final sample has no memory value.
fn usage_since(last: Option<LastSample>, sample: &ContainerStats) -> (LastSample, Record) {
    let ContainerStats {
        origin,
        started,
        stats,
        ..
    } = sample;
    let last = last.filter(|last| last.started == *started);
    let measured = stats.memory_bytes.map(|_| stats.memory_used_bytes());
    let memory_bytes = measured.or(last.map(|last| last.memory_bytes)).unwrap_or(0);
    let (from, cpu_before, memory_before) = last.map_or((*started, 0, memory_bytes), |last| {
        (last.sampled_at, last.cpu_ns, last.memory_bytes)
    });
    let counter = LastSample {
        started: *started,
        sampled_at: stats.read_at,
        cpu_ns: stats.cpu_ns.unwrap_or(0).max(cpu_before),
        memory_bytes,
    };
    let gib = (memory_before + memory_bytes) as f64 / 2.0 / f64::from(1 << 30);
    let record = Record(
        millis(from.min(stats.read_at)),
        millis(stats.read_at),
        origin.project.clone(),
        origin.namespace.clone(),
        (counter.cpu_ns - cpu_before) as f64 / 1e9,
        gib * stats.read_at.since(from).as_secs_f64() / 3600.0,
    );
    (counter, record)
}

/// Replaces a file's content from `offset` on, and returns its new length.
fn write_at(path: &Path, offset: u64, bytes: &[u8]) -> Result<u64> {
    let write = || -> std::io::Result<u64> {
        let file = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        // After a power cut, the file can be shorter than its recorded length.
        let offset = offset.min(file.metadata()?.len());
        file.set_len(offset)?;
        file.write_all_at(bytes, offset)?;
        Ok(offset + bytes.len() as u64)
    };
    write().context(|| format!("write {}", path.display()))
}

/// Skips lines that a power cut has damaged.
fn read_records(path: &Path, length: u64, mut add: impl FnMut(Record)) -> Result<()> {
    let context = || format!("read {}", path.display());
    let file = std::fs::File::open(path).context(context)?;
    for line in BufReader::new(std::io::Read::take(file, length)).split(b'\n') {
        if let Ok(record) = serde_json::from_slice(&line.context(context)?) {
            add(record);
        }
    }
    Ok(())
}

/// Reduces older days to hourly records, and removes the oldest.
fn expire(directory: &Path, now: Time) -> Result<()> {
    let days_ago = |days: i64| date(now.secs() - days * SECONDS_PER_DAY);
    for (day, path) in day_files(directory)? {
        if day < days_ago(RETENTION_DAYS) {
            fs::remove_file(&path)?;
        } else if day < days_ago(MINUTE_RESOLUTION_DAYS)
            && path.extension() == Some(MINUTES_EXTENSION.as_ref())
        {
            let mut hourly = RecordBuckets::default();
            read_records(&path, u64::MAX, |record| hourly.add(record, 3600))?;
            // Rewrite in place before renaming, so that two files never hold the same records.
            fs::write_atomic(&path, &hourly.to_json_lines()?, Durability::Synced)?;
            std::fs::rename(&path, path.with_extension(HOURS_EXTENSION))?;
        }
    }
    Ok(())
}

fn day_files(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let with_day = |path: PathBuf| {
        let (day, extension) = path.file_name()?.to_str()?.split_once('.')?;
        [MINUTES_EXTENSION, HOURS_EXTENSION]
            .contains(&extension)
            .then(|| (day.to_owned(), path.clone()))
    };
    Ok(fs::list(directory)?
        .into_iter()
        .filter_map(with_day)
        .collect())
}

/// `YYYY-MM-DD` in UTC.
fn date(seconds: i64) -> String {
    Time::from_secs(seconds)
        .to_string()
        .chars()
        .take(10)
        .collect()
}

fn millis(time: Time) -> i64 {
    time.nanos() / 1_000_000
}

#[cfg(test)]
mod tests;
