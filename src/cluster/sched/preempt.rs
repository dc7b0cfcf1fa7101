//! Finds the pods of lower priority that must go so that a pod fits.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::sched::assignments::Assignments;
use crate::sched::demand::Demand;
use crate::sched::filter::Query;

/// The node that loses the least, and its victims. Pods that are terminating anyway cost nothing.
pub(crate) fn victims(
    book: &mut Assignments,
    demand: &Demand,
) -> Option<(String, Vec<Arc<Demand>>)> {
    let candidates = book
        .slots()
        .into_iter()
        .filter_map(|slot| on_node(book, demand, slot));
    candidates.min_by_key(|(_, victims)| {
        let running = || victims.iter().filter(|victim| !victim.leaving);
        (
            running().map(|victim| victim.priority).max(),
            running().count(),
        )
    })
}

fn on_node(
    book: &mut Assignments,
    demand: &Demand,
    slot: usize,
) -> Option<(String, Vec<Arc<Demand>>)> {
    let seat = &book.seats[slot];
    let mut lower: Vec<_> = seat
        .pods
        .values()
        .filter(|pod| pod.priority < demand.priority)
        .cloned()
        .collect();
    if lower.is_empty() {
        return None;
    }
    let node = seat.name.clone();
    let fits = |book: &mut Assignments| {
        book.prepare(demand);
        Query::new(book, demand).fits(slot)
    };
    lower.iter().for_each(|pod| book.remove_pod(&pod.uid));
    let helps = fits(book);
    // The most important ones are spared first.
    lower.sort_by_key(|pod| {
        (
            pod.leaving,
            Reverse(pod.priority),
            pod.created,
            pod.uid.clone(),
        )
    });
    lower.retain(|pod| {
        book.enter(pod.clone(), &node);
        let must_go = helps && !fits(book);
        if must_go {
            book.remove_pod(&pod.uid);
        }
        must_go
    });
    lower.iter().for_each(|pod| book.enter(pod.clone(), &node));
    helps.then_some((node, lower))
}
