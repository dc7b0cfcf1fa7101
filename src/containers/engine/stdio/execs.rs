//! The registry of exec instances: their specs, states and exit codes.
//!
//! It is kept in memory only, so it does not survive a daemon restart. Its size is bounded per container, and
//! the oldest exited instances are evicted first.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_base::{Error, Id, Result};
use orc_host::exec::{DebugSpec, Exec, ExecSpec};
use orc_host::stream::TerminalSize;
use parking_lot::Mutex;

use crate::container::names::escape;

const MAX_EXECS_PER_CONTAINER: usize = 512;

#[derive(Default)]
pub(crate) struct Execs(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    next_sequence: u64,
    execs: BTreeMap<String, Entry>,
}

struct Entry {
    container: Id,
    spec: ExecSpec,
    /// Set for a debug session.
    debug: Option<DebugSpec>,
    sequence: u64,
    /// Kept after the exit, as in Docker.
    pid: Option<i32>,
    state: State,
}

enum State {
    Created,
    Starting,
    Running(Arc<orc_runtime::Exec>),
    Debugging(Arc<orc_runtime::ShimHandle>),
    Exited(i32),
}

impl Execs {
    /// Registers an exec instance and returns its ID.
    pub(crate) fn create(&self, container: &Id, spec: &ExecSpec) -> Result<String> {
        let mut entries = self.0.lock();
        let existing = entries
            .execs
            .values()
            .filter(|entry| entry.container == *container);
        if existing.count() >= MAX_EXECS_PER_CONTAINER {
            entries.evict_oldest(container)?;
        }
        let id = Id::random().to_string();
        let sequence = entries.next_sequence;
        entries.next_sequence += 1;
        let entry = Entry {
            container: container.clone(),
            spec: spec.clone(),
            debug: None,
            sequence,
            pid: None,
            state: State::Created,
        };
        entries.execs.insert(id.clone(), entry);
        Ok(id)
    }

    /// Registers a debug session. These belong to no container, so that an exit code outlasts its target.
    pub(crate) fn create_debug(&self, spec: DebugSpec) -> Result<String> {
        let id = self.create(&"0".repeat(64).parse::<Id>()?, &spec.process)?;
        self.0.lock().get(&id)?.debug = Some(spec);
        Ok(id)
    }

    pub(crate) fn debug_spec(&self, id: &str) -> Option<DebugSpec> {
        self.0.lock().get(id).ok()?.debug.clone()
    }

    pub(crate) fn mark_debugging(&self, id: &str, shim: Arc<orc_runtime::ShimHandle>) {
        if let Ok(entry) = self.0.lock().get(id) {
            entry.pid = Some(shim.pid());
            entry.state = State::Debugging(shim);
        }
    }

    /// Claims an exec instance in order to start it. Each can be started only once.
    pub(crate) fn begin_start(&self, id: &str) -> Result<(Id, ExecSpec)> {
        let mut entries = self.0.lock();
        let entry = entries.get(id)?;
        match entry.state {
            State::Created => {
                entry.state = State::Starting;
                Ok((entry.container.clone(), entry.spec.clone()))
            }
            _ => Err(Error::conflict(format!(
                "exec {} has already run: create a new exec instance",
                escape(id)
            ))),
        }
    }

    pub(crate) fn mark_running(&self, id: &str, exec: Arc<orc_runtime::Exec>) {
        if let Ok(entry) = self.0.lock().get(id) {
            entry.pid = Some(exec.pid());
            entry.state = State::Running(exec);
        }
    }

    /// Records that the process exited or could not be started.
    pub(crate) fn mark_exited(&self, id: &str, code: i32) {
        if let Ok(entry) = self.0.lock().get(id) {
            entry.state = State::Exited(code);
        }
    }

    pub(crate) fn inspect(&self, id: &str) -> Result<Exec> {
        let mut entries = self.0.lock();
        let entry = entries.get(id)?;
        Ok(Exec {
            id: id.into(),
            container: entry.container.to_string(),
            spec: entry.spec.clone(),
            running: matches!(entry.state, State::Running(_) | State::Debugging(_)),
            pid: entry.pid,
            exit_code: match entry.state {
                State::Exited(code) => Some(code),
                _ => None,
            },
        })
    }

