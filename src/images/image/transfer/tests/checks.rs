//! Store integrity checks: corruption on disk is reported, does not affect other images, and is repaired from
//! a registry or a local blob.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use orc_host::storage::{CheckFinding, CheckOptions, CheckOutcome, CheckReport};

use super::*;
use crate::store::check::{ImageUser, check};
use orc_archive::compression::Compression;
use orc_hostile::builder::{tar_builder, zstd};
use orc_registry::oci::manifest::OCI_MANIFEST;

async fn run_check(host: &TestHost, options: CheckOptions) -> CheckReport {
    check(&host.http, &host.store, options, Vec::new())
        .await
        .unwrap()
}

async fn repair_in_use(host: &TestHost, users: Vec<ImageUser>) -> CheckReport {
    check(&host.http, &host.store, repair_options(), users)
        .await
        .unwrap()
}

fn repair_options() -> CheckOptions {
    CheckOptions {
        repair: true,
        ..CheckOptions::default()
    }
}

/// Flips a bit in the middle of a file, preserving its modification time.
fn flip_bit(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let before = std::fs::metadata(path).unwrap().modified().unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    let file = std::fs::File::options().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &bytes, 0).unwrap();
    file.set_modified(before).unwrap();
}

/// One on-disk path for each kind of file that a pulled image has.
struct ImagePaths {
    config: PathBuf,
    manifest: PathBuf,
    blob: PathBuf,
    layer_file: PathBuf,
    layer_metadata: PathBuf,
    catalog: PathBuf,
}

fn image_paths(host: &TestHost, image: &Image) -> ImagePaths {
    let content = host.store.content();
    let layer = host.store.layers().path(&image.layers[0]);
    let parts = host
        .store
        .image_contents()
        .into_iter()
        .find(|entry| entry.id == image.id);
    let blob = parts.unwrap().manifests[&image.manifest][0].clone();
    let mut files = Vec::new();
    walk(&layer, &mut files);
    let file = files.iter().map(PathBuf::from).find(|file| {
        let metadata = file.symlink_metadata().unwrap();
        metadata.is_file() && metadata.len() > 0
    });
    ImagePaths {
        config: content.path(&image.id),
        manifest: content.path(&image.manifest),
        blob: content.path(&blob),
        layer_file: file.expect("the layer should contain a file"),
        layer_metadata: layer.with_file_name("facts.json"),
        catalog: host.directory.path().join("images/images.json"),
    }
}

fn path_by_name(paths: &ImagePaths, name: &str) -> PathBuf {
    match name {
        "config" => paths.config.clone(),
        "manifest" => paths.manifest.clone(),
        "blob" => paths.blob.clone(),
        "file" => paths.layer_file.clone(),
        "facts" => paths.layer_metadata.clone(),
        _ => paths.catalog.clone(),
    }
}

fn single_finding(report: &CheckReport) -> &CheckFinding {
    assert_eq!(report.findings.len(), 1, "{:#?}", report.findings);
    &report.findings[0]
}

#[tokio::test]
async fn intact_store_has_no_findings() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |_, _, honest| honest).await;
    let host = TestHost::new();
    host.pull(&server).await.unwrap();
    let report = run_check(&host, CheckOptions::default()).await;
    assert_eq!(report.findings, []);
    assert_eq!(report.images, 1);
    assert!(report.blobs >= 3 && report.layers >= 1 && report.bytes > 0);
    let again = run_check(&host, repair_options()).await;
    assert_eq!(again, report);
}

