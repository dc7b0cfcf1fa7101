//! What is refused, warned about and bounded. The fields are those of Marathon's API definition.

use orc_kube::json::items;
use serde_json::{Value, json};

use crate::group::{flatten, is_definition, manifests};
use crate::id::PathId;
use crate::input::Invalid;
use crate::lower::Lowered;

fn merge(base: &mut Value, more: &Value) {
    match more.as_object().filter(|_| base.is_object()) {
        Some(fields) => {
            for (name, value) in fields {
                merge(&mut base[name], value);
            }
        }
        None => *base = more.clone(),
    }
}

/// Without `fields`, it has no warning.
fn app(fields: &Value) -> Value {
    let mut app = json!({ "id": "web", "container": { "docker": { "image": "busybox" } }, "portDefinitions": [{ "port": 8080, "name": "http-api" }], "requirePorts": true });
    merge(&mut app, fields);
    app
}

fn convert(fields: &Value) -> Lowered {
    manifests(&app(fields), "default").unwrap().remove(0)
}

fn container(fields: &Value) -> Value {
    convert(fields).objects[0].get(&["spec", "template", "spec"])["containers"][0].clone()
}

fn names(all: &[Invalid]) -> Vec<&str> {
    all.iter().map(|each| each.field.as_str()).collect()
}

/// Each line has the path of a field, and the members of an app that set it.
fn cases(table: &str) -> impl Iterator<Item = (&str, Value)> {
    table.trim().lines().map(|line| {
        let (field, members) = line.trim().split_once(' ').unwrap();
        (field, format!("{{{members}}}").parse::<Value>().unwrap())
    })
}

#[test]
fn unsupported_fields_are_refused_by_name() {
    let table = r#"
        check "check": {"tcp": {"port": 80}}
        ipAddress "ipAddress": {"networkName": "a"}
        residency "residency": {"taskLostBehavior": "WAIT_FOREVER"}
        resourceLimits "resourceLimits": {"cpus": 2}
        secrets "secrets": {"a": {"source": "a"}}
        storeUrls "storeUrls": ["a"]
        uris "uris": ["a"]
        container.appc "container": {"appc": {"image": "a"}}
        container.linuxInfo "container": {"linuxInfo": {"ipcInfo": {}}}
        container.docker.credential "container": {"docker": {"credential": {"principal": "a"}}}
        container.docker.pullConfig "container": {"docker": {"pullConfig": {"secret": "a"}}}
        container.docker.parameters[0] "container": {"docker": {"parameters": [{"key": "pid", "value": "host"}]}}
        container.volumes[0].external "container": {"volumes": [{"containerPath": "a", "external": {"name": "a"}}]}
        container.volumes[0].secret "container": {"volumes": [{"containerPath": "a", "secret": "a"}]}
        healthChecks "healthChecks": [{}, {}]
        readinessChecks "readinessChecks": [{}, {}]
    "#;
    for (field, fields) in cases(table) {
        assert_eq!(names(&manifests(&app(&fields), "").unwrap_err()), [field]);
    }
}

