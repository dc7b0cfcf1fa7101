//! Plans and progress events of `docker compose`. The expected events are those of Compose 5.

use std::collections::BTreeMap;

use orc_host::container::Mount;
use orc_host::fake::FakeHost;
use orc_host::image::Progress;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::support::{fake_host, observed_state, plan_and_apply, plan_of, project, project_up, up};
use crate::converge::translate::Translator;
use crate::converge::{Observer, OperationEvent, Phase, converge};
use crate::events::ResourceEvent;
use crate::model::Project;
use crate::one_off::{RunOptions, one_off};
use crate::plan::{Action, Down, Goal, Remove, Stop, Up};

const TWO: &str = "
services:
  a: {image: busybox, command: sleep 1, network_mode: none, environment: {V: '1'}}
  b: {image: busybox, command: sleep 1, network_mode: none}
";

struct Recorder(Mutex<(Translator, Vec<ResourceEvent>)>);

impl Observer for Recorder {
    fn event(&self, event: OperationEvent) {
        let (translator, events) = &mut *self.0.lock();
        events.extend(translator.translate(&event));
    }
}

fn docker_project(text: &str) -> Project {
    Project {
        as_docker: true,
        ..project(text)
    }
}

/// Executes `goal`, and returns the texts of each object's events.
async fn events(host: &FakeHost, text: &str, goal: &Goal) -> String {
    let plan = plan_of(host, &docker_project(text), goal).await.unwrap();
    let first = plan.events_without_steps().into_iter().cloned().collect();
    let recorder = Recorder(Mutex::new((Translator::new(&plan.outline()), first)));
    converge(&plan, host, &recorder).await.unwrap();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for event in recorder.0.into_inner().1 {
        texts.entry(event.id).or_default().push(event.text);
    }
    let objects = texts.iter().map(|(id, texts)| {
        format!(
            "{} {}",
            id.trim_start_matches("Container demo-"),
            texts.join(" ")
        )
    });
    Vec::from_iter(objects).join("; ")
}

#[tokio::test]
async fn events_of_a_projects_life() {
    let (host, changed) = (fake_host(), TWO.replace("'1'", "'2'"));
    let wait = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    let stop = Goal::Stop(Stop {
        services: vec!["a".into()],
        timeout: None,
    });
    for (text, goal, expected) in [
        (
            TWO,
            up(),
            "a-1 Creating Created Starting Started; b-1 Creating Created Starting Started",
        ),
        (TWO, up(), "a-1 Running; b-1 Running"),
        (
            TWO,
            wait,
            "a-1 Running Waiting Healthy; b-1 Running Waiting Healthy",
        ),
        (
            &changed,
            up(),
            "a-1 Recreate Recreated Starting Started; b-1 Running",
        ),
        (TWO, stop.clone(), "a-1 Stopping Stopped"),
        (TWO, stop.clone(), "a-1 Stopping Stopped"),
        (
            TWO,
            up(),
            "a-1 Recreate Recreated Starting Started; b-1 Running",
        ),
        (TWO, stop, "a-1 Stopping Stopped"),
        (TWO, Goal::Remove(Remove::default()), "a-1 Removing Removed"),
        (
            TWO,
            Goal::Down(Down::default()),
            "b-1 Stopping Stopped Removing Removed",
        ),
        (TWO, Goal::Down(Down::default()), ""),
    ] {
        assert_eq!(events(&host, text, &goal).await, expected, "{goal:?}");
    }
}

#[test]
fn only_the_layers_of_a_pull_are_events() {
    let json = |layer: Option<&str>, status: &str, bytes| {
        let events = Translator::default().translate(&OperationEvent {
            id: 0,
            subject: "Image x".into(),
            text: "Pulling".into(),
            phase: Phase::Progress(Progress {
                layer: layer.map(Into::into),
                bytes,
                ..Progress::message(status)
            }),
        });
        Vec::from_iter(events.iter().map(|event| Value::Object(event.to_json())))
    };
    assert!(json(None, "Status: Image is up to date", None).is_empty());
    assert_eq!(
        json(Some("l"), "Downloading", Some((10, 40))),
        [json!({
            "id": "l", "parent_id": "Image x", "status": "Working", "text": "Downloading",
            "details": "10B", "current": 10, "total": 40, "percent": 25,
        })]
    );
    assert_eq!(
        json(Some("l"), "Already exists", None),
        [json!({
            "id": "l", "parent_id": "Image x", "status": "Done", "text": "Already exists",
            "details": "0B", "percent": 100,
        })]
    );
}

#[tokio::test]
async fn containers_of_other_files_are_orphans_only_as_docker() {
    let host = fake_host();
    project_up(&host, TWO).await;
    let mut other = project("services: {c: {image: busybox, command: sleep 1}}");
    other.files[0].set_file_name("other.yaml");
    let goal = Goal::Up(Up {
        remove_orphans: true,
        ..Up::default()
    });
    for (as_docker, removed) in [(false, 0), (true, 2)] {
        other.as_docker = as_docker;
        let plan = plan_of(&host, &other, &goal).await.unwrap();
        assert_eq!(plan.removed().count(), removed);
    }
}

#[tokio::test]
async fn restored_containers_are_orphans_in_another_checkout() {
    let goal = Goal::Up(Up {
        remove_orphans: true,
        ..Up::default()
    });
    for (directory, file, removed) in [
        ("/tmp/.orc-checkout/shop", "compose.yaml", 2),
        ("/tmp/.orc-checkout/shop", "other.yaml", 0),
        // Deployed with `--project-directory`, and not restored.
        ("/srv/shop", "compose.yaml", 0),
    ] {
        let host = fake_host();
        let mut old = project(TWO);
        old.working_dir = directory.into();
        old.files = vec!["/old/compose.yaml".into()];
        plan_and_apply(&host, &old, &up()).await.unwrap();
        let mut next = project("services: {c: {image: busybox, command: sleep 1}}");
        next.files[0].set_file_name(file);
        let plan = plan_of(&host, &next, &goal).await.unwrap();
        assert_eq!(plan.removed().count(), removed, "{directory} {file}");
    }
}

#[tokio::test]
async fn a_missing_file_becomes_a_directory_only_as_docker() {
    let text = "services: {a: {image: busybox, network_mode: none, volumes: ['./a.conf:/a']}}";
    let host = fake_host();
    assert!(plan_of(&host, &project(text), &up()).await.is_err());
    let plan = plan_of(&host, &docker_project(text), &up()).await.unwrap();
    let Action::CreateContainer { spec, .. } = &plan.operations()[0].action else {
        panic!("{plan}");
    };
    assert!(matches!(
        spec.mounts[..],
        [Mount::Bind {
            create_source: true,
            ..
        }]
    ));
}

#[tokio::test]
async fn a_one_off_gets_a_static_address_that_is_free() {
    let text = "
services: {a: {image: busybox, command: sleep 1, networks: {default: {ipv4_address: 10.9.0.9}}}}
networks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}
";
    let (host, project) = (fake_host(), docker_project(text));
    for is_free in [true, false] {
        let observed = observed_state(&host, &project).await;
        let run = one_off(&project, &observed, "a", &RunOptions::default(), "0").unwrap();
        assert_eq!(run.spec.networks[0].ipv4.is_some(), is_free);
        project_up(&host, text).await;
    }
}
