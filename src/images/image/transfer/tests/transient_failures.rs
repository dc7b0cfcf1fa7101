//! Pulls under transient failures: dropped or stalled connections, server errors, restarts, cancellation and
//! a full disk.

use std::ffi::CString;
use std::time::Duration;

use orc_base::{Kind, fs};
use rustix::mount::{MountFlags, UnmountFlags};

use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::{Fixture, blob_reply};
use crate::transfer::tests::scripted::{AfterBody, Reply, Server};
use crate::transfer::tests::{
    TestHost, assert_error, faulty_registry, faulty_registry_at, image_name,
};
use orc_host::progress::Silent;
use orc_registry::client::config::RegistryConfig;

/// Long enough for a busy host to respond, short enough to wait for in a test.
fn short_stall_timeout(config: &mut RegistryConfig) {
    config.limits.stall_timeout = Duration::from_millis(700);
}

fn no_retries(config: &mut RegistryConfig) {
    config.limits.max_attempts = 1;
    config.limits.max_resumes = 0;
}

#[tokio::test]
async fn interrupted_download_resumes() {
    for then in [AfterBody::Close, AfterBody::Reset] {
        let fixture = Fixture::new(1);
        let layer = &fixture.layers[0];
        let server = faulty_registry_at(
            &fixture,
            Fixture::blob_path(layer),
            move |_, nth, reply| match nth {
                0 | 1 => reply.truncated(100_000, then),
                _ => reply,
            },
        )
        .await;
        let host = TestHost::new();
        host.pull(&server).await.unwrap();
        let offsets: Vec<_> = server
            .requests()
            .iter()
            .filter(|request| request.path == Fixture::blob_path(layer))
            .map(crate::transfer::tests::scripted::Request::range_start)
            .collect();
        // A reset may discard bytes in flight, so the offsets are exact only after a clean close.
        assert_eq!((offsets.len(), offsets[0]), (3, None), "{offsets:?}");
        if then == AfterBody::Close {
            assert_eq!(offsets, [None, Some(100_000), Some(200_000)]);
        }
    }
}

#[tokio::test]
async fn stalled_download_resumes_on_new_connection() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(
        &fixture,
        Fixture::blob_path(&layer),
        |_, nth, reply| match nth {
            0 => reply.truncated(100_000, AfterBody::Stall),
            _ => reply,
        },
    )
    .await;
    TestHost::with_config(short_stall_timeout)
        .pull(&server)
        .await
        .unwrap();
    assert!(server.count("GET", layer.hex()) >= 2);
}

#[tokio::test]
async fn always_stalling_registry_times_out() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(&fixture, Fixture::blob_path(&layer), |_, _, reply| {
        reply.truncated(0, AfterBody::Stall)
    })
    .await;
    let host = TestHost::with_config(short_stall_timeout);
    let error = host.pull(&server).await.unwrap_err();
    assert_error(&error, Kind::Timeout, "sent no data for");
    assert!(host.store.list().unwrap().is_empty());
    assert_eq!(server.count("GET", layer.hex()), 3);
}

#[tokio::test]
async fn missing_response_times_out() {
    let server = Server::start(|request, _| match request.path.as_str() {
        "/v2/" => Reply::new(200, ""),
        _ => Reply::raw("").then(AfterBody::Stall),
    })
    .await;
    let host =
        TestHost::with_config(|config| config.limits.response_timeout = Duration::from_millis(700));
    let error = host.pull_fails(&server).await;
    assert_error(&error, Kind::Timeout, "timed out waiting for a response");
    assert_eq!(server.requests().len(), 3);
}

#[tokio::test]
async fn trickling_manifest_times_out() {
    let fixture = Fixture::new(1);
    let path = Fixture::manifest_path("latest");
    let server = faulty_registry_at(&fixture, path, |_, _, _| {
        Reply::new(200, "{").then(AfterBody::Trickle)
    })
    .await;
    let host =
        TestHost::with_config(|config| config.limits.document_timeout = Duration::from_millis(700));
    let error = host.pull_fails(&server).await;
    assert_error(&error, Kind::Timeout, "timed out reading the response");
}

#[tokio::test]
async fn trickling_layer_times_out() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(&fixture, Fixture::blob_path(&layer), |_, _, reply| {
        reply.truncated(0, AfterBody::Trickle)
    })
    .await;
    let host = TestHost::with_config(|config| {
        config.limits.slow_window = Duration::from_millis(400);
        config.limits.slow_bytes = 16 << 10;
    });
    let error = host.pull(&server).await.unwrap_err();
    assert_error(&error, Kind::Timeout, "sent fewer than 16384 bytes");
    assert!(server.count("GET", layer.hex()) <= 3);
}

#[tokio::test]
async fn resume_attempts_are_bounded() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(&fixture, Fixture::blob_path(&layer), |_, _, reply| {
        reply.truncated(10, AfterBody::Close)
    })
    .await;
    let error = TestHost::new().pull(&server).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unavailable, "{error}");
    let attempts = server.count("GET", layer.hex());
    assert!((20..=25).contains(&attempts), "{attempts}");
}

