//! Compose names that Kubernetes does not allow, or cannot tell apart.

use orc_host::swarm::{COMPOSE, STACK, ServiceMode, ServiceSpec, Services as _};
use orc_kube::Object;
use orc_swarm::names;

use super::harness::{TestCluster, service};

fn compose(project: &str, name: &str) -> ServiceSpec {
    let mut spec = service(&format!("{project}_{name}"), "web:1");
    spec.labels = [
        (STACK.into(), project.into()),
        (COMPOSE.into(), "true".into()),
    ]
    .into();
    spec
}

#[tokio::test]
async fn every_compose_name_is_deployed_updated_and_removed() {
    let long = "x".repeat(70);
    let job = ServiceMode::ReplicatedJob {
        concurrent: 1,
        completions: 1,
    };
    for (project, mode) in [
        ("shop", ServiceMode::Replicated(1)),
        ("shop_", ServiceMode::Global),
        (&long, job),
    ] {
        let mut cluster = TestCluster::new(1).await;
        let specs =
            ["a_b", "a-b", ".a-b_", "_", &long, &format!("{long}y")].map(|name| ServiceSpec {
                mode,
                ..compose(project, name)
            });
        for spec in &specs {
            cluster.swarm.create_service(spec).await.unwrap();
            for image in ["web:2", "web:3"] {
                cluster
                    .update(&spec.name, |spec| spec.task.container.image = image.into())
                    .await;
            }
        }
        cluster.advance(2).await;
        for ServiceSpec { name, .. } in &specs {
            let tasks = cluster.tasks(name).await;
            assert!(
                matches!(&tasks[..], [task] if task.ends_with("Running web:3")),
                "{name}: {tasks:?}"
            );
            cluster.swarm.remove_service(name).await.unwrap();
        }
    }
}

#[tokio::test]
async fn colliding_projects_and_long_swarm_names_are_refused() {
    let cluster = TestCluster::new(1).await;
    cluster
        .swarm
        .create_service(&compose("my_app", "web"))
        .await
        .unwrap();
    for (spec, text) in [
        (compose("my-app", "web"), "projects my-app and my_app share"),
        (compose("my-app", "db"), "projects my-app and my_app share"),
        (service(&"x".repeat(64), "web:1"), "up to 63"),
    ] {
        let error = cluster.swarm.create_service(&spec).await.unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
    }
}

#[test]
fn hashed_names_are_stable() {
    let stored = include_str!("../../fixtures/optional-members/hashed-service.json");
    let workload = Object::from_value(stored.parse().unwrap()).unwrap();
    assert_eq!(names::service_name(&workload), "shop_a-b_");
    assert_eq!(names::hashed("a-b_"), workload.name());
}
