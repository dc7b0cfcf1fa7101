//! Tests of the built-in registry, with orc's own client and with raw or malformed requests.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Kind;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use reqwest::{Client, Method, Response};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::image::Image;
use crate::serve::options::ServeOptions;
use crate::serve::server::Server;
use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::{TestHost, assert_error, faulty_registry};
use orc_host::progress::Silent;
use orc_registry::oci::manifest::{DOCKER_MANIFEST, Descriptor, OCI_INDEX, OCI_MANIFEST};

/// A built-in registry that serves the fixture's image as `test/app:1`.
struct TestRegistry {
    test_host: TestHost,
    server: Server,
    fixture: Fixture,
    image: Image,
}

impl TestRegistry {
    async fn new(writable: bool) -> Self {
        let fixture = Fixture::new(2);
        let source = faulty_registry(&fixture, |_, _, reply| reply).await;
        let test_host = TestHost::new();
        let image = test_host.pull(&source).await.unwrap();
        let name = Reference::parse("test/app:1").unwrap();
        test_host.store.tag(image.id.as_str(), &name).unwrap();
        let options = ServeOptions {
            listen: "127.0.0.1:0".parse().unwrap(),
            writable,
            tls: None,
            api_socket: Default::default(),
            in_use: Arc::new(|_| None),
        };
        let server = Server::start(&test_host.store, options).await.unwrap();
        Self {
            test_host,
            server,
            fixture,
            image,
        }
    }

    fn host(&self) -> String {
        self.server.address().to_string()
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let _ = orc_tls::provider().install_default();
        let client = Client::builder().no_proxy().build().unwrap();
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let url = match path.starts_with("http://") {
            true => path.to_owned(),
            false => format!("http://{}{path}", self.host()),
        };
        let mut request = client.request(method, url).body(body.to_vec());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.send().await.unwrap()
    }

    async fn get(&self, path: &str) -> Response {
        self.send("GET", path, &[], b"").await
    }

    /// Sends a request that must fail, and returns its status and distribution error code.
    async fn expect_error(&self, method: &str, path: &str, body: &[u8]) -> (u16, String) {
        status_and_code(self.send(method, path, &[], body).await).await
    }

    /// Starts an upload and returns its location.
    async fn start_upload(&self) -> String {
        let response = self.send("POST", "/v2/x/blobs/uploads/", &[], b"").await;
        assert_eq!(response.status(), 202);
        response.headers()["location"].to_str().unwrap().to_owned()
    }
}

async fn status_and_code(response: Response) -> (u16, String) {
    let status = response.status().as_u16();
    let body: Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
    let error = &body["errors"][0];
    assert!(error["message"].is_string(), "{body}");
    (status, error["code"].as_str().unwrap().to_owned())
}

fn header<'a>(response: &'a Response, name: &str) -> &'a str {
    response.headers()[name].to_str().unwrap()
}

#[tokio::test]
async fn another_host_pulls_the_same_image() {
    let registry = TestRegistry::new(false).await;
    let other = TestHost::new();
    for name in [
        format!("{}/test/app:1", registry.host()),
        format!("{}/test/app@{}", registry.host(), registry.image.manifest),
    ] {
        let options = PullOptions::default();
        let image = other.pull_with(&name, &options, &Silent).await.unwrap();
        assert_eq!(image.id, registry.image.id);
        assert_eq!(image.manifest, registry.image.manifest);
    }
    let name = format!("{}/test/app:none", registry.host());
    let missing = other
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    assert_error(
        &missing.unwrap_err(),
        Kind::NotFound,
        "image test/app:none not found",
    );
    let push = other
        .push(
            &registry.image,
            &format!("{}/test/app:2", registry.host()),
            &[],
            None,
        )
        .await;
    // The blobs already exist, so only the manifest is rejected.
    assert_error(&push.unwrap_err(), Kind::Invalid, "--writable");
}