#[tokio::test]
async fn flipped_bit_is_reported_and_repaired() {
    for (name, part) in [
        ("config", "config"),
        ("manifest", "manifest"),
        ("blob", "blob"),
        ("file", "layer"),
        ("facts", "layer"),
        ("list", "catalog"),
    ] {
        let (damaged, intact) = (Fixture::new(1), Fixture::new(2));
        let server = faulty_registry(&damaged, |_, _, honest| honest).await;
        let other = faulty_registry(&intact, |_, _, honest| honest).await;
        let host = TestHost::new();
        let image = host.pull(&server).await.unwrap();
        let intact_image = host.pull(&other).await.unwrap();
        flip_bit(&path_by_name(&image_paths(&host, &image), name));
        let report = run_check(&host, CheckOptions::default()).await;
        let finding = single_finding(&report);
        assert_eq!(finding.kind, part, "{name}: {finding:?}");
        assert!(finding.outcome == CheckOutcome::Unresolved, "{finding:?}");
        if part != "catalog" {
            assert!(finding.needed_by[0].contains(REPOSITORY), "{finding:?}");
        }
        let found = host.store.find(intact_image.id.as_str()).unwrap();
        assert_eq!(found.id, intact_image.id, "{name}");
        let report = run_check(&host, repair_options()).await;
        let finding = single_finding(&report);
        assert!(
            finding.outcome == CheckOutcome::Repaired,
            "{name}: {finding:?}"
        );
        let report = run_check(&host, CheckOptions::default()).await;
        assert_eq!(report.findings, [], "{name}");
        assert_eq!(
            host.store.find(image.id.as_str()).unwrap().layers,
            image.layers
        );
    }
}

#[tokio::test]
async fn unrecoverable_content_is_dropped_unless_in_use() {
    for (name, used) in [("config", false), ("config", true), ("blob", false)] {
        let fixture = Fixture::new(1);
        let server = faulty_registry(&fixture, |_, _, honest| honest).await;
        let host = TestHost::new();
        let image = host.pull(&server).await.unwrap();
        drop(server);
        flip_bit(&path_by_name(&image_paths(&host, &image), name));
        let mut users = Vec::new();
        if used {
            users.push(ImageUser {
                name: "web-1".into(),
                image: image.id.to_string(),
                is_running: false,
            });
        }
        let report = repair_in_use(&host, users).await;
        let finding = single_finding(&report);
        let ids: Vec<_> = host
            .store
            .image_contents()
            .into_iter()
            .map(|entry| entry.id)
            .collect();
        match (name, used) {
            ("config", false) => {
                assert!(
                    finding.outcome == CheckOutcome::Removed && finding.note.contains("removed")
                );
                assert!(ids.is_empty());
                assert!(host.files().is_empty(), "{:?}", host.files());
            }
            ("config", true) => {
                assert!(
                    finding.outcome == CheckOutcome::Unresolved && finding.note.contains("web-1")
                );
                assert_eq!(ids, [image.id]);
            }
            _ => {
                assert!(
                    finding.outcome == CheckOutcome::Removed
                        && finding.note.contains("can still run")
                );
                assert!(host.store.find(image.id.as_str()).is_ok());
            }
        }
    }
}

#[tokio::test]
async fn mounted_layer_is_not_repaired() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |_, _, honest| honest).await;
    let host = TestHost::new();
    let image = host.pull(&server).await.unwrap();
    let paths = image_paths(&host, &image);
    flip_bit(&paths.layer_file);
    let corrupted = std::fs::read(&paths.layer_file).unwrap();
    let users = vec![ImageUser {
        name: "web-1".into(),
        image: image.id.to_string(),
        is_running: true,
    }];
    let report = repair_in_use(&host, users).await;
    let finding = single_finding(&report);
    assert!(
        finding.outcome == CheckOutcome::Unresolved && finding.note.contains("web-1"),
        "{finding:?}"
    );
    assert_eq!(std::fs::read(&paths.layer_file).unwrap(), corrupted);
    run_check(&host, repair_options()).await;
    assert_ne!(std::fs::read(&paths.layer_file).unwrap(), corrupted);
}

#[tokio::test]
async fn quick_check_finds_missing_content() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |_, _, honest| honest).await;
    let host = TestHost::new();
    let image = host.pull(&server).await.unwrap();
    let paths = image_paths(&host, &image);
    std::fs::remove_file(&paths.blob).unwrap();
    host.store
        .layers()
        .move_to_trash(image.layers[0].hex())
        .unwrap();
    let quick = CheckOptions {
        quick: true,
        ..CheckOptions::default()
    };
    let report = run_check(&host, quick).await;
    let parts: Vec<_> = report
        .findings
        .iter()
        .map(|finding| finding.kind.as_str())
        .collect();
    assert_eq!(parts, ["blob", "layer"]);
    assert_eq!(report.bytes, 0);
    let report = run_check(&host, repair_options()).await;
    for finding in &report.findings {
        assert!(finding.outcome == CheckOutcome::Repaired, "{finding:?}");
    }
    assert_eq!(run_check(&host, quick).await.findings, []);
    assert_eq!(run_check(&host, CheckOptions::default()).await.findings, []);
}

