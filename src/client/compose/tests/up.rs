//! `up`: golden plans.

use std::collections::BTreeMap;

use orc_host::container::HealthStatus;
use orc_host::image::ImageConfig;
use orc_host::{Containers as _, Images as _, Networks as _, Volumes as _};

use super::support::{
    PROJECT_DIR, assert_plan, fake_host, load_with, observed_state, options, plan_and_apply,
    plan_of, project, project_up, up,
};
use crate::plan::{Goal, PullPolicy, Recreate, Up};

const WEB_AND_DB: &str = "
services:
  web:
    image: busybox
    command: httpd
    depends_on: [db]
    volumes: [data:/data]
  db:
    image: busybox
    command: sleep 1
volumes:
  data:
";

#[tokio::test]
async fn creates_everything_in_dependency_order() {
    let host = fake_host();
    let project = project(WEB_AND_DB);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create network demo_default  (network is missing)
        1 create volume demo_data  (volume is missing)
        2 create demo-db-1  (does not exist)  after 0
        3 start demo-db-1  (not running)  after 2
        4 create demo-web-1  (does not exist)  after 0 1
        5 start demo-web-1  (not running)  after 3 4
        ",
    );
}

#[tokio::test]
async fn up_is_idempotent() {
    let host = fake_host();
    let project = project_up(&host, WEB_AND_DB).await;
    assert_plan(&plan_of(&host, &project, &up()).await.unwrap(), "");
    let wait = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    assert_plan(&plan_of(&host, &project, &wait).await.unwrap(), "");
}

#[tokio::test]
async fn only_the_changed_service_is_recreated() {
    let host = fake_host();
    project_up(&host, WEB_AND_DB).await;
    let changed = project(&WEB_AND_DB.replace("httpd", "httpd -v"));
    let plan = plan_of(&host, &changed, &up()).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create <id>_demo-web-1  (configuration changed)
        1 stop demo-web-1  (configuration changed)  after 0
        2 remove demo-web-1  (configuration changed)  after 1
        3 rename <id>_demo-web-1 to demo-web-1  (replaces the old container)  after 2
        4 start demo-web-1  (configuration changed)  after 3
        ",
    );
}

#[tokio::test]
async fn pulls_each_missing_image_once() {
    let host = fake_host();
    let project = project(
        "services:\n  a: {image: redis}\n  b: {image: 'docker.io/library/redis:latest'}\n  c: {image: redis}\n",
    );
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let pulls: Vec<String> = plan
        .operations()
        .iter()
        .filter(|operation| operation.to_string().starts_with("pull"))
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        pulls,
        [
            "pull redis  (image is missing)",
            "pull docker.io/library/redis:latest  (image is missing)"
        ]
    );
}

#[tokio::test]
async fn pull_policies() {
    let host = fake_host();
    host.add_remote_image("busybox", ImageConfig::default());
    let text = "services:\n  a: {image: busybox, command: sleep 1, pull_policy: always}\n";
    let project = project_up(&host, text).await;
    let refresh = Goal::Refresh(Up::default());
    assert_plan(
        &plan_of(&host, &project, &refresh).await.unwrap(),
        "0 pull busybox  (pull policy is always)",
    );
    let never = Goal::Up(Up {
        pull: Some(PullPolicy::Never),
        ..Up::default()
    });
    let missing = super::support::project("services: {a: {image: nope}}");
    let error = plan_of(&host, &missing, &never).await.unwrap_err();
    assert_eq!(error.kind(), orc_base::Kind::NotFound);
    assert!(
        error.to_string().contains("image nope not found"),
        "{error}"
    );
}

#[tokio::test]
async fn new_image_recreates_containers() {
    let host = fake_host();
    let project = project_up(&host, "services: {a: {image: busybox, command: sleep 1}}").await;
    let other = fake_host();
    other.add_image("busybox", ImageConfig::default());
    let mut observed = observed_state(&host, &project).await;
    observed = crate::state::observe::Observed::new(
        observed.containers,
        observed.networks.into_values().collect(),
        observed.volumes.into_values().collect(),
        other.list_images().await.unwrap(),
    );
    let plan = crate::plan::plan(&project, &observed, &up()).unwrap();
    assert!(
        plan.operations()[0].to_string().contains("image changed"),
        "{plan}"
    );
}

