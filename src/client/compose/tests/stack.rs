//! Converting a project to a cluster stack, and deploying that stack.
//!
//! A case in `testdata/stack.txt` has a title after `===`, a Compose file, and the expected output after
//! `>>>`: warnings, then the generated objects without their default values. `BLESS=1` regenerates the file;
//! review the diff.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_host::container::Content;
use orc_host::fake::FakeHost;
use orc_host::fake::cluster::FakeCluster;
use orc_host::swarm::{InitSpec, Membership, ServiceMode, ServiceSpec, Services, TaskState};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use super::support::{load_with, options};
use crate::converge::cluster::Cluster;
use crate::converge::{Observer, OperationEvent, Phase, execute};
use crate::model::Project;
use crate::output::render::document;
use crate::plan::{Goal, Plan, Recreate, Up};
use crate::provider::NoProgramRunner;
use crate::stack::contents::{Contents, LocalFile};
use crate::stack::lower::{LowerInputs, lower};
use crate::stack::model::Stack;
use crate::stack::objects::{plan_prune, plan_removal, resolve};
use crate::stack::release;
use crate::stack::steps::stopped_spec;
use crate::state::deployed::Deployed;
use crate::state::observe::Observed;

fn golden_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/stack.txt")
}

/// The contents of the files that the cases refer to.
fn contents(text: &str) -> Contents {
    let content = |text: &str| Content(text.into());
    let mut all = Contents::default();
    for key in ["settings", "page"] {
        all.configs.insert(key.into(), content(key));
    }
    for key in ["password", "token"] {
        all.secrets.insert(key.into(), content(key));
    }
    if text.contains("app.py") {
        let file = LocalFile {
            content: content("print()"),
            mode: 0o755,
            uid: 1000,
            gid: 1000,
        };
        all.files.insert("/home/demo/app.py".into(), file);
    }
    all
}

pub(super) fn stack(text: &str) -> orc_base::Result<Stack> {
    let images = BTreeMap::from([("built".to_owned(), "demo-built:1a2b".to_owned())]);
    let given = LowerInputs {
        semantics: crate::stack::model::Semantics::Swarm,
        contents: &contents(text),
        images: &images,
    };
    let files = [("app.py", "print()")];
    let project = load_with(text, &files, &options()).unwrap().project;
    lower(&project, given)
}

#[test]
fn up_publishes_one_port_of_a_range_as_on_a_host() {
    let text = "services: {web: {image: nginx, ports: ['9000-9002:80']}}";
    let given = LowerInputs {
        semantics: crate::stack::model::Semantics::Compose,
        contents: &Contents::default(),
        images: &BTreeMap::new(),
    };
    let stack = lower(&load_with(text, &[], &options()).unwrap().project, given).unwrap();
    let ports = stack.services[0].ports.iter().map(|port| port.published);
    assert_eq!(Vec::from_iter(ports), [Some(9000)]);
    let warnings = stack.warnings.concat();
    assert!(
        warnings.contains("only port 9000 of the range"),
        "{warnings}"
    );
}

/// Removes the fields that equal those in `defaults`.
fn without_defaults(value: Value, defaults: &Value) -> Value {
    let Value::Object(fields) = value else {
        return value;
    };
    let non_default = fields.into_iter().filter_map(|(field, value)| {
        let defaults = defaults.get(&field).unwrap_or(&Value::Null);
        match value == *defaults {
            true => None,
            false => Some((field, without_defaults(value, defaults))),
        }
    });
    Value::Object(non_default.collect())
}

/// False for null, `false` and empty values.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::String(text) => !text.is_empty(),
        Value::Number(_) | Value::Bool(true) => true,
    }
}

/// Recursively removes empty fields, also from list items.
fn without_empty(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_empty).collect(),
        Value::Object(map) => map
            .into_iter()
            .filter(|(_, value)| is_set(value))
            .map(|(key, value)| (key, without_empty(value)))
            .collect::<Map<_, _>>()
            .into(),
        other => other,
    }
}

