//! Pushes: blob reuse, cross-repository mounts, authentication, chunked and resumed uploads, and registry
//! errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_base::{Kind, Result};
use orc_host::image::Credentials;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use parking_lot::Mutex;

use crate::image::Image;
use crate::transfer::push::Pushed;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{AfterBody, Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry};

const NO_MOUNT_SOURCES: [Reference; 0] = [];

/// The content that a mock registry has received.
#[derive(Default)]
pub(super) struct Received {
    pub(super) blobs: BTreeMap<String, Vec<u8>>,
    pub(super) manifests: BTreeMap<String, Vec<u8>>,
    uploads: BTreeMap<String, Vec<u8>>,
}

/// Handles a request as a conforming registry that accepts every push.
pub(super) fn accept_push(received: &Mutex<Received>, request: &Request) -> Reply {
    let mut received = received.lock();
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    let digest = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("digest="))
        .map(|digest| digest.replace("%3A", ":"));
    match (request.method.as_str(), digest) {
        ("GET", _) => match received.uploads.get(path) {
            None => Reply::new(200, "{}"),
            Some(bytes) => Reply::new(204, "")
                .header("Range", format!("0-{}", bytes.len().saturating_sub(1)))
                .header("Location", format!("{path}?state=z")),
        },
        ("HEAD", _) => match received.blobs.get(path.rsplit('/').next().unwrap()) {
            Some(bytes) => Reply::new(200, "").content_length(bytes.len() as u64),
            None => Reply::new(404, ""),
        },
        ("POST", _) => {
            let number = received.uploads.len();
            let location = format!("{path}{number}");
            received.uploads.insert(location.clone(), Vec::new());
            Reply::new(202, "").header("Location", format!("{location}?state=x"))
        }
        ("PATCH", _) => {
            let upload = received.uploads.get_mut(path).unwrap();
            upload.extend_from_slice(&request.body);
            Reply::new(202, "").header("Location", format!("{path}?state=y"))
        }
        ("PUT", Some(digest)) => {
            let mut bytes = received.uploads.get(path).cloned().unwrap();
            bytes.extend_from_slice(&request.body);
            if !Digest::parse(&digest).unwrap().matches(&bytes) {
                return Reply::new(400, r#"{"errors":[{"code":"DIGEST_INVALID"}]}"#);
            }
            received.blobs.insert(digest, bytes);
            Reply::new(201, "")
        }
        ("PUT", None) => {
            let name = path.rsplit('/').next().unwrap().to_owned();
            received.manifests.insert(name, request.body.clone());
            Reply::new(201, "").header("Docker-Content-Digest", Digest::of(&request.body).as_str())
        }
        _ => Reply::new(405, ""),
    }
}

/// A harness whose store already holds the fixture's image.
pub(super) async fn host_with_image(fixture: &Fixture) -> (TestHost, Image) {
    let server = faulty_registry(fixture, |_, _, reply| reply).await;
    let host = TestHost::new();
    let image = host.pull(&server).await.unwrap();
    (host, image)
}

/// Pushes a new image to a conforming registry. `fault` may override any response.
async fn push_with_fault(
    fault: impl Fn(&Request, usize) -> Option<Reply> + Send + Sync + 'static,
) -> (Result<Pushed>, Server, Arc<Mutex<Received>>, Fixture) {
    let fixture = Fixture::new(2);
    let received = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&received);
    let server = Server::start(move |request, nth| {
        fault(request, nth).unwrap_or_else(|| accept_push(&state, request))
    })
    .await;
    let (host, image) = host_with_image(&fixture).await;
    let name = format!("{}/test/app:new", server.host());
    let result = host.push(&image, &name, &NO_MOUNT_SOURCES, None).await;
    (result, server, received, fixture)
}