#[tokio::test]
async fn pull_succeeds_despite_broken_range_support() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let bytes = fixture.blobs[&layer].clone();
    let total = bytes.len();
    type RangeHandler = Box<dyn Fn(usize) -> Reply + Send + Sync>;
    let copy = |bytes: &[u8]| bytes.to_vec();
    let (b0, b1, b2, b3, b4) = (
        copy(&bytes),
        copy(&bytes),
        copy(&bytes),
        copy(&bytes),
        copy(&bytes),
    );
    let with_range =
        move |bytes: &[u8], range: String| Reply::new(206, bytes).header("Content-Range", range);
    let cases: Vec<(&str, RangeHandler)> = vec![
        (
            "200 from the start",
            Box::new(move |_| Reply::new(200, b0.clone())),
        ),
        (
            "another range",
            Box::new(move |start| {
                let range = format!("bytes {}-{}/{total}", start - 1, total - 1);
                with_range(&b1[start - 1..], range)
            }),
        ),
        (
            "another total",
            Box::new(move |start| {
                let range = format!("bytes {start}-{}/{}", total - 1, total + 1);
                with_range(&b2[start..], range)
            }),
        ),
        (
            "no range",
            Box::new(move |start| Reply::new(206, &b3[start..])),
        ),
        ("416", Box::new(|_| Reply::new(416, ""))),
        (
            "*",
            Box::new(move |start| {
                with_range(&b4[start..], format!("bytes {start}-{}/*", total - 1))
            }),
        ),
    ];
    for (case, range_reply) in cases {
        let server = faulty_registry_at(
            &fixture,
            Fixture::blob_path(&layer),
            move |request, nth, reply| match (nth, request.range_start()) {
                (0, _) => reply.truncated(100_000, AfterBody::Close),
                (_, Some(start)) => range_reply(start),
                (_, None) => reply,
            },
        )
        .await;
        let image = TestHost::new().pull(&server).await;
        assert!(image.is_ok(), "{case}: {image:?}");
    }
}

#[tokio::test]
async fn download_resumes_after_restart() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(
        &fixture,
        Fixture::blob_path(&layer),
        |_, nth, reply| match nth {
            0 => reply.truncated(100_000, AfterBody::Close),
            _ => reply,
        },
    )
    .await;
    let host = TestHost::with_config(no_retries);
    let error = host.pull(&server).await.unwrap_err();
    assert_error(&error, Kind::Unavailable, layer.short());
    let host = host.restarted(|_| {});
    host.pull(&server).await.unwrap();
    let requests = server.requests();
    assert_eq!(requests.last().unwrap().range_start(), Some(100_000));
}

#[tokio::test]
async fn corrupt_partial_download_is_refetched() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(
        &fixture,
        Fixture::blob_path(&layer),
        |_, nth, reply| match nth {
            0 => reply.truncated(100_000, AfterBody::Close),
            _ => reply,
        },
    )
    .await;
    let host = TestHost::with_config(no_retries);
    host.pull(&server).await.unwrap_err();
    let partial = host.files();
    let partial = partial
        .iter()
        .find(|file| file.contains("/partial/"))
        .unwrap();
    let partial = std::path::Path::new(partial);
    let mut bytes = fs::read_limited(partial, 1 << 20).unwrap();
    bytes[5] ^= 1;
    std::fs::write(partial, bytes).unwrap();
    let host = host.restarted(|_| {});
    host.pull(&server).await.unwrap();
    assert_eq!(server.requests().last().unwrap().range_start(), None);
}

#[tokio::test]
async fn retries_transient_server_errors() {
    for status in [500, 502, 503, 504, 429] {
        let fixture = Fixture::new(2);
        let server = faulty_registry(&fixture, move |request, nth, reply| {
            match (request.path.as_str(), nth) {
                ("/v2/", _) => reply,
                (_, 0 | 1) => Reply::new(status, "sorry"),
                _ => reply,
            }
        })
        .await;
        let image = TestHost::new().pull(&server).await;
        assert!(image.is_ok(), "{status}: {image:?}");
    }
}

#[tokio::test]
async fn persistent_errors_are_reported_after_bounded_retries() {
    for (status, kind, tries, text) in [
        (500, Kind::Unavailable, 3, "server error (500"),
        (501, Kind::Unavailable, 1, "server error (501"),
        (503, Kind::Unavailable, 3, "server error (503"),
        (504, Kind::Timeout, 3, "timed out (504)"),
        (429, Kind::Unavailable, 3, "rate limit exceeded"),
        (
            400,
            Kind::Invalid,
            1,
            "rejected the request for test/app (400",
        ),
        (403, Kind::Denied, 1, "denied access to test/app (403)"),
        (404, Kind::NotFound, 1, "check the name and the tag"),
        (418, Kind::Invalid, 1, "rejected the request for"),
        (304, Kind::Invalid, 1, "rejected the request for"),
    ] {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => Reply::new(status, ""),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, kind, text);
        assert_eq!(server.requests().len(), tries, "{status}");
    }
}