    /// The IDs of a container's execs that have not exited.
    pub(crate) fn unfinished(&self, container: &Id) -> Vec<String> {
        let entries = self.0.lock();
        let execs = entries.execs.iter();
        execs
            .filter(|(_, entry)| {
                entry.container == *container && !matches!(entry.state, State::Exited(_))
            })
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Resizes the exec's terminal, now or when it starts.
    pub(crate) fn resize(&self, id: &str, size: TerminalSize) -> Result<()> {
        let exec = {
            let mut entries = self.0.lock();
            let entry = entries.get(id)?;
            match &entry.state {
                State::Created => {
                    entry.spec.size = Some(size);
                    return Ok(());
                }
                State::Running(exec) => exec.clone(),
                State::Debugging(shim) => return shim.resize(size.rows, size.columns),
                State::Starting | State::Exited(_) => {
                    return Err(Error::conflict(format!(
                        "exec {} is not running",
                        escape(id)
                    )));
                }
            }
        };
        exec.resize(size.rows, size.columns)
    }

    /// Removes the execs that were never started in a container that has exited.
    pub(crate) fn remove_unstarted(&self, container: &Id) {
        self.0.lock().execs.retain(|_, entry| {
            entry.container != *container || !matches!(entry.state, State::Created)
        });
    }

    /// Removes all execs of a removed container.
    pub(crate) fn remove_all(&self, container: &Id) {
        self.0
            .lock()
            .execs
            .retain(|_, entry| entry.container != *container);
    }
}

impl Entries {
    fn get(&mut self, id: &str) -> Result<&mut Entry> {
        self.execs
            .get_mut(id)
            .ok_or_else(|| Error::not_found(format!("No such exec instance: {}", escape(id))))
    }

    fn evict_oldest(&mut self, container: &Id) -> Result<()> {
        let oldest = self
            .execs
            .iter()
            .filter(|(_, entry)| entry.container == *container)
            .filter(|(_, entry)| matches!(entry.state, State::Exited(_) | State::Created))
            .min_by_key(|(_, entry)| (matches!(entry.state, State::Created), entry.sequence))
            .map(|(id, _)| id.clone());
        match oldest {
            Some(id) => {
                self.execs.remove(&id);
                Ok(())
            }
            None => Err(Error::exhausted(format!(
                "container {} has reached the limit of {MAX_EXECS_PER_CONTAINER} running execs",
                container.short()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    #[test]
    fn exec_starts_once_and_keeps_exit_code() {
        let execs = Execs::default();
        let container = Id::random();
        let id = execs.create(&container, &ExecSpec::default()).unwrap();
        execs.begin_start(&id).unwrap();
        assert_eq!(
            execs.begin_start(&id).map(drop).unwrap_err().kind(),
            Kind::Conflict
        );
        execs.mark_exited(&id, 127);
        execs.remove_unstarted(&container);
        assert_eq!(execs.inspect(&id).unwrap().exit_code, Some(127));
        execs.remove_all(&container);
        assert_eq!(execs.inspect(&id).unwrap_err().kind(), Kind::NotFound);
    }

    #[test]
    fn evicts_exited_execs_at_the_limit() {
        let execs = Execs::default();
        let (container, other) = (Id::random(), Id::random());
        let unrelated = execs.create(&other, &ExecSpec::default()).unwrap();
        let first = execs.create(&container, &ExecSpec::default()).unwrap();
        execs.begin_start(&first).unwrap();
        execs.mark_exited(&first, 0);
        for _ in 0..MAX_EXECS_PER_CONTAINER {
            let id = execs.create(&container, &ExecSpec::default()).unwrap();
            execs.begin_start(&id).unwrap();
        }
        assert!(execs.inspect(&first).is_err());
        assert!(execs.inspect(&unrelated).is_ok());
        let error = execs.create(&container, &ExecSpec::default()).unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
    }
}
