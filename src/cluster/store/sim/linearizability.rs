//! Checks the client history for linearizability, modelling each key as a register.
//!
//! It uses the search of Wing and Gong with Lowe's memoization ("Testing for linearizability", 2017).
//! Checking each key separately is sufficient (Herlihy and Wing, locality). An operation without a response
//! may take effect at any time after its call, or never. Each value is written only once, so it identifies
//! its write.

use std::collections::{BTreeMap, HashSet};

use crate::sim::history::{Action, History, Operation, Value};

/// The maximum number of states explored per key.
const MAX_STATES: usize = 2_000_000;

impl Action {
    /// Returns the register's value after this action, or `None` if the action is impossible in state
    /// `before`.
    fn apply(&self, before: Value) -> Option<Value> {
        match self {
            Self::Read { observed } => (*observed == before).then_some(before),
            Self::Write {
                expected_value,
                value,
            } => match expected_value {
                Some(expected) if *expected != before => None,
                _ => Some(*value),
            },
            Self::Rejected {
                expected: expected_value,
                actual: observed,
            } => (*observed == before && *expected_value != before).then_some(before),
        }
    }

    fn observed_value(&self) -> Value {
        match self {
            Self::Read { observed }
            | Self::Rejected {
                actual: observed, ..
            } => *observed,
            Self::Write { expected_value, .. } => expected_value.flatten(),
        }
    }
}

/// Checks a whole history. The error names the first key that is not linearizable.
pub(crate) fn check(history: &History) -> Result<(), String> {
    let mut keys: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        keys.entry(operation.key).or_default().push(operation);
    }
    keys.into_iter().try_for_each(|(key, operations)| {
        check_register(operations).map_err(|reason| format!("what was read of key {key} {reason}"))
    })
}

/// A bit set, indexed by operation.
type OperationSet = Vec<u64>;

fn check_register(mut operations: Vec<&Operation>) -> Result<(), String> {
    drop_unobserved(&mut operations);
    operations.sort_by_key(|operation| operation.called);
    let mut visited: HashSet<(OperationSet, Value)> = HashSet::new();
    let mut stack: Vec<(OperationSet, Value)> =
        vec![(vec![0; operations.len().div_ceil(64)], None)];
    let mut furthest: Option<usize> = None;
    while let Some((linearized, value)) = stack.pop() {
        let Some(candidates) = candidates(&operations, &linearized) else {
            return Ok(());
        };
        let count = linearized
            .iter()
            .map(|word| word.count_ones() as usize)
            .sum();
        furthest = furthest.max(Some(count));
        // Push in reverse, so that the operation that returned first is tried first.
        for at in candidates.into_iter().rev() {
            if let Some(after) = operations[at].action.apply(value) {
                let mut linearized = linearized.clone();
                linearized[at / 64] |= 1 << (at % 64);
                if visited.insert((linearized.clone(), after)) {
                    stack.push((linearized, after));
                }
            }
        }
        if visited.len() > MAX_STATES {
            return Err(format!(
                "is too tangled to judge: {} operations",
                operations.len()
            ));
        }
    }
    Err(format!(
        "is not linearizable: {} of {} operations can be explained: {operations:?}",
        furthest.unwrap_or(0),
        operations.len()
    ))
}

/// A write with an unknown outcome whose value was never observed can be treated as not having happened.
fn drop_unobserved(operations: &mut Vec<&Operation>) {
    let seen: HashSet<u64> = operations
        .iter()
        .filter_map(|operation| operation.action.observed_value())
        .collect();
    operations.retain(|operation| match (operation.returned, &operation.action) {
        (
            None,
            Action::Write {
                value: Some(value), ..
            },
        ) => seen.contains(value),
        (None, Action::Read { .. } | Action::Rejected { .. }) => false,
        _ => true,
    });
}

