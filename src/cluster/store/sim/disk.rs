//! A simulated disk. In a crash, unsynced writes are lost entirely or in part.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result};
use parking_lot::{Mutex, MutexGuard};

use crate::disk::Disk;
use crate::sim::runtime::SimRng;

/// Files in memory. Clones refer to the same disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct SimDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<String, File>,
    /// The host has crashed, so all operations through old handles fail.
    crashed: bool,
    fail_next_sync: bool,
    /// The typical latency of a sync.
    delay: Duration,
}

#[derive(Debug, Clone, Default)]
struct File {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// Whether the directory entry survives a crash.
    entry_durable: bool,
    pending: Vec<(usize, Vec<u8>)>,
}

impl SimDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn state_if_alive(&self) -> Result<MutexGuard<'_, State>> {
        let state = self.state();
        match state.crashed {
            true => Err(Error::internal("the machine is dead")),
            false => Ok(state),
        }
    }

    /// Simulates a power failure, and returns the disk as it is found after the reboot.
    pub(crate) fn crash(&self) -> Self {
        let mut state = self.state();
        state.crashed = true;
        let files = state
            .files
            .iter()
            .filter_map(|(name, file)| Some((name.clone(), file.crash()?)));
        Self(Arc::new(Mutex::new(State {
            files: files.collect(),
            ..State::default()
        })))
    }

    pub(crate) fn inject_sync_failure(&self) {
        self.state().fail_next_sync = true;
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    pub(crate) fn next_sync_delay(&self) -> Duration {
        let delay = self.state().delay;
        delay / 2
            + Duration::from_micros(100 + SimRng::below(400))
            + Duration::from_micros(SimRng::below(delay.as_micros() as u64))
    }
}

impl File {
    /// Keeps a random prefix of the unsynced writes, the last of which may be torn. A file that was never
    /// synced may vanish.
    fn crash(&self) -> Option<Self> {
        if !self.entry_durable && SimRng::chance(50) {
            return None;
        }
        let mut surviving = self.durable.clone();
        let count = SimRng::below(self.pending.len() as u64 + 1) as usize;
        for (at, (offset, bytes)) in self.pending.iter().take(count).enumerate() {
            match at + 1 == count {
                true => write_torn(&mut surviving, *offset, bytes),
                false => write_at(&mut surviving, *offset, bytes),
            }
        }
        Some(Self {
            cached: surviving.clone(),
            durable: surviving,
            entry_durable: true,
            pending: Vec::new(),
        })
    }
}

fn write_at(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if file.len() < end {
        file.resize(end, 0);
    }
    file[offset..end].copy_from_slice(bytes);
}

/// Writes either a prefix of `bytes`, or all but one sector.
fn write_torn(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let written = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1);
    let at = SimRng::below(written as u64 + 1) as usize;
    if SimRng::chance(50) {
        return write_at(file, offset, &bytes[..at]);
    }
    let before = file.clone();
    write_at(file, offset, bytes);
    let sector = (offset + at) / 512 * 512;
    let from = sector.max(offset);
    let to = (sector + 512).min(offset + bytes.len());
    for (position, byte) in file.iter_mut().enumerate().take(to).skip(from) {
        *byte = before.get(position).copied().unwrap_or(0);
    }
}

fn not_found(name: &str) -> Error {
    Error::not_found(format!("no file {name}"))
}

impl Disk for SimDisk {
    fn list(&self) -> Result<Vec<String>> {
        Ok(self.state_if_alive()?.files.keys().cloned().collect())
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>> {
        let state = self.state_if_alive()?;
        let file = state.files.get(name).ok_or_else(|| not_found(name))?;
        let from = (offset as usize).min(file.cached.len());
        let to = (from + length).min(file.cached.len());
        Ok(file.cached[from..to].to_vec())
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()> {
        let mut state = self.state_if_alive()?;
        let file = state.files.entry(name.to_owned()).or_default();
        write_at(&mut file.cached, offset as usize, bytes);
        file.pending.push((offset as usize, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self, name: &str) -> Result<()> {
        let mut state = self.state_if_alive()?;
        if std::mem::take(&mut state.fail_next_sync) {
            return Err(Error::internal("input/output error"));
        }
        let file = state.files.get_mut(name).ok_or_else(|| not_found(name))?;
        for (offset, bytes) in std::mem::take(&mut file.pending) {
            write_at(&mut file.durable, offset, &bytes);
        }
        file.entry_durable = true;
        Ok(())
    }

    fn truncate(&self, name: &str, length: u64) -> Result<()> {
        let mut state = self.state_if_alive()?;
        let file = state.files.get_mut(name).ok_or_else(|| not_found(name))?;
        file.cached.truncate(length as usize);
        file.durable = file.cached.clone();
        file.pending.clear();
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        let mut state = self.state_if_alive()?;
        let file = state.files.remove(from).ok_or_else(|| not_found(from))?;
        state.files.insert(
            to.to_owned(),
            File {
                entry_durable: true,
                ..file
            },
        );
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.state_if_alive()?.files.remove(name);
        Ok(())
    }

    fn location(&self) -> String {
        "the simulated disk".to_owned()
    }
}
