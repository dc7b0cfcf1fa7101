//! Tests of how damage is classified and repaired.

use std::future::ready;
use std::time::Duration;

use orc_store::SecretKey;

use super::*;
use crate::fixtures;
use crate::test_support::{create, manager, only_manager};

fn one_of_two_managers() -> MemberRecord {
    let mut record = only_manager(Duration::ZERO);
    record
        .join_response
        .managers
        .push(manager("node2", "192.0.2.2:2377"));
    record
}

#[tokio::test]
async fn only_a_manager_with_peers_may_start_without_a_store() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    diagnose(directory, &one_of_two_managers(), ready(Ok(())))
        .await
        .unwrap();
    let alone = only_manager(Duration::ZERO);
    let error = diagnose(directory, &alone, ready(Ok(())))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("orc swarm recover --from"),
        "{error}"
    );
    assert!(!store_directory(directory).exists());
}

#[tokio::test]
async fn a_failed_start_is_blamed_on_the_store_only_if_it_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fixtures::extract("d4f267e2/cluster.tar.gz", directory);
    let (alone, with_peer) = (only_manager(Duration::ZERO), one_of_two_managers());
    let fail = async |record: &MemberRecord, kind: Kind| {
        let start = ready(Err::<(), _>(
            Error::internal("start failed").with_kind(kind),
        ));
        diagnose(directory, record, start).await.unwrap_err()
    };
    assert_eq!(fail(&alone, Kind::Conflict).await.kind(), Kind::Conflict);

    std::fs::write(directory.join("store.key"), SecretKey::generate().0).unwrap();
    let error = fail(&alone, Kind::Conflict).await.to_string();
    assert!(error.contains("orc swarm recover"), "{error}");
    let error = fail(&with_peer, Kind::Conflict).await.to_string();
    assert!(error.contains("orc swarm leave --force"), "{error}");
    // A full disk or a newer format is no reason to discard the store.
    for kind in [Kind::Exhausted, Kind::Unsupported] {
        assert_eq!(fail(&with_peer, kind).await.kind(), kind);
    }
}

#[tokio::test]
async fn a_corrupt_record_is_rewritten_only_on_repair() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let identity = create(directory, one_of_two_managers());
    std::fs::write(directory.join("member.json"), "{").unwrap();
    for (repair, outcome) in [
        (false, CheckOutcome::Unresolved),
        (true, CheckOutcome::Repaired),
    ] {
        let findings = check(directory, &identity, true, repair).await;
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(
            (findings[0].kind.as_str(), &findings[0].outcome),
            ("record", &outcome)
        );
    }
    assert!(check(directory, &identity, true, false).await.is_empty());
}
