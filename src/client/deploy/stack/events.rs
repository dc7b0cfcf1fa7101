//! The container events of a project on a cluster, derived from the changes of its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::clock::{Clock, SystemClock};
use orc_base::{Error, Result};
use orc_compose::state::task_containers;
use orc_compose::state::watcher::Watcher;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::Stream;
use orc_host::swarm::Services;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

type Containers = BTreeMap<String, Container>;

/// Streams `create`, `start`, `die` and `destroy` events from now on.
pub(crate) async fn watch(
    cluster: Arc<dyn Services>,
    project: &str,
    filter: EventFilter,
) -> Result<Stream<Event>> {
    if filter.since.is_some() {
        return Err(Error::unsupported(
            "a cluster keeps no past container events: remove `--since`, or see `orc compose ps --cluster -a`",
        ));
    }
    let mut watcher = Watcher::start(cluster, project).await;
    let first = read(&mut watcher).await?;
    let state = (watcher, filter);
    let batches = stream::try_unfold((first, state), |(before, mut state)| async move {
        let (watcher, filter) = &mut state;
        if filter.until.is_some_and(|until| until <= SystemClock.now()) {
            return Ok::<_, Error>(None);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = read(watcher).await?;
        let mut events = diff_events(&before, &now);
        events.retain(|event| filter.matches(event));
        Ok(Some((stream::iter(events).map(Ok), (now, state))))
    });
    Ok(batches.try_flatten().boxed())
}

async fn read(watcher: &mut Watcher) -> Result<Containers> {
    let all = task_containers::from_deployed(&*watcher.read(None).await?).into_iter();
    Ok(all
        .filter(|container| !container.id.is_empty())
        .map(|container| (container.id.clone(), container))
        .collect())
}

fn diff_events(before: &Containers, now: &Containers) -> Vec<Event> {
    let mut events = Vec::new();
    let gone = before.iter().filter(|(id, _)| !now.contains_key(*id));
    for (id, container) in gone.chain(now) {
        let [old, new] = [before, now].map(|all| all.get(id).map(|container| &container.state));
        let [was_running, is_running] =
            [old, new].map(|state| state.is_some_and(|state| state.is_running()));
        let actions = [
            ("create", old.is_none()),
            ("die", was_running && old != new),
            ("start", is_running && old != new),
            ("destroy", new.is_none()),
        ];
        for (action, _) in actions.into_iter().filter(|(_, happened)| *happened) {
            let mut attributes = container.labels.clone();
            attributes.insert("name".into(), container.name.clone());
            attributes.insert("image".into(), container.spec.image.clone());
            events.push(Event {
                time: SystemClock.now(),
                origin: Default::default(),
                subject: Subject::Container,
                action: action.to_owned(),
                id: id.clone(),
                attributes,
            });
        }
    }
    events
}
