//! Table-driven tests of pulls and pushes against misbehaving registries.
//!
//! Each case is a registry with exactly one fault. Every case must fail with an error that names the image
//! and the cause, within bounded time, requests and bytes, and must leave nothing in the store. The same
//! store must then pull or push the same image with a healthy registry.
//!
//! Cases that need TLS, several hosts or more specific assertions are in the sibling modules.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Kind;
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::pushes::{Received, accept_push, host_with_image};
use crate::transfer::tests::scripted::{AfterBody, Reply, Request, Server};
use crate::transfer::tests::{TestHost, faulty_registry, image_name};
use orc_host::progress::Silent;
use orc_registry::oci::manifest::{DOCKER_MANIFEST, OCI_INDEX};
use orc_registry::oci::platform::Platform;

/// Upper bound per case, generous enough for a busy host.
const MAX_DURATION: Duration = Duration::from_secs(40);
/// Upper bound per case.
const MAX_REQUESTS: usize = 40;
/// Upper bound on bytes read per case, including those of valid responses.
const MAX_BYTES: u64 = 24 << 20;

/// The requests whose responses get the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Manifest,
    Config,
    Layer,
    /// Every request except the `/v2/` version check.
    All,
}

type PullFault = fn(&Fixture, &Request, usize, Reply) -> Reply;

#[derive(Clone, Copy)]
struct PullCase {
    name: &'static str,
    target: Target,
    kind: Kind,
    message: &'static str,
    fault: PullFault,
    /// The case tests a timeout, so it runs with short limits.
    short_timeouts: bool,
}

const fn case(
    name: &'static str,
    target: Target,
    kind: Kind,
    message: &'static str,
    fault: PullFault,
) -> PullCase {
    PullCase {
        name,
        target,
        kind,
        message,
        fault,
        short_timeouts: false,
    }
}

const fn timeout_case(
    name: &'static str,
    target: Target,
    kind: Kind,
    message: &'static str,
    fault: PullFault,
) -> PullCase {
    PullCase {
        short_timeouts: true,
        ..case(name, target, kind, message, fault)
    }
}

fn body(text: impl Into<Vec<u8>>) -> Reply {
    Reply::new(200, text)
}

/// Serves the manifest after applying `change`.
fn edited_manifest(fixture: &Fixture, change: impl Fn(&mut Value)) -> Reply {
    let mut manifest: Value = serde_json::from_slice(&fixture.manifests["latest"].1).unwrap();
    change(&mut manifest);
    body(manifest.to_string())
}

fn manifest_with_layer_digest(fixture: &Fixture, digest: &str) -> Reply {
    edited_manifest(fixture, |manifest| {
        manifest["layers"][0]["digest"] = json!(digest);
    })
}

fn index_reply(entries: &[Value]) -> Reply {
    body(json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries}).to_string())
        .header("Content-Type", OCI_INDEX)
}

fn replace_header(mut reply: Reply, name: &str, value: impl Into<String>) -> Reply {
    reply.headers.retain(|(key, _)| key != name);
    reply.header(name, value)
}

/// Responds to `/token` with `issue`, and to any other path with a Bearer challenge that points there.
fn token_service(request: &Request, issue: Reply) -> Reply {
    match request.path.starts_with("/token") {
        true => issue,
        false => {
            let host = request.header("host").unwrap();
            Reply::challenge(format!("Bearer realm=\"http://{host}/token\""))
        }
    }
}

fn bearer_challenge(realm: &str) -> Reply {
    Reply::challenge(format!("Bearer realm=\"{realm}\""))
}

use Kind::{Denied, Exhausted, Invalid, NotFound, Timeout, Unavailable, Unsupported};
use Target::{All, Config, Layer, Manifest};

