//! Tests of Swarm services on a simulated cluster: the contract suite and service lifecycles.

mod annotations;
mod golden;
mod harness;
mod heartbeats;
mod lifecycle;
mod names;
mod released;
mod round_trip;

use orc_base::Kind;
use orc_host::image::Credentials;
use orc_host::swarm::Services as _;
use orc_kube::kinds::{POD, SECRET};
use orc_kube::{Object, Objects as _, Reason, Scope, Target};
use orc_swarm_api::{logins, read, services};
use serde_json::json;

use self::harness::{TestCluster, service};
use crate::sim::chaos::Chaos;

#[tokio::test]
async fn passes_services_contract() {
    let cluster = TestCluster::new(1).await;
    orc_host::contract::cluster::services(&cluster.swarm, "busybox:latest").await;
}

#[tokio::test]
async fn busy_controllers_do_not_starve_the_scheduler() {
    let mut cluster = TestCluster::new(1).await;
    cluster.drive().await;
    for number in 0..50 {
        let mut pod = Object::new("v1", "Pod", "default", &format!("p{number}"));
        pod.set(
            &["spec", "containers"],
            json!([{ "name": "a", "image": "a" }]),
        );
        cluster
            .create(&Scope::namespaced(&POD, "default"), pod)
            .await;
    }
    // Each pod takes the garbage collector alone one full driver iteration.
    for _ in 0..10 {
        cluster.step_once().await;
    }
    let target = Target::new(&POD, "default", "p49");
    let pod = cluster.objects.get(&target, "").await.unwrap();
    assert_eq!(pod.text(&["spec", "nodeName"]), "n1");
}

#[tokio::test]
async fn failed_read_does_not_leak_the_pull_secret() {
    let cluster = TestCluster::new(1).await;
    let mut spec = service("web", "web:1");
    spec.task.credentials = Some(Credentials::basic("user", "password"));
    cluster.swarm.create_service(&spec).await.unwrap();
    let mut failing = Chaos::new((*cluster.objects).clone(), 0, 0);
    failing.get_failure = Some(Reason::ServiceUnavailable);
    let error = services::remove(&failing, None, "web").await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unavailable);

    cluster.swarm.remove_service("web").await.unwrap();
    let secrets = read::list(&*cluster.objects, &SECRET).await.unwrap();
    assert!(secrets.is_empty());
}

#[tokio::test]
async fn logins_are_moved_out_of_the_namespace_and_collected() {
    let cluster = TestCluster::new(1).await;
    let objects = &*cluster.objects;
    let names = async || {
        let all = read::list(objects, &SECRET).await.unwrap();
        Vec::from_iter(
            all.iter()
                .map(|secret| format!("{}/{}", secret.namespace(), secret.name())),
        )
    };
    let mut spec = service("web", "web:1");
    spec.task.credentials = Some(Credentials::basic("user", "password"));
    cluster.swarm.create_service(&spec).await.unwrap();
    let stored = "kube-system/orc-login.default.web.registry";
    assert_eq!(names().await, [stored]);

    // As 0.4.0 has stored them, for this service and for one that is gone.
    let login = read::list(objects, &SECRET).await.unwrap().remove(0);
    let target = Target::for_object(&SECRET, &login);
    objects.delete(&target, &Default::default()).await.unwrap();
    for name in ["web.registry", "gone.registry"] {
        let mut old = Object::new("v1", "Secret", "default", name);
        for path in [&["metadata", "labels"][..], &["type"], &["data"]] {
            old.set(path, login.get(path).clone());
        }
        cluster
            .create(&Scope::namespaced(&SECRET, "default"), old)
            .await;
    }
    let now = login.creation_time().unwrap();
    logins::reconcile(objects, now).await.unwrap();
    assert_eq!(names().await, ["default/gone.registry", stored]);
    let moved = objects.get(&target, "").await.unwrap();
    assert_eq!(moved.get(&["data"]), login.get(&["data"]));
    let later = now.plus(std::time::Duration::from_secs(3600));
    logins::reconcile(objects, later).await.unwrap();
    assert_eq!(names().await, [stored]);
}
