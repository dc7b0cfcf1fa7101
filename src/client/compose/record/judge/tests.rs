//! The verdict about one replica, and the revision that a rollback chooses.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_base::clock::FakeClock;
use orc_host::Containers as _;
use orc_host::container::restarts::Restarts;
use orc_host::container::{ContainerSpec, Exit, Health, HealthStatus, RestartPolicy, State};
use orc_host::fake::FakeHost;
use serde_json::json;

use crate::record::Record;
use crate::record::judge::Role::{Either, Job, Server};
use crate::record::judge::Standing::{Failed, Failing, Pending, Proven, Settled, Stopped};
use crate::record::judge::Trial;

#[tokio::test]
async fn a_replica_is_judged_by_its_role_state_and_age() {
    let host = FakeHost::new(Arc::new(FakeClock::default()));
    host.add_image("app", Default::default());
    let spec = ContainerSpec {
        image: "app".into(),
        command: Some(vec!["true".into()]),
        ..ContainerSpec::default()
    };
    host.create_container(Some("app"), &spec).await.unwrap();
    let created = host.inspect_container("app").await.unwrap();
    for (role, state, age, expected) in [
        (Server, "running", 4, Pending),
        (Server, "running", 5, Settled),
        (Server, "running", 60, Proven),
        (Job, "running", 59, Pending),
        (Job, "running", 600, Settled),
        (Server, "starting", 600, Pending),
        (Server, "unhealthy", 1, Failed),
        (Server, "exited 0", 1, Failed),
        (Either, "exited 0", 1, Proven),
        (Job, "exited 0", 1, Proven),
        (Job, "exited 1", 900, Failed),
        (Either, "exited 1", 1, Failed),
        (Server, "exited 137", 1, Failed),
        (Either, "exited 143", 1, Failed),
        (Job, "exited 137", 60, Failed),
        (Server, "out of memory", 1, Failed),
        (Server, "stopped", 1, Stopped),
        (Server, "restarting", 29, Failing),
        (Server, "restarting", 30, Failed),
        // It has waited for its database.
        (Server, "restarted once", 4, Pending),
        (Server, "restarted once", 40, Settled),
        (Server, "restarted often", 4, Failing),
        (Server, "restarted often", 5, Settled),
        (Server, "restarted often", 60, Proven),
    ] {
        let (mut replica, since) = (created.clone(), Time::EPOCH);
        let exit = |code| Exit {
            code,
            error: None,
            oom_killed: state == "out of memory",
            started_at: Some(since),
            finished_at: since,
        };
        let health = |status| {
            Some(Health {
                status,
                failing_streak: 0,
                log: Vec::new(),
            })
        };
        replica.state = State::Running {
            pid: 1,
            started_at: since,
        };
        match state {
            "starting" => replica.health = health(HealthStatus::Starting),
            "unhealthy" => replica.health = health(HealthStatus::Unhealthy),
            "out of memory" => replica.state = State::Exited { exit: exit(137) },
            "stopped" => {
                (replica.state, replica.details.is_stopped) =
                    (State::Exited { exit: exit(1) }, true);
            }
            "restarting" => {
                (replica.state, replica.spec.restart) =
                    (State::Restarting { exit: exit(1) }, RestartPolicy::Always);
            }
            "restarted once" | "restarted often" => {
                replica.details.restarts = Some(Restarts {
                    count: if state.ends_with("once") { 1 } else { 8 },
                    exit_code: 1,
                    oom_killed: false,
                    run_time: Duration::ZERO,
                });
            }
            _ => {
                if let Some(code) = state.strip_prefix("exited ") {
                    replica.state = State::Exited {
                        exit: exit(code.parse().unwrap()),
                    };
                }
            }
        }
        let verdict = Trial {
            since,
            role,
            has_route: false,
        }
        .judge_replica(&replica, Time::from_secs(age));
        assert_eq!(verdict.standing, expected, "{role:?}, {state} after {age}s");
    }
}

#[test]
fn each_rollback_goes_further_back() {
    // `<N` is a rollback to N, and `=` repeats the last good state. After `!` it has failed, and after `?` it never ran.
    for (history, expected) in [
        ("up", None),
        ("up up up", Some(2)),
        ("up up! up!", Some(1)),
        ("up up up <2", Some(1)),
        ("up up up <2 <1", None),
        ("up up up! <2", Some(1)),
        ("up up up! =", Some(1)),
        ("up up up <2 up", Some(4)),
        ("up up up <2 up <4", Some(1)),
        ("up up up <2 up?", Some(4)),
        ("up up up <2!", Some(1)),
        ("up up up <2?", Some(2)),
    ] {
        let revisions = (1..).zip(history.split(' ')).map(|(number, word)| {
            let command = word.trim_end_matches(['!', '?']);
            let fingerprint = (!word.ends_with('?')).then_some("f");
            json!({
                "number": number, "time": Time::EPOCH, "by": command.replace('<', "rollback to "), "repeats": command == "=",
                "outcome": if command == word { "succeeded" } else { "failed" }, "working_dir": "/", "files": [], "text": "",
                "services": { "web": { "image": "", "image_id": "", "digests": [], "hash": "", "fingerprint": fingerprint } },
            })
        });
        let record = Record::from_json(json!({ "revisions": Vec::from_iter(revisions) })).unwrap();
        assert_eq!(
            record.rollback_target().ok().map(|target| target.number),
            expected,
            "{history}"
        );
    }
}