/// Renders a service. The labels and network that every service has are included only if `verbose` is set.
fn render_service(spec: &ServiceSpec, verbose: bool) -> String {
    let defaults = serde_json::to_value(ServiceSpec::default()).unwrap();
    let mut json = without_empty(without_defaults(
        serde_json::to_value(spec).unwrap(),
        &defaults,
    ));
    if !verbose {
        json["labels"] = Value::Null;
        let container = &mut json["task"]["container"];
        if let Some(labels) = container["labels"].as_object_mut() {
            labels.retain(|key, _| !key.starts_with("com.docker") || key.ends_with("depends_on"));
        }
        if container["networks"] == json!([{"gateway_priority": 0, "network": "demo_default"}]) {
            container["networks"] = Value::Null;
        }
        json = without_empty(json);
    }
    document(&json).unwrap()
}

fn result(text: &str, verbose: bool) -> String {
    let stack = match stack(text) {
        Ok(stack) => stack,
        Err(error) => return format!("error: {error}\n"),
    };
    let mut all = String::new();
    for (prefix, texts) in [
        ("warning", &stack.warnings),
        ("apart", &stack.multi_node_warnings),
    ] {
        all.extend(texts.iter().map(|text| format!("{prefix}: {text}\n")));
    }
    for network in stack
        .networks
        .iter()
        .filter(|network| verbose || network.name != "demo_default")
    {
        let json = without_empty(serde_json::to_value(network).unwrap());
        all += &format!("--- network\n{}", document(&json).unwrap());
    }
    for source in &stack.sources {
        let content = String::from_utf8_lossy(&source.spec.data.0).into_owned();
        let json = json!({"name": source.spec.name, "content": content});
        all += &format!("--- {:?}\n{}", source.kind, document(&json).unwrap());
    }
    for spec in &stack.services {
        all += &format!("--- service\n{}", render_service(spec, verbose));
    }
    all
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test reads golden files from the repository"
)]
fn output_matches_golden_file() {
    let text = std::fs::read_to_string(golden_path()).unwrap();
    let (mut blessed, mut mismatches) = (Vec::new(), Vec::new());
    for (index, case) in text.split("=== ").skip(1).enumerate() {
        let (head, expected) = case.split_once(">>>\n").unwrap_or((case, ""));
        let (title, compose) = head.split_once('\n').unwrap();
        let found = result(&format!("name: demo\n{compose}"), index == 0);
        if found.trim() != expected.trim() {
            mismatches.push(format!("{title}\n{found}"));
        }
        blessed.push(format!("=== {}\n>>>\n{found}", head.trim_end()));
    }
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(golden_path(), blessed.join("\n")).unwrap();
    } else {
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }
}

/// Records completed operations in order.
#[derive(Default)]
struct EventRecorder(Mutex<Vec<String>>);

impl Observer for EventRecorder {
    fn event(&self, event: OperationEvent) {
        if event.phase == Phase::Done {
            let line = format!("{} {}", event.subject, event.text);
            self.0.lock().push(line);
        }
    }
}

pub(super) async fn cluster() -> FakeCluster {
    let cluster = FakeCluster::new(Arc::new(SystemClock));
    cluster.init(&InitSpec::default()).await.unwrap();
    cluster
}

pub(super) async fn events(cluster: &FakeCluster, plan: &Plan) -> Vec<String> {
    let (recorder, host) = (
        EventRecorder::default(),
        FakeHost::new(Arc::new(SystemClock)),
    );
    let executor = Cluster::open(Arc::new(cluster.clone()), "demo")
        .await
        .unwrap();
    execute(plan, &host, Some(&executor), &NoProgramRunner, &recorder)
        .await
        .result
        .unwrap();
    recorder.0.into_inner()
}

fn project(text: &str) -> Project {
    load_with(&format!("name: demo\n{text}"), &[], &options())
        .unwrap()
        .project
}

async fn plan(
    cluster: &FakeCluster,
    text: &str,
    mut stack: Stack,
    up: &Up,
) -> orc_base::Result<Plan> {
    resolve(&mut stack, cluster, true).await?;
    release::plan(
        &project(text),
        &stack,
        &Deployed::read(cluster, "demo").await?,
        up,
    )
}

