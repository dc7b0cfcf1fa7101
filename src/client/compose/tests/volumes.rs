//! Volumes whose configuration changed, inherited anonymous volumes, `volumes_from` and image mounts.

use std::collections::BTreeSet;

use orc_host::{Containers as _, Images as _, Volumes as _};

use super::support::{
    assert_plan, fake_host, observed_state, plan_and_apply, plan_of, project, project_up, up,
};
use crate::plan::{Down, Goal, Up, changed_volumes};

const TEXT: &str = "
services:
  a: {image: busybox, command: sleep 1, volumes: ['data:/data']}
  b: {image: busybox, command: sleep 1, volumes: ['data:/data:ro']}
volumes: {data: {labels: {v: '1'}}}
";

#[tokio::test]
async fn changed_volume_warns_and_is_recreated_on_request() {
    let host = fake_host();
    project_up(&host, TEXT).await;
    let changed = project(&TEXT.replace("v: '1'", "v: '2'"));
    let plan = plan_of(&host, &changed, &up()).await.unwrap();
    assert_plan(&plan, "");
    assert_eq!(
        plan.warnings,
        [
            "volume demo_data does not match the Compose file: `orc up -y` recreates it and deletes its data"
        ]
    );
    let options = Up {
        services: vec!["a".into()],
        ..Up::default()
    };
    let names =
        changed_volumes(&changed, &observed_state(&host, &changed).await, &options).unwrap();
    assert_eq!(names, BTreeSet::from(["demo_data".to_owned()]));
    let goal = Goal::Up(Up {
        renew_volumes: names,
        ..options
    });
    let plan = plan_of(&host, &changed, &goal).await.unwrap();
    assert_plan(
        &plan,
        "
        0 stop demo-a-1  (volume changed)
        1 remove demo-a-1  (volume changed)  after 0
        2 stop demo-b-1  (volume changed)
        3 remove demo-b-1  (volume changed)  after 2
        4 remove volume demo_data  (volume changed)  after 1 3
        5 create volume demo_data  (volume changed)  after 4
        6 create demo-a-1  (volume changed)  after 1 5
        7 start demo-a-1  (volume changed)  after 6
        8 create demo-b-1  (volume changed)  after 3 5
        9 start demo-b-1  (volume changed)  after 8
        ",
    );
    plan_and_apply(&host, &changed, &goal).await.unwrap();
    let volume = host.inspect_volume("demo_data").await.unwrap();
    assert_eq!(volume.labels["v"], "2");
    assert!(plan_of(&host, &changed, &up()).await.unwrap().is_empty());
}

#[tokio::test]
async fn down_with_volumes_removes_inherited_anonymous_volumes() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: sleep 1, volumes: [/anon]}}";
    project_up(&host, text).await;
    let changed = project_up(&host, &text.replace("sleep 1", "sleep 2")).await;
    assert_eq!(host.list_volumes().await.unwrap().len(), 1);
    let name = host.list_volumes().await.unwrap().remove(0).name;
    let goal = Goal::Down(Down {
        volumes: true,
        ..Down::default()
    });
    assert_plan(
        &plan_of(&host, &changed, &goal).await.unwrap(),
        &format!(
            "
            0 stop demo-a-1  (down)
            1 remove demo-a-1  (down)  after 0
            2 remove network demo_default  (down)  after 1
            3 remove volume {name}  (down --volumes)  after 1
            "
        ),
    );
    plan_and_apply(&host, &changed, &goal).await.unwrap();
    assert!(host.list_volumes().await.unwrap().is_empty());
}

#[tokio::test]
async fn volumes_from_orders_and_recreates_dependents() {
    let host = fake_host();
    let text = "
services:
  a: {image: busybox, command: sleep 1, volumes_from: ['b:ro']}
  b: {image: busybox, command: sleep 1, volumes: [/data]}
";
    let plan = plan_of(&host, &project(text), &up()).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create network demo_default  (network is missing)
        1 create demo-b-1  (does not exist)  after 0
        2 start demo-b-1  (not running)  after 1
        3 create demo-a-1  (does not exist)  after 0 1 2
        4 start demo-a-1  (not running)  after 2 3
        ",
    );
    project_up(&host, text).await;
    let changed = project(&text.replacen("sleep 1, volumes:", "sleep 2, volumes:", 1));
    let plan = plan_of(&host, &changed, &up()).await.unwrap().to_string();
    assert!(
        plan.contains(
            "remove demo-a-1  (shares a namespace or volumes with a recreated or restarted service)"
        ),
        "{plan}"
    );
    plan_and_apply(&host, &changed, &up()).await.unwrap();
    let volume = |container: orc_host::container::Container| container.mounts[0].name.clone();
    let a = host.inspect_container("demo-a-1").await.unwrap();
    let b = host.inspect_container("demo-b-1").await.unwrap();
    assert!(a.mounts[0].read_only && !b.mounts[0].read_only);
    assert_eq!(volume(a), volume(b));
}

#[tokio::test]
async fn mounted_images_are_pulled_and_changes_detected() {
    let host = fake_host();
    let text = "
services:
  a:
    image: busybox
    command: sleep 1
    volumes: [{type: image, source: tools, target: /tools}]
";
    let plan = plan_of(&host, &project(text), &up()).await.unwrap();
    assert!(
        plan.to_string()
            .contains("pull tools  (mounted image is missing)"),
        "{plan}"
    );
    host.add_image("tools", Default::default());
    let project = project_up(&host, text).await;
    assert!(plan_of(&host, &project, &up()).await.unwrap().is_empty());
    let container = host.inspect_container("demo-a-1").await.unwrap();
    let image = host.inspect_image("tools").await.unwrap();
    assert_eq!(container.mounts[0].source, image.id);
    host.remove_image("tools", true).await.unwrap();
    host.add_image("tools", Default::default());
    let plan = plan_of(&host, &project, &up()).await.unwrap().to_string();
    assert!(plan.contains("(mounted image changed)"), "{plan}");
}
