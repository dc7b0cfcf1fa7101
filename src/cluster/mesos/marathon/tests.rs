//! The expected values are from Marathon's API definition and manual.

use orc_base::Time;
use orc_kube::{Object, kinds};
use orc_marathon::app::App;
use orc_marathon::group::manifests;
use orc_marathon::id::PathId;
use orc_marathon::input::Invalid;
use serde_json::{Value, json};

use crate::marathon::plan::{Change, Plan, Planner};
use crate::marathon::state::{Apps, StoredApp};
use crate::marathon::view::{self, merged};
use crate::pods;

fn convert(fields: Value) -> Result<Vec<Object>, Invalid> {
    let app = json!({ "id": "shop/web", "container": { "docker": { "image": "busybox" } } });
    let mut apps = manifests(&merged(app, fields), "default").map_err(Invalid::first)?;
    let objects = apps.remove(0).objects;
    for object in &objects {
        let kind = kinds::by_kind(object.api_version(), object.kind()).unwrap();
        orc_kube::validate_offline(kind, object, Time::EPOCH).unwrap();
    }
    Ok(objects)
}

fn pod(fields: Value) -> Value {
    convert(fields).unwrap()[0]
        .get(&["spec", "template", "spec"])
        .clone()
}

#[test]
fn healthy_capacity_is_rounded_up() {
    for (instances, minimum, over, unavailable, surge) in [
        (3, 0.7, 0.0, 0, 1),
        (10, 0.6, 0.2, 4, 2),
        (4, 1.0, 1.0, 0, 4),
        (4, 0.0, 0.0, 4, 0),
        (0, 1.0, 1.0, 0, 1),
    ] {
        let strategy = json!({ "minimumHealthCapacity": minimum, "maximumOverCapacity": over });
        let objects =
            convert(json!({ "instances": instances, "upgradeStrategy": strategy })).unwrap();
        assert_eq!(
            *objects[0].get(&["spec", "strategy", "rollingUpdate"]),
            json!({ "maxUnavailable": unavailable, "maxSurge": surge })
        );
    }
}

#[test]
fn patterns_become_lists_of_values() {
    for (pattern, values) in [
        ("rack-[1-3]", json!(["rack-1", "rack-2", "rack-3"])),
        (
            "^(a|b).example.com$",
            json!(["a.example.com", "b.example.com"]),
        ),
    ] {
        let pod = pod(
            json!({ "constraints": [["rack", "LIKE", pattern], ["hostname", "UNIQUE"], ["@zone", "GROUP_BY", "3"], ["row", "CLUSTER"]] }),
        );
        let selector =
            &pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        assert_eq!(
            selector["nodeSelectorTerms"][0]["matchExpressions"],
            json!([{ "key": "rack", "operator": "In", "values": values }])
        );
    }
}

#[test]
fn only_fixed_ports_use_the_host_network() {
    assert_eq!(pod(json!({}))["hostNetwork"], Value::Null);
    assert_eq!(pod(json!({ "ports": [8080] }))["hostNetwork"], Value::Null);
    assert_eq!(
        pod(json!({ "ports": [8080], "requirePorts": true }))["hostNetwork"],
        true
    );
    assert_eq!(pod(json!({ "portDefinitions": [] }))["hostNetwork"], true);
}

#[test]
fn errors_name_the_field() {
    let container = |fields| json!({ "container": merged(json!({ "docker": { "image": "busybox" } }), fields) });
    for (fields, field) in [
        (json!({ "id": "Web" }), "id"),
        (json!({ "id": "/web/tasks" }), "id"),
        (json!({ "instances": -1 }), "instances"),
        (json!({ "instance": 2 }), "instance"),
        (json!({ "mem": "much" }), "mem"),
        (json!({ "gpus": 1 }), "gpus"),
        (json!({ "executor": "/bin/custom" }), "executor"),
        (json!({ "fetch": [{ "uri": "file:///app.tgz" }] }), "fetch"),
        (json!({ "env": { "KEY": { "secret": "key" } } }), "env.KEY"),
        (json!({ "user": "alice" }), "user"),
        (
            json!({ "container": null, "cmd": "true" }),
            "container.docker.image",
        ),
        (
            json!({ "constraints": [["rack", "LIKE", "rack-.*"]] }),
            "constraints[0]",
        ),
        (
            json!({ "constraints": [["rack", "LIKE", "rack-."]] }),
            "constraints[0]",
        ),
        (
            json!({ "healthChecks": [{ "portIndex": 1 }] }),
            "healthChecks[0].portIndex",
        ),
        (
            container(
                json!({ "volumes": [{ "containerPath": "data", "persistent": { "size": 1 } }] }),
            ),
            "container.volumes[0].persistent",
        ),
        (
            container(json!({ "portMappings": [{ "containerPort": 80 }] })),
            "container.portMappings",
        ),
    ] {
        assert_eq!(convert(fields).unwrap_err().field, field);
    }
}

