//! Annotations that are large or unreadable.

use orc_host::container::Mount;
use orc_host::swarm::Services as _;
use orc_kube::kinds::{DEPLOYMENT, NODE, PERSISTENT_VOLUME, POD};
use orc_kube::{ObjectKind, Objects as _, Patch, Target, WriteOptions};
use orc_swarm_api::read::list;
use serde_json::json;

use super::harness::{TestCluster, service};

/// Annotates the first object of a kind.
async fn annotate(cluster: &TestCluster, kind: &'static ObjectKind, key: &str, text: Option<&str>) {
    let target = Target::for_object(kind, &list(&*cluster.objects, kind).await.unwrap()[0]);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: text } } }));
    cluster
        .objects
        .patch(&target, &patch, &WriteOptions::by("test"))
        .await
        .unwrap();
}

/// One node with the service `web` and the unused volume `data`.
async fn cluster() -> TestCluster {
    let mut cluster = TestCluster::new(1).await;
    annotate(
        &cluster,
        &NODE,
        "orc.dev/volumes",
        Some(r#"{"volumes":{"data":""}}"#),
    )
    .await;
    cluster
        .swarm
        .create_service(&service("web", "web:1"))
        .await
        .unwrap();
    cluster.advance(1).await;
    cluster
}

#[tokio::test]
async fn service_with_a_large_environment_is_updated() {
    let mut cluster = cluster().await;
    for text in ["a", "b"] {
        let variable = format!("LARGE={}", text.repeat(70_000));
        cluster
            .update("web", |spec| {
                spec.task.container.env = vec![variable.clone()];
            })
            .await;
    }
    cluster.advance(15).await;
    assert_eq!(
        cluster.state("web").await,
        "1/1 Completed: update completed"
    );
}

#[tokio::test]
async fn service_with_an_unreadable_spec_is_listed_repaired_and_removed() {
    let cluster = cluster().await;
    annotate(&cluster, &DEPLOYMENT, "orc.dev/applied", Some("{")).await;
    let web = cluster.swarm.list_services().await.unwrap().remove(0);
    let updated = cluster.swarm.update_service("web", web.version, &web.spec);
    let error = updated.await.unwrap_err().to_string();
    assert!(
        error.contains("Deployment default/web: annotation orc.dev/applied"),
        "{error}"
    );
    annotate(&cluster, &DEPLOYMENT, "orc.dev/applied", None).await;
    cluster.update("web", |_| {}).await;
    annotate(&cluster, &DEPLOYMENT, "orc.dev/applied", Some("{")).await;
    cluster.swarm.remove_service("web").await.unwrap();
}

#[tokio::test]
async fn prune_keeps_what_an_unreadable_annotation_may_refer_to() {
    let cluster = cluster().await;
    for (kind, key) in [
        (&DEPLOYMENT, "orc.dev/previous"),
        (&POD, "orc.dev/extras"),
        (&PERSISTENT_VOLUME, "orc.dev/move"),
    ] {
        for text in [Some("{"), None] {
            annotate(&cluster, kind, key, text).await;
            let kept = orc_volumes::in_use::read(&*cluster.objects, "n1")
                .await
                .unwrap();
            assert_eq!(kept.volumes.contains("data"), text.is_some(), "{key}");
        }
    }
}

#[tokio::test]
async fn unreadable_lease_holds_back_the_tasks_of_its_volume() {
    let mut cluster = cluster().await;
    annotate(&cluster, &PERSISTENT_VOLUME, "orc.dev/move", Some("{")).await;
    annotate(&cluster, &NODE, "orc.dev/volumes", Some("{")).await;
    let mut db = service("db", "db:1");
    db.task.container.mounts.push(Mount::Volume {
        name: "data".into(),
        target: "/data".into(),
        read_only: false,
        no_copy: false,
        subpath: None,
        labels: [].into(),
        driver: String::new(),
        options: [].into(),
    });
    cluster.swarm.create_service(&db).await.unwrap();
    cluster.advance(2).await;
    let tasks = cluster.tasks("db").await;
    assert!(tasks[0].contains("orc.dev/move is unreadable"), "{tasks:?}");
    annotate(&cluster, &PERSISTENT_VOLUME, "orc.dev/move", None).await;
    cluster.advance(3).await;
    assert_eq!(cluster.state("db").await, "1/1");
}
