//! What each format shows and hides. `hunter2` is the secret throughout.

use serde_json::json;

use super::*;

fn hidden(format: Format, mut document: Value) -> Value {
    hide(&mut document, format, &Vault::default());
    document
}

#[track_caller]
fn check(format: Format, documents: impl IntoIterator<Item = Value>) {
    for document in documents {
        let shown = hidden(format, document).to_string();
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn hides_free_text_whatever_its_name_and_syntax() {
    check(
        Format::Docker,
        [
            json!({ "Env": [r#"SPRING={"spring":{"password":"hunter2"}}"#, "A=b\nhunter2"] }),
            json!({ "Cmd": ["redis-server", "--requirepass", "hunter2", "--a=hunter2", "-phunter2"] }),
            json!({ "Args": ["hunter2"], "Healthcheck": { "Test": ["CMD-SHELL", "redis-cli -a hunter2 ping"] } }),
            json!([{ "Command": "A=hunter2 mysql" }, { "Command": "login hunter2" }]),
            json!({ "Labels": { "a": "hunter2", "orc.dev/after": "dump -p hunter2" } }),
            json!({ "LogConfig": { "Config": { "a": "hunter2" } }, "Options": { "o": "pass=hunter2" } }),
            json!({ "HttpProxy": "http://ann:hunter2@proxy", "Image": "hunter2@host/app" }),
        ],
    );
    let exec = "exec_start: redis-cli -a hunter2";
    check(
        Format::Events,
        [json!({ "Action": exec, "status": exec, "Actor": { "Attributes": { "a": "hunter2" } } })],
    );
    let applied = json!({ "data": { "a": "hunter2" } }).to_string();
    check(
        Format::Kubernetes,
        [
            json!({ "data": { "a": "- password: hunter2", "b": "<a>hunter2</a>" }, "binaryData": { "c": "hunter2" } }),
            json!({ "env": [{ "name": "A", "value": "hunter2" }, { "value": "hunter2" }], "args": ["hunter2"] }),
            json!({ "httpGet": { "httpHeaders": [{ "name": "A", "value": "Bearer hunter2" }] } }),
            json!({ "annotations": { "kubectl.kubernetes.io/last-applied-configuration": applied, "orc.dev/previous": applied } }),
            json!({ "data": { "spec": { "template": { "env": [{ "value": "hunter2" }] } } } }),
        ],
    );
    check(
        Format::CustomResources,
        [json!({ "items": [{ "spec": { "a": ["hunter2"] } }] })],
    );
    check(
        Format::Compose,
        [
            json!({ "environment": { "A": "hunter2" }, "configs": { "a": { "content": "requirepass hunter2" } } }),
            json!({ "build": { "args": { "A": "hunter2" } }, "labels": { "a": "hunter2" }, "x-a": "hunter2" }),
            json!({ "services": { "test": { "x-orc-backup": { "before": "dump hunter2" } } } }),
            json!({ "services": { "labels": { "command": ["a", "hunter2"] } } }),
        ],
    );
}

#[test]
fn masks_a_hidden_value_in_the_rest_of_the_document() {
    let env = ["A=hunter2", "B=xhun", "C=er2y"];
    check(
        Format::Docker,
        [json!({ "Env": env, "Log": [{ "Output": "xhunter2y, hunter2" }], "Cmd": ["hunter2"] })],
    );
    let env = json!([{ "name": "A", "value": "hunter2" }]);
    check(
        Format::Kubernetes,
        [json!({ "env": env, "labels": { "a": "hunter2" }, "httpGet": { "path": "/?a=hunter2" } })],
    );
    check(
        Format::Compose,
        [json!([{ "environment": { "A": "hunter2" } }, { "dns_search": ["hunter2.example"] }])],
    );
    let mut text = "ü hunter2 1".to_owned();
    mask(&mut text, &["A=hunter2".into(), "B=1".into()]);
    assert_eq!(text, "ü <hidden> 1");
}

#[test]
fn shows_names_and_references() {
    let document = json!({
        "Name": "/shop-db-1",
        "Image": "shop:16",
        "Env": ["DB=shop", "EMPTY="],
        "Cmd": ["postgres", "-c", "a=b", "--port=1"],
        "Labels": { "com.docker.compose.project": "shop", "orc.dev/after": "a:b,c:d" },
        "env": [{ "name": "A", "valueFrom": { "secretKeyRef": { "name": "db", "key": "a" } } }],
    });
    let mut expected = document.clone();
    expected["Cmd"] = json!(["postgres", "-c", "<hidden:1>", "--port=<hidden:2>"]);
    expected["Env"][0] = "DB=<hidden:3>".into();
    let without_numbers = |value: Value| value.to_string().replace(['1', '2', '3'], "");
    assert_eq!(
        without_numbers(hidden(Format::Docker, document)),
        without_numbers(expected)
    );
}

#[test]
fn equal_values_have_equal_markers_and_only_secrets_cannot_be_revealed() {
    let vault = Vault::default();
    let file = |value: &str| json!({ "environment": { "A": value } });
    let mut revisions = json!([file("one"), file("two"), file("one")]);
    hide(&mut revisions, Format::Compose, &vault);
    assert_eq!(
        revisions,
        json!([file("<hidden:1>"), file("<hidden:2>"), file("<hidden:1>")])
    );
    assert_eq!(vault.reveal(2).unwrap(), "two");
    let mut secret = json!({ "data": { "a": "b" }, "annotations": { "applied": "c" } });
    hide(&mut secret, Format::Secrets, &vault);
    assert_eq!(
        secret,
        json!({ "data": { "a": HIDDEN }, "annotations": { "applied": HIDDEN } })
    );
    assert!(vault.reveal(3).is_err());
}
