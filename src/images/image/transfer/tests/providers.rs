//! Protocol quirks of hosted registries, gateways and pull-through caches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use orc_base::Kind;
use parking_lot::Mutex;

use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::logins::{BASIC, basic_credentials, token_registry, token_reply};
use crate::transfer::tests::pushes::{accept_push, host_with_image};
use crate::transfer::tests::scripted::{Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry, image_name};
use orc_registry::client::config::Mirror;
use orc_registry::oci::platform::Platform;

const CHUNK_BYTES: usize = 64 << 10;

/// Pushes a layer that spans several chunks. `intercept` may override the registry's response to any request.
async fn push(intercept: impl Fn(&Request) -> Option<Reply> + Send + Sync + 'static) -> Server {
    let fixture = Fixture::new(1);
    let received = Arc::new(Mutex::default());
    let state = Arc::clone(&received);
    let server = Server::start(move |request, _| {
        intercept(request).unwrap_or_else(|| accept_push(&state, request))
    })
    .await;
    let (host, image) = host_with_image(&fixture).await;
    let host = host.restarted(|config| config.limits.chunk_bytes = CHUNK_BYTES as u64);
    host.push(&image, &image_name(&server, ":new"), &[], None)
        .await
        .unwrap();
    assert_eq!(received.lock().blobs.len(), fixture.blobs.len());
    server
}

#[tokio::test]
async fn google_requires_content_length_on_empty_bodies() {
    push(
        |request| match (request.method.as_str(), request.header("content-length")) {
            ("POST" | "PUT" | "PATCH", None) => Some(Reply::new(411, "")),
            // Forces chunks, which end with an empty PUT.
            _ => (request.body.len() > CHUNK_BYTES).then(|| Reply::new(413, "")),
        },
    )
    .await;
}

#[tokio::test]
async fn github_rejects_chunks_so_monolithic_upload_is_retried() {
    for outages in [1, 2] {
        let attempts = AtomicUsize::new(0);
        let server = push(move |request| {
            if request.method == "PATCH" {
                return Some(Reply::new(416, ""));
            }
            let is_layer = request.body.len() > CHUNK_BYTES;
            (is_layer && attempts.fetch_add(1, Ordering::Relaxed) < outages)
                .then(|| Reply::new(503, ""))
        });
        assert_eq!(server.await.count("PATCH", "/"), outages - 1);
    }
}

#[tokio::test]
async fn uploads_follow_redirects_with_their_bodies() {
    for status in [307, 308] {
        let server = push(move |request| {
            let rest = request.path.strip_prefix("/v2/test/")?;
            Some(Reply::redirect(status, format!("/v2/moved/{rest}")))
        });
        assert_eq!(server.await.count("PUT", "/moved/app/manifests/new"), 1);
    }
}

#[tokio::test]
async fn a_vanity_domain_redirects_to_a_registry_with_its_own_tokens() {
    for (issued, public) in [("good", true), ("powerless", false)] {
        let backend = token_registry(move |_, _| token_reply(issued)).await;
        let host = backend.host();
        let vanity = Server::start(move |request, _| {
            Reply::redirect(307, format!("http://{host}{}", request.path))
        })
        .await;
        let pulled = TestHost::new().pull_as(&vanity, basic_credentials()).await;
        if public {
            pulled.unwrap();
        } else {
            assert_error(&pulled.unwrap_err(), Kind::Denied, &backend.host());
        }
        assert!(!backend.authorizations().contains(&BASIC.into()));
        assert_eq!(vanity.authorizations(), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_may_take_longer_for_a_blob_than_for_other_requests() {
    let timeout = Duration::from_secs(1);
    let fixture = Fixture::new(1);
    let layer = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry(&fixture, move |request, _, reply| {
        if request.path == layer {
            tokio::task::block_in_place(|| std::thread::sleep(timeout * 3 / 2));
        }
        reply
    })
    .await;
    let host = TestHost::with_config(|config| config.limits.response_timeout = timeout);
    host.pull(&server).await.unwrap();
}

#[tokio::test]
async fn an_unchanged_tag_costs_only_a_head_request() {
    let mut first = Fixture::new(1);
    let platform = format!("linux/{}", Platform::host().architecture);
    first.put_index(&[first.index_entry(&first.manifest, &platform)]);
    let current = Arc::new(Mutex::new(first));
    let served = Arc::clone(&current);
    let server = Server::start(move |request, _| served.lock().respond(request)).await;
    let host = TestHost::new();
    let old = host.pull(&server).await.unwrap();
    let gets = server.count("GET", "/");
    let again = host.pull(&server).await.unwrap();
    assert_eq!((again.id, again.repo_digests), (old.id, old.repo_digests));
    assert_eq!(
        (server.count("GET", "/"), server.count("HEAD", "/")),
        (gets, 1)
    );
    host.pull_for(&server, "linux/s390x").await.unwrap_err();

    let second = Fixture::new(1);
    *current.lock() = second.clone();
    assert_eq!(host.pull(&server).await.unwrap().id, second.config);
}

#[tokio::test]
async fn a_mirror_may_have_a_path() {
    for (path, prefix) in [
        ("/v2/cache", "/v2/cache/"),
        ("/hub/", "/hub/v2/"),
        ("/api/v2/a/b", "/api/v2/a/b/"),
    ] {
        let fixture = Fixture::new(1);
        let mirror = Server::start(move |request, _| {
            let path = request.path.split('?').next().unwrap();
            let path = format!("/v2/{}", path.strip_prefix(prefix).unwrap_or("wrong"));
            fixture.respond(&Request {
                path,
                ..request.clone()
            })
        })
        .await;
        let empty = Server::start(|_, _| Reply::new(404, "")).await;
        let address = Mirror::parse(&format!("http://{}{path}", mirror.host())).unwrap();
        let host = TestHost::with_config(|config| {
            config
                .hosts
                .entry(empty.host())
                .or_default()
                .mirrors
                .push(address);
        });
        host.pull(&empty).await.unwrap();
    }
}
