//! `down`: golden plans.

use orc_host::Containers as _;

use super::support::{assert_plan, fake_host, observed_state, plan_and_apply, plan_of, project_up};
use crate::model::Project;
use crate::plan::{Down, Goal, RemoveImages};

const TEXT: &str = "
services:
  web: {image: busybox, command: httpd, depends_on: [db]}
  db: {image: busybox, command: sleep 1, volumes: ['data:/data', /cache]}
  off: {image: busybox, profiles: [x]}
volumes: {data: {}}
";

#[tokio::test]
async fn stops_in_reverse_order_and_removes_everything() {
    let host = fake_host();
    let project = project_up(&host, TEXT).await;
    let down = Goal::Down(Down {
        volumes: true,
        images: Some(RemoveImages::All),
        ..Down::default()
    });
    assert_plan(
        &plan_of(&host, &project, &down).await.unwrap(),
        "
        0 stop demo-web-1  (down)
        1 remove demo-web-1  (down)  after 0
        2 stop demo-db-1  (down)  after 1
        3 remove demo-db-1  (down)  after 2
        4 remove network demo_default  (down)  after 1 3
        5 remove volume demo_data  (down --volumes)  after 1 3
        6 remove image busybox  (down --rmi)  after 1 3
        ",
    );
    plan_and_apply(&host, &project, &down).await.unwrap();
    let remaining = observed_state(&host, &project).await;
    assert!(
        remaining.containers.is_empty()
            && remaining.volumes.is_empty()
            && remaining.images.is_empty()
    );
    assert_eq!(remaining.networks.keys().collect::<Vec<_>>(), ["bridge"]);
    assert_plan(&plan_of(&host, &project, &down).await.unwrap(), "");
}

#[tokio::test]
async fn keeps_volumes_and_images_by_default() {
    let host = fake_host();
    let project = project_up(&host, TEXT).await;
    plan_and_apply(&host, &project, &Goal::Down(Down::default()))
        .await
        .unwrap();
    let remaining = observed_state(&host, &project).await;
    assert!(remaining.volumes.contains_key("demo_data"));
    assert_eq!(remaining.images.len(), 1);
}

#[tokio::test]
async fn works_by_name_when_the_files_are_gone() {
    let host = fake_host();
    project_up(&host, TEXT).await;
    let named = Project {
        name: "demo".into(),
        ..Project::default()
    };
    let down = Goal::Down(Down {
        volumes: true,
        ..Down::default()
    });
    assert_plan(
        &plan_of(&host, &named, &down).await.unwrap(),
        "
        0 stop demo-web-1  (down)
        1 remove demo-web-1  (down)  after 0
        2 stop demo-db-1  (down)  after 1
        3 remove demo-db-1  (down)  after 2
        4 remove network demo_default  (down)  after 1 3
        5 remove volume demo_data  (down --volumes)  after 1 3
        ",
    );
}

#[tokio::test]
async fn partial_down_keeps_the_network() {
    let host = fake_host();
    let project = project_up(&host, TEXT).await;
    let down = Goal::Down(Down {
        services: vec!["web".into()],
        ..Down::default()
    });
    assert_plan(
        &plan_of(&host, &project, &down).await.unwrap(),
        "
        0 stop demo-web-1  (down)
        1 remove demo-web-1  (down)  after 0
        ",
    );
}

#[tokio::test]
async fn keeps_network_used_by_another_container() {
    let host = fake_host();
    let project = project_up(&host, TEXT).await;
    let spec = orc_host::container::ContainerSpec {
        image: "busybox".into(),
        command: Some(vec!["sleep".into(), "1".into()]),
        networks: vec![orc_host::network::EndpointSpec {
            network: "demo_default".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    host.create_container(Some("guest"), &spec).await.unwrap();
    host.start_container("guest").await.unwrap();
    let plan = plan_of(&host, &project, &Goal::Down(Down::default()))
        .await
        .unwrap();
    assert!(!plan.to_string().contains("remove network"), "{plan}");
    assert!(
        plan.warnings[0].contains("still in use by container guest"),
        "{:?}",
        plan.warnings
    );
}

#[tokio::test]
async fn unknown_services_are_rejected() {
    let host = fake_host();
    let project = project_up(&host, TEXT).await;
    let down = Goal::Down(Down {
        services: vec!["wbe".into()],
        ..Down::default()
    });
    let error = plan_of(&host, &project, &down)
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(error, "no such service: wbe: did you mean `web`?");
}
