//! The conformance suite that every [`Store`] implementation must pass.

#![expect(clippy::unwrap_used, reason = "test code may panic on failure")]

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use orc_base::Kind;

use crate::map::Limits;
use crate::model::{
    Change, CommitResult, Consistency, Key, Precondition, Range, Revision, Transaction, Update,
};
use crate::{Store, Watch};

/// The history limits of the store under test.
pub const LIMITS: Limits = Limits {
    events: 100,
    bytes: 1 << 20,
};

const TIMEOUT: Duration = Duration::from_secs(10);

fn key(name: &str) -> Key {
    Key::new(name).unwrap()
}

async fn put(store: &dyn Store, name: &str, value: &str) -> Revision {
    let transaction = Transaction {
        preconditions: Vec::new(),
        changes: vec![Change::Put(key(name), Bytes::from(value.to_owned()))],
    };
    match store.commit(transaction).await.unwrap() {
        CommitResult::Committed { revision } => revision,
        rejected @ CommitResult::Rejected { .. } => panic!("{rejected:?}"),
    }
}

/// Returns the next `count` events as `key=value` or `-key`, and asserts that revisions increase.
async fn next_events(watch: &mut Watch, count: usize) -> Vec<String> {
    let (mut events, mut last) = (Vec::new(), Revision::default());
    while events.len() < count {
        let next = tokio::time::timeout(TIMEOUT, watch.next()).await;
        match next
            .expect("timed out waiting for a watch update")
            .expect("the watch ended unexpectedly")
            .unwrap()
        {
            Update::Bookmark(revision) => assert!(revision >= last),
            Update::Event(event) => {
                assert!(event.revision() > last);
                last = event.revision();
                events.push(match &*event {
                    crate::Event::Put { entry, .. } => {
                        format!("{}={}", entry.key, String::from_utf8_lossy(&entry.value))
                    }
                    crate::Event::Removed { previous, .. } => format!("-{}", previous.key),
                });
            }
        }
    }
    events
}

/// Runs the suite on an empty store configured with [`LIMITS`].
pub async fn check(store: &dyn Store) {
    check_reads_and_preconditions(store).await;
    check_watches(store).await;
    check_hinted_watches(store).await;
    check_compaction(store).await;
}

async fn check_reads_and_preconditions(store: &dyn Store) {
    let first = put(store, "a/1", "one").await;
    let second = put(store, "a/2", "two").await;
    assert!(second > first);
    let found = store.get(&key("a/1"), Consistency::Latest).await.unwrap();
    let entry = found.entry.unwrap();
    assert_eq!((&entry.value[..], entry.modified), (&b"one"[..], first));
    assert!(found.revision >= second);
    let range = Range {
        prefix: "a/".to_owned(),
        ..Range::default()
    };
    let past = store
        .list(&range, Consistency::Exactly(first))
        .await
        .unwrap();
    assert_eq!((past.entries.len(), past.revision), (1, first));
    let now = store
        .list(&range, Consistency::AtLeast(second))
        .await
        .unwrap();
    assert_eq!(now.entries.len(), 2);
    let page = Range { limit: 1, ..range };
    let page = store.list(&page, Consistency::Local).await.unwrap();
    assert_eq!((page.entries.len(), page.remaining), (1, 1));
    let transaction = |revision| Transaction {
        preconditions: vec![Precondition::Unchanged(key("a/1"), revision)],
        changes: vec![
            Change::Put(key("a/1"), Bytes::from_static(b"three")),
            Change::Remove(key("a/2")),
        ],
    };
    let result = store.commit(transaction(second)).await.unwrap();
    let rejected = CommitResult::Rejected {
        precondition: 0,
        current: Some(entry),
    };
    assert_eq!(result, rejected);
    let result = store.commit(transaction(first)).await.unwrap();
    let CommitResult::Committed { revision } = result else {
        panic!("{result:?}")
    };
    let result = store.get(&key("a/2"), Consistency::Latest).await.unwrap();
    assert_eq!((result.entry, result.revision), (None, revision));
    let future = Revision(revision.0 + 1000);
    let error = store.get(&key("a/1"), Consistency::Exactly(future)).await;
    assert_eq!(error.unwrap_err().kind(), Kind::Invalid);
    let twice = Transaction {
        preconditions: Vec::new(),
        changes: vec![Change::Remove(key("x")), Change::Remove(key("x"))],
    };
    let error = store.commit(twice).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Invalid);
}

