//! Contract tests for disk usage, pruning and storage checks.

use std::collections::BTreeMap;

use crate::contract::fixture::Fixture;
use crate::network::NetworkSpec;
use crate::storage::unused::{PruneFilter, PruneKind, PruneReport, PruneRequest};
use crate::storage::{CachePrune, CheckOptions, UsageQuery};
use crate::volume::VolumeSpec;

pub(crate) async fn reports_disk_usage(fixture: Fixture) {
    let name = fixture.create("c", &fixture.spec(&["true"])).await;
    let id = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect")
        .id;
    let volume = fixture.name("v");
    let spec = VolumeSpec {
        name: volume.clone(),
        ..VolumeSpec::default()
    };
    fixture
        .host
        .create_volume(&spec)
        .await
        .expect("create the volume");
    let usage = fixture.host.disk_usage(&UsageQuery::everything()).await;
    let usage = usage.expect("get disk usage");
    assert!(usage.containers.iter().any(|entry| entry.id == id));
    let reported = usage.volumes.iter().find(|entry| entry.name == volume);
    assert!(
        reported
            .expect("the volume should be reported")
            .bytes
            .is_some()
    );
    let image = fixture
        .host
        .inspect_image(&fixture.image)
        .await
        .expect("inspect");
    let reported = usage.images.iter().find(|entry| entry.id == image.id);
    let reported = reported.expect("the image should be reported");
    assert!(reported.shared_bytes <= reported.bytes && reported.bytes <= usage.images_bytes);
    assert!(usage.images_unused_bytes <= usage.images_bytes);
    let only = UsageQuery {
        containers: true,
        only_containers: vec![id.clone()],
        ..UsageQuery::default()
    };
    let usage = fixture
        .host
        .disk_usage(&only)
        .await
        .expect("get disk usage");
    let ids: Vec<_> = usage.containers.iter().map(|entry| &entry.id).collect();
    assert_eq!(ids, [&id]);
    assert!(usage.images.is_empty() && usage.volumes.is_empty());
    fixture.remove(&name).await;
    fixture
        .host
        .remove_volume(&volume, false)
        .await
        .expect("remove the volume");
}

pub(crate) async fn prunes_unused_objects(fixture: Fixture) {
    let label = |value: &str| BTreeMap::from([("prune".to_owned(), value.to_owned())]);
    let value = fixture.name("goes");
    let prune = async |kind| -> PruneReport {
        let filter = PruneFilter {
            labels: vec![("prune".into(), Some(value.clone()))],
            ..PruneFilter::default()
        };
        let prune = PruneRequest { kind, filter };
        fixture.host.prune(&prune).await.expect("prune")
    };
    let mut spec = fixture.spec(&["true"]);
    spec.labels.extend(label(&value));
    let to_prune = fixture.create("gone", &spec).await;
    let id = fixture
        .host
        .inspect_container(&to_prune)
        .await
        .expect("inspect")
        .id;
    let kept = fixture.create("kept", &fixture.spec(&["true"])).await;
    assert_eq!(prune(PruneKind::Containers).await.removed, [id]);
    fixture
        .host
        .inspect_container(&kept)
        .await
        .expect("the container should not be pruned");
    fixture.remove(&kept).await;

    let network = NetworkSpec {
        name: fixture.name("net"),
        labels: label(&value),
        ..NetworkSpec::default()
    };
    fixture.host.create_network(&network).await.expect("create");
    assert_eq!(prune(PruneKind::Networks).await.removed, [network.name]);
    let volume = VolumeSpec {
        name: fixture.name("vol"),
        labels: label(&value),
        ..VolumeSpec::default()
    };
    fixture.host.create_volume(&volume).await.expect("create");
    let none = prune(PruneKind::Volumes { named: false }).await;
    assert_eq!(none.removed, [""; 0]);
    let pruned = prune(PruneKind::Volumes { named: true }).await;
    assert_eq!(pruned.removed, [volume.name]);
    let none = prune(PruneKind::Images { named: true }).await;
    assert_eq!((none.images.len(), none.bytes), (0, 0));
    let unknown = CachePrune {
        filters: vec![("id".into(), "no such key".into())],
        ..CachePrune::default()
    };
    let pruned = fixture.host.prune_build_cache(&unknown).await;
    assert_eq!(pruned.expect("prune").removed, [""; 0]);
}

pub(crate) async fn storage_check_finds_no_problems(fixture: Fixture) {
    let options = CheckOptions {
        quick: true,
        repair: false,
    };
    let report = fixture.host.check_storage(options).await.expect("check");
    assert!(report.images > 0, "{report:?}");
    assert_eq!(report.findings, []);
}