#[tokio::test]
async fn pushed_image_can_be_pulled_and_deleted() {
    let registry = TestRegistry::new(true).await;
    let fixture = Fixture::new(3);
    let source = faulty_registry(&fixture, |_, _, reply| reply).await;
    let sender = TestHost::new();
    let image = sender.pull(&source).await.unwrap();
    let name = format!("{}/up/load:3", registry.host());
    sender.push(&image, &name, &[], None).await.unwrap();
    // Pushed images get their own registry prefix, so a push cannot retag a local image.
    let stored = registry.test_host.store.find(image.id.as_str()).unwrap();
    let names: Vec<String> = stored.references.iter().map(Reference::familiar).collect();
    assert_eq!(names, ["registry.orc.internal/up/load:3"]);

    let receiver = TestHost::new();
    let received = receiver
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await
        .unwrap();
    assert_eq!(received.manifest, image.manifest);

    let path = format!("/v2/up/load/manifests/{}", image.manifest);
    assert_eq!(registry.send("DELETE", &path, &[], b"").await.status(), 202);
    assert_eq!(
        registry
            .expect_error("GET", "/v2/up/load/manifests/3", b"")
            .await
            .0,
        404
    );
    assert_eq!(registry.expect_error("DELETE", &path, b"").await.0, 404);
    let removed = registry.test_host.store.find(image.id.as_str());
    assert_eq!(removed.unwrap_err().kind(), Kind::NotFound);
    // Only images that were pushed to the registry can be deleted through it.
    let error = registry
        .expect_error("DELETE", "/v2/test/app/manifests/1", b"")
        .await;
    assert_eq!(error, (404, "MANIFEST_UNKNOWN".into()));
    registry.test_host.store.find("test/app:1").unwrap();
}

#[tokio::test]
async fn manifest_responses_have_media_type_and_digest() {
    let registry = TestRegistry::new(false).await;
    let bytes = &registry.fixture.manifests["latest"].1;
    for path in [
        "/v2/test/app/manifests/1".to_owned(),
        format!("/v2/test/app/manifests/{}", registry.image.manifest),
    ] {
        for method in ["GET", "HEAD"] {
            let response = registry
                .send(method, &path, &[("accept", OCI_MANIFEST)], b"")
                .await;
            assert_eq!(response.status(), 200);
            assert_eq!(header(&response, "content-type"), OCI_MANIFEST);
            assert_eq!(
                header(&response, "docker-content-digest"),
                registry.image.manifest.as_str()
            );
            assert_eq!(header(&response, "content-length"), bytes.len().to_string());
            let body = response.bytes().await.unwrap();
            assert_eq!(body.is_empty(), method == "HEAD");
            assert!(method == "HEAD" || body == *bytes);
        }
        let other = registry
            .send("GET", &path, &[("accept", DOCKER_MANIFEST)], b"")
            .await;
        assert_eq!(
            status_and_code(other).await,
            (404, "MANIFEST_UNKNOWN".into())
        );
        let both = format!("{DOCKER_MANIFEST}, {OCI_MANIFEST};q=0.5");
        let both = registry.send("GET", &path, &[("accept", &both)], b"").await;
        assert_eq!(both.status(), 200);
    }
}

#[tokio::test]
async fn blobs_support_range_requests() {
    let registry = TestRegistry::new(false).await;
    let layer = &registry.fixture.layers[0];
    let bytes = &registry.fixture.blobs[layer];
    let path = format!("/v2/test/app/blobs/{layer}");
    for (range, status, part) in [
        ("bytes=0-9", 206, &bytes[..10]),
        ("bytes=100-", 206, &bytes[100..]),
        ("bytes=-7", 206, &bytes[bytes.len() - 7..]),
        ("lines=1-2", 200, &bytes[..]),
        ("bytes=99999999-", 416, &[]),
    ] {
        let response = registry.send("GET", &path, &[("range", range)], b"").await;
        assert_eq!(response.status(), status, "{range}");
        if status != 416 {
            assert_eq!(response.bytes().await.unwrap(), part, "{range}");
        }
    }
    let head = registry.send("HEAD", &path, &[], b"").await;
    assert_eq!(header(&head, "content-length"), bytes.len().to_string());
    assert_eq!(header(&head, "docker-content-digest"), layer.as_str());
}

