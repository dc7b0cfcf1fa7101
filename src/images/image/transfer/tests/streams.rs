//! Streaming extraction: layers are unpacked while they download, across interruptions, corruption and
//! compression formats.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::Kind;
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{AfterBody, Reply};
use crate::transfer::tests::{
    Recorder, TestHost, assert_error, faulty_registry, faulty_registry_at, image_name,
};
use orc_host::progress::Silent;
use orc_hostile::builder::{gzip, tar_builder};
use orc_registry::oci::manifest::OCI_MANIFEST;

/// Compresses to about half its size.
fn random_hex(size: usize) -> Vec<u8> {
    let digits: Vec<u8> = (0..size.div_ceil(64))
        .flat_map(|_| orc_base::id::hex(&orc_base::id::random_bytes::<32>()).into_bytes())
        .collect();
    digits[..size].to_vec()
}

/// An archive of many small files and a large one.
fn archive() -> Vec<u8> {
    let mut tape = tar_builder().directory("d");
    for n in 0..50 {
        tape = tape.file(&format!("d/small-{n}"), &random_hex(1 + n * 50));
    }
    tape.file("d/large", &random_hex(600_000)).finish()
}

/// A single-layer image with the diff ID of `archive` and `blob` as its layer blob. The two need not match.
fn single_layer_image(archive: &[u8], blob: &[u8]) -> Fixture {
    let mut fixture = Fixture::from_archives(&[archive.to_vec()], |manifest| {
        manifest["layers"][0]["digest"] = json!(Digest::of(blob));
        manifest["layers"][0]["size"] = json!(blob.len());
    });
    fixture.layers = vec![Digest::of(blob)];
    fixture.blobs.insert(Digest::of(blob), blob.to_vec());
    fixture
}

/// Asserts that the first layer holds the files of `archive()`.
fn assert_unpacked(host: &TestHost, fixture: &Fixture) {
    let layer = host.store.layers().path(&fixture.diff_ids[0]);
    let large = std::fs::metadata(layer.join("d/large")).unwrap();
    assert_eq!(large.len(), 600_000);
    for n in 0..50_usize {
        let small = std::fs::metadata(layer.join(format!("d/small-{n}"))).unwrap();
        assert_eq!(small.len(), 1 + n as u64 * 50);
    }
    assert!(host.store.content().is_sound(&fixture.layers[0]).unwrap());
}

/// The directories of layers that are still being unpacked.
fn staging_dirs(layers: &Path) -> Vec<PathBuf> {
    let mut dirs = orc_base::fs::list(layers).unwrap_or_default();
    dirs.retain(|path| path.to_string_lossy().contains("/.new-"));
    dirs
}

fn layers_dir(host: &TestHost) -> PathBuf {
    host.directory.path().join("images/layers")
}