#[test]
fn fields_without_effect_are_warned_about_by_name() {
    let table = r#"
        acceptedResourceRoles "acceptedResourceRoles": ["slave_public"]
        backoffFactor "backoffFactor": 2
        backoffSeconds "backoffSeconds": 0
        dependencies "dependencies": ["db"]
        executorResources "executorResources": {"cpus": 1}
        ipAddress "ipAddress": {}
        killSelection "killSelection": "OLDEST_FIRST"
        maxLaunchDelaySeconds "maxLaunchDelaySeconds": 5
        role "role": "dev"
        unreachableStrategy "unreachableStrategy": "disabled"
        cmd "cmd": "nc db.marathon.mesos 5432"
        args[1] "args": ["org.apache.mesos.Main", "--zk=master.mesos:2181"]
        env.API "env": {"API": "http://api.marathon.l4lb.thisdcos.directory:9000"}
        labels.HAPROXY_0_VHOST "labels": {"HAPROXY_0_VHOST": "a.example"}
        networks "networks": [{"mode": "host"}, {}]
        networks[0].name "networks": [{"name": "dcos"}], "portDefinitions": null
        portDefinitions "networks": [{"mode": "container"}]
        portDefinitions[0].labels.VIP_0 "portDefinitions": [{"port": 80, "labels": {"VIP_0": "/api:9000"}}]
        container.portMappings "networks": [{"mode": "container/bridge"}], "portDefinitions": null
        container.docker.parameters[0] "container": {"docker": {"parameters": [{"key": "label", "value": "a=b"}]}}
        container.docker.parameters[0] "container": {"docker": {"parameters": [{"key": "hostname", "value": "a.b"}]}}
        healthChecks[0].ignoreHttp1xx "healthChecks": [{"ignoreHttp1xx": true}]
        healthChecks[0].ipProtocol "healthChecks": [{"ipProtocol": "IPv6"}]
        readinessChecks[0].httpStatusCodesForReady "readinessChecks": [{"httpStatusCodesForReady": [204]}]
        readinessChecks[0].preserveLastResponse "readinessChecks": [{"preserveLastResponse": true}]
    "#;
    for (field, fields) in cases(table) {
        assert_eq!(names(&convert(&fields).warnings), [field]);
    }
    let random_port = convert(&json!({ "portDefinitions": null }));
    assert_eq!(
        names(&random_port.warnings),
        ["networks", "portDefinitions"]
    );
    let defaults = json!({ "backoffFactor": 1.15, "backoffSeconds": 1, "maxLaunchDelaySeconds": 3600, "executor": "", "gpus": 0, "fetch": [] });
    assert!(convert(&defaults).warnings.is_empty());
}

#[test]
fn restricted_host_ports_stay_closed() {
    for (labels, open) in [
        (json!({ "HAPROXY_GROUP": "external" }), json!([81, 82])),
        (json!({ "HAPROXY_GROUP": "internal" }), json!([])),
        (
            json!({ "HAPROXY_GROUP": "internal", "HAPROXY_1_GROUP": "external" }),
            json!([82]),
        ),
        (json!({ "HAPROXY_0_AUTH": "realm:ann:hash" }), json!([82])),
        (
            json!({ "HAPROXY_1_BACKEND_NETWORK_ALLOWED_ACL": "10.0.0.0/8" }),
            json!([81]),
        ),
        (json!({ "HAPROXY_1_BIND_ADDR": "127.0.0.1" }), json!([81])),
        (json!({ "HAPROXY_GROUP": "admin, internal" }), json!([])),
        (
            json!({ "HAPROXY_GROUP": "internal,external" }),
            json!([81, 82]),
        ),
        (json!({ "HAPROXY_0_ENABLED": "no" }), json!([82])),
        (json!({ "HAPROXY_0_ENABLED": "0" }), json!([82])),
        (json!({ "HAPROXY_0_ENABLED": "Yes" }), json!([81, 82])),
        (json!({ "HAPROXY_1_ENABLED": "false" }), json!([81])),
    ] {
        let app = convert(
            &json!({ "labels": labels, "portDefinitions": null, "ports": [81, 82], "requirePorts": false }),
        );
        let ports = app
            .objects
            .iter()
            .flat_map(|object| object.list(&["spec", "ports"]));
        let defined = |port: &Value| if port["name"] == "tcp-0" { 81 } else { 82 };
        let numbers: Value = ports.map(defined).collect();
        assert_eq!(numbers, open, "{labels}");
    }
}

#[test]
fn a_service_port_opens_nothing() {
    for (mode, host_port, has_random_port) in [
        ("container", json!(null), false),
        ("container/bridge", json!(8080), false),
        ("container/bridge", json!(0), true),
        ("container/bridge", json!(null), true),
    ] {
        let mapping = json!({ "containerPort": 80, "hostPort": host_port, "servicePort": 10080 });
        let app = convert(
            &json!({ "networks": [{ "mode": mode }], "portDefinitions": null, "requirePorts": false, "container": { "portMappings": [mapping] } }),
        );
        let ports = app
            .objects
            .iter()
            .flat_map(|object| object.list(&["spec", "ports"]));
        let ports = Vec::from_iter(ports.map(|port| port["nodePort"].as_u64()));
        assert_eq!(
            ports,
            Vec::from_iter(has_random_port.then_some(None)),
            "{mode} {host_port}"
        );
        assert!(app.obsolete_services.contains(&"web-published".to_owned()));
    }
}