#[tokio::test]
async fn lists_are_paginated() {
    let registry = TestRegistry::new(false).await;
    for tag in ["2", "3"] {
        let name = Reference::parse(&format!("test/app:{tag}")).unwrap();
        registry.test_host.store.tag("test/app:1", &name).unwrap();
    }
    let read = async |path: &str| -> (Value, String) {
        let response = registry.get(path).await;
        let link = response.headers().get("link");
        let link = link.map(|link| link.to_str().unwrap().to_owned());
        let body = response.bytes().await.unwrap();
        (
            serde_json::from_slice(&body).unwrap(),
            link.unwrap_or_default(),
        )
    };
    // A name whose registry has a port is only reachable through mirror requests (`?ns=`).
    let (catalog, _) = read("/v2/_catalog").await;
    assert_eq!(catalog["repositories"], serde_json::json!(["test/app"]));
    let (tags, link) = read("/v2/test/app/tags/list?n=2").await;
    assert_eq!(
        tags,
        serde_json::json!({"name": "test/app", "tags": ["1", "2"]})
    );
    assert_eq!(link, "</v2/test/app/tags/list?n=2&last=2>; rel=\"next\"");
    let (tags, link) = read("/v2/test/app/tags/list?n=2&last=2").await;
    assert_eq!(
        (&tags["tags"], link.as_str()),
        (&serde_json::json!(["3"]), "")
    );
    let missing = registry
        .expect_error("GET", "/v2/none/tags/list", b"")
        .await;
    assert_eq!(missing, (404, "NAME_UNKNOWN".into()));
}

#[tokio::test]
async fn ns_parameter_selects_upstream_registry() {
    let registry = TestRegistry::new(false).await;
    let source = registry
        .image
        .references
        .iter()
        .find(|name| name.registry().contains(':'));
    let source_registry = source.unwrap().registry();
    let found = registry
        .get(&format!(
            "/v2/test/app/manifests/latest?ns={source_registry}"
        ))
        .await;
    assert_eq!(found.status(), 200);
    // The image is not served for any other `ns`.
    for ns in ["docker.io", "ghcr.io", "..", "a/b"] {
        let path = format!("/v2/test/app/manifests/latest?ns={ns}");
        let (status, _) = registry.expect_error("GET", &path, b"").await;
        assert!(matches!(status, 400 | 404), "{ns}");
    }
}

#[tokio::test]
async fn serves_only_blobs_referenced_by_images() {
    let registry = TestRegistry::new(false).await;
    let secret = Digest::of(b"a half-built image");
    let _ingest = registry.test_host.store.begin_ingest();
    registry
        .test_host
        .store
        .content()
        .write_whole(&secret, b"a half-built image")
        .unwrap();
    let path = format!("/v2/test/app/blobs/{secret}");
    assert_eq!(
        registry.expect_error("GET", &path, b"").await,
        (404, "BLOB_UNKNOWN".into())
    );
    let config = &registry.image.id;
    assert_eq!(
        registry
            .get(&format!("/v2/test/app/blobs/{config}"))
            .await
            .status(),
        200
    );
}

#[tokio::test]
async fn a_push_cannot_reach_unreferenced_blobs() {
    let registry = TestRegistry::new(true).await;
    let (store, bytes) = (&registry.test_host.store, b"a cached build step");
    let blob = Descriptor::of("application/example", bytes);
    let _ingest = store.begin_ingest();
    store.content().write_whole(&blob.digest, bytes).unwrap();
    let manifest =
        json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": blob, "layers": [blob]})
            .to_string();
    let path = format!("/v2/x/blobs/{}", blob.digest);
    let mount = format!("/v2/x/blobs/uploads/?mount={}&from=y", blob.digest);
    let statuses = async || {
        [
            registry.send("HEAD", &path, &[], b"").await,
            registry.send("POST", &mount, &[], b"").await,
            registry
                .send("PUT", "/v2/x/manifests/1", &[], manifest.as_bytes())
                .await,
            registry.get(&path).await,
        ]
        .map(|response| response.status().as_u16())
    };
    assert_eq!(statuses().await, [404, 202, 400, 404]);

    let upload = format!("{}?digest={}", registry.start_upload().await, blob.digest);
    registry.send("PUT", &upload, &[], bytes).await;
    assert_eq!(statuses().await, [200, 201, 201, 200]);
}

