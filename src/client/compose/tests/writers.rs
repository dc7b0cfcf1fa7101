//! An item of data has one writer: the order of an update, canaries, and copies under another project name.

use orc_base::Result;
use orc_host::image::ImageConfig;
use orc_host::ingress::settings::ROUTE;
use orc_host::swarm::ServiceSpec;

use super::stack::{cluster, events, stack};
use super::support::{fake_host, load_error, observed_state, project, project_up};
use crate::model::Project;
use crate::plan::{Goal, Plan, Up, plan};
use crate::stack::objects::resolve;
use crate::stack::release;
use crate::state::deployed::Deployed;
use crate::state::usage::{Usage, Writer};

const CANARY: &str = "x-orc-route: {host: a.example.com, port: 80, canary: {}}";

fn file(version: u32, keys: &str) -> String {
    format!(
        "name: demo
services:
  db: {{image: busybox, command: sleep {version}, {keys},
    deploy: {{update_config: {{order: start-first, monitor: 1ms}}, rollback_config: {{order: start-first}}}}}}
volumes: {{data: , other: }}"
    )
}

async fn update_on_host(old: &str, new: &Project, up: Up) -> Result<Plan> {
    let host = fake_host();
    let mut config = ImageConfig::default();
    config.volumes.extend(["/image".to_owned()]);
    host.add_image("store", config);
    // The fake host has no routes.
    project_up(&host, &old.replace(CANARY, "init: false")).await;
    plan(new, &observed_state(&host, new).await, &Goal::Up(up))
}

fn stops_first(plan: &Plan) -> bool {
    let mut verbs = plan.operations().iter().map(|step| step.action.verb());
    verbs.find(|verb| matches!(*verb, "start" | "stop")) == Some("stop")
}

/// Returns the plan of the update, and the spec after it.
async fn update_on_cluster(old: &str, new: &str, as_docker: bool) -> Result<(Plan, ServiceSpec)> {
    let (cluster, mut last) = (cluster().await, Plan::default());
    for text in [old, new] {
        let (mut project, mut stack) = (project(text), stack(text).unwrap());
        project.as_docker = as_docker;
        resolve(&mut stack, &cluster, true).await?;
        let (deployed, up) = (
            Deployed::read(&cluster, "demo").await?,
            Up::for_stack(&project, false, false),
        );
        last = release::plan(&project, &stack, &deployed, &up)?;
        events(&cluster, &last).await;
    }
    let deployed = Deployed::read(&cluster, "demo").await?;
    Ok((last, deployed.services[0].spec.clone()))
}

fn reports_overlap(plan: &Plan) -> bool {
    let mut warnings = plan.warnings.iter();
    warnings.any(|text| text.contains("both would write to /d: list /d in `x-orc-concurrent`"))
}

#[tokio::test]
async fn an_update_or_rollback_stops_the_only_writer_first() {
    for (keys, expected) in [
        ("volumes: ['data:/d']", true),
        ("volumes: ['/srv/pg:/d']", true),
        (
            "volumes: ['data:/d', 'other:/u'], x-orc-concurrent: [/u]",
            true,
        ),
        ("volumes: ['data:/d'], x-orc-concurrent: [/]", true),
        ("volumes: ['/srv/pg:/d'], x-orc-shared: [/srv]", true),
        ("volumes: ['data:/d'], x-orc-concurrent: [/d/]", false),
        ("volumes: ['data:/d'], scale: 2", false),
        ("volumes: ['data:/d:ro']", false),
        ("volumes: ['/var/run/docker.sock:/d']", false),
        ("tmpfs: /d", false),
    ] {
        let (old, new) = (file(1, keys), file(2, keys));
        for rollback in [false, true] {
            let up = Up {
                rollback,
                ..Up::default()
            };
            let plan = update_on_host(&old, &project(&new), up).await.unwrap();
            let found = [stops_first(&plan), reports_overlap(&plan)];
            assert_eq!(found, [expected; 2], "{keys}\n{plan}");
        }
        let (plan, spec) = update_on_cluster(&old, &new, false).await.unwrap();
        let orders = [spec.update, spec.rollback].map(|policy| !policy.unwrap().start_first);
        assert_eq!(orders, [expected; 2], "{keys}");
        assert_eq!(reports_overlap(&plan), expected, "{keys}");
        let (unchanged, _) = update_on_cluster(&old, &old, false).await.unwrap();
        assert!(!reports_overlap(&unchanged), "{keys}");
    }
}

#[tokio::test]
async fn a_host_compares_what_both_versions_mount() {
    let image = |version, keys| file(version, keys).replace("busybox", "store");
    let (anonymous, listed) = ("volumes: [/d], scale: 2", "x-orc-concurrent: [/image]");
    let mount = |version, source| file(version, &format!("volumes: ['{source}:/d']"));
    for (old, new, renews, expected) in [
        (file(1, anonymous), file(2, anonymous), false, true),
        (file(1, anonymous), file(2, anonymous), true, false),
        (image(1, "scale: 1"), image(2, "scale: 1"), false, true),
        (image(1, listed), image(2, listed), false, false),
        (mount(1, "data"), mount(2, "other"), false, false),
        (mount(1, "/srv/pg"), mount(2, "/srv/pg/15"), false, true),
    ] {
        let up = Up::default().renewing_volumes(renews);
        let plan = update_on_host(&old, &project(&new), up).await.unwrap();
        assert_eq!(stops_first(&plan), expected, "{new}\n{plan}");
    }
}