#[tokio::test]
async fn waits_for_healthy_and_completed_dependencies() {
    let host = fake_host();
    let text = "
services:
  web:
    image: busybox
    command: httpd
    depends_on:
      db: {condition: service_healthy}
      job: {condition: service_completed_successfully}
  db:
    image: busybox
    command: sleep 1
    healthcheck: {test: 'true'}
  job: {image: busybox, command: 'true'}
";
    let project = project(text);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create network demo_default  (network is missing)
        1 create demo-db-1  (does not exist)  after 0
        2 start demo-db-1  (not running)  after 1
        3 create demo-job-1  (does not exist)  after 0
        4 start demo-job-1  (not running)  after 3
        5 create demo-web-1  (does not exist)  after 0
        6 wait for demo-db-1: healthy  (web depends on it)  after 2
        7 wait for demo-job-1: completed  (web depends on it)  after 4
        8 start demo-web-1  (not running)  after 2 4 5 6 7
        ",
    );
}

#[tokio::test]
async fn completed_one_shot_is_not_rerun() {
    let host = fake_host();
    let text = "
services:
  web:
    image: busybox
    command: httpd
    depends_on:
      job: {condition: service_completed_successfully}
  job: {image: busybox, command: 'true'}
  lone: {image: busybox, command: 'true'}
";
    let project = project_up(&host, text).await;
    // An exited service that nothing depends on is started again, as in Docker Compose.
    assert_plan(
        &plan_of(&host, &project, &up()).await.unwrap(),
        "0 start demo-lone-1  (exited)",
    );
}

#[tokio::test]
async fn stopped_service_starts_after_its_dependencies() {
    let host = fake_host();
    let project = project_up(&host, WEB_AND_DB).await;
    host.exit("demo-web-1", 1).unwrap();
    host.exit("demo-db-1", 1).unwrap();
    assert_plan(
        &plan_of(&host, &project, &up()).await.unwrap(),
        "
        0 start demo-db-1  (not running)
        1 start demo-web-1  (not running)  after 0
        ",
    );
}

#[tokio::test]
async fn scales_up_and_down() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: sleep 1, scale: 2}}";
    let project = project_up(&host, text).await;
    let scaled = |count| {
        Goal::Up(Up {
            scale: BTreeMap::from([("a".to_owned(), count)]),
            ..Up::default()
        })
    };
    assert_plan(
        &plan_of(&host, &project, &scaled(3)).await.unwrap(),
        "
        0 create demo-a-3  (does not exist)
        1 start demo-a-3  (not running)  after 0
        ",
    );
    assert_plan(
        &plan_of(&host, &project, &scaled(1)).await.unwrap(),
        "
        0 stop demo-a-2  (too many replicas)
        1 remove demo-a-2  (too many replicas)  after 0
        ",
    );
    // New replicas are numbered after the highest one.
    host.remove_container(
        "demo-a-1",
        orc_host::container::RemoveOptions {
            force: true,
            volumes: false,
        },
    )
    .await
    .unwrap();
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert!(plan.to_string().contains("create demo-a-3"), "{plan}");
}

#[tokio::test]
async fn force_recreate_and_no_recreate() {
    let host = fake_host();
    let project = project_up(&host, "services: {a: {image: busybox, command: sleep 1}}").await;
    let with = |recreate| {
        Goal::Up(Up {
            recreate,
            ..Up::default()
        })
    };
    let forced = plan_of(&host, &project, &with(Recreate::Force))
        .await
        .unwrap();
    assert!(forced.to_string().contains("remove demo-a-1  (forced)"));
    let changed = super::support::project("services: {a: {image: busybox, command: sleep 2}}");
    let never = plan_of(&host, &changed, &with(Recreate::Never))
        .await
        .unwrap();
    assert_plan(&never, "");
}

#[tokio::test]
async fn starts_selected_services_and_their_dependencies() {
    let host = fake_host();
    let text = "
services:
  web: {image: busybox, depends_on: [db]}
  db: {image: busybox}
  other: {image: busybox}
";
    let project = project(text);
    let only = |no_deps| {
        Goal::Up(Up {
            services: vec!["web".into()],
            no_deps,
            ..Up::default()
        })
    };
    let started = |plan: &crate::plan::Plan| plan.started().map(str::to_owned).collect::<Vec<_>>();
    let plan = plan_of(&host, &project, &only(false)).await.unwrap();
    assert_eq!(started(&plan), ["demo-db-1", "demo-web-1"]);
    let plan = plan_of(&host, &project, &only(true)).await.unwrap();
    assert_eq!(started(&plan), ["demo-web-1"]);
}

