//! Provider services and models: golden plans, the arguments that providers are called with, and how their
//! output is applied.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use orc_base::{Error, Kind, Result};
use orc_host::Containers as _;
use orc_host::container::ContainerFilter;
use orc_host::fake::FakeHost;
use parking_lot::Mutex;

use super::support::{assert_plan, fake_host, observed_state, plan_of, project, up};
use crate::converge::{NoopObserver, Observer, OperationEvent, Phase, converge_with_providers};
use crate::model::Project;
use crate::one_off::{RunOptions, one_off};
use crate::plan::{Down, Goal, Plan, Stop, Up, plan};
use crate::provider::invocation::{Invocation, ProgramStatus};
use crate::provider::metadata::Metadata;
use crate::provider::{ProgramRunner, variables};

/// Fake executables with scripted output, selected by a prefix of the command line.
#[derive(Default)]
struct FakePrograms {
    lines: BTreeMap<&'static str, Vec<&'static str>>,
    calls: Mutex<Vec<String>>,
}

impl FakePrograms {
    fn new(lines: &[(&'static str, &[&'static str])]) -> Self {
        let lines = lines.iter().map(|(call, lines)| (*call, lines.to_vec()));
        Self {
            lines: lines.collect(),
            calls: Mutex::default(),
        }
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.calls.lock())
    }
}

impl ProgramRunner for FakePrograms {
    fn run<'a>(
        &'a self,
        call: &'a Invocation,
        on_line: &'a mut (dyn FnMut(&str) -> Result<()> + Send),
    ) -> BoxFuture<'a, Result<()>> {
        let line = format!("{} {}", call.program, call.arguments.join(" "));
        self.calls.lock().push(line.clone());
        let script = self
            .lines
            .iter()
            .find(|(prefix, _)| line.starts_with(**prefix));
        let result = match script {
            Some((_, lines)) => lines.iter().try_for_each(|line| on_line(line)),
            None => Err(Error::conflict(format!("nobody expects {line}"))),
        };
        Box::pin(async { result })
    }
}

/// Runs providers in rounds until none is left, as the CLI does. Returns the warnings.
async fn run_providers(
    host: &FakeHost,
    project: &mut Project,
    programs: &FakePrograms,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    loop {
        let plan = plan_of(host, project, &Goal::RunProviders(Up::default())).await?;
        if plan.is_empty() {
            return Ok(warnings);
        }
        let outcome = converge_with_providers(&plan, host, programs, &NoopObserver).await;
        outcome.result?;
        project.provider_outputs.extend(outcome.provider_outputs);
        warnings.extend(variables::warnings(project));
    }
}

/// Runs the providers, then `up`. Returns the plan of `up`.
async fn deploy(host: &FakeHost, project: &mut Project, programs: &FakePrograms) -> Plan {
    run_providers(host, project, programs).await.unwrap();
    let plan = plan_of(host, project, &up()).await.unwrap();
    let outcome = converge_with_providers(&plan, host, programs, &NoopObserver).await;
    outcome.result.unwrap();
    plan
}

async fn environment(host: &FakeHost, name: &str) -> Vec<String> {
    let all = ContainerFilter::default();
    let mut found = host.list_containers(&all).await.unwrap().into_iter();
    let found = found.find(|container| container.name == name).unwrap();
    found.spec.env
}

const CLOUD: &str = "
services:
  web: {image: busybox, command: [sleep, '1'], environment: {OWN: '1', KEY: mine}, depends_on: [my-db]}
  my-db: {provider: {type: cloud, options: {size: 10, tag: [a, b]}}}
";

const URL: &str = r#"{"type":"setenv","message":"URL=http://db"}"#;
const KEY: &str = r#"{"type":"rawsetenv","message":"KEY=theirs"}"#;

#[tokio::test]
async fn dry_run_plans_providers_and_containers_together() {
    let host = fake_host();
    let plan = plan_of(&host, &project(CLOUD), &up()).await.unwrap();
    assert_plan(
        &plan,
        "
        0 create network demo_default  (network is missing)
        1 run provider cloud: up my-db  (providers always run)
        2 create demo-web-1  (does not exist)  after 0 1
        3 start demo-web-1  (not running)  after 1 2
        ",
    );
}

#[tokio::test]
async fn provider_variables_reach_dependents() {
    let host = fake_host();
    let mut project = project(CLOUD);
    let programs = FakePrograms::new(&[("cloud compose", &[URL, KEY, ""])]);
    let warnings = run_providers(&host, &mut project, &programs).await.unwrap();
    assert_eq!(
        programs.calls(),
        ["cloud compose --project-name=demo up --size=10 --tag=a --tag=b my-db"]
    );
    assert_eq!(
        warnings,
        ["provider my-db overrides the value of KEY that service web sets in the Compose file"]
    );
    deploy(&host, &mut project, &programs).await;
    assert_eq!(programs.calls(), [""; 0]);
    assert_eq!(
        environment(&host, "demo-web-1").await,
        ["OWN=1", "KEY=theirs", "MY-DB_URL=http://db"]
    );
}

