//! Makes plain progress print each state once. Several steps may wait for one container at the same time: one
//! for each condition of its dependents, and one for `--wait`.

use std::collections::{BTreeMap, BTreeSet};

use orc_compose::converge::{OperationEvent, Phase};

/// What has been printed about each subject since a step last acted on it.
#[derive(Default)]
pub(crate) struct Repeats(BTreeMap<String, Waits>);

#[derive(Default)]
struct Waits {
    /// The steps that are waiting. Only the first reports why.
    steps: Vec<usize>,
    printed: BTreeSet<String>,
    /// The last line was the result of a wait.
    has_result: bool,
}

impl Repeats {
    /// Whether the line for `event` would tell nothing new.
    pub(crate) fn is_repeated(&mut self, event: &OperationEvent) -> bool {
        let waits = self.0.entry(event.subject.clone()).or_default();
        let position = waits.steps.iter().position(|step| *step == event.id);
        let state = match (&event.phase, position) {
            (Phase::Started, _) if event.text == "Waiting" => {
                waits.steps.push(event.id);
                event.text.clone()
            }
            (Phase::Started, _) => {
                waits.printed.clear();
                waits.has_result = false;
                return false;
            }
            (Phase::Waiting(_), Some(1..)) => return true,
            // Another probe with the same result is no new state.
            (Phase::Waiting(reason), _) => match reason.split_once("(probe ") {
                Some((state, probe)) => {
                    state.to_owned() + probe.trim_start_matches(char::is_numeric)
                }
                None => reason.clone(),
            },
            (Phase::Done, Some(position)) => {
                waits.steps.remove(position);
                // `Healthy` and `Exited` say more.
                if event.text == "Ready" && (waits.has_result || !waits.steps.is_empty()) {
                    return true;
                }
                event.text.clone()
            }
            (Phase::Failed(_), Some(position)) => {
                waits.steps.remove(position);
                return false;
            }
            _ => return false,
        };
        let is_new = waits.printed.insert(state);
        if is_new {
            waits.has_result = event.phase == Phase::Done;
        }
        !is_new
    }
}
