//! Waits until applied objects are ready, and reports their progress.
//!
//! Watches the objects' kinds and the pods in their namespaces, whose status explains why a rollout is stuck.
//! A watch that ends is restarted from the current state.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::SelectAll;
use orc_base::{Error, Result};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_kube::kinds::POD;
use orc_kube::{Object, ObjectKind, Objects, Scope, Target, Watch, WatchEvent, WatchOptions};
use orc_terminal::progress::{Progress, TICK_INTERVAL};
use tokio::time::Instant;

use crate::readiness::{Readiness, pod_problem, readiness};

const REWATCH_DELAY: Duration = Duration::from_millis(200);

/// An object to wait for.
#[derive(Debug, Clone)]
pub struct WaitTarget {
    /// The name shown to the user, such as `Service web`.
    pub subject: String,
    pub target: Target,
}

/// Watched objects by plural, namespace and name.
type Cache = BTreeMap<(&'static str, String, String), Object>;

/// Waits until every target is ready or has failed, or until `timeout` expires.
pub async fn wait_until_ready(
    objects: &dyn Objects,
    targets: &[WaitTarget],
    timeout: Option<Duration>,
    display: &Progress,
) -> Result<()> {
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let mut states: Vec<Option<Readiness>> = vec![None; targets.len()];
    let mut cache = Cache::new();
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    loop {
        let mut watches = start_watches(objects, targets).await?;
        // A new watch starts by listing all objects, and some cached ones may have been deleted since the
        // last watch.
        cache.clear();
        loop {
            let event = tokio::select! {
                event = watches.next() => event,
                _ = ticker.tick() => {
                    display.tick();
                    report_changes(targets, &cache, &mut states, display);
                    if is_finished(targets, &states)? {
                        return Ok(());
                    }
                    if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                        return Err(timeout_error(targets, &states));
                    }
                    continue;
                }
            };
            let Some((kind, Ok(event))) = event else {
                break;
            };
            if apply_event(&mut cache, kind, event) {
                report_changes(targets, &cache, &mut states, display);
                if is_finished(targets, &states)? {
                    return Ok(());
                }
            }
        }
        tokio::time::sleep(REWATCH_DELAY).await;
    }
}

type Watches = SelectAll<
    futures_util::stream::BoxStream<'static, (&'static str, orc_kube::Result<WatchEvent>)>,
>;

/// Starts one watch per kind and namespace, and one for the pods of each namespace.
async fn start_watches(objects: &dyn Objects, targets: &[WaitTarget]) -> Result<Watches> {
    let mut scopes: Vec<Scope> = Vec::new();
    for item in targets {
        for kind in [item.target.kind, &POD as &'static ObjectKind] {
            let scope = Scope::namespaced(kind, &item.target.namespace);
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

/// Returns whether the cache changed.
fn apply_event(cache: &mut Cache, kind: &'static str, event: WatchEvent) -> bool {
    let object = event.object();
    let key = (
        kind,
        object.namespace().to_owned(),
        object.name().to_owned(),
    );
    match event {
        WatchEvent::Added(object) | WatchEvent::Modified(object) => {
            cache.insert(key, object);
            true
        }
        WatchEvent::Deleted(_) => cache.remove(&key).is_some(),
        WatchEvent::Bookmark(_) => false,
    }
}

/// Updates `states` and displays each state that changed.
fn report_changes(
    targets: &[WaitTarget],
    cache: &Cache,
    states: &mut [Option<Readiness>],
    display: &Progress,
) {
    for (id, (item, state)) in targets.iter().zip(states).enumerate() {
        let target = &item.target;
        let key = (
            target.kind.plural,
            target.namespace.clone(),
            target.name.clone(),
        );
        let current = match cache.get(&key) {
            Some(object) => with_pod_problem(readiness(object), object, cache),
            None => Readiness::Waiting("not created yet".into()),
        };
        if state.as_ref() == Some(&current) {
            continue;
        }
        let (text, phase) = match &current {
            Readiness::Ready => ("Running", Phase::Done),
            Readiness::Waiting(reason) => ("Starting", Phase::Waiting(reason.clone())),
            Readiness::Failed(reason) => ("Error", Phase::Failed(reason.clone())),
        };
        display.event(OperationEvent {
            id,
            subject: item.subject.clone(),
            text: text.to_owned(),
            phase,
        });
        *state = Some(current);
    }
}

/// Appends the problem of one of the object's pods to the reason, preferring the newest pod.
fn with_pod_problem(state: Readiness, object: &Object, cache: &Cache) -> Readiness {
    let (Readiness::Waiting(text) | Readiness::Failed(text)) = &state else {
        return state;
    };
    let selector = object.string_map(&["spec", "selector", "matchLabels"]);
    let is_selected = |pod: &&Object| {
        !selector.is_empty()
            && pod.namespace() == object.namespace()
            && !pod.is_being_deleted()
            && selector
                .iter()
                .all(|(key, value)| pod.label(key) == Some(value))
    };
    let pods = cache
        .iter()
        .filter(|((kind, ..), _)| *kind == POD.plural)
        .map(|(_, pod)| pod);
    let mut pods: Vec<&Object> = pods.filter(is_selected).collect();
    pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_time()));
    match (pods.into_iter().find_map(pod_problem), state.clone()) {
        (Some(reason), Readiness::Waiting(_)) => Readiness::Waiting(format!("{text} ({reason})")),
        (Some(reason), Readiness::Failed(_)) => Readiness::Failed(format!("{text} ({reason})")),
        (_, state) => state,
    }
}

/// Whether no target is pending. Once that is so, fails if any target has failed.
fn is_finished(targets: &[WaitTarget], states: &[Option<Readiness>]) -> Result<bool> {
    let is_pending =
        |state: &Option<Readiness>| !matches!(state, Some(Readiness::Ready | Readiness::Failed(_)));
    if states.iter().any(is_pending) {
        return Ok(false);
    }
    let failed = targets
        .iter()
        .zip(states)
        .filter_map(|(item, state)| match state {
            Some(Readiness::Failed(reason)) => {
                Some(Error::invalid(format!("{}: {reason}", item.subject)))
            }
            _ => None,
        });
    Error::all(failed)?;
    Ok(true)
}

fn timeout_error(targets: &[WaitTarget], states: &[Option<Readiness>]) -> Error {
    let pending = targets
        .iter()
        .zip(states)
        .filter_map(|(item, state)| match state {
            Some(Readiness::Ready) => None,
            Some(Readiness::Waiting(reason) | Readiness::Failed(reason)) => {
                Some(format!("{}: {reason}", item.subject))
            }
            None => Some(item.subject.clone()),
        });
    let pending: Vec<String> = pending.collect();
    Error::timeout(format!(
        "timed out waiting for readiness: {}",
        pending.join("; ")
    ))
}
