//! Raw HTTP tests: invalid requests, size limits, and the details that Docker clients depend on.

use std::time::Duration;

use orc_host::Containers as _;
use orc_host::container::ContainerSpec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::tests::support::Server;

#[tokio::test]
async fn ping_reports_the_api_version() {
    let server = Server::start();
    let response = server.get("/_ping").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    for header in [
        "api-version: 1.51",
        "ostype: linux",
        "docker-experimental: false",
        "server: orc/",
    ] {
        assert!(response.contains(header), "{response}");
    }
    assert!(response.ends_with("\r\n\r\nOK"), "{response}");
    let head = server.send("HEAD", "/v1.24/_ping", "").await;
    assert!(
        head.starts_with("HTTP/1.1 200 OK\r\n") && head.ends_with("\r\n\r\n"),
        "{head}"
    );
}

#[tokio::test]
async fn versions_are_negotiated() {
    let server = Server::start();
    for good in ["/version", "/v1.24/version", "/v1.51/version"] {
        let response = server.get(good).await;
        assert!(
            response.contains(r#""ApiVersion":"1.51","MinAPIVersion":"1.24""#),
            "{response}"
        );
    }
    let old = server.get("/v1.23/version").await;
    assert!(
        old.starts_with("HTTP/1.1 400") && old.contains("client version 1.23 is too old"),
        "{old}"
    );
    let new = server.get("/v1.52/version").await;
    assert!(
        new.starts_with("HTTP/1.1 400") && new.contains("client version 1.52 is too new"),
        "{new}"
    );
}

#[tokio::test]
async fn unknown_paths_are_not_found() {
    let server = Server::start();
    for unknown in [
        "/",
        "/containers",
        "/v1.40/nope",
        "/containers/a/b/json",
        "/v1.40",
    ] {
        let response = server.get(unknown).await;
        assert!(
            response.starts_with("HTTP/1.1 404") && response.contains("page not found"),
            "{response}"
        );
    }
    assert!(
        server
            .send("PATCH", "/info", "")
            .await
            .starts_with("HTTP/1.1 405")
    );
    assert!(
        server
            .get("/containers/%zz/json")
            .await
            .starts_with("HTTP/1.1 400")
    );
    assert!(
        server
            .get("/containers/json?filters={")
            .await
            .starts_with("HTTP/1.1 400")
    );
}

#[tokio::test]
async fn unavailable_endpoints_return_json_errors() {
    let server = Server::start();
    for (method, path, status) in [
        ("POST", "/build?version=2", "501"),
        ("GET", "/nodes", "503"),
    ] {
        let response = server.send(method, path, "").await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{response}"
        );
        assert!(response.contains(r#"{"message":"#), "{response}");
    }
    assert!(
        server
            .send("HEAD", "/images/search", "")
            .await
            .contains(" 501 ")
    );
}

#[tokio::test]
async fn stats_match_docker_format() {
    let server = Server::start();
    let spec = ContainerSpec {
        image: "busybox".into(),
        command: Some(vec!["sleep".into(), "1000".into()]),
        ..ContainerSpec::default()
    };
    let host = &server.host;
    host.create_container(Some("a"), &spec).await.unwrap();
    let body = |response: &str| -> serde_json::Value {
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let body = response.split_once("\r\n\r\n").unwrap().1;
        serde_json::from_str(body).unwrap()
    };
    let one_shot = "/containers/a/stats?stream=false&one-shot=true";
    let stopped = body(&server.get(one_shot).await);
    assert_eq!(stopped["name"], "/a");
    assert_eq!(stopped["read"], "0001-01-01T00:00:00Z");
    assert_eq!(stopped["memory_stats"], serde_json::json!({}));
    host.start_container("a").await.unwrap();
    let running = body(&server.get(one_shot).await);
    for path in [
        "/cpu_stats/cpu_usage/total_usage",
        "/cpu_stats/system_cpu_usage",
        "/cpu_stats/online_cpus",
        "/memory_stats/usage",
        "/memory_stats/limit",
        "/memory_stats/stats/inactive_file",
        "/pids_stats/current",
        "/networks/eth0/rx_bytes",
        "/blkio_stats/io_service_bytes_recursive/0/value",
    ] {
        let value = running.pointer(path);
        assert!(
            value.is_some_and(serde_json::Value::is_u64),
            "{path} is missing or not an integer in {running}"
        );
    }
    assert_eq!(running["preread"], "0001-01-01T00:00:00Z");
    // Without `one-shot`, the response includes the previous sample, so that a rate can be computed.
    let with_previous = body(&server.get("/containers/a/stats?stream=false").await);
    let total = |stats: &str| {
        let total = format!("/{stats}/cpu_usage/total_usage");
        with_previous.pointer(&total).unwrap().as_u64().unwrap()
    };
    assert!(total("cpu_stats") > total("precpu_stats") && total("precpu_stats") > 0);
    assert!(
        server
            .get("/containers/nobody/stats")
            .await
            .contains(" 404 ")
    );
}

#[tokio::test]
async fn archive_routes_validate_requests() {
    let server = Server::start();
    let missing = "HTTP/1.1 404";
    for (method, path) in [
        ("GET", "/containers/a/archive?path=/"),
        ("HEAD", "/containers/a/archive?path=/"),
        ("PUT", "/containers/a/archive?path=/"),
        ("GET", "/containers/a/export"),
        ("GET", "/containers/a/changes"),
        ("POST", "/commit?container=a"),
    ] {
        let response = server.send(method, path, "").await;
        assert!(response.starts_with(missing), "{path}: {response}");
    }
    for (method, path) in [
        ("GET", "/containers/a/archive"),
        ("PUT", "/containers/a/archive"),
        ("POST", "/commit"),
    ] {
        let response = server.send(method, path, "").await;
        assert!(response.starts_with("HTTP/1.1 400"), "{path}: {response}");
    }
    let config = server.send("POST", "/commit?container=a", r#"{"Cmd":[1]}"#);
    assert!(config.await.starts_with("HTTP/1.1 400"));
}

#[tokio::test]
async fn invalid_body_is_rejected() {
    let server = Server::start();
    let create = async |body: &str| server.send("POST", "/containers/create", body).await;
    for (body, expected) in [
        ("", "missing request body"),
        ("{", "truncated request body"),
        ("[]", "JSON object"),
        (r#"{"HostConfig":{"Memory":"64m"}}"#, "`HostConfig.Memory`"),
        (
            r#"{"Image":"busybox","HostConfig":{"PidMode":"x"}}"#,
            "HostConfig.PidMode",
        ),
    ] {
        let response = create(body).await;
        let is_rejected =
            response.starts_with("HTTP/1.1 400") || response.starts_with("HTTP/1.1 501");
        assert!(
            is_rejected && response.contains(expected),
            "{body}: {response}"
        );
    }
    let deep = format!(r#"{{"Labels":{}"#, "[".repeat(1_000_000));
    assert!(create(&deep).await.starts_with("HTTP/1.1 400"));
    let long = format!(r#"{{"Image":"{}"}}"#, "a".repeat(5 << 20));
    let response = create(&long).await;
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.1 400"),
        "{response}"
    );
    // A web page could send this request cross-origin.
    let response = server
        .raw("POST /containers/create HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: 19\r\n\r\n{\"Image\":\"busybox\"}")
        .await;
    assert!(
        response.starts_with("HTTP/1.1 400") && response.contains("text/plain"),
        "{response}"
    );
    assert!(server.host.calls().is_empty(), "{:?}", server.host.calls());
    assert!(server.get("/_ping").await.contains("200 OK"));
}

/// The transfer encoding does not affect how a body is validated.
#[tokio::test]
async fn chunked_body_is_validated_too() {
    let server = Server::start();
    let body = r#"{"Image":"busybox","HostConfig":{"StorageOpt":{"size":"1G"}}}"#;
    let whole = server.send("POST", "/containers/create", body).await;
    let (first, second) = body.split_at(20);
    let chunked = server
        .raw(&format!(
            "POST /containers/create HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{first}\r\n{:x}\r\n{second}\r\n0\r\n\r\n",
            first.len(),
            second.len()
        ))
        .await;
    for response in [whole, chunked] {
        assert!(
            response.starts_with("HTTP/1.1 501") && response.contains("StorageOpt"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn oversized_and_malformed_headers_are_rejected() {
    let server = Server::start();
    let long = format!(
        "GET /info HTTP/1.1\r\nHost: x\r\nX: {}\r\n\r\n",
        "a".repeat(200_000)
    );
    let response = server.raw(&long).await;
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.1 431"),
        "{response}"
    );
    let many = format!(
        "GET /info HTTP/1.1\r\nHost: x\r\n{}\r\n",
        "X: y\r\n".repeat(200)
    );
    assert!(server.raw(&many).await.starts_with("HTTP/1.1 431"));
    for smuggled in [
        "Content-Length: 3\r\nContent-Length: 4",
        "Content-Length: x",
        "Transfer-Encoding: gzip",
    ] {
        let request =
            format!("POST /containers/create HTTP/1.1\r\nHost: x\r\n{smuggled}\r\n\r\nabc");
        let response = server.raw(&request).await;
        assert!(
            response.starts_with("HTTP/1.1 400"),
            "{smuggled}: {response}"
        );
    }
    let response = server
        .raw("POST /containers/create HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")
        .await;
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.1 400"),
        "{response}"
    );
    assert!(server.get("/_ping").await.contains("200 OK"));
}

#[tokio::test]
async fn warnings_name_the_member() {
    let server = Server::start();
    let body = r#"{"Image":"busybox","Cmd":["true"],"HostConfig":{"CpuPercent":10,"Future":[1]}}"#;
    let response = server
        .send("POST", "/containers/create?name=/web", body)
        .await;
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    assert!(
        response.contains("`HostConfig.CpuPercent` is not supported"),
        "{response}"
    );
    assert!(
        response.contains("unknown field `HostConfig.Future`"),
        "{response}"
    );
    assert!(server.host.inspect_container("web").await.is_ok());
}

#[tokio::test]
async fn failed_start_is_a_bad_request() {
    let server = Server::start();
    for (name, program) in [("bad", "/bin/nope"), ("good", "sleep")] {
        let spec = ContainerSpec {
            image: "busybox".into(),
            command: Some(vec![program.into()]),
            ..ContainerSpec::default()
        };
        server
            .host
            .create_container(Some(name), &spec)
            .await
            .unwrap();
    }
    let start = async |name: &str| {
        server
            .send("POST", &format!("/containers/{name}/start"), "")
            .await
    };
    let failed = start("bad").await;
    assert!(failed.starts_with("HTTP/1.1 400"), "{failed}");
    assert!(failed.contains("no such file or directory"), "{failed}");
    assert!(failed.contains("orc-kind: not-found"), "{failed}");
    assert!(start("nobody").await.starts_with("HTTP/1.1 404"));
    assert!(start("good").await.starts_with("HTTP/1.1 204"));
    let again = start("good").await;
    assert!(
        again.starts_with("HTTP/1.1 304") && again.ends_with("\r\n\r\n"),
        "{again}"
    );
}

#[tokio::test]
async fn orc_extensions_are_hidden_from_docker_clients() {
    let server = Server::start();
    let body = r#"{"Image":"busybox","Cmd":["sleep"],"Volumes":{"/v":{}}}"#;
    server
        .send("POST", "/containers/create?name=web", body)
        .await;
    for path in [
        "/containers/json?all=1",
        "/containers/web/json",
        "/images/json",
        "/images/busybox/json",
        "/volumes",
        "/networks",
    ] {
        let response = server.get(path).await;
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200") && !body.contains("\"Orc"),
            "{response}"
        );
    }
    assert!(
        server
            .get("/containers/json?all=1&orc=1")
            .await
            .contains("\"OrcInspect\"")
    );
}

#[tokio::test]
async fn filters_and_limits_work_together() {
    let server = Server::start();
    for name in ["web-1", "web-2", "db-1"] {
        let body = r#"{"Image":"busybox","Cmd":["sleep"]}"#;
        server
            .send("POST", &format!("/containers/create?name={name}"), body)
            .await;
    }
    let names = async |query: &str| {
        let response = server.get(&format!("/containers/json?all=1&{query}")).await;
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let rows: Vec<serde_json::Value> = serde_json::from_str(body).unwrap();
        let names = rows
            .iter()
            .map(|row| row["Names"][0].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>()
    };
    assert_eq!(
        names(r#"filters={"name":["^web"]}&limit=1"#).await,
        ["/web-2"]
    );
    assert_eq!(
        names(r#"filters={"name":["web"]}"#).await,
        ["/web-2", "/web-1"]
    );
    assert_eq!(names(r#"filters={"before":["web-2"]}"#).await, ["/web-1"]);
    assert_eq!(names(r#"filters={"since":["web-2"]}"#).await, ["/db-1"]);
    assert_eq!(
        names(r#"filters={"ancestor":["busybox:latest"]}"#)
            .await
            .len(),
        3
    );
    assert_eq!(names(r#"filters={"is-task":["true"]}"#).await, [""; 0]);
}

#[tokio::test]
async fn prune_keeps_objects_in_use() {
    let server = Server::start();
    server.host.add_image("unused:1", Default::default());
    for (name, command) in [("runs", "sleep"), ("ended", "true")] {
        let body = format!(
            r#"{{"Image":"busybox","Cmd":["{command}"],"HostConfig":{{"Binds":["{name}:/v"]}}}}"#
        );
        server
            .send("POST", &format!("/containers/create?name={name}"), &body)
            .await;
        server
            .send("POST", &format!("/containers/{name}/start"), "")
            .await;
    }
    let post = async |path: &str| server.send("POST", path, "").await;
    post("/networks/create").await;
    server
        .send("POST", "/networks/create", r#"{"Name":"idle"}"#)
        .await;
    let pruned = post("/containers/prune").await;
    assert_eq!(
        pruned.matches("\",\"").count(),
        0,
        "expected exactly one pruned object: {pruned}"
    );
    assert!(server.host.inspect_container("runs").await.is_ok());
    assert!(server.host.inspect_container("ended").await.is_err());
    // Named volumes are kept unless the `all` filter is set.
    assert!(
        post("/volumes/prune")
            .await
            .contains(r#""VolumesDeleted":[]"#)
    );
    let pruned = post(r#"/volumes/prune?filters={"all":["true"]}"#).await;
    assert!(pruned.contains(r#""VolumesDeleted":["ended"]"#), "{pruned}");
    assert!(
        post("/networks/prune")
            .await
            .contains(r#""NetworksDeleted":["idle"]"#)
    );
    assert!(
        post("/images/prune")
            .await
            .contains(r#""ImagesDeleted":[]"#)
    );
    let pruned = post(r#"/images/prune?filters={"dangling":["false"]}"#).await;
    assert!(
        pruned.contains("unused:1") && !pruned.contains("busybox"),
        "{pruned}"
    );
}

#[tokio::test]
async fn shutdown_does_not_wait_for_streams() {
    let server = Server::start();
    let mut idle = UnixStream::connect(&server.socket).await.unwrap();
    let mut events = UnixStream::connect(&server.socket).await.unwrap();
    events
        .write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut head = [0; 15];
    events.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 200 OK");
    tokio::time::timeout(Duration::from_secs(60), server.stop())
        .await
        .expect("timed out waiting for the server to stop");
    let mut rest = Vec::new();
    let _ = events.read_to_end(&mut rest).await;
    assert_eq!(idle.read(&mut [0]).await.unwrap_or(0), 0);
}

/// Covers the classic build endpoint and orc's native one.
#[tokio::test]
async fn build_output_is_streamed_as_json_lines() {
    let server = Server::start();
    let response = server
        .send("POST", "/build?t=demo&remote=client-session", "")
        .await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    for line in [
        r#"{"stream":"Step 1/1 : FROM scratch\n"}"#,
        r#"{"aux":{"ID":"sha256:"#,
        r#"{"stream":"Successfully built "#,
        r#"{"stream":"Successfully tagged demo:latest\n"}"#,
    ] {
        assert!(response.contains(line), "expected {line} in {response}");
    }
    let wrong_type = server.send("POST", "/orc/build", "{}").await;
    assert!(wrong_type.starts_with("HTTP/1.1 400"), "{wrong_type}");
    let body = "{\"tags\":[\"x\"]}";
    let unterminated = server
        .raw(&format!(
            "POST /orc/build HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/vnd.orc.build\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ))
        .await;
    assert!(
        unterminated.contains("expected a newline after the build spec"),
        "{unterminated}"
    );
}
