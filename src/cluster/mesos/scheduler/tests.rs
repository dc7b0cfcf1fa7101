//! What is refused, warned about and bounded. The fields are those of `mesos.proto`.

use std::collections::BTreeSet;

use orc_kube::Object;
use orc_marathon::input::{Invalid, decode};
use orc_swarm::extras::Extras;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::scheduler::framework::Offer;
use crate::scheduler::launch;
use crate::scheduler::resources::Scalars;
use crate::scheduler::support::subscription_warnings;
use crate::scheduler::wire::{Accept, Call, FrameworkInfo, Subscribe};

/// `settings` has words of the form `PATH=JSON`. Returns the pod's spec with its `extras`, and the fields with warnings.
fn convert(user: &str, settings: &str) -> Result<(Value, Vec<String>), Invalid> {
    let mut task = json!({
        "task_id": { "value": "web" },
        "resources": [{ "name": "cpus", "type": "SCALAR", "role": "*", "scalar": { "value": 1 } }],
        "container": { "type": "MESOS", "mesos": { "image": { "docker": { "name": "busybox" } } } },
    });
    for setting in settings.split_whitespace() {
        let (path, value) = setting.split_once('=').unwrap();
        let field = path
            .split('.')
            .fold(&mut task, |part, name| &mut part[name]);
        *field = value.parse().unwrap();
    }
    let mut offer = Offer {
        agent: "n1".into(),
        role: "*".into(),
        scalars: Scalars::new([1.0; 3]),
        ports: BTreeSet::new(),
        expires: Instant::now(),
    };
    let owner = Object::new("v1", "ConfigMap", "default", "batch");
    let framework: FrameworkInfo = decode(json!({ "name": "batch", "user": user }))?;
    let (pod, _, warnings) = launch::pod(decode(task)?, &owner, &framework, &mut offer)?;
    let fields = warnings.into_iter().map(|warning| warning.field);
    let mut spec = json!(pod.spec);
    spec["extras"] = json!(Extras::from_annotations(&pod.metadata.annotations.unwrap()).unwrap());
    Ok((spec, fields.collect()))
}

#[test]
fn the_user_of_the_framework_is_the_default() {
    let docker = r#"container={"type":"DOCKER","docker":{"image":"busybox"}}"#;
    for (user, settings, id, warnings) in [
        ("nobody", "", Some(65534), 0),
        ("", "", None, 0),
        ("ann", r#"command.user="7""#, Some(7), 0),
        ("root", docker, None, 0),
        ("nobody", docker, None, 1),
    ] {
        let (spec, fields) = convert(user, settings).unwrap();
        let found = spec["containers"][0]["securityContext"]["runAsUser"].as_u64();
        assert_eq!((found, fields.len()), (id, warnings), "{user} {settings}");
        assert!(spec["extras"].is_null());
    }
    assert_eq!(
        convert("ann", "").unwrap().0["extras"],
        json!({ "of": "task", "container": { "user": "ann" } })
    );
}

#[test]
fn a_task_can_have_an_address_and_a_qualified_name() {
    let name = r#"container.hostname="a.corp.example""#;
    let network = r#"container.network_infos=[{"ip_addresses":[{"protocol":"IPv4"}]}]"#;
    let (spec, warnings) = convert("", &format!("{name} {network}")).unwrap();
    assert_eq!(spec["hostnameOverride"], "a.corp.example");
    assert!(spec["hostname"].is_null() && warnings.is_empty());
    let (spec, warnings) = convert("", name).unwrap();
    assert!(spec["hostname"].is_null() && spec["hostnameOverride"].is_null());
    assert_eq!(warnings, ["container.hostname"]);
}

#[test]
fn unsupported_fields_are_refused_by_name() {
    let fields = "executor check limits command.uris container.linux_info container.rlimit_info container.tty_info container.docker.volume_driver";
    for field in fields.split(' ') {
        assert_eq!(convert("", &format!("{field}=1")).unwrap_err().field, field);
    }
    for (settings, name) in [
        (r#"container.docker.network="NONE""#, "network"),
        (r#"container.mesos.image.type="APPC""#, "appc"),
        (r#"container.network_infos=[{"groups":["a"]}]"#, "groups"),
        (
            r#"container.network_infos=[{"ip_addresses":[{"protocol":"IPv6"}]}]"#,
            "protocol",
        ),
        (
            r#"container.network_infos=[{"ip_addresses":[{"ip_address":"192.0.2.1"}]}]"#,
            "ip_address",
        ),
        (
            r#"container.volumes=[{"container_path":"a","mode":"RO","source":{"type":"SECRET"}}]"#,
            "source",
        ),
        (
            r#"command.environment.variables=[{"secret":{"type":"VALUE"}}]"#,
            "secret",
        ),
    ] {
        let error = convert("", settings).unwrap_err();
        assert!(error.field.ends_with(name), "{error}");
    }
}

#[test]
fn fields_without_effect_are_warned_about_by_name() {
    let table = r#"
        data="YQ=="
        labels={"labels":[{"key":"a"}]}
        discovery={"visibility":"CLUSTER"}
        container.tty_info={}
        container.network_infos=[{},{}]
        container.mesos.image.docker.config={"type":"VALUE"}
        health_check.http.statuses=[200] health_check.http.port=80
        health_check.tcp.protocol="IPv6" health_check.tcp.port=80
        health_check.command.user="ann" health_check.command.value="true"
        health_check.command.environment={"variables":[{"name":"A"}]} health_check.command.value="true"
    "#;
    for settings in table.trim().lines() {
        let (field, _) = settings.trim().split_once('=').unwrap();
        assert_eq!(convert("", settings).unwrap().1, [field]);
    }
    let info = json!({ "name": "batch", "principal": "ann", "capabilities": [{ "type": "MULTI_ROLE" }, { "type": "GPU_RESOURCES" }] });
    let call: Subscribe = decode(json!({ "framework_info": info })).unwrap();
    let warnings = subscription_warnings(&call).into_iter();
    assert_eq!(
        Vec::from_iter(warnings.map(|warning| warning.field)),
        [
            "framework_info.principal",
            "framework_info.capabilities.GPU_RESOURCES"
        ]
    );
}

#[test]
fn lists_are_bounded() {
    let task = json!({ "task_id": { "value": "a" } });
    for (part, list, item, limit) in [
        ("decline", "offer_ids", json!({ "value": "a" }), 50_000),
        ("accept", "operations", json!({ "type": "LAUNCH" }), 1000),
        ("reconcile", "tasks", task.clone(), 50_000),
        ("revive", "roles", json!("a"), 100),
        ("subscribe", "suppressed_roles", json!("a"), 100),
    ] {
        let mut call = json!({ "type": part.to_uppercase() });
        call[part][list] = Value::Array(vec![item; limit + 1]);
        let error = decode::<Call>(call).err().unwrap();
        assert_eq!(error.field, format!("{part}.{list}"));
        assert!(error.message.ends_with(&format!("the limit is {limit}")));
    }
    let operation = json!({ "type": "LAUNCH", "launch": { "task_infos": vec![task; 501] } });
    let accept: Accept = decode(json!({ "operations": [operation, operation] })).unwrap();
    assert_eq!(accept.check_size().unwrap_err().field, "task_infos");
    let field = "command.environment.variables";
    let variables = Value::Array(vec![json!({}); 5001]);
    assert_eq!(
        convert("", &format!("{field}={variables}"))
            .unwrap_err()
            .field,
        field
    );
}