async fn deploy_events(cluster: &FakeCluster, text: &str, up: &Up) -> Vec<String> {
    let stack = stack(&format!("name: demo\n{text}")).unwrap();
    events(cluster, &plan(cluster, text, stack, up).await.unwrap()).await
}

fn stack_deploy(prune: bool, wait: bool) -> Up {
    Up::for_stack(&Project::default(), prune, wait)
}

const SHOP: &str = "services:
  web: {image: nginx, depends_on: {db: {condition: service_started, restart: true}}}
  db: {image: redis, secrets: [password]}
secrets: {password: {environment: PASSWORD}}
";

#[tokio::test]
async fn only_changed_services_are_updated() {
    let cluster = cluster().await;
    let options = &stack_deploy(false, false);
    assert_eq!(
        deploy_events(&cluster, SHOP, options).await,
        [
            "Network demo_default Created",
            "Secret demo_password Created",
            "Service demo_db Created",
            "Service demo_web Created",
        ]
    );
    let same = ["Service demo_db Unchanged", "Service demo_web Unchanged"];
    assert_eq!(deploy_events(&cluster, SHOP, options).await, same);
    // A dependent with `restart: true` is updated together with its dependency.
    let other = SHOP.replace("redis", "redis:7");
    let both = ["Service demo_db Updated", "Service demo_web Updated"];
    assert_eq!(deploy_events(&cluster, &other, options).await, both);
    assert_eq!(deploy_events(&cluster, &other, options).await, same);
    let forced = &Up {
        recreate: Recreate::Force,
        ..options.clone()
    };
    assert_eq!(deploy_events(&cluster, &other, forced).await, both);
    assert_eq!(deploy_events(&cluster, &other, options).await, same);
    assert_eq!(
        deploy_events(&cluster, &other, &stack_deploy(false, true)).await[2..],
        ["Service demo_db Running", "Service demo_web Running"]
    );
}

/// Their nodes keep the files of those tasks only for the same template.
#[tokio::test]
async fn up_starts_a_stopped_service_whose_killed_tasks_are_still_listed() {
    let (text, cluster) = ("services: {web: {image: nginx}}", cluster().await);
    deploy_events(&cluster, text, &Up::default()).await;
    let mut deployed = Deployed::read(&cluster, "demo").await.unwrap();
    deployed.services[0].spec = stopped_spec(&deployed.services[0].spec);
    let task = &mut deployed.tasks[0];
    (task.state, task.desired) = (TaskState::Failed, TaskState::Shutdown);
    task.container = "killed".into();
    let mut stack = stack(&format!("name: demo\n{text}")).unwrap();
    resolve(&mut stack, &cluster, true).await.unwrap();
    let plan = release::plan(&project(text), &stack, &deployed, &Up::default()).unwrap();
    events(&cluster, &plan).await;
    let spec = cluster.inspect_service("demo_web").await.unwrap().spec;
    assert_eq!(
        (spec.mode, spec.task.force_update),
        (ServiceMode::Replicated(1), 0)
    );
}

#[tokio::test]
async fn restart_with_a_dependency_keeps_the_autoscaled_replica_count() {
    let text = SHOP.replace("image: nginx", "image: nginx, x-orc-autoscale: {max: 10}");
    let (cluster, up) = (cluster().await, &stack_deploy(false, false));
    deploy_events(&cluster, &text, up).await;
    let mut web = cluster.inspect_service("demo_web").await.unwrap();
    (web.spec.mode, web.spec.task.force_update) = (ServiceMode::Replicated(7), 2);
    cluster
        .update_service("demo_web", web.version, &web.spec)
        .await
        .unwrap();
    deploy_events(&cluster, &text.replace("redis", "redis:7"), up).await;
    let spec = cluster.inspect_service("demo_web").await.unwrap().spec;
    assert_eq!(
        (spec.mode, spec.task.force_update),
        (ServiceMode::Replicated(7), 3)
    );
}

