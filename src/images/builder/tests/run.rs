//! Tests of `RUN`: environment, mounts, resulting layers, concurrency and cancellation.

use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_host::image::build::{BuildEvent, Secret, SshAgent, StepState};

use super::support::new_fixture;
use crate::runner::StepMount;
use orc_dockerfile::graph::Network;

#[tokio::test(flavor = "multi_thread")]
async fn only_steps_with_changes_create_layers() {
    let fixture = new_fixture();
    let base = fixture.import_base().await;
    let image = fixture
        .build(
            "FROM base\nRUN write /new new; remove /file; make /d\nRUN say nothing\n\
             WORKDIR /usr/lib\nWORKDIR /made/here\nENV A=b\nRUN write /new newer",
        )
        .await
        .unwrap();
    assert_eq!(image.layers.len(), base.layers.len() + 3);
    assert_eq!(fixture.file_entry(&image, "new"), "644 0:0 = newer");
    assert_eq!(fixture.file_entry(&image, "made/here"), "755 0:0 /");
    assert!(!fixture.listing(&image).contains("\nfile "));
    assert_eq!(fixture.file_entry(&image, "usr/lib/old"), "644 0:0 = old");
    let lines = image.history.iter().rev().take(6);
    let empty: Vec<bool> = lines.map(|line| line.empty_layer).collect();
    assert_eq!(empty, [false, true, false, true, true, false]);
    assert_eq!(image.config.working_dir, "/made/here");
    assert!(fixture.output().contains("nothing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn workdir_is_owned_by_the_current_user() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let image = fixture
        .build("FROM base\nUSER app\nWORKDIR /home/app")
        .await
        .unwrap();
    assert_eq!(fixture.file_entry(&image, "home/app"), "755 1001:1002 /");
    assert_eq!(fixture.file_entry(&image, "home"), "755 1001:1002 /");
}

#[tokio::test(flavor = "multi_thread")]
async fn run_gets_env_user_workdir_and_network() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let mut options = fixture.spec(
        "FROM base\nARG A=1\nENV E=2\nUSER app\nWORKDIR /usr\nRUN --network=none variable A /a; variable E /e; variable HTTP_PROXY /p",
    );
    options.args.insert("A".into(), "given".into());
    options.args.insert("HTTP_PROXY".into(), "http://p".into());
    let image = fixture.build_spec(options).await.unwrap();
    for (path, value) in [("a", "given"), ("e", "2"), ("p", "http://p")] {
        assert_eq!(
            fixture.file_entry(&image, path),
            format!("644 0:0 = {value}")
        );
    }
    let steps = fixture.runner.steps.lock().clone();
    assert_eq!(steps[0].user, "app");
    assert_eq!(steps[0].working_dir, "/usr");
    assert_eq!(steps[0].network, Network::None);
    assert_eq!(steps[0].argv[..2], ["/bin/sh", "-c"]);
    let env = image.config.env.join(" ");
    assert!(env.contains("E=2") && !env.contains("A=") && !env.contains("PROXY"));
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_are_visible_but_not_committed() {
    let fixture = new_fixture();
    fixture.write("dir/f", "context").write("ignored", "secret");
    fixture.write(".dockerignore", "ignored\n");
    fixture.import_base().await;
    let mut options = fixture.spec(
        "FROM base AS tools\nRUN write /tool tool; write /other other\nFROM base\n\
         RUN --mount=type=bind,target=/c --mount=type=bind,from=tools,source=/tool,target=/t \
             --mount=type=secret,id=s --mount=type=secret,id=v,env=V --mount=type=cache,target=/cache \
             --mount=type=tmpfs,target=/tmp/x,size=1m --mount=type=ssh \
             list /c; show /c/dir/f; show /t; show /run/secrets/s; variable V /v; write /cache/k kept\n\
         RUN --mount=type=cache,target=/cache show /cache/k\n\
         RUN --mount=type=bind,from=tools,target=/t,rw write /t/w gone; show /t/w; show /t/other\n\
         RUN --mount=type=bind,target=/c,rw write /c/dir/f changed; show /c/dir/f",
    );
    let secret = |id: &str, value: &str| Secret {
        id: id.into(),
        value: value.into(),
    };
    options.secrets = vec![secret("s", "hush"), secret("v", "quiet")];
    options.ssh = vec![SshAgent {
        id: "default".into(),
        socket: "/nowhere".into(),
    }];
    let image = fixture.build_spec(options).await.unwrap();
    let output = fixture.output();
    for word in [
        "dir", "context", "tool", "hush", "kept", "gone", "other", "changed",
    ] {
        assert!(output.contains(word), "{word}: {output}");
    }
    assert!(!output.contains("ignored"));
    assert_eq!(
        std::fs::read_to_string(fixture.context_path("dir/f")).unwrap(),
        "context"
    );
    assert_eq!(fixture.file_entry(&image, "v"), "644 0:0 = quiet");
    let tree = fixture.listing(&image);
    for absent in ["hush", "kept", "gone", "tool"] {
        assert!(!tree.contains(absent), "{absent}: {tree}");
    }
    let steps = fixture.runner.steps.lock().clone();
    let with_agent = steps.iter().find(|step| {
        let mut mounts = step.mounts.iter();
        mounts.any(|mount| matches!(mount, StepMount::Agent { .. }))
    });
    let env = &with_agent.unwrap().env;
    assert!(
        env.iter()
            .any(|variable| variable.starts_with("SSH_AUTH_SOCK=")),
        "{env:?}"
    );
    assert!(fixture.is_clean());
    let text = format!("{image:?}");
    assert!(!text.contains("hush") && !text.contains("quiet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_required_mounts_fail() {
    let fixture = new_fixture();
    fixture.import_base().await;
    for (line, message) in [
        (
            "RUN --mount=type=secret,id=s,required=true say x",
            "--secret id=s",
        ),
        ("RUN --mount=type=ssh,required=true say x", "--ssh default"),
        (
            "RUN --mount=type=bind,source=/missing,target=/m say x",
            "/missing: not found",
        ),
    ] {
        let error = fixture
            .build(&format!("FROM base\n{line}"))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(message), "{line}: {error}");
    }
    fixture
        .build("FROM base\nRUN --mount=type=secret,id=s say x")
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_names_the_step_and_cancels_the_others() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let error = fixture
        .build(
            "FROM base AS slow\nRUN forever\nFROM base AS bad\nRUN pause 100; say last words; exit 7\n\
             FROM base\nCOPY --from=slow /file /a\nCOPY --from=bad /file /b",
        )
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(
        text.starts_with("Dockerfile:4: process \"/bin/sh -c pause 100"),
        "{text}"
    );
    assert!(
        text.ends_with("did not complete successfully: exit code: 7"),
        "{text}"
    );
    let states = fixture.step_states();
    let state_of = |start: &str| {
        let mut states = states.iter();
        states
            .find(|(text, _)| text.starts_with(start))
            .unwrap()
            .1
            .clone()
    };
    assert!(matches!(
        state_of("RUN pause"),
        StepState::Failed {
            exit_code: Some(7),
            ..
        }
    ));
    assert_eq!(state_of("RUN forever"), StepState::Cancelled);
    assert_eq!(state_of("COPY --from=slow"), StepState::Cancelled);
    assert!(fixture.output().contains("last words"));
    assert!(fixture.is_clean());
    assert_eq!(fixture.images.list().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn stages_run_concurrently_and_unused_ones_are_skipped() {
    let fixture = new_fixture();
    fixture.import_base().await;
    fixture
        .build(
            "FROM base AS a\nRUN pause 300; write /a a\nFROM base AS b\nRUN pause 300; write /b b\n\
         FROM base AS unused\nRUN exit 1\nFROM base\nCOPY --from=a /a /\nCOPY --from=b /b /",
        )
        .await
        .unwrap();
    assert_eq!(fixture.run_count(), 2);
    let cores = std::thread::available_parallelism().unwrap().get();
    assert_eq!(
        fixture.runner.max_running.load(Ordering::SeqCst),
        cores.min(2)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_identical_builds_run_each_step_once() {
    let fixture = std::sync::Arc::new(new_fixture());
    fixture.import_base().await;
    let dockerfile = "FROM base\nRUN pause 200; write /a a\nRUN pause 50; write /b b";
    let mut builds = Vec::new();
    for _ in 0..4 {
        let options = fixture.spec(dockerfile);
        let (images, runner, events) = (
            fixture.images.clone(),
            fixture.runner.clone(),
            fixture.events.clone(),
        );
        let build = async move { images.build(options, None, runner, events).await };
        builds.push(tokio::spawn(build));
    }
    let mut ids = Vec::new();
    for build in builds {
        ids.push(build.await.unwrap().unwrap().unwrap().id);
    }
    ids.dedup();
    assert_eq!((ids.len(), fixture.run_count()), (1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_future_cancels_the_build() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let options = fixture.spec("FROM base\nRUN write /a a; forever");
    let build = fixture.build_spec(options);
    assert!(
        tokio::time::timeout(Duration::from_millis(500), build)
            .await
            .is_err()
    );
    assert_eq!(fixture.run_count(), 1);
    assert!(fixture.is_clean());
    assert_eq!(fixture.images.list().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_is_reported_before_steps_start() {
    let fixture = new_fixture();
    fixture.import_base().await;
    fixture.build("FROM base\nRUN say x").await.unwrap();
    let events = fixture.events();
    let position_of =
        |predicate: fn(&BuildEvent) -> bool| events.iter().position(predicate).unwrap();
    let planned = position_of(|event| matches!(event, BuildEvent::Planned(_)));
    let first = position_of(|event| matches!(event, BuildEvent::Step { .. }));
    assert!(planned < first);
    assert!(position_of(|event| matches!(event, BuildEvent::Dockerfile { .. })) < planned);
}

#[tokio::test(flavor = "multi_thread")]
async fn heredoc_scripts_are_mounted_as_files() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let dockerfile = "FROM base\nRUN <<EOF\n#!/bin/tool\nwords\nEOF";
    // The build fails because the fake runner takes the script's path for an unknown command.
    let _ = fixture.build(dockerfile).await;
    let step = fixture.runner.steps.lock()[0].clone();
    let script = step.mounts.iter().find_map(|mount| match mount {
        StepMount::Bind {
            target, readonly, ..
        } => Some((target.clone(), *readonly)),
        _ => None,
    });
    assert_eq!(
        script,
        Some((step.argv[2].clone(), true)),
        "{:?}",
        step.argv
    );
}
