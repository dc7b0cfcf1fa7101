//! Waits until what was applied runs, and says how far it is.
//!
//! Follows the kinds that are waited for and the pods beside them, whose words tell why something does not
//! get on. A watch that ends is begun again; what it missed comes first then.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::SelectAll;
use orc_base::{Error, Result};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_kube::kinds::POD;
use orc_kube::{Object, ObjectKind, Objects, Scope, Target, Watch, WatchEvent, WatchOptions};
use orc_ui::progress::{Progress, TICK};
use tokio::time::Instant;

use crate::readiness::{Readiness, readiness, trouble};

/// Before a watch that ended is begun again.
const BREATH: Duration = Duration::from_millis(200);

/// Something that is waited for, and what people call it.
#[derive(Debug, Clone)]
pub struct Awaited {
    /// `Service web`.
    pub subject: String,
    /// The object.
    pub target: Target,
}

/// What the objects say now, by place.
type Seen = BTreeMap<(&'static str, String, String), Object>;

/// Waits until all are ready or one cannot be; no longer than `limit`.
pub async fn settle(
    objects: &dyn Objects,
    awaited: &[Awaited],
    limit: Option<Duration>,
    display: &Progress,
) -> Result<()> {
    let deadline = limit.map(|limit| Instant::now() + limit);
    let mut states: Vec<Option<Readiness>> = vec![None; awaited.len()];
    let mut seen = Seen::new();
    let mut clock = tokio::time::interval(TICK);
    loop {
        let mut watches = watches(objects, awaited).await?;
        // All that exists comes first: what a watch before this one knew may be gone.
        seen.clear();
        loop {
            let event = tokio::select! {
                event = watches.next() => event,
                _ = clock.tick() => {
                    display.tick();
                    told(awaited, &seen, &mut states, display);
                    if over(awaited, &states)? {
                        return Ok(());
                    }
                    if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                        return Err(late(awaited, &states));
                    }
                    continue;
                }
            };
            let Some((kind, Ok(event))) = event else {
                break;
            };
            if take(&mut seen, kind, event) {
                told(awaited, &seen, &mut states, display);
                if over(awaited, &states)? {
                    return Ok(());
                }
            }
        }
        tokio::time::sleep(BREATH).await;
    }
}

type Watches = SelectAll<
    futures_util::stream::BoxStream<'static, (&'static str, orc_kube::Result<WatchEvent>)>,
>;

/// One watch for each kind and namespace, and one for the pods there.
async fn watches(objects: &dyn Objects, awaited: &[Awaited]) -> Result<Watches> {
    let mut scopes: Vec<Scope> = Vec::new();
    for one in awaited {
        for kind in [one.target.kind, &POD as &'static ObjectKind] {
            let scope = Scope::inside(kind, &one.target.namespace);
            if !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }
    }
    let mut all = Watches::new();
    for scope in scopes {
        let watch: Watch = objects.watch(&scope, &WatchOptions::default()).await?;
        let kind = scope.kind.plural;
        all.push(watch.map(move |event| (kind, event)).boxed());
    }
    Ok(all)
}

/// Whether anything changed.
fn take(seen: &mut Seen, kind: &'static str, event: WatchEvent) -> bool {
    let object = event.object();
    let place = (
        kind,
        object.namespace().to_owned(),
        object.name().to_owned(),
    );
    match event {
        WatchEvent::Added(object) | WatchEvent::Modified(object) => {
            seen.insert(place, object);
            true
        }
        WatchEvent::Deleted(_) => seen.remove(&place).is_some(),
        WatchEvent::Bookmark(_) => false,
    }
}

/// Shows what is new.
fn told(awaited: &[Awaited], seen: &Seen, states: &mut [Option<Readiness>], display: &Progress) {
    for (id, (one, state)) in awaited.iter().zip(states).enumerate() {
        let target = &one.target;
        let place = (
            target.kind.plural,
            target.namespace.clone(),
            target.name.clone(),
        );
        let now = match seen.get(&place) {
            Some(object) => with_trouble(readiness(object), object, seen),
            None => Readiness::Waiting("not created yet".into()),
        };
        if state.as_ref() == Some(&now) {
            continue;
        }
        let (text, phase) = match &now {
            Readiness::Ready => ("Running", Phase::Done),
            Readiness::Waiting(why) => ("Starting", Phase::Waiting(why.clone())),
            Readiness::Failed(why) => ("Error", Phase::Failed(why.clone())),
        };
        display.event(OperationEvent {
            id,
            subject: one.subject.clone(),
            text: text.to_owned(),
            phase,
        });
        *state = Some(now);
    }
}

/// What waits says why, if one of its pods knows.
fn with_trouble(state: Readiness, object: &Object, seen: &Seen) -> Readiness {
    let (Readiness::Waiting(text) | Readiness::Failed(text)) = &state else {
        return state;
    };
    let selector = object.texts(&["spec", "selector", "matchLabels"]);
    let is_own = |pod: &&Object| {
        !selector.is_empty()
            && pod.namespace() == object.namespace()
            && !pod.is_being_deleted()
            && selector
                .iter()
                .all(|(key, value)| pod.label(key) == Some(value))
    };
    let pods = seen
        .iter()
        .filter(|((kind, ..), _)| *kind == POD.plural)
        .map(|(_, pod)| pod);
    let mut pods: Vec<&Object> = pods.filter(is_own).collect();
    pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_time()));
    match (pods.into_iter().find_map(trouble), state.clone()) {
        (Some(why), Readiness::Waiting(_)) => Readiness::Waiting(format!("{text} ({why})")),
        (Some(why), Readiness::Failed(_)) => Readiness::Failed(format!("{text} ({why})")),
        (_, state) => state,
    }
}

/// Whether there is nothing left to wait for.
fn over(awaited: &[Awaited], states: &[Option<Readiness>]) -> Result<bool> {
    let is_open =
        |state: &Option<Readiness>| !matches!(state, Some(Readiness::Ready | Readiness::Failed(_)));
    if states.iter().any(is_open) {
        return Ok(false);
    }
    let failed = awaited
        .iter()
        .zip(states)
        .filter_map(|(one, state)| match state {
            Some(Readiness::Failed(why)) => Some(Error::invalid(format!("{}: {why}", one.subject))),
            _ => None,
        });
    Error::all(failed)?;
    Ok(true)
}

fn late(awaited: &[Awaited], states: &[Option<Readiness>]) -> Error {
    let open = awaited
        .iter()
        .zip(states)
        .filter_map(|(one, state)| match state {
            Some(Readiness::Ready) => None,
            Some(Readiness::Waiting(why) | Readiness::Failed(why)) => {
                Some(format!("{}: {why}", one.subject))
            }
            None => Some(one.subject.clone()),
        });
    let open: Vec<String> = open.collect();
    Error::timeout(format!(
        "timed out waiting for readiness: {}",
        open.join("; ")
    ))
}