#[tokio::test]
async fn pulls_do_not_postpone_garbage_collection() {
    for (method, is_kept) in [("GET", false), ("HEAD", true)] {
        let registry = TestRegistry::new(true).await;
        let (store, config) = (&registry.test_host.store, &registry.image.id);
        let path = format!("/v2/test/app/blobs/{config}");
        assert_eq!(registry.send(method, &path, &[], b"").await.status(), 200);
        store.remove(config.as_str(), true, &|_| None).unwrap();
        assert_eq!(store.content().contains(config), is_kept, "{method}");
    }
}

#[tokio::test]
async fn read_only_registry_rejects_writes() {
    let registry = TestRegistry::new(false).await;
    let before = registry.test_host.files();
    for (method, path) in [
        ("POST", "/v2/x/blobs/uploads/"),
        ("PUT", "/v2/x/manifests/1"),
        ("DELETE", "/v2/test/app/manifests/1"),
    ] {
        let error = registry.expect_error(method, path, b"").await;
        assert_eq!(error, (405, "UNSUPPORTED".into()), "{method} {path}");
    }
    assert_eq!(registry.test_host.files(), before);
}

#[tokio::test]
async fn supports_chunked_monolithic_and_mounted_uploads() {
    let registry = TestRegistry::new(true).await;
    let location = registry.start_upload().await;
    let bytes = b"0123456789";
    let first = registry
        .send("PATCH", &location, &[("content-range", "0-3")], &bytes[..4])
        .await;
    assert_eq!(
        (first.status().as_u16(), header(&first, "range")),
        (202, "0-3")
    );
    let gap = registry
        .send("PATCH", &location, &[("content-range", "6-9")], &bytes[6..])
        .await;
    assert_eq!(header(&gap, "range"), "0-3");
    assert_eq!(status_and_code(gap).await.0, 416);
    let status = registry.get(&location).await;
    assert_eq!(
        (status.status().as_u16(), header(&status, "range")),
        (204, "0-3")
    );
    let digest = Digest::of(bytes);
    let last = registry
        .send(
            "PUT",
            &format!("{location}?digest={digest}"),
            &[],
            &bytes[4..],
        )
        .await;
    assert_eq!(last.status(), 201);
    assert_eq!(header(&last, "docker-content-digest"), digest.as_str());
    let blob = registry.get(&format!("/v2/x/blobs/{digest}")).await;
    assert_eq!(blob.bytes().await.unwrap(), &bytes[..]);
    assert_eq!(
        registry.expect_error("PATCH", &location, b"").await,
        (404, "BLOB_UPLOAD_UNKNOWN".into())
    );
    let monolithic = registry
        .send(
            "POST",
            &format!("/v2/x/blobs/uploads/?digest={}", Digest::of(b"one")),
            &[],
            b"one",
        )
        .await;
    assert_eq!(monolithic.status(), 201);
    let mounted = registry
        .send(
            "POST",
            &format!("/v2/y/blobs/uploads/?mount={digest}&from=x"),
            &[],
            b"",
        )
        .await;
    assert_eq!(mounted.status(), 201);
}