#[tokio::test]
async fn uploads_all_blobs_then_the_manifest() {
    let (result, server, received, fixture) = push_with_fault(|_, _| None).await;
    let pushed = result.unwrap();
    assert_eq!(pushed.digest, fixture.manifest);
    let received = received.lock();
    assert_eq!(pushed.size_bytes, received.manifests["new"].len() as u64);
    for (digest, bytes) in &fixture.blobs {
        assert_eq!(&received.blobs[digest.as_str()], bytes);
    }
    assert_eq!(received.manifests["new"], fixture.manifests["latest"].1);
    let last = server.requests().last().cloned().unwrap();
    assert!(last.is("PUT", "/v2/test/app/manifests/new"));
    assert_eq!(
        last.header("content-type"),
        Some(orc_registry::oci::manifest::OCI_MANIFEST)
    );
}

#[tokio::test]
async fn existing_blobs_are_not_uploaded() {
    let fixture = Fixture::new(2);
    let received = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&received);
    let server = Server::start(move |request, _| accept_push(&state, request)).await;
    let (host, image) = host_with_image(&fixture).await;
    let name = format!("{}/test/app:new", server.host());
    host.push(&image, &name, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap();
    let sent = server.count("POST", "/uploads/");
    assert_eq!(sent, 3);
    host.push(&image, &name, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap();
    assert_eq!(server.count("POST", "/uploads/"), sent);
}

#[tokio::test]
async fn mounts_blobs_from_another_repository() {
    let fixture = Fixture::new(2);
    let server = Server::start(|request, _| {
        match (request.method.as_str(), request.path.contains("mount=")) {
            ("POST", true) => Reply::new(201, ""),
            ("HEAD", _) => Reply::new(404, ""),
            ("PUT", _) if request.path.contains("/manifests/") => Reply::new(201, ""),
            ("GET", _) => Reply::new(200, ""),
            _ => Reply::new(400, ""),
        }
    })
    .await;
    let (host, image) = host_with_image(&fixture).await;
    let mount_source = Reference::parse(&format!("{}/other/app", server.host())).unwrap();
    let name = format!("{}/test/app:new", server.host());
    host.push(&image, &name, &[mount_source], None)
        .await
        .unwrap();
    let mounts = server.requests();
    let mount = mounts
        .iter()
        .find(|request| request.method == "POST")
        .unwrap();
    assert!(mount.path.contains("from=other%2Fapp"), "{}", mount.path);
}

#[tokio::test]
async fn failed_mount_falls_back_to_upload() {
    for status in [202, 400, 401, 403, 404, 405] {
        let fixture = Fixture::new(1);
        let received = Arc::<Mutex<Received>>::default();
        let state = Arc::clone(&received);
        let server = Server::start(move |request, _| {
            match request.path.contains("mount=") && status != 202 {
                true => Reply::new(status, ""),
                false => accept_push(&state, request),
            }
        })
        .await;
        let (host, image) = host_with_image(&fixture).await;
        let mount_source = Reference::parse(&format!("{}/other/app", server.host())).unwrap();
        let name = format!("{}/test/app:new", server.host());
        let result = host.push(&image, &name, &[mount_source], None).await;
        assert!(result.is_ok(), "{status}: {result:?}");
        assert_eq!(received.lock().blobs.len(), 2);
    }
}

#[tokio::test]
async fn retries_transient_errors() {
    let (result, _, received, fixture) = push_with_fault(|request, nth| {
        let later_upload =
            request.path.contains("/uploads/") && !request.path.contains("/uploads/0?");
        let first = nth == 0 && request.path != "/v2/" && !later_upload;
        first.then(|| Reply::new(500, ""))
    })
    .await;
    result.unwrap();
    assert_eq!(received.lock().blobs.len(), fixture.blobs.len());
}

#[tokio::test]
async fn upload_errors_are_reported_and_manifest_is_not_pushed() {
    for (method, status, kind, text) in [
        ("POST", 403, Kind::Denied, "denied access to test/app (403)"),
        (
            "POST",
            405,
            Kind::Invalid,
            "rejected the request for test/app (405",
        ),
        ("POST", 401, Kind::Denied, "run `orc login"),
        ("POST", 429, Kind::Unavailable, "rate limit exceeded"),
        ("PUT", 400, Kind::Invalid, "rejected the request for"),
        ("PUT", 507, Kind::Exhausted, "out of storage space"),
        (
            "PUT",
            413,
            Kind::Exhausted,
            "rejected the upload as too large",
        ),
        ("HEAD", 500, Kind::Unavailable, "server error (500"),
    ] {
        let (result, server, received, _) = push_with_fault(move |request, _| {
            (request.method == method).then(|| Reply::new(status, ""))
        })
        .await;
        assert_error(&result.unwrap_err(), kind, text);
        assert!(received.lock().manifests.is_empty());
        assert_eq!(server.count("PUT", "/manifests/"), 0, "{method} {status}");
    }
}

#[tokio::test]
async fn rejects_missing_or_invalid_upload_location() {
    for location in [None, Some("http://["), Some("http://[fe80::1]/up")] {
        let (result, _, _, _) = push_with_fault(move |request, _| {
            let reply = Reply::new(202, "");
            (request.method == "POST").then(|| match location {
                Some(location) => reply.header("Location", location),
                None => reply,
            })
        })
        .await;
        assert_eq!(result.unwrap_err().kind(), Kind::Invalid);
    }
}

#[tokio::test]
async fn detects_manifest_digest_mismatch() {
    let (result, ..) = push_with_fault(|request, _| {
        let other = Digest::of(b"other");
        request
            .path
            .contains("/manifests/")
            .then(|| Reply::new(201, "").header("Docker-Content-Digest", other.as_str()))
    })
    .await;
    assert_error(
        &result.unwrap_err(),
        Kind::Invalid,
        "different digest for the pushed manifest",
    );
}

#[tokio::test]
async fn cross_host_upload_drops_credentials() {
    const BASIC: &str = "Basic YW5uOnMzY3IzdA==";
    let storage = Server::start(|_, _| Reply::new(201, "")).await;
    let target = format!("http://{}/up?signature=x", storage.host());
    let server = Server::start(move |request, _| {
        match (request.header("authorization"), request.method.as_str()) {
            (_, "GET") => Reply::new(200, ""),
            (Some(BASIC), "HEAD") => Reply::new(404, ""),
            (Some(BASIC), "POST") => Reply::new(202, "").header("Location", target.clone()),
            (Some(BASIC), _) => Reply::new(201, ""),
            _ => Reply::challenge("Basic realm=\"test\""),
        }
    })
    .await;
    let (host, image) = host_with_image(&Fixture::new(2)).await;
    let name = format!("{}/test/app:new", server.host());
    let credentials = Credentials::basic("ann", "s3cr3t");
    host.push(&image, &name, &NO_MOUNT_SOURCES, Some(credentials))
        .await
        .unwrap();
    assert_eq!(storage.count("PUT", "/up?signature=x&digest="), 3);
    assert_eq!(storage.authorizations(), [""; 0]);
}

#[tokio::test]
async fn requests_token_with_push_and_mount_scopes() {
    let server = Server::start(|request, _| {
        let realm = format!("http://{}/token", request.header("host").unwrap());
        match request.header("authorization") {
            _ if request.path.starts_with("/token") => Reply::new(200, r#"{"token": "good"}"#),
            _ if request.path == "/v2/" => Reply::new(200, ""),
            Some("Bearer good") if request.method == "HEAD" => Reply::new(200, ""),
            Some("Bearer good") => Reply::new(201, ""),
            _ => Reply::challenge(format!("Bearer realm=\"{realm}\"")),
        }
    })
    .await;
    let (host, image) = host_with_image(&Fixture::new(1)).await;
    let name = format!("{}/test/app:new", server.host());
    let mount_source = Reference::parse(&format!("{}/other/app", server.host())).unwrap();
    host.push(&image, &name, &[mount_source], None)
        .await
        .unwrap();
    let token_request = server.requests();
    let token_request = token_request
        .iter()
        .find(|request| request.path.starts_with("/token"))
        .unwrap();
    assert_eq!(
        token_request.path,
        "/token?scope=repository%3Atest%2Fapp%3Apull%2Cpush&scope=repository%3Aother%2Fapp%3Apull"
    );
}

#[tokio::test]
async fn a_refused_mount_scope_does_not_fail_the_push() {
    for status in [401, 403] {
        let received = Mutex::default();
        let server = Server::start(move |request, _| {
            let realm = format!("http://{}/token", request.header("host").unwrap());
            match request.header("authorization") {
                _ if request.path.contains("other") => Reply::new(status, ""),
                _ if request.path.starts_with("/token") => Reply::new(200, r#"{"token": "good"}"#),
                _ if request.path == "/v2/" => Reply::new(200, ""),
                Some("Bearer good") => accept_push(&received, request),
                _ => Reply::challenge(format!("Bearer realm=\"{realm}\"")),
            }
        })
        .await;
        let (host, image) = host_with_image(&Fixture::new(1)).await;
        let name = format!("{}/test/app:new", server.host());
        let source = Reference::parse(&format!("{}/other/app", server.host())).unwrap();
        host.push(&image, &name, &[source], None).await.unwrap();
        let last = server.requests().pop().unwrap();
        assert_eq!(last.path, "/v2/test/app/manifests/new");
    }
}

#[tokio::test]
async fn falls_back_to_chunks_on_413() {
    // Larger than one chunk, but quick to generate.
    let bytes: Vec<u8> = (0..17 << 10)
        .flat_map(|_| orc_base::id::random_bytes::<1024>())
        .collect();
    let archive = orc_hostile::builder::tar_builder()
        .file("large", &bytes)
        .finish();
    let fixture = Fixture::from_archives(&[archive], |_| {});
    let received = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&received);
    let server = Server::start(move |request, _| {
        match request.method == "PUT" && request.body.len() > 16 << 20 {
            true => Reply::new(413, ""),
            false => accept_push(&state, request),
        }
    })
    .await;
    let (host, image) = host_with_image(&fixture).await;
    let name = format!("{}/test/app:new", server.host());
    host.push(&image, &name, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap();
    let ranges: Vec<_> = server
        .requests()
        .iter()
        .filter(|request| request.method == "PATCH")
        .map(|request| request.header("content-range").unwrap().to_owned())
        .collect();
    let size = fixture.blobs[&fixture.layers[0]].len();
    let (first, second) = ("0-16777215".to_owned(), format!("16777216-{}", size - 1));
    assert_eq!(ranges, [first, second]);
    assert_eq!(received.lock().blobs.len(), 2);
}

/// Pushes a layer in 64 KiB chunks and also returns the `PATCH` requests. `fault` may override any response.
async fn chunked_push_with_fault(
    fault: impl Fn(&Request, usize) -> Option<Reply> + Send + Sync + 'static,
) -> (Result<Pushed>, Vec<Request>, Arc<Mutex<Received>>) {
    let fixture = Fixture::new(1);
    let received = Arc::<Mutex<Received>>::default();
    let state = Arc::clone(&received);
    let patches = AtomicUsize::new(0);
    let server = Server::start(move |request, _| {
        // Monolithic uploads always fail, which forces chunking.
        if request.method == "PUT" && request.body.len() > 100_000 {
            return Reply::raw("").then(AfterBody::Reset);
        }
        let nth = match request.method.as_str() {
            "PATCH" => patches.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
        fault(request, nth).unwrap_or_else(|| accept_push(&state, request))
    })
    .await;
    let source = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::with_config(|config| config.limits.chunk_bytes = 64 << 10);
    let image = host.pull(&source).await.unwrap();
    let name = format!("{}/test/app:new", server.host());
    let result = host.push(&image, &name, &NO_MOUNT_SOURCES, None).await;
    let patches = server.requests();
    let patches = patches
        .into_iter()
        .filter(|request| request.method == "PATCH");
    (result, patches.collect(), received)
}

fn chunk_offsets(patches: &[Request]) -> Vec<u64> {
    let start = |request: &Request| {
        let range = request.header("content-range").unwrap();
        range.split_once('-').unwrap().0.parse().unwrap()
    };
    patches.iter().map(start).collect()
}

#[tokio::test]
async fn interrupted_upload_resumes_at_registry_offset() {
    // The connection drops on the third chunk; the registry then reports its offset.
    let (result, patches, received) = chunked_push_with_fault(|request, nth| {
        let broken = request.method == "PATCH" && nth == 2;
        broken.then(|| Reply::raw("").then(AfterBody::Close))
    })
    .await;
    result.unwrap();
    assert_eq!(received.lock().blobs.len(), 2);
    assert_eq!(chunk_offsets(&patches)[..4], [0, 65_536, 131_072, 131_072]);
}

#[tokio::test]
async fn chunk_with_lost_response_is_not_resent() {
    // The registry stores the chunk, but its response is lost.
    let received = Arc::<Mutex<Received>>::default();
    let fixture = Fixture::new(1);
    let state = Arc::clone(&received);
    let patch_count = AtomicUsize::new(0);
    let server = Server::start(move |request, _| {
        if request.method == "PUT" && request.body.len() > 100_000 {
            return Reply::raw("").then(AfterBody::Reset);
        }
        let reply = accept_push(&state, request);
        match request.method == "PATCH" && patch_count.fetch_add(1, Ordering::Relaxed) == 1 {
            true => Reply::raw("").then(AfterBody::Close),
            false => reply,
        }
    })
    .await;
    let source = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::with_config(|config| config.limits.chunk_bytes = 64 << 10);
    let image = host.pull(&source).await.unwrap();
    let name = format!("{}/test/app:new", server.host());
    host.push(&image, &name, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap();
    let patches: Vec<_> = server
        .requests()
        .into_iter()
        .filter(|request| request.method == "PATCH")
        .collect();
    assert_eq!(chunk_offsets(&patches)[..3], [0, 65_536, 131_072]);
    assert_eq!(
        received.lock().blobs[fixture.layers[0].as_str()],
        fixture.blobs[&fixture.layers[0]]
    );
}

#[tokio::test]
async fn lost_upload_session_restarts_from_zero() {
    let (result, patches, received) =
        chunked_push_with_fault(|request, nth| match (request.method.as_str(), nth) {
            ("PATCH", 2) => Some(Reply::new(500, "")),
            ("GET", _) if request.path.contains("/uploads/") => Some(Reply::new(404, "")),
            _ => None,
        })
        .await;
    result.unwrap();
    assert_eq!(received.lock().blobs.len(), 2);
    assert_eq!(
        chunk_offsets(&patches)[..5],
        [0, 65_536, 131_072, 0, 65_536]
    );
}

#[tokio::test]
async fn upload_without_progress_fails() {
    let (result, patches, received) = chunked_push_with_fault(|request, _| {
        (request.method == "PATCH").then(|| Reply::new(500, ""))
    })
    .await;
    assert_error(&result.unwrap_err(), Kind::Unavailable, "server error (500");
    assert!(patches.len() <= 3, "{}", patches.len());
    assert!(received.lock().manifests.is_empty());
}

#[tokio::test]
async fn push_requires_a_tag_and_all_blobs() {
    let server = Server::start(|_, _| Reply::new(404, "")).await;
    let (host, image) = host_with_image(&Fixture::new(1)).await;
    let pinned = format!("{}/test/app@{}", server.host(), image.manifest);
    let error = host
        .push(&image, &pinned, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap_err();
    assert_error(&error, Kind::Invalid, "by digest: specify a tag");

    let name = format!("{}/test/app:new", server.host());
    let manifest = host.store.content().read(&image.manifest, 1 << 20).unwrap();
    let manifest = orc_registry::oci::manifest::Document::parse(&manifest, &[]).unwrap();
    let orc_registry::oci::manifest::Document::Manifest(manifest) = manifest else {
        panic!("not a manifest");
    };
    host.store
        .content()
        .remove(&manifest.layers[0].digest)
        .unwrap();
    let error = host
        .push(&image, &name, &NO_MOUNT_SOURCES, None)
        .await
        .unwrap_err();
    assert_error(
        &error,
        Kind::NotFound,
        "missing from the local store: pull the image again",
    );
}