async fn check_watches(store: &dyn Store) {
    let start = put(store, "w/0", "before").await;
    let mut from_now = store.watch("w/", start).await.unwrap();
    put(store, "w/1", "x").await;
    put(store, "elsewhere", "y").await;
    let last = put(store, "w/1", "z").await;
    let remove = Transaction {
        preconditions: Vec::new(),
        changes: vec![Change::Remove(key("w/0")), Change::Remove(key("w/1"))],
    };
    store.commit(remove).await.unwrap();
    let all = ["w/1=x", "w/1=z", "-w/0", "-w/1"];
    assert_eq!(next_events(&mut from_now, 4).await, all);
    let mut again = store.watch("w/", start).await.unwrap();
    assert_eq!(next_events(&mut again, 4).await, all);
    let mut between = store.watch("w/", last).await.unwrap();
    assert_eq!(next_events(&mut between, 2).await, all[2..]);
    // Resume between the two changes of one transaction.
    let middle = Revision(last.0 + 1);
    let mut inside = store.watch("w/", middle).await.unwrap();
    assert_eq!(next_events(&mut inside, 1).await, all[3..]);
}

/// A hinted watch reports entries as they gain and lose the value, and does not expire when unrelated changes
/// overflow the history.
async fn check_hinted_watches(store: &dyn Store) {
    let index = crate::Index {
        prefix: "h/".into(),
        field: "node",
        max_len: 2,
    };
    let hint = Some(crate::IndexHint {
        index,
        value: "a".into(),
    });
    let range = Range {
        prefix: "h/".into(),
        hint: hint.clone(),
        ..Range::default()
    };
    let keys = async |read| {
        let entries = store.list(&range, read).await.unwrap().entries;
        Vec::from_iter(entries.iter().map(|entry| entry.key.to_string()))
    };
    let (on_a, on_ab) = (r#"{"labels":{"node":"x"},"node":"a"}"#, r#"{"node":"ab"}"#);
    let start = put(store, "h/2", on_ab).await;
    put(store, "h/1", on_a).await;
    assert_eq!(keys(Consistency::Latest).await, ["h/1"]);
    let mut watch = store.watch_hinted("h/", hint, start).await.unwrap();
    assert_eq!(next_events(&mut watch, 1).await, [format!("h/1={on_a}")]);
    for _ in 0..=LIMITS.events {
        put(store, "h/2", on_ab).await;
    }
    let both_match = put(store, "h/2", on_a).await;
    assert_eq!(next_events(&mut watch, 1).await, [format!("h/2={on_a}")]);
    put(store, "h/1", on_ab).await;
    assert_eq!(next_events(&mut watch, 1).await, [format!("h/1={on_ab}")]);
    assert_eq!(keys(Consistency::Latest).await, ["h/2"]);
    assert_eq!(keys(Consistency::Exactly(both_match)).await, ["h/1", "h/2"]);
}

async fn check_compaction(store: &dyn Store) {
    let old = put(store, "f", "old").await;
    let mut slow = store.watch("f", old).await.unwrap();
    for n in 0..LIMITS.events + 1 {
        put(store, "f", &n.to_string()).await;
    }
    let result = store.get(&key("f"), Consistency::Exactly(old)).await;
    assert_eq!(result.unwrap_err().kind(), Kind::Expired);
    let result = store.watch("f", old).await;
    assert_eq!(result.unwrap_err().kind(), Kind::Expired);
    let last = tokio::time::timeout(TIMEOUT, async {
        loop {
            match slow.next().await {
                Some(Ok(_)) => {}
                Some(Err(error)) => return error,
                None => panic!("a watch that fell behind should end with an error"),
            }
        }
    });
    assert_eq!(last.await.unwrap().kind(), Kind::Expired);
    assert!(slow.next().await.is_none());
    let now = put(store, "f", "now").await;
    store.compact(now).await.unwrap();
    let retained = store
        .get(&key("f"), Consistency::Exactly(now))
        .await
        .unwrap();
    assert_eq!(&retained.entry.unwrap().value[..], b"now");
    let before = Consistency::Exactly(Revision(now.0 - 1));
    let result = store.get(&key("f"), before).await;
    assert_eq!(result.unwrap_err().kind(), Kind::Expired);
}