#[tokio::test]
async fn only_changed_variables_recreate_containers() {
    let host = fake_host();
    let first = FakePrograms::new(&[("cloud compose", &[URL])]);
    deploy(&host, &mut project(CLOUD), &first).await;
    let again = deploy(&host, &mut project(CLOUD), &first).await;
    assert!(again.is_empty(), "{again}");
    let other = r#"{"type":"setenv","message":"URL=http://other"}"#;
    let second = FakePrograms::new(&[("cloud compose", &[other])]);
    let changed = deploy(&host, &mut project(CLOUD), &second).await;
    assert!(
        changed.to_string().contains(
            "remove demo-web-1  (secret, config, seccomp profile or provider variable changed)"
        ),
        "{changed}"
    );
    assert!(
        environment(&host, "demo-web-1")
            .await
            .contains(&"MY-DB_URL=http://other".to_owned())
    );
    // A dry run cannot know the variables, so it warns.
    let dry = plan_of(&host, &project(CLOUD), &up()).await.unwrap();
    assert_plan(
        &dry,
        "0 run provider cloud: up my-db  (providers always run)",
    );
    assert_eq!(
        dry.warnings,
        [
            "containers of web are recreated if the variables from its providers change, which is only known after the providers run"
        ]
    );
}

#[tokio::test]
async fn provider_dependencies_start_first() {
    let text = "
services:
  web: {image: busybox, command: [sleep, '1'], depends_on: [second]}
  second: {provider: {type: cloud}, depends_on: [cache]}
  cache: {image: busybox, command: [sleep, '1'], depends_on: [first]}
  first: {provider: {type: cloud}}
  alone: {image: busybox, command: [sleep, '1']}
";
    let host = fake_host();
    let mut project = project(text);
    let goal = Goal::RunProviders(Up::default());
    let first_round = plan_of(&host, &project, &goal).await.unwrap();
    assert_plan(
        &first_round,
        "0 run provider cloud: up first  (providers always run)",
    );
    let programs = FakePrograms::new(&[("cloud compose", &[URL])]);
    let outcome = converge_with_providers(&first_round, &host, &programs, &NoopObserver).await;
    outcome.result.unwrap();
    project.provider_outputs.extend(outcome.provider_outputs);
    let second_round = plan_of(&host, &project, &goal).await.unwrap();
    assert_plan(
        &second_round,
        "
        0 create network demo_default  (network is missing)
        1 create demo-cache-1  (does not exist)  after 0
        2 start demo-cache-1  (not running)  after 1
        3 run provider cloud: up second  (providers always run)  after 2
        ",
    );
    let plan = deploy(&host, &mut project, &programs).await;
    assert!(plan.to_string().contains("create demo-web-1"), "{plan}");
    assert_eq!(
        environment(&host, "demo-cache-1").await,
        ["FIRST_URL=http://db"]
    );
    assert_eq!(
        environment(&host, "demo-web-1").await,
        ["SECOND_URL=http://db"]
    );
}

/// Plans `goal` with a provider that reports `metadata`, or that is not installed if it is `"missing"`.
async fn plan_with_metadata(project: &Project, goal: &Goal, metadata: &str) -> Result<Plan> {
    let host = fake_host();
    let mut observed = observed_state(&host, project).await;
    let program = match metadata {
        "missing" => ProgramStatus::Missing,
        text => ProgramStatus::Found(Metadata::parse(text)),
    };
    observed.programs.insert("cloud".into(), program);
    plan(project, &observed, goal)
}

fn arguments(plan: &Plan) -> Vec<String> {
    let steps = plan.operations().iter();
    steps
        .filter_map(|step| match &step.action {
            crate::plan::Action::RunProvider {
                invocation: call, ..
            } => Some(call.arguments.join(" ")),
            _ => None,
        })
        .collect()
}