#[tokio::test]
async fn the_replicas_of_a_cluster_may_each_have_their_own_data() {
    let shared = |version| file(version, "volumes: ['data:/d'], scale: 2");
    let per_slot = |version| shared(version).replace("data: ,", "data: {name: 'd{{.Task.Slot}}'},");
    let global = |version| {
        file(version, "volumes: ['data:/d']").replace("deploy: {", "deploy: {mode: global, ")
    };
    for (old, new) in [(per_slot(1), per_slot(2)), (global(1), global(2))] {
        let (_, spec) = update_on_cluster(&old, &new, false).await.unwrap();
        assert!(!spec.update.unwrap().start_first, "{new}");
    }
}

#[tokio::test]
async fn a_canary_is_refused_and_names_the_other_writer() {
    let keys = format!("volumes: ['data:/d'], {CANARY}");
    let (old, new) = (file(1, &keys), file(2, &keys));
    let refusal = "the canary of service db would write to the data at /d together with";
    let on_host = update_on_host(&old, &project(&new), Up::default()).await;
    assert!(
        on_host
            .unwrap_err()
            .to_string()
            .starts_with(&format!("{refusal} demo-db-1: "))
    );
    let on_cluster = update_on_cluster(&old, &new, false).await;
    assert!(
        on_cluster
            .unwrap_err()
            .to_string()
            .starts_with(&format!("{refusal} demo_db: "))
    );
    // The cluster must not start one by itself, as for a restart.
    let (_, spec) = update_on_cluster(&old, &old, false).await.unwrap();
    assert!(!spec.labels[ROUTE].contains("canary"));
    let allowed = file(2, &format!("{keys}, x-orc-concurrent: [/d]"));
    let (_, spec) = update_on_cluster(&old, &allowed, false).await.unwrap();
    assert!(spec.labels[ROUTE].contains("canary"));
}

#[tokio::test]
async fn the_docker_link_keeps_the_order_of_docker() {
    let keys = "volumes: ['data:/d']";
    let (old, new) = (file(1, keys), file(2, keys));
    let (_, spec) = update_on_cluster(&old, &new, true).await.unwrap();
    assert!(spec.update.unwrap().start_first);
    let mut project = project(&new);
    project.as_docker = true;
    assert!(stops_first(
        &update_on_host(&old, &project, Up::default()).await.unwrap()
    ));
}

#[tokio::test]
async fn listing_a_mount_replaces_nothing() {
    let old = file(1, "volumes: ['data:/d']");
    let new = file(1, "volumes: ['data:/d'], x-orc-concurrent: [/d]");
    let plan = update_on_host(&old, &project(&new), Up::default()).await;
    assert!(plan.unwrap().is_empty());
    let (_, mut before) = update_on_cluster(&old, &old, false).await.unwrap();
    let (_, after) = update_on_cluster(&old, &new, false).await.unwrap();
    // Each cluster has its own network IDs.
    before.task.container.networks = after.task.container.networks.clone();
    assert_eq!(before.task, after.task);
    assert!(after.update.unwrap().start_first);
}

#[tokio::test]
async fn only_the_same_service_of_another_project_is_refused() {
    let plan_beside = async |text: &str, change: fn(&mut Project, &mut Usage)| {
        let mut project = project(text);
        let mut observed = observed_state(&fake_host(), &project).await;
        observed.usages = Usage::of_project(&project);
        observed.usages[0].writers.push(Writer {
            name: "container live-db-1".into(),
            project: "live".into(),
            service: "db".into(),
            image: "docker.io/library/busybox:2".into(),
            target: "/d".into(),
            has_own_directory: false,
        });
        change(&mut project, &mut observed.usages[0]);
        plan(&project, &observed, &Goal::Up(Up::default()))
    };
    let text = file(1, "volumes: ['/srv/pg:/d']");
    let error = plan_beside(&text, |_, _| {}).await.unwrap_err().to_string();
    assert!(error.contains("together with container live-db-1 of project live"));
    fn built(_: &mut Project, usage: &mut Usage) {
        (usage.image, usage.writers[0].image) = ("demo-db".into(), "live-db".into());
    }
    plan_beside(&text, built).await.unwrap_err();
    let shared: [fn(&mut Project, &mut Usage); 6] = [
        |_, usage| usage.writers[0].service = "backup".into(),
        |_, usage| usage.writers[0].image = "example/busybox".into(),
        |_, usage| usage.writers[0].target = "/other".into(),
        |_, usage| usage.is_special = true,
        |project, _| project.as_docker = true,
        |project, usage| {
            built(project, usage);
            usage.writers[0].has_own_directory = true;
        },
    ];
    for change in shared {
        plan_beside(&text, change).await.unwrap();
    }
    let listed = file(1, "volumes: ['/srv/pg:/d'], x-orc-concurrent: [/d]");
    plan_beside(&listed, |_, _| {}).await.unwrap();
}

#[test]
fn the_key_lists_paths_in_the_container() {
    for (value, expected) in [
        ("true", "expected a list of paths in the container"),
        ("[uploads]", "expected a list of paths in the container"),
        ("[data]", "did you mean `/d`?"),
        ("[/srv/files]", "did you mean `/files`?"),
    ] {
        let keys = format!("volumes: ['data:/d', '/srv/files:/files'], x-orc-concurrent: {value}");
        let error = load_error(&file(1, &keys));
        assert!(error.contains(expected), "{value}: {error}");
    }
}