#[tokio::test]
async fn a_stack_warns_about_an_orphans_data_and_stops_nothing() {
    let (cluster, up) = (cluster().await, &stack_deploy(false, false));
    let old = "services:\n  db: {image: a, volumes: ['/srv/pg:/d']}\n  web: {image: b, ports: ['80:80']}\n";
    deploy_events(&cluster, old, up).await;
    let new = "services:\n  pg: {image: a, volumes: ['/srv/pg:/d'], ports: ['80:80']}\n  web: {image: b}\n";
    let plan = plan(
        &cluster,
        new,
        stack(&format!("name: demo\n{new}")).unwrap(),
        up,
    )
    .await
    .unwrap();
    assert_eq!(
        Vec::from_iter(plan.operations().iter().map(|step| step.action.verb())),
        ["create", "update"]
    );
    assert!(plan.warnings.concat().contains("so does the orphan db"));
}

#[tokio::test]
async fn both_targets_refuse_the_same_files() {
    for (settings, message) in [
        (
            "ports: ['80:80']",
            "services a and b both publish host port 80/tcp",
        ),
        ("deploy: {mode: everywhere}", "invalid value `everywhere`"),
        (
            "deploy: {update_config: {failure_action: undo}}",
            "invalid value `undo`",
        ),
        (
            "deploy: {rollback_config: {failure_action: retry}}",
            "invalid value `retry`",
        ),
        (
            "deploy: {update_config: {max_failure_ratio: 2}}",
            "must be between 0 and 1",
        ),
    ] {
        let text = format!(
            "services:\n  a: {{image: a, ports: ['80:80']}}\n  b: {{image: b, {settings}}}\n"
        );
        let nothing = Observed::new(Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let on_host = crate::plan::plan(&project(&text), &nothing, &Goal::Up(Up::default()));
        let on_cluster = async |up| {
            plan(
                &cluster().await,
                &text,
                stack(&format!("name: demo\n{text}"))?,
                &up,
            )
            .await
        };
        for result in [
            on_host,
            on_cluster(Up::default()).await,
            on_cluster(stack_deploy(false, false)).await,
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}

#[tokio::test]
async fn prune_removes_undeclared_objects() {
    let cluster = cluster().await;
    deploy_events(&cluster, SHOP, &stack_deploy(false, false)).await;
    let web_only = "services:\n  web: {image: nginx}\n";
    let unpruned = deploy_events(&cluster, web_only, &stack_deploy(false, false)).await;
    assert_eq!(unpruned, ["Service demo_web Updated"]);
    assert_eq!(
        deploy_events(&cluster, web_only, &stack_deploy(true, false)).await,
        ["Service demo_db Removed", "Service demo_web Unchanged"]
    );
    assert_eq!(
        events(&cluster, &plan_prune("demo", &cluster).await.unwrap()).await,
        ["Secret demo_password Removed"]
    );
    assert_eq!(
        events(&cluster, &plan_removal("demo", &cluster).await.unwrap()).await,
        ["Service demo_web Removed", "Network demo_default Removed"]
    );
    let error = plan_removal("demo", &cluster).await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "nothing found in stack: demo"
    );
}

#[tokio::test]
async fn changed_secret_gets_a_new_version() {
    let cluster = cluster().await;
    let mut first = stack(&format!("name: demo\n{SHOP}")).unwrap();
    let up = &stack_deploy(false, false);
    let source = async |stack: &Stack| {
        events(
            &cluster,
            &plan(&cluster, SHOP, stack.clone(), up).await.unwrap(),
        )
        .await;
        cluster
            .inspect_service("demo_db")
            .await
            .unwrap()
            .spec
            .task
            .secrets
            .remove(0)
            .source
    };
    assert_eq!(source(&first).await, "demo_password");
    let old = first.clone();
    first.sources[0].spec.data = Content("new".into());
    assert_eq!(source(&first).await, "demo_password.v2");
    assert_eq!(source(&first).await, "demo_password.v2");
    // Reverting the content reuses the first version.
    assert_eq!(source(&old).await, "demo_password");
    first.sources[0].has_fixed_name = true;
    let error = plan(&cluster, SHOP, first, up).await;
    assert!(error.unwrap_err().to_string().contains("sets a fixed name"));
    assert_eq!(cluster.list_services().await.unwrap().len(), 2);
}