#[tokio::test]
async fn invalid_pushes_leave_no_files() {
    let registry = TestRegistry::new(true).await;
    let before = registry.test_host.files();
    let location = registry.start_upload().await;
    let wrong = format!("{location}?digest={}", Digest::of(b"other"));
    assert_eq!(
        registry.expect_error("PUT", &wrong, b"bytes").await,
        (400, "DIGEST_INVALID".into())
    );
    for digest in [
        "",
        "?digest=sha256:..",
        "?digest=sha512:00",
        "?digest=/etc/passwd",
    ] {
        let location = registry.start_upload().await;
        let expected = registry
            .expect_error("PUT", &format!("{location}{digest}"), b"x")
            .await;
        assert_eq!(expected, (400, "DIGEST_INVALID".into()), "{digest}");
        assert_eq!(
            registry.send("DELETE", &location, &[], b"").await.status(),
            204
        );
    }
    let other_repository = registry.start_upload().await.replace("/x/", "/y/");
    assert_eq!(
        registry
            .expect_error("PATCH", &other_repository, b"x")
            .await
            .0,
        404
    );

    let missing = registry.fixture.manifests["latest"].1.clone();
    let missing = String::from_utf8(missing)
        .unwrap()
        .replace(registry.fixture.layers[0].hex(), Digest::of(b"?").hex());
    let absent = Descriptor::of(OCI_MANIFEST, b"absent");
    let index = json!({"schemaVersion": 2, "manifests": [absent]}).to_string();
    let large = vec![b' '; 5 << 20];
    for (body, media_type, expected) in [
        (
            missing.as_bytes(),
            OCI_MANIFEST,
            (400, "MANIFEST_BLOB_UNKNOWN"),
        ),
        (b"{}", OCI_MANIFEST, (400, "MANIFEST_INVALID")),
        (b"<html>", "text/html", (400, "MANIFEST_INVALID")),
        (index.as_bytes(), OCI_INDEX, (400, "MANIFEST_BLOB_UNKNOWN")),
        (
            registry.fixture.manifests["latest"].1.as_slice(),
            DOCKER_MANIFEST,
            (400, "MANIFEST_INVALID"),
        ),
        (&large, OCI_MANIFEST, (413, "SIZE_INVALID")),
    ] {
        let response = registry
            .send(
                "PUT",
                "/v2/x/manifests/1",
                &[("content-type", media_type)],
                body,
            )
            .await;
        let (status, code) = status_and_code(response).await;
        assert_eq!((status, code.as_str()), expected);
    }
    let path = format!("/v2/x/manifests/{}", Digest::of(b"other"));
    let response = registry
        .send("PUT", &path, &[("content-type", OCI_MANIFEST)], b"{}")
        .await;
    assert_eq!(
        status_and_code(response).await,
        (400, "DIGEST_INVALID".into())
    );
    registry.send("DELETE", &location, &[], b"").await;
    drop(registry.server);
    for _ in 0..500 {
        if registry.test_host.files() == before {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(registry.test_host.files(), before);
}

/// The expected values are those of the distribution specification 1.1, "Pushing Manifests with Subject" and "Listing Referrers".
#[tokio::test]
async fn artifacts_and_indexes_are_served_until_they_are_deleted() {
    let registry = TestRegistry::new(true).await;
    let empty = Descriptor::of("application/vnd.oci.empty.v1+json", b"{}");
    let upload = format!("{}?digest={}", registry.start_upload().await, empty.digest);
    assert_eq!(
        registry.send("PUT", &upload, &[], b"{}").await.status(),
        201
    );
    let subject = Descriptor::of(OCI_MANIFEST, b"subject");
    let manifest = json!({
        "schemaVersion": 2, "mediaType": OCI_MANIFEST, "artifactType": "application/example",
        "config": empty, "layers": [empty], "subject": subject, "annotations": {"a": "b"},
    })
    .to_string();
    let entry = Descriptor::of(OCI_MANIFEST, manifest.as_bytes());
    let index =
        json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [entry]}).to_string();
    let put = async |path: &str, media_type: &str, body: &str| {
        let headers = [("content-type", media_type)];
        let response = registry.send("PUT", path, &headers, body.as_bytes()).await;
        assert_eq!(response.status(), 201);
        response
    };
    let text = async |path: &str| registry.get(path).await.text().await.unwrap();

    let response = put("/v2/x/manifests/one", OCI_MANIFEST, &manifest).await;
    assert_eq!(header(&response, "oci-subject"), subject.digest.as_str());
    put("/v2/x/manifests/all", OCI_INDEX, &index).await;
    assert_eq!(text("/v2/x/manifests/all").await, index);
    assert_eq!(
        text("/v2/x/tags/list").await,
        r#"{"name":"x","tags":["all","one"]}"#
    );
    let referrers = text(&format!("/v2/x/referrers/{}", subject.digest)).await;
    assert_eq!(
        serde_json::from_str::<Value>(&referrers).unwrap()["manifests"],
        json!([{
            "mediaType": OCI_MANIFEST, "digest": entry.digest, "size": entry.size,
            "artifactType": "application/example", "annotations": {"a": "b"},
        }])
    );

    let by_digest = format!("/v2/x/manifests/{}", entry.digest);
    registry
        .send("DELETE", "/v2/x/manifests/one", &[], b"")
        .await;
    assert_eq!(
        text(&by_digest).await,
        manifest,
        "the index should keep the manifest alive"
    );
    registry
        .send("DELETE", "/v2/x/manifests/all", &[], b"")
        .await;
    assert_eq!(registry.expect_error("GET", &by_digest, b"").await.0, 404);
}