#[tokio::test]
async fn unpacking_starts_before_download_ends() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let path = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry_at(&fixture, path, |_, nth, reply| match nth {
        0 => reply.truncated(300_000, AfterBody::Stall),
        _ => reply,
    })
    .await;
    let host = TestHost::new();
    let pull = host.pull(&server);
    tokio::pin!(pull);
    let file_appears = async {
        loop {
            let dirs = staging_dirs(&layers_dir(&host));
            if dirs.iter().any(|dir| dir.join("fs/d/large").exists()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = &mut pull => panic!("the pull finished unexpectedly"),
        () = file_appears => {}
    }
    // Neither the layer nor its blob is committed yet.
    assert!(!host.store.layers().contains(&fixture.diff_ids[0]));
    assert!(!host.store.content().contains(&fixture.layers[0]));
}

#[tokio::test]
async fn unpacking_continues_across_reconnects() {
    let archive = archive();
    let blob = gzip(&archive);
    let fixture = single_layer_image(&archive, &blob);
    let path = Fixture::blob_path(&fixture.layers[0]);
    let host = TestHost::with_config(|config| {
        config.limits.stall_timeout = Duration::from_millis(700);
        config.limits.max_attempts = 10;
    });
    let (layers, seen) = (layers_dir(&host), Arc::new(Mutex::new(BTreeSet::new())));
    let recorded = Arc::clone(&seen);
    let server = faulty_registry_at(&fixture, path, move |request, nth, reply| {
        if nth > 0 {
            recorded.lock().extend(staging_dirs(&layers));
        }
        let full_reply = || Reply::new(200, blob.clone());
        let offset = request.range_start().unwrap_or(0) as u64;
        match nth {
            0 => reply.truncated(50_000, AfterBody::Reset),
            1 => Reply::new(503, "sorry"),
            2 => Reply::new(429, "").header("Retry-After", "0"),
            3 => reply.truncated(40_000, AfterBody::Stall),
            4 => reply.truncated(0, AfterBody::Close),
            5 => reply.truncated(30_000, AfterBody::Close),
            6 => Reply::raw("no HTTP at all"),
            // Ignores the `Range` header and sends from the start, then drops the connection again.
            7 => full_reply().truncated(offset as usize + 20_000, AfterBody::Close),
            8 => Reply::new(416, ""),
            _ => reply,
        }
    })
    .await;
    host.pull(&server).await.unwrap();
    assert_unpacked(&host, &fixture);
    assert_eq!(seen.lock().len(), 1, "{seen:?}");
    let last = server.requests().last().cloned().unwrap();
    assert_eq!(
        last.range_start(),
        None,
        "the download should restart from offset 0 after a 416"
    );
}

#[tokio::test]
async fn pull_resumes_from_any_offset() {
    let archive = archive();
    let blob = gzip(&archive);
    let size = blob.len();
    let fixture = single_layer_image(&archive, &blob);
    let path = Fixture::blob_path(&fixture.layers[0]);
    for cut in [
        1,
        2,
        5,
        6,
        7,
        10,
        18,
        1_000,
        size / 2,
        size - 9,
        size - 8,
        size - 1,
    ] {
        for restart in [false, true] {
            let server =
                faulty_registry_at(&fixture, path.clone(), move |_, nth, reply| match nth {
                    0 => reply.truncated(cut, AfterBody::Close),
                    _ => reply,
                })
                .await;
            let mut host = TestHost::with_config(|config| {
                config.limits.max_attempts = if restart { 1 } else { 3 };
                config.limits.max_resumes = 0;
            });
            if restart {
                let error = host.pull(&server).await.unwrap_err();
                assert_eq!(error.kind(), Kind::Unavailable, "{cut}: {error}");
                assert!(!host.store.layers().contains(&fixture.diff_ids[0]));
                host = host.restarted(|_| {});
                assert!(staging_dirs(&layers_dir(&host)).is_empty());
            }
            host.pull(&server).await.unwrap();
            assert_unpacked(&host, &fixture);
            let last = server.requests().last().cloned().unwrap();
            assert_eq!(last.range_start(), Some(cut), "restart: {restart}");
        }
    }
}

#[tokio::test]
async fn blob_completed_before_restart_is_not_refetched() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::new();
    let partial = host.store.content().partial(&fixture.layers[0]);
    let blob = &fixture.blobs[&fixture.layers[0]];
    partial.unwrap().append(blob).unwrap();
    let host = host.restarted(|_| {});
    host.pull(&server).await.unwrap();
    assert_unpacked(&host, &fixture);
    assert_eq!(server.count("GET", fixture.layers[0].hex()), 0);
}

#[tokio::test]
async fn corrupt_partial_download_is_discarded() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let blob = fixture.blobs[&fixture.layers[0]].clone();
    let mut flipped = blob.clone();
    flipped[20_000] ^= 1;
    for leftover in [
        vec![7; 50_000],
        vec![0; blob.len()],
        flipped,
        [&blob[..], b"more"].concat(),
        blob[..blob.len() - 1].iter().map(|byte| !byte).collect(),
    ] {
        let server = faulty_registry(&fixture, |_, _, reply| reply).await;
        let host = TestHost::new();
        let partial = host.store.content().partial(&fixture.layers[0]);
        partial.unwrap().append(&leftover).unwrap();
        host.pull(&server).await.unwrap();
        assert_unpacked(&host, &fixture);
        let requests = server.requests();
        assert_eq!(requests.last().unwrap().range_start(), None);
    }
}