#[tokio::test]
async fn provider_metadata_determines_arguments() {
    let project = project(CLOUD);
    let plan =
        async |goal: Goal, metadata: &str| plan_with_metadata(&project, &goal, metadata).await;
    let knows_size = r#"{"description":"x","up":{"parameters":[{"name":"size","required":true}]}}"#;
    let planned = plan(up(), knows_size).await.unwrap();
    assert_eq!(
        arguments(&planned),
        ["compose --project-name=demo up --size=10 my-db"]
    );
    let needs_more = r#"{"up":{"parameters":[{"name":"region","required":true}]}}"#;
    let error = plan(up(), needs_more).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "service my-db: provider cloud requires option `region`: set it in `provider.options`"
    );
    let error = plan(up(), "missing").await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    assert_eq!(
        error.to_string(),
        "service my-db: provider `cloud` not found: install the Docker plugin `docker-cloud`, or an executable `cloud` in `PATH`"
    );
    let planned = plan(up(), "no JSON").await.unwrap();
    assert_eq!(
        arguments(&planned),
        ["compose --project-name=demo up --size=10 --tag=a --tag=b my-db"]
    );
    // `stop` is called only if the provider's metadata declares it.
    for (metadata, expected) in [
        (knows_size, None),
        ("no JSON", None),
        ("{}", None),
        (
            r#"{"stop":{"parameters":[{"name":"size"}]}}"#,
            Some("compose --project-name=demo stop --size=10 --tag=a --tag=b my-db"),
        ),
        (
            r#"{"description":"x","stop":{}}"#,
            Some("compose --project-name=demo stop my-db"),
        ),
    ] {
        let planned = plan(Goal::Stop(Stop::default()), metadata).await.unwrap();
        assert_eq!(
            arguments(&planned).first().map(String::as_str),
            expected,
            "{metadata}"
        );
    }
}

#[tokio::test]
async fn down_runs_provider_after_removing_dependents() {
    let host = fake_host();
    let mut project = project(CLOUD);
    let programs = FakePrograms::new(&[("cloud compose", &[URL])]);
    deploy(&host, &mut project, &programs).await;
    let down = Goal::Down(Down::default());
    let plan = plan_of(&host, &project, &down).await.unwrap();
    assert_plan(
        &plan,
        "
        0 stop demo-web-1  (down)
        1 remove demo-web-1  (down)  after 0
        2 run provider cloud: down my-db  (down)  after 1
        3 remove network demo_default  (down)  after 1 2
        ",
    );
    programs.calls();
    converge_with_providers(&plan, &host, &programs, &NoopObserver)
        .await
        .result
        .unwrap();
    assert_eq!(
        programs.calls(),
        ["cloud compose --project-name=demo down --size=10 --tag=a --tag=b my-db"]
    );
    // A missing provider does not block the rest of `down`.
    let without = plan_with_metadata(&project, &down, "missing")
        .await
        .unwrap();
    assert!(without.is_empty());
    assert!(
        without.warnings[0].starts_with("skipping the provider of service my-db: provider `cloud`"),
        "{:?}",
        without.warnings
    );
}

/// Records progress messages.
#[derive(Default)]
struct ProgressRecorder(Mutex<Vec<String>>);

impl Observer for ProgressRecorder {
    fn event(&self, event: OperationEvent) {
        let text = match event.phase {
            Phase::Waiting(text) | Phase::Warning(text) => text,
            Phase::Done => event.text,
            _ => return,
        };
        self.0.lock().push(format!("{}: {text}", event.subject));
    }
}

#[tokio::test]
async fn provider_messages_are_reported_and_failure_aborts_up() {
    let host = fake_host();
    let project = project(CLOUD);
    let error = r#"{"type":"error","message":"no quota left"}"#;
    let info = r#"{"type":"info","message":"half way"}"#;
    for (last, expected) in [
        (error, "service my-db: provider cloud: no quota left"),
        (
            "Hello!",
            "service my-db: provider cloud: invalid provider message `Hello!`",
        ),
    ] {
        let progress = ProgressRecorder::default();
        let programs = FakePrograms {
            lines: [("cloud compose", vec![info, last])].into(),
            ..FakePrograms::default()
        };
        let plan = plan_of(&host, &project, &up()).await.unwrap();
        let outcome = converge_with_providers(&plan, &host, &programs, &progress).await;
        let error = outcome.result.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
        let progress = std::mem::take(&mut *progress.0.lock());
        assert!(
            progress.contains(&"Provider my-db: half way".to_owned()),
            "{progress:?}"
        );
        let containers = host.list_containers(&ContainerFilter::default()).await;
        assert!(containers.unwrap().is_empty());
    }
}

#[tokio::test]
async fn provider_service_is_not_scaled_run_or_pulled() {
    let host = fake_host();
    let project = project(CLOUD);
    let scaled = Goal::Up(Up {
        scale: [("my-db".to_owned(), 2)].into(),
        ..Up::default()
    });
    let error = plan_of(&host, &project, &scaled).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot scale service my-db: it is managed by provider cloud"
    );
    let observed = observed_state(&host, &project).await;
    let run = one_off(&project, &observed, "my-db", &RunOptions::default(), "0");
    assert_eq!(
        run.unwrap_err().to_string(),
        "cannot run a command in service my-db: it is managed by provider cloud and has no containers"
    );
    let pull = plan_of(&host, &project, &Goal::Pull(Default::default())).await;
    assert_eq!(pull.unwrap().warnings, [""; 0]);
}

