//! Contract tests for builds.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use orc_base::{Error, Kind};

use crate::contract::fixture::{Fixture, collect, expect_error};
use crate::image::build::{BuildEvent, BuildRequest, BuildSpec, DockerfileSource, StepState};

/// A request to build a Dockerfile without a context.
fn request(fixture: &Fixture, suffix: &str, instructions: &str) -> BuildRequest {
    let text = format!("FROM {}\n{instructions}", fixture.image);
    let spec = BuildSpec {
        dockerfile: DockerfileSource::Text {
            name: "Dockerfile".into(),
            text,
            ignore: None,
        },
        tags: vec![format!("{}:v1", fixture.name(suffix))],
        labels: BTreeMap::from([("contract".into(), fixture.prefix.clone())]),
        ..BuildSpec::default()
    };
    BuildRequest {
        spec,
        archive: None,
        session: None,
    }
}

/// Runs a build. Returns its events, and the error that ended it, if any.
async fn run_build(fixture: &Fixture, request: BuildRequest) -> (Vec<BuildEvent>, Option<Error>) {
    let mut stream = match fixture.host.build_image(request).await {
        Ok(stream) => stream,
        Err(error) => return (Vec::new(), Some(error)),
    };
    let mut events = Vec::new();
    while let Some(event) = stream.next().await {
        match event {
            Ok(event) => events.push(event),
            Err(error) => {
                assert!(
                    stream.next().await.is_none(),
                    "the stream should end after an error"
                );
                return (events, Some(error));
            }
        }
    }
    (events, None)
}

pub(crate) async fn build_reports_steps_and_creates_image(fixture: Fixture) {
    let instructions = "RUN echo hello from the build\nLABEL made=here\nCMD echo run\n";
    let request = request(&fixture, "built", instructions);
    let tag = request.spec.tags[0].clone();
    let stream = fixture
        .host
        .build_image(request)
        .await
        .expect("start the build");
    let events = collect(stream).await;
    let planned = events.iter().find_map(|event| match event {
        BuildEvent::Planned(steps) => Some(steps),
        _ => None,
    });
    let steps = planned.expect("missing Planned event");
    let run = steps
        .iter()
        .position(|step| step.text.starts_with("RUN"))
        .expect("the plan should contain the RUN step");
    assert_eq!(steps[run].line, 2);
    let output: Vec<u8> = events
        .iter()
        .filter_map(|event| match event {
            BuildEvent::Output { step, bytes, .. } if *step == run => Some(bytes.clone()),
            _ => None,
        })
        .flatten()
        .collect();
    assert_eq!(String::from_utf8_lossy(&output), "hello from the build\n");
    let position_of_state = |predicate: fn(&StepState) -> bool| {
        events.iter().position(|event| {
            matches!(event, BuildEvent::Step { step, state, .. } if *step == run && predicate(state))
        })
    };
    let running =
        position_of_state(|state| *state == StepState::Running).expect("missing Running event");
    let done = position_of_state(|state| *state == StepState::Done).expect("missing Done event");
    assert!(running < done, "{events:?}");
    let Some(BuildEvent::Built { image: id }) = events.last() else {
        panic!("the last event should be Built: {events:?}");
    };
    let image = fixture
        .host
        .inspect_image(&tag)
        .await
        .expect("inspect the image by tag");
    assert_eq!(image.id, *id);
    assert_eq!(image.config.labels["made"], "here");
    assert_eq!(image.config.labels["contract"], fixture.prefix);
    fixture.host.remove_image(&tag, true).await.expect("remove");
}

pub(crate) async fn a_failing_step_fails_the_build(fixture: Fixture) {
    let request = request(&fixture, "failing", "RUN echo before; exit 7\n");
    let tag = request.spec.tags[0].clone();
    let (events, error) = run_build(&fixture, request).await;
    let error = error.expect("the build should fail").to_string();
    assert!(error.contains("exit code: 7"), "{error}");
    let failed = events.iter().find_map(|event| match event {
        BuildEvent::Step {
            state: StepState::Failed { exit_code, .. },
            ..
        } => Some(*exit_code),
        _ => None,
    });
    assert_eq!(failed, Some(Some(7)), "{events:?}");
    expect_error(fixture.host.inspect_image(&tag).await, Kind::NotFound);
}

pub(crate) async fn a_bad_dockerfile_is_invalid(fixture: Fixture) {
    let (events, error) = run_build(&fixture, request(&fixture, "bad", "RUM echo\n")).await;
    let error = error.expect("the build should fail");
    assert_eq!(error.kind(), Kind::Invalid, "{error}");
    assert!(error.to_string().contains("Dockerfile:2"), "{error}");
    let ran = |event: &BuildEvent| matches!(event, BuildEvent::Step { .. });
    assert!(!events.iter().any(ran), "{events:?}");
}

pub(crate) async fn check_creates_no_image(fixture: Fixture) {
    let mut request = request(&fixture, "checked", "RUN exit 1\n");
    request.spec.check = true;
    let tag = request.spec.tags[0].clone();
    let (events, error) = run_build(&fixture, request).await;
    assert!(error.is_none(), "{error:?}");
    let built = |event: &BuildEvent| matches!(event, BuildEvent::Built { .. });
    assert!(!events.iter().any(built), "{events:?}");
    expect_error(fixture.host.inspect_image(&tag).await, Kind::NotFound);
}