#[test]
fn a_readiness_check_keeps_the_grace_period() {
    let alone = container(&json!({ "healthChecks": [{}] }));
    let both =
        container(&json!({ "healthChecks": [{}], "readinessChecks": [{ "path": "/ready" }] }));
    assert_eq!(both["startupProbe"]["failureThreshold"], 300 + 3 * 60);
    assert_eq!(both["startupProbe"], alone["startupProbe"]);
    assert_eq!(both["livenessProbe"], alone["livenessProbe"]);
    assert_eq!(both["readinessProbe"]["httpGet"]["path"], "/ready");
}

#[test]
fn the_last_variable_of_a_name_counts() {
    let task = container(&json!({ "env": { "HOST": "mine" } }));
    let all = items(&task, "env").iter();
    let hosts: Value = all.filter(|each| each["name"] == "HOST").cloned().collect();
    assert_eq!(hosts, json!([{ "name": "HOST", "value": "mine" }]));
}

#[test]
fn every_form_of_file_reports_all_errors() {
    let bad = app(&json!({ "gpus": 1, "uris": ["a"], "user": "ann" }));
    for (document, paths) in [
        (json!({ "app": bad }), vec!["app"]),
        (json!([bad, bad]), vec!["[0]", "[1]"]),
        (
            json!({ "apps": [bad], "groups": [{ "id": "g", "apps": [bad] }] }),
            vec!["apps[0]", "groups[0].apps[0]"],
        ),
    ] {
        assert!(is_definition(&document));
        let expected = paths
            .iter()
            .flat_map(|path| ["gpus", "uris", "user"].map(|name| format!("{path}.{name}")));
        assert_eq!(
            names(&manifests(&document, "").unwrap_err()),
            Vec::from_iter(expected)
        );
    }
    assert!(!is_definition(&json!([{ "kind": "Pod" }])));
}

#[test]
fn lists_are_bounded() {
    let map = |count: usize| Value::from_iter((0..count).map(|index| (format!("A{index}"), "")));
    convert(&json!({ "env": map(5000) }));
    for (field, fields) in [
        ("env", json!({ "env": map(5001) })),
        ("args", json!({ "args": vec![""; 5001] })),
        (
            "networks[0].labels",
            json!({ "networks": [{ "labels": map(5001) }] }),
        ),
        ("dependencies", json!({ "dependencies": vec!["a"; 1001] })),
        (
            "constraints",
            json!({ "constraints": vec![["rack", "LIKE", "[0-9]{3}"]; 101] }),
        ),
        (
            "constraints[0]",
            json!({ "constraints": [["rack", "LIKE", "a".repeat(70_000)]] }),
        ),
        ("", json!({ "cmd": "a".repeat(300_000) })),
    ] {
        let errors = manifests(&app(&fields), "").unwrap_err();
        assert_eq!(names(&errors), [field]);
        assert!(errors[0].message.contains("the limit is"), "{errors:?}");
    }
}

#[test]
fn what_a_request_expands_to_is_bounded() {
    let like = |pattern: &str| app(&json!({ "constraints": [["rack", "LIKE", pattern]] }));
    let (root, plain) = (PathId::default(), app(&json!({})));
    let inherited = Vec::from_iter((0..1000).map(|index| format!("/a/b/c/d/e/f/g/h/{index}")));
    for group in [
        json!({ "apps": vec![like("[0-9]{3}"); 200] }),
        json!({ "apps": [like(&("[0-9]{3}".to_owned() + &"()".repeat(1000)))] }),
        json!({ "apps": vec![&plain; 100], "dependencies": inherited }),
    ] {
        let error = flatten(&root, &group).unwrap_err();
        assert!(error.message.contains("expand to more than"), "{error}");
    }
    flatten(&root, &json!({ "apps": vec![&plain; 500] })).unwrap();
}

#[test]
fn only_members_inherit_dependencies() {
    let apps = [app(&json!({}))];
    let group = json!({ "dependencies": ["/x"], "groups": [{ "id": "a", "dependencies": ["../b"], "apps": apps }, { "id": "b", "apps": apps }] });
    let apps = flatten(&PathId::default(), &group).unwrap();
    assert_eq!(
        json!([apps[0].dependencies, apps[1].dependencies]),
        json!([["/b", "/x"], ["/x"]])
    );
}