#[tokio::test]
async fn concurrent_uploads_are_limited() {
    let registry = TestRegistry::new(true).await;
    for _ in 0..64 {
        registry.start_upload().await;
    }
    let error = registry
        .expect_error("POST", "/v2/x/blobs/uploads/", b"")
        .await;
    assert_eq!(error, (429, "TOOMANYREQUESTS".into()));
}

#[tokio::test]
async fn rejects_foreign_origin_and_host_headers() {
    let registry = TestRegistry::new(true).await;
    for headers in [
        [("origin", "http://evil.example"), ("x", "y")],
        [("host", "evil.example"), ("x", "y")],
        [("host", ""), ("x", "y")],
    ] {
        let response = registry.send("GET", "/v2/", &headers, b"").await;
        assert_eq!(
            status_and_code(response).await,
            (403, "DENIED".into()),
            "{headers:?}"
        );
    }
}

#[tokio::test]
async fn stops_listening_when_dropped() {
    let mut registry = TestRegistry::new(false).await;
    registry.get("/v2/").await;
    let log_entry = registry.server.next_request().await.unwrap();
    assert_eq!(
        (
            log_entry.method.as_str(),
            log_entry.path.as_str(),
            log_entry.status
        ),
        ("GET", "/v2/", 200)
    );
    let address = registry.server.address();
    drop(registry.server);
    for _ in 0..500 {
        if tokio::net::TcpStream::connect(address).await.is_err() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("the port is still open");
}

/// Malformed or oversized HTTP closes only the offending connection.
#[tokio::test]
async fn misbehaving_clients_do_not_affect_others() {
    let registry = TestRegistry::new(true).await;
    let line = "X-Filler: yes\r\n";
    let endless = format!("GET /v2/ HTTP/1.1\r\n{}", line.repeat(100_000));
    let long = format!(
        "GET /v2/{} HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "a".repeat(200_000)
    );
    let many = format!(
        "GET /v2/ HTTP/1.1\r\nHost: localhost\r\n{}\r\n",
        line.repeat(65)
    );
    for bytes in [
        "\0\0\0\0",
        "SSH-2.0-x\r\n\r\n",
        "GET /v2/\r\n\r\n",
        "GET /v2/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: x\r\n\r\n",
        "PUT /v2/x/manifests/1 HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        &endless,
        &long,
        &many,
    ] {
        let mut stream = TcpStream::connect(registry.server.address()).await.unwrap();
        let _ = stream.write_all(bytes.as_bytes()).await;
        let _ = stream.shutdown().await;
        let mut response = Vec::new();
        let read = stream.read_to_end(&mut response);
        let read = tokio::time::timeout(Duration::from_secs(20), read).await;
        assert!(read.is_ok(), "the server should close the connection");
        let response = String::from_utf8_lossy(&response);
        assert!(!response.starts_with("HTTP/1.1 20"), "{response}");
    }
    // Idle connections do not block other clients.
    let mut idle = Vec::new();
    for _ in 0..200 {
        idle.push(TcpStream::connect(registry.server.address()).await.unwrap());
    }
    assert_eq!(registry.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn upload_resumes_after_client_disconnect() {
    let registry = TestRegistry::new(true).await;
    let location = registry.start_upload().await;
    let mut stream = TcpStream::connect(registry.server.address()).await.unwrap();
    let head =
        format!("PATCH {location} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&[7; 1_000]).await.unwrap();
    stream.flush().await.unwrap();
    // Let the data arrive before dropping the connection.
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(stream);
    let mut range = String::new();
    for _ in 0..500 {
        let status = registry.get(&location).await;
        assert_eq!(status.status(), 204);
        header(&status, "range").clone_into(&mut range);
        if range == "0-999" {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(range, "0-999");
    let bytes = [7; 1_500];
    let put = format!("{location}?digest={}", Digest::of(&bytes));
    let last = registry.send("PUT", &put, &[], &bytes[1_000..]).await;
    assert_eq!(last.status(), 201);
}