#[tokio::test]
async fn resumed_download_with_digest_mismatch_restarts() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let path = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry_at(&fixture, path, |_, nth, mut reply| match nth {
        0 => {
            reply.body[30_000] ^= 1;
            reply.truncated(100_000, AfterBody::Close)
        }
        _ => reply,
    })
    .await;
    let host = TestHost::new();
    host.pull(&server).await.unwrap();
    assert_unpacked(&host, &fixture);
    assert_eq!(server.count("GET", fixture.layers[0].hex()), 3);
}

#[tokio::test]
async fn concurrent_pull_resumes_failed_download() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let path = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry_at(&fixture, path, |_, nth, reply| match nth {
        0 => reply.truncated(100_000, AfterBody::Close),
        _ => reply,
    })
    .await;
    let host = TestHost::with_config(|config| {
        config.limits.max_attempts = 1;
        config.limits.max_resumes = 0;
    });
    let pulls = (0..4).map(|_| host.pull(&server));
    let results = futures_util::future::join_all(pulls).await;
    let failed = results.iter().filter(|result| result.is_err()).count();
    assert_eq!(failed, 1, "{results:?}");
    assert_unpacked(&host, &fixture);
    let requests = server.requests();
    let starts: Vec<_> = requests
        .iter()
        .filter(|request| request.path == Fixture::blob_path(&fixture.layers[0]))
        .map(crate::transfer::tests::scripted::Request::range_start)
        .collect();
    assert_eq!(starts, [None, Some(100_000)]);
}

#[tokio::test]
async fn failing_pull_does_not_affect_shared_layers() {
    // Fifty pulls share a layer; half of them also have a second, invalid layer.
    let shared = archive();
    let bad = tar_builder()
        .file("x", b"x")
        .file("../escape", b"x")
        .finish();
    let good_image = Fixture::from_archives(std::slice::from_ref(&shared), |_| {});
    let bad_image = Fixture::from_archives(&[shared, bad], |_| {});
    let good_server = faulty_registry(&good_image, |_, _, reply| reply).await;
    let bad_server = faulty_registry(&bad_image, |_, _, reply| reply).await;
    let host = TestHost::new();
    let pulls = (0..50).map(|n| {
        host.pull(if n % 2 == 0 {
            &good_server
        } else {
            &bad_server
        })
    });
    let results = futures_util::future::join_all(pulls).await;
    for (n, result) in results.into_iter().enumerate() {
        match n % 2 {
            0 => assert_eq!(result.unwrap().id, good_image.config),
            _ => assert_error(&result.unwrap_err(), Kind::Invalid, "../escape"),
        }
    }
    assert_unpacked(&host, &good_image);
    assert_eq!(host.store.list().unwrap().len(), 1);
    for digest in host.store.content().list().unwrap() {
        assert!(host.store.content().is_sound(&digest).unwrap());
    }
    assert!(staging_dirs(&layers_dir(&host)).is_empty());
}

#[tokio::test]
async fn blob_digest_and_diff_id_must_both_match() {
    let archive = archive();
    let blob = gzip(&archive);
    let fixture = single_layer_image(&archive, &blob);
    let path = Fixture::blob_path(&fixture.layers[0]);
    // A different timestamp in the gzip header changes the blob digest but not the diff ID.
    let server = faulty_registry_at(&fixture, path.clone(), |_, _, mut reply| {
        reply.body[5] ^= 1;
        reply
    })
    .await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "digest mismatch for blob");

    // The blob digest matches but the diff ID does not.
    let other = tar_builder().file("d/large", b"other").finish();
    let fixture = single_layer_image(&archive, &gzip(&other));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "diff ID mismatch");

    // The last declared byte never arrives, although the gzip stream is already complete.
    let longer = [&blob[..], b"\0"].concat();
    let fixture = single_layer_image(&archive, &longer);
    let server = faulty_registry_at(
        &fixture,
        Fixture::blob_path(&fixture.layers[0]),
        |_, _, reply| {
            let size = reply.body.len();
            reply.truncated(size - 1, AfterBody::Close)
        },
    )
    .await;
    let error = TestHost::with_config(|config| config.limits.max_attempts = 2)
        .pull(&server)
        .await;
    let error = error.unwrap_err();
    assert!(
        matches!(error.kind(), Kind::Unavailable | Kind::Invalid),
        "{error}"
    );
}

