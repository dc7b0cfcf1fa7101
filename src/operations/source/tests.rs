//! The transitions of a source, and the fixtures of its records.

use orc_base::Time;
use orc_docker_api::sources::{Action, Log, Report, Request, Status};
use serde_json::Value;

use crate::record::{Record, RunLog};

fn poll(record: &mut Record, commit: &str) {
    let report = Report {
        commit: Some(commit.into()),
        ..Report::default()
    };
    record.polled(&report, Time::default()).unwrap();
}

fn request(record: &mut Record, action: Action) -> u64 {
    record
        .enqueue(
            Request {
                action,
                ..Request::default()
            },
            0,
            Time::default(),
        )
        .unwrap()
}

/// Polls, and returns whether that led to a run, which ends with `status`.
fn push(record: &mut Record, commit: &str, status: Status) -> bool {
    poll(record, commit);
    let Some(mut run) = record.start() else {
        return false;
    };
    run.commit = Some(commit.into());
    record.finish(
        &run,
        Report {
            status,
            ..Report::default()
        },
    );
    true
}

#[test]
fn a_commit_is_tried_once() {
    for (status, problem) in [
        (Status::Succeeded, None),
        (Status::Unchanged, None),
        (Status::Failed, Some("Failed")),
        (Status::Blocked, Some("Blocked")),
    ] {
        let record = &mut Record::default();
        assert!(push(record, "a", Status::Succeeded) && push(record, "b", Status::Skipped));
        assert!(push(record, "b", status) && !push(record, "b", status));
        assert_eq!(record.source.problem().map(|found| found.0), problem);
        assert!(push(record, "a", Status::Succeeded), "a force push");
        assert_eq!(record.source.summary(), "replaced by another deployment");
    }
}

#[test]
fn a_rollback_pauses_until_a_sync() {
    let record = &mut Record::default();
    for (action, is_paused) in [
        (Action::Rollback, true),
        (Action::Redeploy, true),
        (Action::Sync, false),
    ] {
        assert_eq!(request(record, action), request(record, action));
        assert!(push(record, "a", Status::Succeeded));
        assert_eq!(push(record, "b", Status::Succeeded), !is_paused);
    }
}

#[test]
fn a_refused_rollback_does_not_pause() {
    let record = &mut Record::default();
    request(record, Action::Rollback);
    assert!(push(record, "a", Status::Blocked));
    assert_eq!(record.source.paused, None);
}

#[test]
fn a_cancelled_commit_is_not_tried_again() {
    let record = &mut Record::default();
    poll(record, "a");
    let run = record.start().unwrap();
    record.attempt(&run).unwrap().commit = Some("a".into());
    record.cancel("up");
    assert!(record.attempt(&run).is_none());
    assert!(!push(record, "a", Status::Succeeded) && push(record, "b", Status::Succeeded));
}

#[test]
fn stop_does_not_replace_another_reason_for_a_pause() {
    for (commands, reason) in [
        (["stop", "down"], "down"),
        (["rollback", "stop"], "rollback"),
    ] {
        let record = &mut Record::default();
        commands
            .into_iter()
            .for_each(|command| record.pause(command));
        assert_eq!(record.source.paused.as_deref(), Some(reason));
    }
}

#[test]
fn a_redeployment_does_not_hide_a_failed_commit() {
    let record = &mut Record::default();
    push(record, "b", Status::Failed);
    for (status, subject) in [
        (Status::Failed, "commit a"),
        (Status::Succeeded, "commit b"),
    ] {
        let request = Request {
            action: Action::Redeploy,
            revision: Some(1),
            ..Request::default()
        };
        record.enqueue(request, 0, Time::default()).unwrap();
        let run = record.start().unwrap();
        record.finish(
            &run,
            Report {
                status,
                commit: Some("a".into()),
                ..Report::default()
            },
        );
        assert!(record.source.problem().unwrap().1.starts_with(subject));
    }
}

#[test]
fn only_the_last_of_three_attempts_counts() {
    let record = &mut Record::default();
    poll(record, "a");
    let first = record.start().unwrap();
    record.attempt(&first).unwrap().commit = Some("a".into());
    assert_eq!(record.start().unwrap().number, first.number);
    record.finish(&first, Report::failed("lost its lock".into()));
    assert!(record.start().is_some() && record.start().is_none());
    assert!(record.source.summary().contains("interrupted 3 times"));
    assert!(!push(record, "a", Status::Succeeded));
}

#[test]
fn unrelated_commits_do_not_displace_a_failure() {
    let record = &mut Record::default();
    push(record, "broken", Status::Failed);
    for commit in 0..100 {
        push(record, &commit.to_string(), Status::Unchanged);
    }
    let runs = &record.source.runs;
    assert_eq!(
        (runs.len(), runs[0].status, runs[19].number),
        (20, Status::Failed, 101)
    );
}

#[test]
fn a_log_keeps_its_end() {
    let mut stored = RunLog {
        project: "shop".into(),
        run: 1,
        log: Log::default(),
    };
    stored.append(&"€".repeat(100_000));
    stored.append("end");
    let Log { dropped, text } = stored.log;
    assert!(text.ends_with("€end") && text.len() <= 128 << 10);
    assert_eq!(dropped + text.len(), 300_003);
}

#[test]
fn stored_records_are_written_back_unchanged() {
    fn check<T: orc_records::Stored>(text: &str) {
        let json = text.lines().next().unwrap();
        let mut written = serde_json::to_value(serde_json::from_str::<T>(json).unwrap()).unwrap();
        written["format"] = 1.into();
        assert_eq!(written, json.parse::<Value>().unwrap());
    }
    check::<Record>(include_str!("../../../tests/fixtures/source-1/source.json"));
    check::<Record>(include_str!(
        "../../../tests/fixtures/optional-members/source-files.json"
    ));
    check::<RunLog>(include_str!("../../../tests/fixtures/source-1/log.json"));
}
