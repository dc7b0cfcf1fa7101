//! Compacted resource versions, expired continue tokens, and watch bookmarks.

use futures_util::StreamExt as _;
use orc_store::Limits;

use super::{config_map, fixture};
use orc_kube::kinds::CONFIG_MAP;
use orc_kube::{ListOptions, Objects as _, Scope, VersionMatch, WatchEvent, WatchOptions};

const LIMITS: Limits = Limits {
    events: 10,
    bytes: 1 << 20,
};

#[tokio::test]
async fn compacted_versions_yield_410() {
    let fixture = fixture(LIMITS).await;
    let scope = Scope::namespaced(&CONFIG_MAP, "a");
    for index in 0..5 {
        fixture
            .create(config_map(&format!("m{index}")))
            .await
            .unwrap();
    }
    let mut options = ListOptions {
        limit: 2,
        ..ListOptions::default()
    };
    let first = fixture.objects.list(&scope, &options).await.unwrap();
    let watch = WatchOptions {
        version: first.version.clone(),
        ..WatchOptions::default()
    };
    let mut slow = fixture.objects.watch(&scope, &watch).await.unwrap();
    for index in 5..20 {
        fixture
            .create(config_map(&format!("m{index:02}")))
            .await
            .unwrap();
    }
    let exact = ListOptions {
        version: first.version.clone(),
        version_match: VersionMatch::Exact,
        ..ListOptions::default()
    };
    assert_eq!(
        fixture
            .objects
            .list(&scope, &exact)
            .await
            .unwrap_err()
            .code(),
        410
    );
    let status = fixture.objects.watch(&scope, &watch).await.unwrap_err();
    assert!(
        status.code() == 410 && status.message().starts_with("too old resource version"),
        "{status}"
    );
    let last = loop {
        match slow.next().await.expect("the watch must end with an error") {
            Ok(_) => {}
            Err(status) => break status,
        }
    };
    assert_eq!(last.code(), 410);
    assert!(slow.next().await.is_none());
    // The error carries a token that continues the list at the current version.
    options.continue_token = first.continue_token;
    let status = fixture.objects.list(&scope, &options).await.unwrap_err();
    assert_eq!(status.code(), 410);
    let body = status.to_json();
    options.continue_token = body["metadata"]["continue"].as_str().unwrap().to_owned();
    let next = fixture.objects.list(&scope, &options).await.unwrap();
    assert_eq!(next.items[0].name(), "m10");
    options.continue_token = "nonsense".to_owned();
    assert_eq!(
        fixture
            .objects
            .list(&scope, &options)
            .await
            .unwrap_err()
            .code(),
        400
    );
}

#[tokio::test]
async fn bookmarks_advance_on_changes_in_other_namespaces() {
    let fixture = fixture(Limits::default()).await;
    fixture.create_namespace("b").await;
    let created = fixture.create(config_map("m")).await.unwrap();
    let options = WatchOptions {
        version: created.resource_version().to_owned(),
        bookmarks: true,
        ..WatchOptions::default()
    };
    let mut watch = fixture
        .objects
        .watch(&Scope::namespaced(&CONFIG_MAP, "b"), &options)
        .await
        .unwrap();
    let other = fixture.create(config_map("n")).await.unwrap();
    let Some(Ok(WatchEvent::Bookmark(bookmark))) = watch.next().await else {
        panic!("expected a bookmark")
    };
    assert_eq!(bookmark.resource_version(), other.resource_version());
    assert_eq!(bookmark.kind(), "ConfigMap");
}

#[tokio::test]
async fn a_continue_token_expires_after_five_minutes() {
    let fixture = fixture(Limits::default()).await;
    for name in ["a", "b"] {
        fixture.create(config_map(name)).await.unwrap();
    }
    let scope = Scope::namespaced(&CONFIG_MAP, "a");
    let mut options = ListOptions {
        limit: 1,
        ..ListOptions::default()
    };
    options.continue_token = fixture
        .objects
        .list(&scope, &options)
        .await
        .unwrap()
        .continue_token;
    fixture.clock.advance(std::time::Duration::from_secs(299));
    fixture.objects.list(&scope, &options).await.unwrap();
    fixture.clock.advance(std::time::Duration::from_secs(2));
    assert_eq!(
        fixture
            .objects
            .list(&scope, &options)
            .await
            .unwrap_err()
            .code(),
        410
    );
}
