//! The image endpoints as Docker's clients see them.

use orc_host::Images as _;
use serde_json::{Value, json};

use crate::tests::support::Server;

async fn read(server: &Server, path: &str) -> Value {
    let response = server.get(path).await;
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str(body).unwrap()
}

#[tokio::test]
async fn the_strictest_of_several_time_filters_applies() {
    let server = Server::start();
    for name in ["b", "c", "d"] {
        server.host.add_image(name, Default::default());
    }
    for (filters, expected) in [
        (r#"{"before":["d","b"]}"#, json!([["busybox:latest"]])),
        (r#"{"since":["b","c"]}"#, json!([["d:latest"]])),
        (r#"{"until":["4000000000","1"]}"#, json!([])),
        (r#"{"before":["d"],"until":["1"]}"#, json!([])),
    ] {
        let rows = read(&server, &format!("/images/json?filters={filters}")).await;
        let tags = rows
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["RepoTags"].clone());
        assert_eq!(Value::from_iter(tags), expected, "{filters}");
    }
}

#[tokio::test]
async fn older_api_versions_get_their_members() {
    let server = Server::start();
    server.host.add_image("new", Default::default());
    server.host.tag_image("new", "busybox").await.unwrap();
    for (path, pointer, expected) in [
        ("/v1.51/images/json", "/1/Containers", Some(json!(0))),
        ("/v1.50/images/json", "/1/Containers", Some(json!(-1))),
        ("/v1.43/images/json", "/1/RepoTags", Some(json!([]))),
        (
            "/v1.42/images/json",
            "/1/RepoTags",
            Some(json!(["<none>:<none>"])),
        ),
        (
            "/v1.42/images/json",
            "/1/RepoDigests",
            Some(json!(["<none>@<none>"])),
        ),
        (
            "/v1.51/images/new/json",
            "/Config/OnBuild",
            Some(Value::Null),
        ),
        (
            "/v1.51/images/new/json",
            "/Config/Volumes",
            Some(Value::Null),
        ),
        ("/v1.50/images/new/json", "/Config/Tty", None),
        ("/v1.49/images/new/json", "/Config/Tty", Some(json!(false))),
        (
            "/v1.49/images/new/json",
            "/Config/Hostname",
            Some(json!("")),
        ),
    ] {
        let found = read(&server, path).await;
        assert_eq!(
            found.pointer(pointer),
            expected.as_ref(),
            "{path} {pointer}"
        );
    }
}

#[tokio::test]
async fn failures_have_dockers_status() {
    let server = Server::start();
    for (method, path, status) in [
        ("GET", "/images/Upper/json", 400),
        ("GET", "/images/Upper/history", 400),
        ("DELETE", "/images/Upper", 400),
        ("GET", "/images/missing/json", 404),
        ("GET", &format!("/images/{}/json", "0".repeat(64)), 404),
        ("GET", r#"/images/json?filters={"reference":["%5B"]}"#, 400),
        ("POST", "/images/create?fromImage=scratch&tag=latest", 403),
    ] {
        let response = server.send(method, path, "").await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{path}: {response}"
        );
    }
}

#[tokio::test]
async fn a_push_of_a_missing_image_fails_in_the_stream() {
    let server = Server::start();
    for path in ["/images/missing/push", "/images/missing/push?tag=1"] {
        let response = server.send("POST", path, "").await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(
            response.contains("repository [docker.io/library/missing]"),
            "{response}"
        );
        assert!(response.contains(r#""errorDetail""#), "{response}");
    }
}

#[tokio::test]
async fn a_save_without_a_tag_has_all_tags_of_the_repository() {
    let server = Server::start();
    for name in ["app:1", "app:2"] {
        server.host.add_image(name, Default::default());
    }
    let saved = server.get("/images/app/get").await;
    assert!(
        saved.contains("app:1") && saved.contains("app:2"),
        "{saved}"
    );
    let saved = server.get("/images/get?names=app:1").await;
    assert!(
        saved.contains("app:1") && !saved.contains("app:2"),
        "{saved}"
    );
}