#[tokio::test]
async fn no_deps_skips_providers_with_a_warning() {
    let host = fake_host();
    let no_deps = Goal::Up(Up {
        services: vec!["web".into()],
        no_deps: true,
        ..Up::default()
    });
    let plan = plan_of(&host, &project(CLOUD), &no_deps).await.unwrap();
    assert_eq!(
        plan.warnings,
        [
            "dependencies of web are skipped, including its providers: containers of web get no provider variables"
        ]
    );
    let programs = FakePrograms::new(&[("cloud compose", &[URL])]);
    converge_with_providers(&plan, &host, &programs, &NoopObserver)
        .await
        .result
        .unwrap();
    // Once the provider has run, the container is recreated with its variables.
    let plan = deploy(&host, &mut project(CLOUD), &programs).await;
    assert!(
        plan.to_string()
            .contains("(secret, config, seccomp profile or provider variable changed)"),
        "{plan}"
    );
    // A later `--no-deps` leaves that container unchanged.
    let plan = plan_of(&host, &project(CLOUD), &no_deps).await.unwrap();
    assert!(plan.is_empty(), "{plan}");
}

const MODELS: &str = "
services:
  chat: {image: busybox, command: [sleep, '1'], models: {my-llm: , other: {endpoint_var: ADDRESS, model_var: NAME}}}
  idle: {image: busybox, command: [sleep, '1']}
models:
  my-llm: {model: ai/smollm2, context_size: 1024, runtime_flags: [--fast]}
  other: {model: ai/other}
  unused: {model: ai/unused}
";

#[tokio::test]
async fn models_are_pulled_and_passed_to_services() {
    let host = fake_host();
    let mut project = project(MODELS);
    let dry = plan_of(&host, &project, &up()).await.unwrap();
    assert_plan(
        &dry,
        "
        0 create network demo_default  (network is missing)
        1 prepare model my-llm: ai/smollm2  (used by chat)
        2 prepare model other: ai/other  (used by chat)
        3 create demo-chat-1  (does not exist)  after 0 1 2
        4 start demo-chat-1  (not running)  after 3
        5 create demo-idle-1  (does not exist)  after 0
        6 start demo-idle-1  (not running)  after 5
        ",
    );
    let programs = FakePrograms::new(&[
        (
            "docker-model ls --json",
            &["[", r#"{"id": "1", "tags": ["ai/other"]}"#, "]"],
        ),
        ("docker-model pull ai/smollm2", &["Downloaded 3 MB"]),
        (
            "docker-model docker-cli-plugin-metadata",
            &[r#"{"Version": "v1.1.0"}"#],
        ),
        ("docker-model configure", &[]),
        (
            "docker-model status --json",
            &[r#"{"endpoint": "http://models/v1/"}"#],
        ),
    ]);
    deploy(&host, &mut project, &programs).await;
    let calls = programs.calls();
    for expected in [
        "docker-model pull ai/smollm2",
        "docker-model configure --context-size 1024 ai/smollm2 -- --fast",
        "docker-model configure ai/other",
    ] {
        assert!(calls.contains(&expected.to_owned()), "{calls:?}");
    }
    assert!(!calls.iter().any(|call| call.contains("unused")));
    assert!(!calls.contains(&"docker-model pull ai/other".to_owned()));
    assert_eq!(
        environment(&host, "demo-chat-1").await,
        [
            "ADDRESS=http://models/v1/",
            "MY_LLM_MODEL=ai/smollm2",
            "MY_LLM_URL=http://models/v1/",
            "NAME=ai/other",
        ]
    );
    assert_eq!(environment(&host, "demo-idle-1").await, [""; 0]);
}

#[tokio::test]
async fn models_require_the_plugin() {
    let host = fake_host();
    let project = project(MODELS);
    let mut observed = observed_state(&host, &project).await;
    observed
        .programs
        .insert("docker-model".into(), ProgramStatus::Missing);
    let error = plan(&project, &observed, &Goal::RunProviders(Up::default())).unwrap_err();
    assert_eq!(
        error.to_string(),
        "service chat uses models, but the Docker plugin `docker-model` is not installed: install it, or run a model server as a service and pass its address in `environment`"
    );
    // A service without models can still be started.
    let idle = Goal::Up(Up {
        services: vec!["idle".into()],
        ..Up::default()
    });
    plan(&project, &observed, &idle).unwrap();
}

#[test]
fn provider_type_must_be_a_plain_name() {
    for (name, expected) in [
        ("./cloud", "invalid provider name"),
        ("/bin/sh", "invalid provider name"),
        ("--help", "invalid provider name"),
        ("compose", "`compose` is not a valid provider"),
        ("''", "missing provider name"),
    ] {
        let project = project(&format!("services:\n  a: {{provider: {{type: {name}}}}}\n"));
        let text = &project.findings[0].text;
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("services.a.provider.type"), "{text}");
    }
}
