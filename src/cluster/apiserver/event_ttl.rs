//! Deletes Events after an hour, like kube-apiserver's `--event-ttl`.

use std::time::Duration;

use orc_base::Time;

use orc_kube::Object;
use orc_kube::Result;
use orc_kube::kinds::{CORE_EVENT, last_seen};
use orc_kube::{DeleteOptions, ListOptions, Objects, Scope, Target, Write, WriteOptions};

/// Measured from when the event was last seen.
const EVENT_TTL: Duration = Duration::from_secs(3600);
/// Maximum number of deletions in one transaction.
const BATCH_SIZE: usize = 100;

/// Deletes expired events. A batch that fails does not hold up the others.
pub async fn delete_expired_events(objects: &dyn Objects, now: Time) -> Result<()> {
    let all = Scope::all(&CORE_EVENT);
    let list = objects.list(&all, &ListOptions::default()).await?;
    let is_expired = |event: &&Object| {
        last_seen(event)
            .is_some_and(|seen| now.since(seen) > EVENT_TTL || seen.is_far_ahead_of(now))
    };
    let deletions: Vec<Write> = list
        .items
        .iter()
        .filter(is_expired)
        .map(|event| Write::Delete {
            target: Target::for_object(&CORE_EVENT, event),
            options: DeleteOptions::default(),
        })
        .collect();
    let mut result = Ok(());
    for batch in deletions.chunks(BATCH_SIZE) {
        let deleted = objects
            .transact(batch.to_vec(), &WriteOptions::by("events"))
            .await;
        if let Err(error) = deleted {
            result = Err(error.status);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::FakeClock;
    use orc_store::MemoryStore;
    use serde_json::json;

    use super::*;
    use crate::local::{LocalObjects, Settings};
    use orc_kube::format_time;

    #[tokio::test]
    async fn deletes_events_older_than_an_hour() {
        let clock = Arc::new(FakeClock::default());
        let store = Arc::new(MemoryStore::default());
        let objects = LocalObjects::new(store, clock, Settings::default());
        let options = WriteOptions::by("test");
        let namespace = Object::new("v1", "Namespace", "", "a");
        let scope = Scope::all(&orc_kube::kinds::NAMESPACE);
        objects.create(&scope, namespace, &options).await.unwrap();
        let now = Time::from_secs(1_000_000);
        for (name, age) in [("old", 3700), ("new", 3500)] {
            let mut event = Object::new("v1", "Event", "a", name);
            let pod = json!({ "apiVersion": "v1", "kind": "Pod", "namespace": "a", "name": "p" });
            event.set(&["involvedObject"], pod);
            let seen = format_time(Time::from_secs(now.secs() - age));
            event.set(&["lastTimestamp"], seen);
            let scope = Scope::namespaced(&CORE_EVENT, "a");
            objects.create(&scope, event, &options).await.unwrap();
        }
        delete_expired_events(&objects, now).await.unwrap();
        let all = Scope::all(&CORE_EVENT);
        let remaining = objects.list(&all, &ListOptions::default()).await.unwrap();
        let names: Vec<&str> = remaining.items.iter().map(Object::name).collect();
        assert_eq!(names, ["new"]);
    }
}