#[tokio::test]
async fn unreferenced_content_is_found_and_removed() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |_, _, honest| honest).await;
    let host = TestHost::new();
    host.pull(&server).await.unwrap();
    let content = host.store.content();
    content
        .write_whole(&Digest::of(b"stray"), b"stray")
        .unwrap();
    std::mem::forget(content.incoming().unwrap());
    let report = run_check(&host, CheckOptions::default()).await;
    let parts: Vec<_> = report
        .findings
        .iter()
        .map(|finding| finding.kind.as_str())
        .collect();
    assert_eq!(parts, ["blob", "download"]);
    // Unreferenced files are not reported while an ingest is open, since it may need them.
    let ingest = host.store.begin_ingest();
    assert_eq!(run_check(&host, CheckOptions::default()).await.findings, []);
    drop(ingest);
    content
        .write_whole(&Digest::of(b"stray"), b"stray")
        .unwrap();
    let report = run_check(&host, repair_options()).await;
    for finding in &report.findings {
        assert!(finding.outcome == CheckOutcome::Removed, "{finding:?}");
    }
    assert_eq!(report.findings.len(), 2);
    assert!(!content.contains(&Digest::of(b"stray")));
    assert_eq!(run_check(&host, CheckOptions::default()).await.findings, []);
}

/// An image with a second manifest, tagged `twin`, whose layer is compressed with zstd. Also returns the
/// digest of that layer's blob.
fn image_with_two_manifests() -> (Fixture, Digest) {
    let archive = tar_builder().file("f", b"x").finish();
    let mut fixture = Fixture::from_archives(std::slice::from_ref(&archive), |_| {});
    let compressed = zstd(&archive);
    let blob = Digest::of(&compressed);
    let mut manifest: Value = serde_json::from_slice(&fixture.manifests["latest"].1).unwrap();
    manifest["layers"][0] = json!({
        "mediaType": Compression::Zstd.media_type(), "digest": blob, "size": compressed.len(),
    });
    fixture.blobs.insert(blob.clone(), compressed);
    fixture.put_manifest(OCI_MANIFEST, manifest.to_string().as_bytes(), Some("twin"));
    (fixture, blob)
}

#[tokio::test]
async fn manifest_with_lost_blob_is_dropped_if_another_is_intact() {
    let (fixture, blob) = image_with_two_manifests();
    let server = faulty_registry(&fixture, |_, _, honest| honest).await;
    let host = TestHost::new();
    let image = host.pull(&server).await.unwrap();
    let second_tag = image_name(&server, ":twin");
    let options = PullOptions::default();
    let pulled = host.pull_with(&second_tag, &options, &Silent);
    assert_eq!(pulled.await.unwrap().id, image.id);
    let remove_blob = || std::fs::remove_file(host.store.content().path(&blob)).unwrap();
    remove_blob();
    let report = run_check(&host, CheckOptions::default()).await;
    assert_eq!(single_finding(&report).needed_by, [second_tag.as_str()]);
    let report = run_check(&host, repair_options()).await;
    let finding = single_finding(&report);
    assert!(finding.outcome == CheckOutcome::Repaired, "{finding:?}");
    // The blob cannot be fetched again once the registry is down.
    drop(server);
    remove_blob();
    let report = run_check(&host, repair_options()).await;
    let finding = single_finding(&report);
    assert_eq!(finding.needed_by, [second_tag.as_str()]);
    assert!(
        finding.outcome == CheckOutcome::Removed
            && finding.note.contains("another, intact manifest"),
        "{finding:?}"
    );
    let (found, manifest) = host.store.find_manifest(&second_tag).unwrap();
    assert_eq!((found.id, manifest), (image.id, image.manifest));
    assert_eq!(run_check(&host, CheckOptions::default()).await.findings, []);
}