#[test]
fn reads_a_stored_app() {
    let text = include_str!("../../../../tests/fixtures/optional-members/marathon-app.json");
    let stored = StoredApp::new(Object::from_value(text.parse().unwrap()).unwrap()).unwrap();
    let instances = Vec::from_iter(stored.revisions().map(|revision| revision.app.instances));
    assert_eq!(instances, [2, 1]);
    assert!(stored.active_step().is_some() && stored.tasks_version().is_some());
    // The label is part of the immutable selector.
    assert_eq!(
        stored.workload.label("orc.dev/marathon-app"),
        Some(&*stored.app.id.hash())
    );
}

/// Each word is an app's ID and its dependencies, separated by `>`.
fn plan(apps: &str) -> Result<Plan, Invalid> {
    let changes = Vec::from_iter(apps.split(' ').map(|word| {
        let mut paths = word.split('>');
        let id = PathId::default().join(paths.next().unwrap()).unwrap();
        let app = json!({ "container": { "docker": { "image": "busybox" } }, "dependencies": Vec::from_iter(paths) });
        Change::Set(App::parse(&id, app, None).unwrap())
    }));
    let planner = Planner {
        apps: &Apps::new(),
        namespace: "default",
        deployment_id: "1",
        version: "1",
    };
    planner.plan(&changes)
}

#[test]
fn conflicts_and_cycles_are_refused() {
    for (apps, field) in [
        ("a/b ab a/c", None),
        ("a a", Some("id")),
        ("a a/b/c", Some("id")),
        ("a/b/c a", Some("id")),
        ("a/b a-b", Some("id")),
        ("a>/g>/g/b g/b>c g/c>/missing", None),
        ("a>a", Some("dependencies")),
        ("a>/g g/b>/a c", Some("dependencies")),
    ] {
        let found = plan(apps).err().map(|error| error.field);
        assert_eq!(found.as_deref(), field, "{apps}");
    }
}

#[test]
fn dependencies_on_groups_are_bounded() {
    let apps = Vec::from_iter((0..400).map(|index| format!("a/{index}>/b b/{index}")));
    let error = plan(&apps.join(" ")).err().unwrap();
    assert_eq!(error.field, "dependencies");
    assert!(error.message.contains("expand to more than"), "{error}");
}

#[test]
fn an_app_shows_why_its_pods_are_refused() {
    let mut workload = convert(json!({})).unwrap().remove(0);
    let conditions =
        json!([{ "type": "ReplicaFailure", "status": "True", "message": "exceeded quota" }]);
    workload.set(&["status", "conditions"], conditions);
    let app = view::app(&StoredApp::new(workload).unwrap(), false);
    assert_eq!(app["lastTaskFailure"]["message"], "exceeded quota");
}

#[test]
fn a_task_can_be_healthy_before_it_is_ready() {
    for (checks, healthy) in [(json!([{}]), true), (json!([]), false)] {
        let spec = pod(
            json!({ "portDefinitions": [{ "name": "http-api" }], "healthChecks": [{}], "readinessChecks": checks }),
        );
        let mut task = Object::new("v1", "Pod", "default", "web");
        task.set(&["spec"], spec);
        task.set(
            &["status", "containerStatuses"],
            json!([{ "name": "task", "started": true }]),
        );
        assert_eq!(pods::health(&task), Some(healthy));
    }
}