#[tokio::test]
async fn entries_after_the_end_marker_are_ignored_as_in_go() {
    let (first, hidden) = (archive(), tar_builder().file("hidden", b"x").finish());
    let blob = [gzip(&first), gzip(&hidden)].concat();
    let fixture = single_layer_image(&[first, hidden].concat(), &blob);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::new();
    host.pull(&server).await.unwrap();
    assert_unpacked(&host, &fixture);
    let layer = host.store.layers().path(&fixture.diff_ids[0]);
    assert!(!layer.join("hidden").exists());
}

#[tokio::test]
async fn rejects_trailing_garbage_and_truncated_streams() {
    let archive = archive();
    let blob = gzip(&archive);
    let cases: Vec<(&str, Vec<u8>, Vec<u8>)> = vec![
        (
            "garbage after gzip",
            archive.clone(),
            [&blob[..], b"garbage that is no gzip"].concat(),
        ),
        (
            "zeros after gzip",
            archive.clone(),
            [&blob[..], &[0; 64]].concat(),
        ),
        (
            "a truncated stream with its digest",
            archive.clone(),
            blob[..blob.len() - 1].to_vec(),
        ),
        (
            "a member that begins and does not end",
            archive.clone(),
            [&blob[..], &gzip(b"x")[..12]].concat(),
        ),
        (
            "garbage after zstd",
            archive.clone(),
            [&zstd(&archive)[..], b"garbage"].concat(),
        ),
        (
            "a half archive",
            archive[..archive.len() / 2].to_vec(),
            gzip(&archive[..archive.len() / 2]),
        ),
    ];
    for (case, archive, blob) in cases {
        let fixture = single_layer_image(&archive, &blob);
        let server = faulty_registry(&fixture, |_, _, reply| reply).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_eq!(error.kind(), Kind::Invalid, "{case}: {error}");
        assert_error(&error, Kind::Invalid, "unpack layer");
        assert_eq!(server.count("GET", fixture.layers[0].hex()), 1, "{case}");
    }
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::stream::encode_all(bytes, 1).unwrap()
}

#[tokio::test]
async fn supports_all_compression_formats() {
    let archive = archive();
    let (first, second) = archive.split_at(archive.len() / 3);
    let skippable = [&[0x50, 0x2a, 0x4d, 0x18, 5, 0, 0, 0][..], b"table"].concat();
    for (case, blob) in [
        ("plain", archive.clone()),
        ("gzip", gzip(&archive)),
        ("members", [gzip(first), gzip(second), gzip(b"")].concat()),
        ("zstd", zstd(&archive)),
        ("frames", [zstd(first), zstd(second)].concat()),
        (
            "zstd:chunked",
            [&zstd(first)[..], &zstd(second), &skippable, &skippable].concat(),
        ),
        ("pzstd", [&skippable[..], &zstd(&archive)].concat()),
    ] {
        let fixture = single_layer_image(&archive, &blob);
        let server = faulty_registry(&fixture, |_, nth, reply| match nth {
            0 if reply.body.len() > 100_000 => reply.truncated(77_777, AfterBody::Close),
            _ => reply,
        })
        .await;
        let host = TestHost::new();
        let image = host.pull(&server).await;
        assert!(image.is_ok(), "{case}: {image:?}");
        assert_unpacked(&host, &fixture);
    }
}