#[tokio::test]
async fn orphans_are_warned_about_or_removed() {
    let host = fake_host();
    project_up(
        &host,
        "services: {a: {image: busybox, command: sleep 1}, b: {image: busybox, command: sleep 1}}",
    )
    .await;
    let smaller = project("services: {a: {image: busybox, command: sleep 1}}");
    let plan = plan_of(&host, &smaller, &up()).await.unwrap();
    assert!(plan.is_empty());
    assert!(plan.warnings[0].contains("Found orphan containers ([demo-b-1])"));
    let remove = Goal::Up(Up {
        remove_orphans: true,
        ..Up::default()
    });
    assert_plan(
        &plan_of(&host, &smaller, &remove).await.unwrap(),
        "
        0 stop demo-b-1  (orphan)
        1 remove demo-b-1  (orphan)  after 0
        ",
    );
}

#[tokio::test]
async fn changed_network_restarts_all_attached_containers() {
    let host = fake_host();
    let text = "
services:
  a: {image: busybox, command: sleep 1, networks: [n]}
  b: {image: busybox, command: sleep 1, networks: [n]}
networks: {n: {internal: false}}
";
    project_up(&host, text).await;
    let changed = project(&text.replace("false", "true"));
    let only_a = Goal::Up(Up {
        services: vec!["a".into()],
        ..Up::default()
    });
    assert_plan(
        &plan_of(&host, &changed, &only_a).await.unwrap(),
        "
        0 stop demo-a-1  (network changed)
        1 stop demo-b-1  (network changed)
        2 remove network demo_n  (network changed)  after 0 1
        3 create network demo_n  (network changed)  after 2
        4 start demo-a-1  (network changed)  after 3
        5 start demo-b-1  (network changed)  after 3
        ",
    );
    plan_and_apply(&host, &changed, &only_a).await.unwrap();
    assert_plan(&plan_of(&host, &changed, &up()).await.unwrap(), "");
}

#[tokio::test]
async fn dependents_with_restart_true_are_restarted() {
    let host = fake_host();
    let text = "
services:
  web:
    image: busybox
    command: httpd
    depends_on: {db: {condition: service_started, restart: true}}
  db: {image: busybox, command: sleep 1}
";
    project_up(&host, text).await;
    let changed = project(&text.replace("sleep 1", "sleep 2"));
    let plan = plan_of(&host, &changed, &up()).await.unwrap();
    let last = plan.operations().last().unwrap().to_string();
    assert_eq!(last, "restart demo-web-1  (db was recreated or restarted)");
}

#[tokio::test]
async fn sidecar_is_recreated_with_its_namespace_owner() {
    let host = fake_host();
    let text = "
services:
  app: {image: busybox, command: sleep 1}
  side: {image: busybox, command: sleep 1, network_mode: 'service:app'}
";
    let create = Goal::Up(Up {
        start: false,
        ..Up::default()
    });
    let plan = plan_of(&host, &project(text), &create).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create network demo_default  (network is missing)
        1 create demo-app-1  (does not exist)  after 0
        2 create demo-side-1  (does not exist)  after 1
        ",
    );
    project_up(&host, text).await;
    let sidecar = host.inspect_container("demo-side-1").await.unwrap();
    assert_eq!(
        sidecar.spec.network_mode,
        orc_host::container::NetworkMode::Container("demo-app-1".into())
    );
    let changed = project(&text.replacen("sleep 1", "sleep 2", 1));
    let plan = plan_of(&host, &changed, &up()).await.unwrap();
    assert!(
        plan.to_string()
            .contains("remove demo-side-1  (shares a namespace or volumes with a recreated or restarted service)"),
        "{plan}"
    );
}