#[tokio::test]
async fn long_retry_after_fails_without_retry() {
    for (value, tries) in [
        ("0", 3),
        ("junk", 3),
        ("-5", 3),
        ("Sun, 06 Nov 1994 08:49:37 GMT", 3),
        ("3600", 1),
        ("99999999999999999999999999", 1),
        ("Wed, 31 Dec 2200 23:59:59 GMT", 1),
    ] {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => Reply::new(429, "").header("Retry-After", value),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Unavailable, "try again");
        assert_eq!(server.requests().len(), tries, "{value}");
    }
}

#[tokio::test]
async fn non_http_response_is_unavailable() {
    for garbage in [
        "",
        "SSH-2.0-OpenSSH_9.6\r\n",
        "HTTP/1.1 abc\r\n\r\n",
        "\0\0\0\0",
    ] {
        let server = Server::start(move |request, _| match request.path.as_str() {
            "/v2/" => Reply::new(200, ""),
            _ => Reply::raw(garbage),
        })
        .await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Unavailable, "registry 127.0.0.1:");
    }
}

#[tokio::test]
async fn interrupted_manifest_is_retried() {
    for then in [AfterBody::Close, AfterBody::Reset] {
        let fixture = Fixture::new(1);
        let path = Fixture::manifest_path("latest");
        let server = faulty_registry_at(&fixture, path, move |_, nth, reply| match nth {
            0 => reply.truncated(20, then),
            _ => reply,
        })
        .await;
        TestHost::new().pull(&server).await.unwrap();
    }
}

#[tokio::test]
async fn reports_connection_refused() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let host = TestHost::new();
    let name = format!("{address}/test/app");
    let error = host
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    let text = format!(
        "pull {address}/test/app:latest: no response from registry {address}: connection refused"
    );
    assert_error(&error.unwrap_err(), Kind::Unavailable, &text);
    host.wait_until_empty().await;
}

#[tokio::test]
async fn reports_unresolvable_host() {
    // `.invalid` never resolves (RFC 6761). The kind of error depends on the host's resolver.
    let host = TestHost::new();
    let options = PullOptions::default();
    let error = host
        .pull_with("registry.invalid/a", &options, &Silent)
        .await
        .unwrap_err();
    assert!(
        matches!(error.kind(), Kind::Unavailable | Kind::Timeout),
        "{error}"
    );
    assert!(
        error.to_string().contains("registry registry.invalid"),
        "{error}"
    );
    host.wait_until_empty().await;
}

#[tokio::test]
async fn cancelled_pull_can_be_resumed() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let server = faulty_registry_at(
        &fixture,
        Fixture::blob_path(&layer),
        |_, nth, reply| match nth {
            0 => reply.truncated(100_000, AfterBody::Stall),
            _ => reply,
        },
    )
    .await;
    let host = TestHost::new();
    {
        let pull = host.pull(&server);
        tokio::pin!(pull);
        let partly_downloaded = async {
            while !host.files().iter().any(|file| {
                file.contains("/partial/")
                    && std::fs::metadata(file).is_ok_and(|m| m.len() == 100_000)
            }) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            _ = &mut pull => panic!("the pull finished unexpectedly"),
            () = partly_downloaded => {}
        }
    }
    host.pull(&server).await.unwrap();
    let last = server.requests().last().cloned().unwrap();
    assert_eq!(last.range_start(), Some(100_000));
    let name = image_name(&server, ":latest");
    assert_eq!(host.store.find(&name).unwrap().id, fixture.config);
}

/// A tmpfs that is small enough to fill up.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new(size: &str) -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        let options = CString::new(format!("size={size}")).unwrap();
        let flags = MountFlags::empty();
        rustix::mount::mount("tmpfs", disk.0.path(), "tmpfs", flags, &*options).unwrap();
        disk
    }

    fn grow(&self, size: &str) {
        let options = CString::new(format!("size={size}")).unwrap();
        rustix::mount::mount_remount(self.0.path(), MountFlags::empty(), &*options).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.0.path(), UnmountFlags::DETACH);
    }
}

#[tokio::test]
async fn full_disk_is_reported_and_cleaned_up() {
    let fixture = Fixture::new(3);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    // Each of the three layers takes 256 KiB, both compressed and unpacked. The first size runs out during
    // download, the second during unpacking.
    for size in ["200k", "900k"] {
        let disk = SmallDisk::new(size);
        let host = TestHost::in_directory(disk.0.path(), |_| {});
        let error = host.pull_fails(&server).await;
        assert_error(&error, Kind::Exhausted, "no space left on device");
        disk.grow("16m");
        host.pull(&server).await.unwrap();
    }
}

#[tokio::test]
async fn fixture_serves_range_requests() {
    let server = Server::start(|request, _| blob_reply(request, b"0123456789")).await;
    let url = format!("http://{}/x", server.host());
    let get = async |range: &str| {
        let request = reqwest::Client::builder().no_proxy().build();
        let response = request.unwrap().get(&url).header("Range", range).send();
        let response = response.await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let _ = orc_tls::provider().install_default();
    assert_eq!(get("bytes=4-").await, (206, "456789".into()));
    assert_eq!(get("bytes=10-").await, (416, String::new()));
}