#[rustfmt::skip]
const PULL_CASES: &[PullCase] = &[
    // Malformed manifests.
    case("a web page as manifest", Manifest, Invalid, "HTML page", |_, _, _, _| body("<!doctype html><html>")),
    case("an empty manifest", Manifest, Invalid, "invalid manifest: EOF", |_, _, _, _| body("")),
    case("an empty object", Manifest, Invalid, "schemaVersion", |_, _, _, _| body("{}")),
    case("a number", Manifest, Invalid, "invalid manifest: invalid type", |_, _, _, _| body("7")),
    case("half a manifest", Manifest, Invalid, "invalid manifest: EOF", |_, _, _, reply| body(&reply.body[..100])),
    case("text that is not UTF-8", Manifest, Invalid, "schemaVersion", |_, _, _, _| body(b"{\"\xff\xfe\": 1}".to_vec())),
    case("a hundred thousand brackets", Manifest, Invalid, "invalid manifest: EOF", |_, _, _, _| body("[".repeat(100_000))),
    case("a manifest and an index in one", Manifest, Invalid, "both `layers` and `manifests`", |fixture, _, _, _| {
        edited_manifest(fixture, |manifest| manifest["manifests"] = json!([]))
    }),
    case("a type inside that contradicts", Manifest, Invalid, "", |fixture, _, _, _| {
        edited_manifest(fixture, |manifest| manifest["mediaType"] = json!(OCI_INDEX))
    }),
    case("schema 1", Manifest, Unsupported, "schema 1", |_, _, _, _| body(r#"{"schemaVersion": 1, "fsLayers": []}"#)),
    case("no layers", Manifest, Invalid, "", |fixture, _, _, _| edited_manifest(fixture, |manifest| manifest["layers"] = json!(null))),
    case("ten thousand layers", Manifest, Exhausted, "(limit 1000)", |fixture, _, _, _| edited_manifest(fixture, |manifest| {
        let layer = manifest["layers"][0].clone();
        manifest["layers"] = json!(vec![layer; 10_000]);
    })),
    case("one layer more than the config has", Manifest, Invalid, "but the image config lists", |fixture, _, _, _| edited_manifest(fixture, |manifest| {
        let layer = manifest["layers"][0].clone();
        manifest["layers"].as_array_mut().unwrap().push(layer);
    })),
    case("a chart instead of an image", Manifest, Unsupported, "not a container image", |fixture, _, _, _| {
        edited_manifest(fixture, |manifest| manifest["config"]["mediaType"] = json!("application/vnd.cncf.helm.config.v1+json"))
    }),
    case("a config that claims a gigabyte", Manifest, Exhausted, "", |fixture, _, _, _| {
        edited_manifest(fixture, |manifest| manifest["config"]["size"] = json!(1u64 << 30))
    }),
    // Invalid digests and sizes.
    case("a path as digest", Manifest, Invalid, "digest", |fixture, _, _, _| manifest_with_layer_digest(fixture, "sha256:../../etc/passwd")),
    case("an absolute path as digest", Manifest, Invalid, "digest", |fixture, _, _, _| manifest_with_layer_digest(fixture, "/etc/passwd")),
    case("a digest in capitals", Manifest, Invalid, "digest", |fixture, _, _, _| {
        manifest_with_layer_digest(fixture, &format!("sha256:{}", fixture.layers[0].hex().to_uppercase()))
    }),
    case("a short digest", Manifest, Invalid, "digest", |fixture, _, _, _| manifest_with_layer_digest(fixture, "sha256:abc")),
    case("an unknown algorithm", Manifest, Invalid, "digest", |fixture, _, _, _| manifest_with_layer_digest(fixture, &format!("md5:{}", "0".repeat(32)))),
    case("a digest of a megabyte", Manifest, Invalid, "digest", |fixture, _, _, _| manifest_with_layer_digest(fixture, &"a".repeat(1 << 20))),
    case("a negative size", Manifest, Invalid, "", |fixture, _, _, _| edited_manifest(fixture, |manifest| manifest["layers"][0]["size"] = json!(-1))),
    case("a size beyond numbers", Manifest, Invalid, "", |fixture, _, _, _| edited_manifest(fixture, |manifest| manifest["layers"][0]["size"] = json!(1e300))),
    // Response headers and HTTP framing.
    case("another digest in the head", Manifest, Invalid, "manifest digest mismatch", |_, _, _, reply| replace_header(reply, "Docker-Content-Digest", Digest::of(b"other").as_str())),
    case("a path in the head", Manifest, Invalid, "invalid digest", |_, _, _, reply| replace_header(reply, "Docker-Content-Digest", "sha256:../../etc/passwd")),
    case("the type of an index", Manifest, Invalid, "media type mismatch", |_, _, _, reply| replace_header(reply, "Content-Type", OCI_INDEX)),
    case("Docker's type for an OCI manifest", Manifest, Invalid, "media type mismatch", |_, _, _, reply| replace_header(reply, "Content-Type", DOCKER_MANIFEST)),
    case("the type of a web page", Manifest, Invalid, "not an image manifest", |_, _, _, reply| replace_header(reply, "Content-Type", "text/html")),
    case("a head without an end", Manifest, Unavailable, "lost connection to", |_, _, _, _| {
        Reply::raw(format!("HTTP/1.1 200 OK\r\n{}", "X-Filler: yes\r\n".repeat(1 << 16))).then(AfterBody::Endless)
    }),
    case("two lengths", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 7\r\n\r\n{}")),
    case("a length that is none", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n{}")),
    case("chunks that are none", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n{}\r\n0\r\n\r\n")),
    case("a chunk of the largest size there is", Manifest, Unavailable, "", |_, _, _, _| {
        Reply::raw("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n{}\r\n")
    }),
    // Indexes.
    case("an index for others", Manifest, NotFound, "no matching manifest for", |fixture, _, _, _| index_reply(&[fixture.index_entry(&fixture.manifest, "linux/s390x")])),
    case("an index of attestations only", Manifest, NotFound, "no matching manifest for", |fixture, _, _, _| index_reply(&[fixture.index_entry(&fixture.manifest, "unknown/unknown")])),
    case("an index of ten thousand", Manifest, Exhausted, "(limit 1000)", |fixture, _, _, _| index_reply(&vec![fixture.index_entry(&fixture.manifest, "linux/amd64"); 10_000])),
    case("an index that leads to itself", All, Invalid, "manifest digest mismatch", |fixture, _, _, _| {
        let mut entry = fixture.index_entry(&fixture.manifest, &Platform::host().to_string());
        entry["mediaType"] = json!(OCI_INDEX);
        index_reply(&[entry])
    }),
    case("an index with a wrong size", Manifest, Invalid, "size mismatch for manifest", |fixture, _, _, _| {
        let mut entry = fixture.index_entry(&fixture.manifest, &Platform::host().to_string());
        entry["size"] = json!(entry["size"].as_u64().unwrap() + 1);
        index_reply(&[entry])
    }),
    // Unbounded bodies and timeouts.
    case("a manifest without an end", Manifest, Exhausted, "exceeds 4194304 bytes", |_, _, _, _| body("{").then(AfterBody::Endless)),
    case("a manifest that claims a terabyte", Manifest, Exhausted, "exceeds 4194304 bytes", |_, _, _, _| body("{").content_length(1 << 40).then(AfterBody::Stall)),
    case("an error without an end", Manifest, Denied, "denied access", |_, _, _, _| Reply::new(403, "{").then(AfterBody::Endless)),
    case("a config without an end", Config, Exhausted, "the response from", |_, _, _, _| body("{").then(AfterBody::Endless)),
    case("a layer without an end", Layer, Invalid, "exceeds its declared size", |_, _, _, _| body("x").then(AfterBody::Endless)),
    timeout_case("no answer", Manifest, Timeout, "timed out waiting for a response", |_, _, _, _| Reply::raw("").then(AfterBody::Stall)),
    timeout_case("a manifest that trickles", Manifest, Timeout, "timed out reading the response", |_, _, _, _| body("{").then(AfterBody::Trickle)),
    timeout_case("a layer that stalls", Layer, Timeout, "sent no data for", |_, _, _, reply| reply.truncated(0, AfterBody::Stall)),
    timeout_case("a layer that trickles", Layer, Timeout, "sent fewer than", |_, _, _, reply| reply.truncated(0, AfterBody::Trickle)),
    // Broken connections.
    case("a manifest that breaks off", Manifest, Unavailable, "", |_, _, _, reply| reply.truncated(20, AfterBody::Close)),
    case("a manifest that is reset", Manifest, Unavailable, "", |_, _, _, reply| reply.truncated(20, AfterBody::Reset)),
    case("no word before the end", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("")),
    case("another protocol", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("SSH-2.0-OpenSSH_9.6\r\n")),
    case("NULs", Manifest, Unavailable, "", |_, _, _, _| Reply::raw("\0\0\0\0")),
    case("a layer that is reset each time", Layer, Unavailable, "", |_, _, _, reply| reply.truncated(10, AfterBody::Reset)),
    // Status codes.
    case("400", Manifest, Invalid, "(400", |_, _, _, _| Reply::new(400, "")),
    case("403", Manifest, Denied, "(403)", |_, _, _, _| Reply::new(403, "")),
    case("404 with a web page", Manifest, NotFound, "check the name and the tag", |_, _, _, _| Reply::new(404, "<html>")),
    case("304 to a question without a condition", Manifest, Invalid, "(304", |_, _, _, _| Reply::new(304, "")),
    case("418", Manifest, Invalid, "(418", |_, _, _, _| Reply::new(418, "")),
    case("429 for ever", Manifest, Unavailable, "rate limit exceeded", |_, _, _, _| Reply::new(429, "").header("Retry-After", "0")),
    case("429 for an hour", Manifest, Unavailable, "try again in 60 min", |_, _, _, _| Reply::new(429, "").header("Retry-After", "3600")),
    case("429 until the year 2200", Manifest, Unavailable, "try again", |_, _, _, _| Reply::new(429, "").header("Retry-After", "Wed, 31 Dec 2200 23:59:59 GMT")),
    case("500 for ever", Manifest, Unavailable, "server error (500", |_, _, _, _| Reply::new(500, "")),
    case("501", Manifest, Unavailable, "server error (501", |_, _, _, _| Reply::new(501, "")),
    case("503 with nonsense", Manifest, Unavailable, "server error (503", |_, _, _, _| Reply::new(503, "").header("Retry-After", "soon")),
    case("504", Manifest, Timeout, "timed out (504)", |_, _, _, _| Reply::new(504, "")),
    case("a layer that is not there", Layer, NotFound, "not found in repository", |_, _, _, _| Reply::new(404, "")),
    case("a config that is not there", Config, NotFound, "not found in repository", |_, _, _, _| Reply::new(404, "")),
    case("416 to a question without a range", Layer, Kind::Conflict, "", |_, _, _, _| Reply::new(416, "")),
    // Redirects.
    case("a redirect to itself", Manifest, Invalid, "redirected more than 5 times", |_, request, _, _| Reply::redirect(302, request.path.clone())),
    case("a redirect into the link", Manifest, Invalid, "is a loopback or link-local address", |_, _, _, _| Reply::redirect(307, "http://[fe80::1]/latest")),
    case("a redirect to a file", Layer, Invalid, "not an HTTP or HTTPS URL", |_, _, _, _| Reply::redirect(302, "file:///etc/passwd")),
    case("a redirect to a socket", Layer, Invalid, "not an HTTP or HTTPS URL", |_, _, _, _| Reply::redirect(308, "unix:///run/orc.sock")),
    case("a redirect to plain HTTP elsewhere", Layer, Invalid, "uses plain HTTP and is not listed", |_, _, _, _| Reply::redirect(302, "http://storage.example/x")),
    case("a redirect with a login", Layer, Invalid, "the URL contains credentials", |_, _, _, _| Reply::redirect(302, "http://ann:pw@127.0.0.1:1/x")),
    case("a redirect to nonsense", Manifest, Invalid, "an invalid URL", |_, _, _, _| Reply::redirect(302, "http://[")),
    case("a redirect to nowhere", Manifest, Invalid, "(302 Found)", |_, _, _, _| Reply::new(302, "")),
    // Authentication.
    case("401 without a challenge", Manifest, Denied, "requires authentication for test/app (401)", |_, _, _, _| Reply::new(401, "")),
    case("401 in a way nobody knows", Manifest, Denied, "requires authentication for test/app (401)", |_, _, _, _| Reply::challenge("Negotiate")),
    case("401 whatever the token", All, Denied, "(401)", |_, request, nth, _| token_service(request, body(format!(r#"{{"token": "t{nth}"}}"#)))),
    case("an issuer on the link", Manifest, Invalid, "is a loopback or link-local address", |_, _, _, _| bearer_challenge("http://[fe80::1]/token")),
    case("an issuer that is a file", Manifest, Invalid, "not an HTTP or HTTPS URL", |_, _, _, _| bearer_challenge("file:///etc/passwd")),
    case("an issuer that is no URL", Manifest, Invalid, "invalid token service URL", |_, _, _, _| bearer_challenge("::")),
    case("an issuer without an end", All, Exhausted, "exceeds 1048576 bytes", |_, request, _, _| token_service(request, body("{").then(AfterBody::Endless))),
    case("an issuer of web pages", All, Invalid, "returned no token", |_, request, _, _| token_service(request, body("<html>"))),
    case("a token that breaks lines", All, Invalid, "is not allowed in the", |_, request, _, _| token_service(request, body(r#"{"token": "a\r\nX-Evil: 1"}"#))),
    case("an issuer that fails", All, Unavailable, "server error (500", |_, request, _, _| token_service(request, Reply::new(500, ""))),
    case("an issuer that sends on to a file", All, Invalid, "not an HTTP or HTTPS URL", |_, request, _, _| token_service(request, Reply::redirect(302, "file:///etc/passwd"))),
    // Configs and layers.
    case("a config with another byte", Config, Invalid, "digest mismatch: got", |_, _, _, mut reply| { reply.body[0] = b' '; reply }),
    case("a config that is too short", Config, Invalid, "size mismatch: got", |_, _, _, mut reply| { reply.body.pop(); reply }),
    case("a web page as config", Config, Invalid, "", |_, _, _, _| body("<html>")),
    case("a layer with another bit", Layer, Invalid, "", |_, _, _, mut reply| { reply.body[100] ^= 1; reply }),
    case("another layer", Layer, Invalid, "", |fixture, _, _, reply| {
        let mut bytes = fixture.blobs[&fixture.layers[1]].clone();
        bytes.resize(reply.body.len(), 0);
        body(bytes)
    }),
    case("one byte more", Layer, Invalid, "size mismatch for blob", |_, _, _, mut reply| { reply.body.push(0); reply }),
    case("half a layer, and no more of it there", Layer, Invalid, "is truncated on the registry", |_, _, _, mut reply| { reply.body.truncate(1_000); reply }),
    case("an empty layer", Layer, Invalid, "is truncated on the registry", |_, _, _, _| body("")),
    case("a web page as layer", Layer, Invalid, "bytes of HTML", |_, _, _, _| body(" ".repeat(1 << 20)).header("Content-Type", "text/html")),
    case("a layer that is no archive in zeros", Layer, Invalid, "", |_, _, _, reply| body(vec![0; reply.body.len()])),
];

/// The faulty reply to the requests that match a push case's method and path fragment.
type PushFault = fn(&Request) -> Reply;
type PushCase = (
    &'static str,
    &'static str,
    &'static str,
    Kind,
    &'static str,
    PushFault,
);

#[rustfmt::skip]
const PUSH_CASES: &[PushCase] = &[
    ("no look at blobs", "HEAD", "/blobs/", Unavailable, "server error (500", |_| Reply::new(500, "")),
    ("no right to look", "HEAD", "/blobs/", Denied, "(403)", |_| Reply::new(403, "")),
    ("no right to begin", "POST", "/uploads/", Denied, "(403)", |_| Reply::new(403, "")),
    ("401 to a begin", "POST", "/uploads/", Denied, "run `orc login", |_| Reply::new(401, "")),
    ("a read-only registry", "POST", "/uploads/", Invalid, "(405", |_| Reply::new(405, "")),
    ("too many uploads", "POST", "/uploads/", Unavailable, "rate limit exceeded", |_| Reply::new(429, "")),
    ("a begin without a place", "POST", "/uploads/", Invalid, "no Location header", |_| Reply::new(202, "")),
    ("a place that is no URL", "POST", "/uploads/", Invalid, "an invalid URL", |_| Reply::new(202, "").header("Location", "http://[")),
    ("a place on the link", "POST", "/uploads/", Invalid, "is a loopback or link-local address", |_| Reply::new(202, "").header("Location", "http://[fe80::1]/up")),
    ("a place in a file", "POST", "/uploads/", Invalid, "not an HTTP or HTTPS URL", |_| Reply::new(202, "").header("Location", "file:///tmp/x")),
    ("a begin that breaks", "POST", "/uploads/", Unavailable, "", |_| Reply::raw("")),
    ("a begin in another protocol", "POST", "/uploads/", Unavailable, "", |_| Reply::raw("SSH-2.0-x\r\n")),
    ("a refusal without an end", "POST", "/uploads/", Denied, "(403)", |_| Reply::new(403, "{").then(AfterBody::Endless)),
    ("a blob that is not liked", "PUT", "/uploads/", Invalid, "digest invalid", |_| Reply::new(400, r#"{"errors":[{"code":"DIGEST_INVALID"}]}"#)),
    ("a blob that is too large", "PUT", "/uploads/", Exhausted, "upload as too large", |_| Reply::new(413, "")),
    ("a full registry", "PUT", "/uploads/", Exhausted, "out of storage space", |_| Reply::new(507, "")),
    ("a registry that fails at the end", "PUT", "/uploads/", Unavailable, "server error (500", |_| Reply::new(500, "")),
    ("a reset at the end", "PUT", "/uploads/", Unavailable, "", |_| Reply::raw("").then(AfterBody::Reset)),
    ("an upload that is sent on", "PUT", "/uploads/", Invalid, "more than 5 times", |_| Reply::redirect(307, "/v2/test/app/blobs/uploads/0")),
    ("a manifest that is not liked", "PUT", "/manifests/", Invalid, "manifest invalid", |_| Reply::new(400, r#"{"errors":[{"code":"MANIFEST_INVALID"}]}"#)),
    ("another manifest than was sent", "PUT", "/manifests/", Invalid, "different digest for the pushed manifest", |_| Reply::new(201, "").header("Docker-Content-Digest", Digest::of(b"x").as_str())),
    ("no right to the tag", "PUT", "/manifests/", Denied, "(403)", |_| Reply::new(403, "")),
    ("a manifest that is never enough", "PUT", "/manifests/", Unavailable, "server error (503", |_| Reply::new(503, "")),
];

fn is_targeted(test_case: &PullCase, fixture: &Fixture, request: &Request) -> bool {
    let path = &request.path;
    match test_case.target {
        Target::Manifest => *path == Fixture::manifest_path("latest"),
        Target::Config => *path == Fixture::blob_path(&fixture.config),
        Target::Layer => *path == Fixture::blob_path(&fixture.layers[0]),
        Target::All => path != "/v2/",
    }
}

fn shorten_timeouts(config: &mut orc_registry::client::config::RegistryConfig) {
    config.limits.response_timeout = Duration::from_millis(1_000);
    config.limits.blob_response_timeout = config.limits.response_timeout;
    config.limits.document_timeout = Duration::from_millis(1_000);
    config.limits.stall_timeout = Duration::from_millis(300);
    config.limits.slow_window = Duration::from_millis(150);
    config.limits.slow_bytes = 16 << 10;
}

/// Returns a description of the first failed expectation, or `None` if the case passed.
async fn run_pull_case(test_case: &PullCase) -> Option<String> {
    let fixture = Fixture::new(2);
    let served = fixture.clone();
    let (fault, owned_case) = (test_case.fault, *test_case);
    let server = faulty_registry(&fixture, move |request, nth, reply| {
        match is_targeted(&owned_case, &served, request) {
            true => fault(&served, request, nth, reply),
            false => reply,
        }
    })
    .await;
    let host = match test_case.short_timeouts {
        true => TestHost::with_config(shorten_timeouts),
        false => TestHost::new(),
    };
    let start = Instant::now();
    let result = host.pull(&server).await;
    let elapsed = start.elapsed();
    let Err(error) = result else {
        return Some("the image was taken".into());
    };
    let text = error.to_string();
    let failed_at = Instant::now();
    // An interrupted download is kept so that it can be resumed.
    let resumable =
        matches!(test_case.kind, Unavailable | Timeout) && test_case.target == Target::Layer;
    while !host.files().is_empty() && !resumable && failed_at.elapsed() < MAX_DURATION {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let leftovers: Vec<_> = host
        .files()
        .into_iter()
        .filter(|file| !(resumable && file.contains("/partial/")))
        .filter(|file| !(resumable && file.contains("/layers/")))
        .collect();
    let problem = [
        (
            error.kind() != test_case.kind,
            format!("the kind is {:?}", error.kind()),
        ),
        (
            !text.contains(test_case.message),
            "the words are missing".into(),
        ),
        (
            !text.contains(&format!("pull {}/test/app:latest", server.host())),
            "the image is not named".into(),
        ),
        (
            text.len() > 1_000 || text.contains('\n'),
            "it is long".into(),
        ),
        (elapsed > MAX_DURATION, format!("it took {elapsed:?}")),
        (
            server.requests().len() > MAX_REQUESTS,
            format!("{} requests", server.requests().len()),
        ),
        (
            server.bytes_sent() > MAX_BYTES,
            format!("{} bytes were read", server.bytes_sent()),
        ),
        (
            !host.store.list().unwrap().is_empty() || !leftovers.is_empty(),
            format!("left: {leftovers:?}"),
        ),
    ];
    if let Some((_, problem)) = problem.into_iter().find(|(found, _)| *found) {
        return Some(format!("{problem}: {text}"));
    }
    // The same store must still pull the image from a healthy registry.
    let good = faulty_registry(&fixture, |_, _, reply| reply).await;
    let reference = image_name(&good, ":latest");
    let options = PullOptions::default();
    match host.pull_with(&reference, &options, &Silent).await {
        Ok(image) if image.manifest == fixture.manifest => None,
        Ok(_) => Some("then another image was pulled".into()),
        Err(error) => Some(format!("then a good registry failed: {error}")),
    }
}

async fn run_push_case(test_case: &PushCase) -> Option<String> {
    let (_, method, path_part, kind, message, fault) = *test_case;
    let (host, image) = host_with_image(&Fixture::new(2)).await;
    let before = host.files();
    let received = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&received);
    let server = Server::start(move |request, _| {
        match request.method == method && request.path.contains(path_part) {
            true => fault(request),
            false => accept_push(&state, request),
        }
    })
    .await;
    let start = Instant::now();
    let to = format!("{}/test/app:new", server.host());
    let Err(error) = host.push(&image, &to, &[], None).await else {
        return Some("the push succeeded".into());
    };
    let elapsed = start.elapsed();
    let text = error.to_string();
    let problem = [
        (
            error.kind() != kind,
            format!("the kind is {:?}", error.kind()),
        ),
        (!text.contains(message), "the words are missing".into()),
        (
            !text.contains(&format!("push {to}")),
            "the image is not named".into(),
        ),
        (
            text.len() > 1_000 || text.contains('\n'),
            "it is long".into(),
        ),
        (elapsed > MAX_DURATION, format!("it took {elapsed:?}")),
        (
            server.requests().len() > MAX_REQUESTS,
            format!("{} requests", server.requests().len()),
        ),
        (
            !received.lock().manifests.is_empty(),
            "the tag was set".into(),
        ),
        (host.files() != before, "the store has changed".into()),
    ];
    if let Some((_, problem)) = problem.into_iter().find(|(found, _)| *found) {
        return Some(format!("{problem}: {text}"));
    }
    let good = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&good);
    let server = Server::start(move |request, _| accept_push(&state, request)).await;
    let to = format!("{}/test/app:new", server.host());
    match host.push(&image, &to, &[], None).await {
        Ok(_) if good.lock().blobs.len() == 3 => None,
        Ok(_) => Some("then a good registry did not get all".into()),
        Err(error) => Some(format!("then a good registry failed: {error}")),
    }
}

fn assert_no_problems(problems: &[(&str, Option<String>)]) {
    let bad: Vec<String> = problems
        .iter()
        .filter_map(|(name, problem)| Some(format!("{name}: {}", problem.as_ref()?)))
        .collect();
    assert!(
        bad.is_empty(),
        "{} of {} cases failed:\n{}",
        bad.len(),
        problems.len(),
        bad.join("\n")
    );
}

async fn run_pull_cases(targets: &[Target]) {
    let mut problems = Vec::new();
    for test_case in PULL_CASES
        .iter()
        .filter(|test_case| targets.contains(&test_case.target))
    {
        problems.push((test_case.name, run_pull_case(test_case).await));
    }
    assert!(problems.len() > 8);
    assert_no_problems(&problems);
}

#[tokio::test]
async fn registries_with_bad_manifests() {
    run_pull_cases(&[Target::Manifest]).await;
}

#[tokio::test]
async fn registries_with_bad_blobs_and_logins() {
    run_pull_cases(&[Target::Config, Target::Layer, Target::All]).await;
}

#[tokio::test]
async fn registries_that_fail_pushes() {
    let mut problems = Vec::new();
    for test_case in PUSH_CASES {
        problems.push((test_case.0, run_push_case(test_case).await));
    }
    assert_no_problems(&problems);
}

#[test]
fn at_least_100_cases_with_unique_names() {
    let mut names: Vec<&str> = PULL_CASES.iter().map(|test_case| test_case.name).collect();
    names.extend(PUSH_CASES.iter().map(|test_case| test_case.0));
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
    assert!(count >= 100, "{count}");
}