#[tokio::test]
async fn anonymous_volumes_are_carried_over() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: sleep 1, volumes: [/cache]}}";
    project_up(&host, text).await;
    let volume = |container: orc_host::container::Container| {
        let mount = container
            .mounts
            .iter()
            .find(|mount| mount.target == "/cache");
        mount.and_then(|mount| mount.name.clone()).unwrap()
    };
    let before = volume(host.inspect_container("demo-a-1").await.unwrap());
    let changed = project(&text.replace("sleep 1", "sleep 2"));
    plan_and_apply(&host, &changed, &up()).await.unwrap();
    assert_eq!(
        volume(host.inspect_container("demo-a-1").await.unwrap()),
        before
    );
    assert_plan(&plan_of(&host, &changed, &up()).await.unwrap(), "");
    let renew = Goal::Up(Up {
        recreate: Recreate::Force,
        renew_anonymous_volumes: true,
        ..Up::default()
    });
    plan_and_apply(&host, &changed, &renew).await.unwrap();
    assert_ne!(
        volume(host.inspect_container("demo-a-1").await.unwrap()),
        before
    );
}

#[tokio::test]
async fn wait_is_planned_only_for_unready_containers() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: sleep 1, healthcheck: {test: 'true'}}}";
    let project = project_up(&host, text).await;
    let wait = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    host.set_health("demo-a-1", HealthStatus::Starting).unwrap();
    assert_plan(
        &plan_of(&host, &project, &wait).await.unwrap(),
        "0 wait for demo-a-1: ready  (wait requested)",
    );
    host.set_health("demo-a-1", HealthStatus::Healthy).unwrap();
    assert_plan(&plan_of(&host, &project, &wait).await.unwrap(), "");
}

#[tokio::test]
async fn create_starts_nothing() {
    let host = fake_host();
    let create = Goal::Up(Up {
        start: false,
        ..Up::default()
    });
    let project = project(WEB_AND_DB);
    let plan = plan_of(&host, &project, &create).await.unwrap();
    assert_eq!(plan.started().count(), 0);
    plan_and_apply(&host, &project, &create).await.unwrap();
    assert_plan(&plan_of(&host, &project, &create).await.unwrap(), "");
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_eq!(
        plan.started().collect::<Vec<_>>(),
        ["demo-db-1", "demo-web-1"]
    );
}

#[tokio::test]
async fn external_resources_are_never_created_or_removed() {
    let host = fake_host();
    let text = "
services: {a: {image: busybox, command: sleep 1, networks: [n], volumes: ['v:/v']}}
networks: {n: {external: true, name: shared}}
volumes: {v: {external: true}}
";
    let project = project(text);
    let error = plan_of(&host, &project, &up())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("network shared declared as external"),
        "{error}"
    );
    let network = orc_host::network::NetworkSpec {
        name: "shared".into(),
        ..Default::default()
    };
    host.create_network(&network).await.unwrap();
    let error = plan_of(&host, &project, &up())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("volume v declared as external"), "{error}");
    let volume = orc_host::volume::VolumeSpec {
        name: "v".into(),
        ..Default::default()
    };
    host.create_volume(&volume).await.unwrap();
    plan_and_apply(&host, &project, &up()).await.unwrap();
    let down = Goal::Down(crate::plan::Down {
        volumes: true,
        ..Default::default()
    });
    plan_and_apply(&host, &project, &down).await.unwrap();
    assert!(host.inspect_network("shared").await.is_ok());
    assert!(host.inspect_volume("v").await.is_ok());
}

#[tokio::test]
async fn unlabeled_network_is_left_alone() {
    let host = fake_host();
    let network = orc_host::network::NetworkSpec {
        name: "demo_default".into(),
        ..Default::default()
    };
    host.create_network(&network).await.unwrap();
    let project = project("services: {a: {image: busybox}}");
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert!(!plan.to_string().contains("network"), "{plan}");
    assert!(plan.warnings[0].contains("was not created for project demo"));
}

#[tokio::test]
async fn hundred_running_services_yield_an_empty_plan() {
    use std::fmt::Write;
    let mut text = String::from("services:\n");
    for index in 0..100 {
        let needs = match index {
            0 => String::new(),
            _ => format!(", depends_on: [s{}, s{}]", index - 1, index / 2),
        };
        writeln!(
            text,
            "  s{index}: {{image: busybox, command: sleep 1{}}}",
            needs.replace("s0, s0", "s0")
        )
        .unwrap();
    }
    let host = fake_host();
    let project = project_up(&host, &text).await;
    let observed = observed_state(&host, &project).await;
    let loaded = load_with(&text, &[], &options()).unwrap();
    let plan = crate::plan::plan(&loaded.project, &observed, &up()).unwrap();
    assert!(plan.is_empty(), "{plan}");
    assert_eq!(project.working_dir, std::path::Path::new(PROJECT_DIR));
}
