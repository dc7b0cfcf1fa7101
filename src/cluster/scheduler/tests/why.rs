//! Tests of the output of `orc why`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use orc_reconcile::fake::{NOW, cache};
use serde_json::{Value, json};

use crate::why::explain::explain_pods;
use crate::why::find::{NameQuery, find};

/// Parses `uid reason time message`. A reason that ends in `!` makes it a warning.
fn event(line: &str) -> Event {
    let mut tokens = line.trim().splitn(4, ' ');
    let mut token = || tokens.next().expect("expected `UID REASON TIME MESSAGE`");
    let (uid, reason, time, message) = (token(), token(), token(), token());
    let event = json!({
        "metadata": {}, "involvedObject": { "uid": uid }, "message": message,
        "reason": reason.trim_end_matches('!'),
        "type": if reason.ends_with('!') { "Warning" } else { "Normal" },
        "eventTime": format!("2026-01-01T00:{time}Z"), "count": 1,
    });
    serde_json::from_value(event).expect("deserialize the event")
}

#[track_caller]
fn check(state: &str, events: &[&str], name: &str, expected: &str) {
    let cache = cache(state);
    let query = NameQuery::parse(name).expect("parse the name");
    let pods = find(&cache, &query, Some("default"));
    let events = events.iter().map(|line| event(line)).collect();
    let events = BTreeMap::from([("default".to_owned(), events)]);
    let now = NOW.parse().expect("parse the time");
    let found = explain_pods(&cache, &pods, &events, now).join("\n");
    let lines = expected.lines().map(str::trim);
    let expected = lines.filter(|line| !line.is_empty()).collect::<Vec<_>>();
    let found: Vec<&str> = found.lines().map(str::trim).collect();
    assert!(
        found == expected,
        "actual:\n{}\n\nexpected:\n{}\n",
        found.join("\n"),
        expected.join("\n")
    );
}

const NODES: &str = "node n1 cpu=4 memory=1Gi unschedulable
    node n2 cpu=4 memory=4Gi
    rs default/web-5 owner=deploy/web
    deploy default/web\n";

#[test]
fn pending_pod_lists_rejection_of_every_node() {
    let state = format!(
        "{NODES}
         pod default/a node=n2 memory=3Gi
         pod default/web-5-x owner=rs/web-5 memory=2Gi
         pod default/web-5-y owner=rs/web-5 memory=2Gi
         pod default/gated spec:schedulingGates=[{{\"name\":\"quota\"}}]
         pod default/foreign spec:schedulerName=other"
    );
    check(
        &state,
        &[],
        "deploy/web",
        "default/web-5-x and 1 more: is waiting: 0 of 2 nodes fit: 1 is drained, 1 lacks memory (need 2 GiB)
         n1: is drained; lacks memory: needs 2 GiB, 1 GiB of 1 GiB free
         n2: lacks memory: needs 2 GiB, 1 GiB of 4 GiB free
         would fit with an additional 1 GiB memory on n2",
    );
    check(
        &state,
        &[],
        "gated",
        "default/gated is waiting for scheduling gate quota to be removed",
    );
    check(
        &state,
        &[],
        "foreign",
        "default/foreign is waiting for scheduler other, which is not part of orc",
    );
}

#[test]
fn scheduled_pod_lists_lifecycle_stages() {
    let status = |state: Value| {
        json!([{ "name": "main", "image": "", "imageID": "", "ready": false, "restartCount": 2, "state": state }])
            .to_string()
            .replace(' ', "")
    };
    let waiting =
        status(json!({ "waiting": { "reason": "ErrImagePull", "message": "no-such-image" } }));
    let state = format!(
        "{NODES}
         pod default/good node=n2 memory=2Gi ready status:startTime=2026-01-01T00:09:01Z
         pod default/bad node=n2 status:startTime=2026-01-01T00:09:01Z status:containerStatuses={waiting}"
    );
    let events = [
        "pod-good Scheduled 09:00.250 assigned",
        "pod-good Pulled 09:01.100 Container image \"web:1\" already present on machine",
        "pod-good Started 09:01.200 Started container main",
        "pod-bad Failed! 09:02.000 Failed to pull image",
    ];
    check(
        &state,
        &events,
        "pod/good",
        "default/good is running on n2
         created  2026-01-01T00:09:00Z
         bound    2026-01-01T00:09:00.250Z to n2
         seen     2026-01-01T00:09:01Z     by the node agent
         pulled   2026-01-01T00:09:01.100Z Container image \"web:1\" already present on machine
         started  2026-01-01T00:09:01.200Z
         ready    2026-01-01T00:09:30Z
         if scheduled again, 1 of 2 nodes fit: 1 is drained
         n1: is drained; lacks memory: needs 2 GiB, 1 GiB of 1 GiB free
         n2: fits, score 125",
    );
    check(
        &state,
        &events,
        "bad",
        "default/bad is not ready on n2
         created  2026-01-01T00:09:00Z
         seen     2026-01-01T00:09:01Z     by the node agent
         pulled   no
         main is waiting: ErrImagePull: no-such-image
         Failed: Failed to pull image",
    );
}

#[test]
fn ready_pod_can_be_in_a_crash_loop() {
    let statuses = json!([{
        "name": "main", "image": "", "imageID": "", "ready": true, "restartCount": 5,
        "state": { "running": { "startedAt": "2026-01-01T00:09:30Z" } },
        "lastState": { "terminated": {
            "exitCode": 1, "startedAt": "2026-01-01T00:09:17Z", "finishedAt": "2026-01-01T00:09:29Z",
        } },
    }]);
    check(
        &format!("{NODES}pod default/a node=n2 ready status:containerStatuses={statuses}"),
        &[],
        "a",
        "default/a is in a crash loop on n2
         created  2026-01-01T00:09:00Z
         started  2026-01-01T00:09:30Z
         ready    2026-01-01T00:09:30Z
         main: 5 restarts, last exit code 1 after 12s",
    );
}