#[tokio::test]
async fn a_blob_that_is_damaged_on_disk_is_fetched_again() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::new();
    host.pull(&server).await.unwrap();
    let (blob, diff_id) = (&fixture.layers[0], &fixture.diff_ids[0]);
    for offset in [0, 10, 5_000, 100_000] {
        host.store.layers().move_to_trash(diff_id.hex()).unwrap();
        let path = host.store.content().path(blob);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[offset] ^= 0x10;
        std::fs::write(&path, bytes).unwrap();
        host.pull(&server).await.unwrap();
        assert_unpacked(&host, &fixture);
    }
    assert_eq!(server.count("GET", blob.hex()), 5);
}

#[tokio::test]
async fn fetches_only_missing_blobs() {
    let archives = [
        archive(),
        tar_builder().file("a", &random_hex(10_000)).finish(),
    ];
    let base = Fixture::from_archives(&archives[..1], |_| {});
    let derived = Fixture::from_archives(&archives, |_| {});
    let host = TestHost::new();
    let server = faulty_registry(&base, |_, _, reply| reply).await;
    host.pull(&server).await.unwrap();
    let server = faulty_registry(&derived, |_, _, reply| reply).await;
    let recorder = Recorder::default();
    let name = image_name(&server, ":latest");
    let options = PullOptions::default();
    host.pull_with(&name, &options, &recorder).await.unwrap();
    assert_eq!(server.count("GET", derived.layers[0].hex()), 0);
    assert_eq!(server.count("GET", derived.layers[1].hex()), 1);
    let phases = recorder.phases(&derived.layers[0]);
    assert_eq!(phases, ["Already exists"]);

    let recorder = Recorder::default();
    host.pull_with(&name, &options, &recorder).await.unwrap();
    for layer in &derived.layers {
        assert!(recorder.phases(layer).is_empty(), "the image is up to date");
    }

    // The layer exists but its blob is missing: the blob is fetched without unpacking.
    host.store.content().remove(&derived.layers[0]).unwrap();
    host.pull_with(&name, &options, &Silent).await.unwrap();
    assert_eq!(server.count("GET", derived.layers[0].hex()), 1);
    assert!(host.store.content().is_sound(&derived.layers[0]).unwrap());
}

#[tokio::test]
async fn progress_reports_download_before_extraction() {
    let archive = archive();
    let fixture = single_layer_image(&archive, &gzip(&archive));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let recorder = Recorder::default();
    let name = image_name(&server, ":latest");
    let options = PullOptions::default();
    let host = TestHost::new();
    host.pull_with(&name, &options, &recorder).await.unwrap();
    let phases = recorder.phases(&fixture.layers[0]);
    let last = |status: &str| phases.iter().rposition(|phase| phase == status).unwrap();
    let (downloading, verifying) = (last("Downloading"), last("Verifying Checksum"));
    assert!(downloading < verifying, "{phases:?}");
    if let Some(extracting) = phases.iter().position(|phase| phase == "Extracting") {
        assert!(verifying < extracting, "{phases:?}");
    }
}

#[tokio::test]
async fn missing_foreign_layer_is_reported_as_unsupported() {
    for media_type in [
        "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
        "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
    ] {
        let mut fixture = Fixture::with_manifest(1, |manifest| {
            manifest["layers"][0]["mediaType"] = json!(media_type);
            manifest["layers"][0]["urls"] = json!(["https://vendor.example/layer"]);
        });
        let manifest: Value = serde_json::from_slice(&fixture.manifests["latest"].1).unwrap();
        assert!(manifest["layers"][0]["urls"].is_array());
        let layer = fixture.layers[0].clone();
        fixture.blobs.remove(&layer);
        let bytes = fixture.manifests["latest"].1.clone();
        fixture.put_manifest(OCI_MANIFEST, &bytes, Some("latest"));
        let server = faulty_registry(&fixture, |_, _, reply| reply).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Unsupported, media_type);
        assert_error(
            &error,
            Kind::Unsupported,
            "does not download foreign layers",
        );
    }
}