/// Returns the pending operations that can be linearized next: those called before any pending operation
/// returned. Returns `None` once all operations with a response are linearized.
fn candidates(operations: &[&Operation], linearized: &OperationSet) -> Option<Vec<usize>> {
    let is_linearized = |at: usize| linearized[at / 64] & (1 << (at % 64)) != 0;
    let pending = (0..operations.len()).filter(|at| !is_linearized(*at));
    let first_return = pending
        .clone()
        .filter_map(|at| operations[at].returned)
        .min()?;
    let mut next: Vec<usize> = pending
        .take_while(|at| operations[*at].called < first_return)
        .collect();
    next.sort_by_key(|at| operations[*at].returned.unwrap_or(u64::MAX));
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(called: u64, returned: u64, observed: Value) -> Operation {
        Operation {
            key: 0,
            called,
            returned: Some(returned),
            action: Action::Read { observed },
        }
    }

    fn write(called: u64, returned: Option<u64>, value: Value) -> Operation {
        Operation {
            key: 0,
            called,
            returned,
            action: Action::Write {
                expected_value: None,
                value,
            },
        }
    }

    fn compare_and_swap(
        called: u64,
        returned: Option<u64>,
        expected_value: Value,
        value: Value,
    ) -> Operation {
        Operation {
            key: 0,
            called,
            returned,
            action: Action::Write {
                expected_value: Some(expected_value),
                value,
            },
        }
    }

    fn rejected(called: u64, returned: u64, expected_value: Value, observed: Value) -> Operation {
        Operation {
            key: 0,
            called,
            returned: Some(returned),
            action: Action::Rejected {
                expected: expected_value,
                actual: observed,
            },
        }
    }

    fn is_linearizable(operations: Vec<Operation>) -> bool {
        let history = History {
            operations,
            ..History::default()
        };
        check(&history).is_ok()
    }

    #[test]
    fn accepts_linearizable_histories() {
        assert!(is_linearizable(vec![]));
        assert!(is_linearizable(vec![
            read(0, 1, None),
            write(2, Some(3), Some(1)),
            read(4, 5, Some(1))
        ]));
        // Concurrent operations may take effect in either order.
        for observed in [None, Some(1)] {
            assert!(is_linearizable(vec![
                write(0, Some(9), Some(1)),
                read(1, 2, observed)
            ]));
        }
        // A write without a response may take effect late, never, or between other operations.
        assert!(is_linearizable(vec![
            write(0, None, Some(1)),
            read(1, 2, None),
            read(3, 4, Some(1))
        ]));
        assert!(is_linearizable(vec![
            write(0, None, Some(1)),
            read(1, 2, None),
            read(3, 4, None)
        ]));
        assert!(is_linearizable(vec![
            write(0, None, None),
            write(1, Some(2), Some(1)),
            read(3, 4, Some(1)),
            read(5, 6, None),
        ]));
        assert!(is_linearizable(vec![
            write(0, Some(1), Some(1)),
            compare_and_swap(2, Some(3), Some(1), Some(2)),
            rejected(4, 5, Some(1), Some(2)),
            compare_and_swap(6, None, Some(2), Some(3)),
            read(7, 8, Some(3)),
        ]));
        // Keys are independent.
        let mut other_key = read(10, 11, None);
        other_key.key = 1;
        assert!(is_linearizable(vec![write(0, Some(1), Some(1)), other_key]));
    }

    #[test]
    fn rejects_non_linearizable_histories() {
        let invalid = [
            // A stale read.
            vec![write(0, Some(1), Some(1)), read(2, 3, None)],
            vec![
                write(0, Some(1), Some(1)),
                write(2, Some(3), Some(2)),
                read(4, 5, Some(1)),
            ],
            // A value that was never written, and one that is written only later.
            vec![read(0, 1, Some(7))],
            vec![read(0, 1, Some(1)), write(2, Some(3), Some(1))],
            // A lost write.
            vec![
                write(0, Some(1), Some(1)),
                write(2, None, Some(2)),
                read(3, 4, None),
            ],
            // A write is observed and then disappears.
            vec![
                write(0, Some(9), Some(1)),
                read(1, 2, Some(1)),
                read(3, 4, None),
            ],
            vec![
                write(0, None, Some(1)),
                read(1, 2, Some(1)),
                read(3, 4, None),
            ],
            // Two compare-and-swaps succeed on the same value.
            vec![
                write(0, Some(1), Some(1)),
                compare_and_swap(2, Some(5), Some(1), Some(2)),
                compare_and_swap(3, Some(6), Some(1), Some(3)),
            ],
            // A compare-and-swap is wrongly rejected.
            vec![write(0, Some(1), Some(1)), rejected(2, 3, Some(1), Some(1))],
            vec![write(0, Some(1), Some(1)), rejected(2, 3, Some(2), None)],
            // Two readers disagree about the order.
            vec![
                write(0, Some(20), Some(1)),
                write(0, Some(20), Some(2)),
                read(1, 2, Some(1)),
                read(3, 4, Some(2)),
                read(5, 6, Some(1)),
            ],
            // A compare-and-swap without a response is observed and then disappears.
            vec![
                write(0, Some(1), Some(1)),
                compare_and_swap(2, None, Some(1), Some(2)),
                read(3, 4, Some(2)),
                read(5, 6, Some(1)),
            ],
        ];
        for (at, operations) in invalid.into_iter().enumerate() {
            assert!(
                !is_linearizable(operations),
                "history {at} should not be linearizable"
            );
        }
    }

    /// Generates a valid concurrent history, then corrupts each read in turn.
    #[test]
    fn detects_one_wrong_read_in_long_history() {
        use crate::sim::runtime::SimRng;
        SimRng::seed(5);
        let (mut value, mut operations) = (None, Vec::new());
        for n in 0..300 {
            // Operation `n` takes effect at about time `10 * n`, and overlaps with up to three neighbours on
            // each side.
            let called = (10 * n + 40_u64).saturating_sub(SimRng::below(30));
            let returned = 10 * n + 41 + SimRng::below(30);
            operations.push(match SimRng::below(3) {
                0 => {
                    value = Some(n);
                    write(called, Some(returned), value)
                }
                1 => {
                    let before = value;
                    value = Some(n);
                    compare_and_swap(called, Some(returned), before, value)
                }
                _ => read(called, returned, value),
            });
        }
        assert!(is_linearizable(operations.clone()));
        let reads = operations.iter().enumerate();
        let reads: Vec<usize> = reads
            .filter(|(_, operation)| matches!(operation.action, Action::Read { .. }))
            .map(|(at, _)| at)
            .collect();
        for at in reads {
            let mut bad = operations.clone();
            // Pick a value that was written much earlier or much later.
            let far = if at > 150 { 0 } else { 299 };
            let written = |operation: &Operation| match operation.action {
                Action::Write { value, .. } => value,
                _ => None,
            };
            let other = operations[far..]
                .iter()
                .chain(&operations[..100])
                .find_map(written);
            bad[at].action = Action::Read { observed: other };
            if other != operations[at].action.observed_value() {
                assert!(
                    !is_linearizable(bad),
                    "corrupted read {at} was not detected"
                );
            }
        }
    }
}
