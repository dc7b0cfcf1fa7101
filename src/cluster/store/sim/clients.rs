//! Simulated clients, which read and write through random members and record the results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use orc_base::Kind;
use parking_lot::Mutex;

use crate::model::{Change, CommitResult, Consistency, Entry, Precondition, Revision, Transaction};
use crate::raft::RaftStore;
use crate::sim::history::{Action, History, Operation, Value, key_name, value_of};
use crate::sim::runtime::SimRng;
use crate::sim::world::World;
use crate::{Range, Store as _};

const KEY_COUNT: u64 = 5;

pub(crate) struct Clients {
    shared: Arc<Shared>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

struct Shared {
    world: World,
    history: Mutex<History>,
    /// A logical clock that totally orders the calls and returns of all clients.
    clock: AtomicU64,
    next_value: AtomicU64,
    stopped: AtomicBool,
}

pub(crate) fn start(world: &World, count: usize) -> Clients {
    let shared = Arc::new(Shared {
        world: world.clone(),
        history: Mutex::default(),
        clock: AtomicU64::new(0),
        next_value: AtomicU64::new(1),
        stopped: AtomicBool::new(false),
    });
    let work = |_| {
        let shared = shared.clone();
        tokio::spawn(async move {
            while !shared.stopped.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(5 + SimRng::below(150))).await;
                if let Some(store) = shared.world.random_store() {
                    shared.random_operation(&store).await;
                }
            }
        })
    };
    Clients {
        tasks: (0..count).map(work).collect(),
        shared,
    }
}

impl Clients {
    /// Stops the clients, waits for their pending operations, and returns the history.
    pub(crate) async fn stop(self) -> History {
        self.shared.stopped.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("a client task panicked");
        }
        let history = self.shared.history.lock();
        history.clone()
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn update_history(&self, update: impl FnOnce(&mut History)) {
        update(&mut self.history.lock());
    }

    fn record(&self, key: u64, called: u64, returned: bool, action: Action) {
        let returned = returned.then(|| self.now());
        self.update_history(|history| {
            history.operations.push(Operation {
                key,
                called,
                returned,
                action,
            });
        });
    }

    async fn random_operation(&self, store: &RaftStore) {
        let key = SimRng::below(KEY_COUNT);
        match SimRng::below(10) {
            0..=3 => self.read(store, key).await.map(|_| ()),
            4 | 5 => self.write(store, key, None).await,
            6 => self.write_two_keys(store, key).await,
            7 | 8 => match self.read(store, key).await {
                Some(entry) => {
                    tokio::time::sleep(Duration::from_millis(SimRng::below(200))).await;
                    self.write(store, key, Some(entry)).await
                }
                None => None,
            },
            _ => self.compact(store).await,
        };
    }

    /// The outer `None` means that the read failed.
    async fn read(&self, store: &RaftStore, key: u64) -> Option<Option<Entry>> {
        let called = self.now();
        let found = store.get(&key_name(key), Consistency::Latest).await.ok()?;
        let observed = value_of(found.entry.as_ref());
        self.record(key, called, true, Action::Read { observed });
        self.update_history(|history| history.stats.reads += 1);
        Some(found.entry)
    }

    /// Writes a new value or deletes the key. With `expected`, this is a compare-and-swap.
    async fn write(
        &self,
        store: &RaftStore,
        key: u64,
        expected: Option<Option<Entry>>,
    ) -> Option<()> {
        let value = SimRng::chance(85).then(|| self.next_value.fetch_add(1, Ordering::SeqCst));
        let preconditions = expected.as_ref().map(|entry| match entry {
            Some(entry) => Precondition::Unchanged(key_name(key), entry.modified),
            None => Precondition::Absent(key_name(key)),
        });
        let transaction = Transaction {
            preconditions: preconditions.into_iter().collect(),
            changes: vec![change(key, value)],
        };
        let called = self.now();
        let result = store.commit(transaction).await;
        let expected_value = expected.map(|entry| value_of(entry.as_ref()));
        match result {
            Ok(CommitResult::Committed { revision }) => {
                let action = Action::Write {
                    expected_value,
                    value,
                };
                self.record(key, called, true, action);
                // Deletions are not recorded, because deleting a missing key uses no revision.
                self.update_history(|history| {
                    history.stats.acknowledged += 1;
                    if value.is_some() {
                        history.committed.push((revision, key, value));
                    }
                });
            }
            Ok(CommitResult::Rejected { current, .. }) => {
                let action = Action::Rejected {
                    expected: expected_value.flatten(),
                    actual: value_of(current.as_ref()),
                };
                self.record(key, called, true, action);
                self.update_history(|history| history.stats.rejected += 1);
            }
            Err(error) if error.kind() == Kind::Timeout => {
                let action = Action::Write {
                    expected_value,
                    value,
                };
                self.record(key, called, false, action);
                self.update_history(|history| history.stats.unknown += 1);
            }
            // Certainly not committed: there was no leader, or the member has been removed.
            Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::Denied) => {}
            Err(error) => self
                .world
                .report_violation(format!("a write failed: {error:?}")),
        }
        Some(())
    }

    /// Writes both keys in one transaction.
    async fn write_two_keys(&self, store: &RaftStore, key: u64) -> Option<()> {
        let other = (key + 1) % KEY_COUNT;
        let values = [key, other].map(|key| (key, self.next_value.fetch_add(1, Ordering::SeqCst)));
        let transaction = Transaction {
            preconditions: Vec::new(),
            changes: values
                .iter()
                .map(|(key, value)| change(*key, Some(*value)))
                .collect(),
        };
        let called = self.now();
        let result = store.commit(transaction).await;
        let acknowledged = match result {
            Ok(CommitResult::Committed { revision }) => {
                self.update_history(|history| {
                    history.stats.acknowledged += 1;
                    let first = Revision(revision.0 - 1);
                    history
                        .committed
                        .push((first, values[0].0, Some(values[0].1)));
                    history
                        .committed
                        .push((revision, values[1].0, Some(values[1].1)));
                });
                true
            }
            Err(error) if error.kind() == Kind::Timeout => {
                self.update_history(|history| history.stats.unknown += 1);
                false
            }
            _ => return None,
        };
        for (key, value) in values {
            let action = Action::Write {
                expected_value: None,
                value: Some(value),
            };
            self.record(key, called, acknowledged, action);
        }
        Some(())
    }

    async fn compact(&self, store: &RaftStore) -> Option<()> {
        let range = Range {
            limit: 1,
            ..Range::default()
        };
        let now = store.list(&range, Consistency::Local).await.ok()?.revision;
        if SimRng::chance(30) {
            let upto = Revision(now.0.saturating_sub(SimRng::below(60)));
            store.compact(upto).await.ok()?;
        }
        Some(())
    }
}

fn change(key: u64, value: Value) -> Change {
    match value {
        Some(value) => Change::Put(key_name(key), Bytes::from(value.to_string())),
        None => Change::Remove(key_name(key)),
    }
}
