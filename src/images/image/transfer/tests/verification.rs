//! Pulls verify manifests, indexes, configs and layers against their declared digests, sizes and media types.

use orc_base::Kind;
use orc_host::image::Progress;
use orc_notation::digest::Digest;
use serde_json::{Value, json};

use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::{Fixture, use_docker_media_types};
use crate::transfer::tests::scripted::{Reply, Server};
use crate::transfer::tests::{
    Recorder, TestHost, assert_error, faulty_registry, faulty_registry_at, image_name,
};
use orc_host::progress::Silent;
use orc_hostile::builder::tar_builder;
use orc_registry::oci::manifest::{DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST};
use orc_registry::oci::platform::Platform;

#[tokio::test]
async fn pulls_a_valid_image() {
    let fixture = Fixture::new(3);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let test_host = TestHost::new();
    let recorder = Recorder::default();
    let name = image_name(&server, ":latest");
    let options = PullOptions::default();
    let image = test_host
        .pull_with(&name, &options, &recorder)
        .await
        .unwrap();
    assert_eq!(image.id, fixture.config);
    assert_eq!(image.manifest, fixture.manifest);
    assert_eq!(image.layers, fixture.diff_ids);
    assert_eq!(image.config.command, Some(vec!["/file-0".to_owned()]));
    let repo_digest = format!("{}/test/app@{}", server.host(), fixture.manifest);
    assert_eq!(image.repo_digests, [repo_digest]);
    for (index, diff_id) in fixture.diff_ids.iter().enumerate() {
        let file = test_host
            .store
            .layers()
            .path(diff_id)
            .join(format!("file-{index}"));
        assert_eq!(std::fs::metadata(file).unwrap().len(), 256 << 10);
    }
    let messages = recorder.messages();
    let pulling = "latest: Pulling from test/app".to_owned();
    assert_eq!(messages, [pulling, format!("Digest: {}", fixture.manifest)]);
    for layer in &fixture.layers {
        let phases = recorder.phases(layer);
        assert_eq!(phases[0], "Pulling fs layer");
        assert_eq!(phases.last().unwrap(), "Pull complete");
        let total = fixture.blobs[layer].len() as u64;
        let complete = Progress {
            layer: Some(layer.short().into()),
            bytes: Some((total, total)),
            ..Progress::message("Downloading")
        };
        assert!(recorder.0.lock().contains(&complete), "{phases:?}");
        assert_eq!(server.count("GET", layer.hex()), 1);
    }
    let before = server.requests().len();
    let again = test_host.pull(&server).await.unwrap();
    assert_eq!(again, image);
    // A second pull only resolves the tag.
    assert_eq!(server.requests().len(), before + 1);
}

#[tokio::test]
async fn pulls_docker_manifests() {
    let mut fixture = Fixture::with_manifest(1, use_docker_media_types);
    let bytes = fixture.manifests["latest"].1.clone();
    fixture.put_manifest(DOCKER_MANIFEST, &bytes, Some("latest"));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    TestHost::new().pull(&server).await.unwrap();
}

#[tokio::test]
async fn rejects_corrupt_layers() {
    let fixture = Fixture::new(2);
    let path = Fixture::blob_path(&fixture.layers[0]);
    let size = fixture.blobs[&fixture.layers[0]].len();
    let other = fixture.blobs[&fixture.layers[1]].clone();
    let swapped = move |reply: Reply| {
        let mut bytes = other.clone();
        bytes.resize(size, 0);
        Reply::new(200, bytes).then(reply.then)
    };
    type Fault = Box<dyn Fn(Reply) -> Reply + Send + Sync>;
    let cases: Vec<(Fault, &str)> = vec![
        (
            Box::new(|mut reply| {
                reply.body[100] ^= 1;
                reply
            }),
            "digest mismatch for blob",
        ),
        (Box::new(swapped), "digest mismatch for blob"),
        (
            Box::new(|mut reply| {
                reply.body.push(0);
                reply
            }),
            "size mismatch for blob",
        ),
        (
            Box::new(|_| {
                let page = format!("<html>{}", " ".repeat(1 << 20));
                Reply::new(200, page).header("Content-Type", "text/html")
            }),
            "bytes of HTML",
        ),
    ];
    for (fault, text) in cases {
        let server =
            faulty_registry_at(&fixture, path.clone(), move |_, _, reply| fault(reply)).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Invalid, text);
        assert_error(&error, Kind::Invalid, fixture.layers[0].short());
        assert_eq!(server.count("GET", fixture.layers[0].hex()), 1, "{text}");
    }
}

#[tokio::test]
async fn rejects_layer_truncated_on_registry_without_retry() {
    let fixture = Fixture::new(1);
    let path = Fixture::blob_path(&fixture.layers[0]);
    let server = faulty_registry_at(&fixture, path, |_, _, mut reply| {
        reply.body.truncate(1_000);
        reply
    })
    .await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "is truncated on the registry");
    assert_eq!(server.count("GET", fixture.layers[0].hex()), 1);
}

#[tokio::test]
async fn rejects_diff_id_mismatch() {
    let fixture = Fixture::new(1);
    let mut tampered = fixture.clone();
    let config = String::from_utf8(fixture.blobs[&fixture.config].clone()).unwrap();
    let config = config.replace(fixture.diff_ids[0].hex(), Digest::of(b"other").hex());
    put_config(&mut tampered, &config);
    let server = faulty_registry(&tampered, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "diff ID mismatch");
}

/// Replaces the config blob and updates the manifest to match.
fn put_config(fixture: &mut Fixture, config: &str) {
    let digest = Digest::of(config.as_bytes());
    let mut manifest: Value = serde_json::from_slice(&fixture.manifests["latest"].1).unwrap();
    manifest["config"]["digest"] = json!(digest);
    manifest["config"]["size"] = json!(config.len());
    fixture.blobs.insert(digest, config.as_bytes().to_vec());
    fixture.put_manifest(
        OCI_MANIFEST,
        manifest.to_string().as_bytes(),
        Some("latest"),
    );
}

#[tokio::test]
async fn rejects_invalid_configs() {
    let fixture = Fixture::new(2);
    let path = Fixture::blob_path(&fixture.config);
    let server = faulty_registry_at(&fixture, path.clone(), |_, _, mut reply| {
        reply.body[0] = b' ';
        reply
    })
    .await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "digest mismatch: got");

    let server = faulty_registry_at(&fixture, path, |_, _, mut reply| {
        reply.body.pop();
        reply
    })
    .await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "size mismatch: got");

    let single_layer_config = json!({"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [fixture.diff_ids[0]]}});
    for (config, text) in [
        (
            single_layer_config.to_string(),
            "the manifest has 2 layers, but the image config lists 1",
        ),
        ("<html>".into(), "config"),
        ("{".into(), "config"),
        ("[]".into(), "config"),
        ("null".into(), "config"),
    ] {
        let mut tampered = fixture.clone();
        put_config(&mut tampered, &config);
        let server = faulty_registry(&tampered, |_, _, reply| reply).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, Kind::Invalid, text);
        assert_eq!(server.count("GET", fixture.layers[0].hex()), 0, "{config}");
    }
}

#[tokio::test]
async fn rejects_invalid_manifests() {
    let fixture = Fixture::new(1);
    let path = Fixture::manifest_path("latest");
    let other = Digest::of(b"other").to_string();
    type Fault = Box<dyn Fn(Reply) -> Reply + Send + Sync>;
    let header = |value: String| -> Fault {
        Box::new(move |mut reply: Reply| {
            reply
                .headers
                .retain(|(name, _)| name != "Docker-Content-Digest");
            reply.header("Docker-Content-Digest", value.clone())
        })
    };
    let content_type = |value: &'static str| -> Fault {
        Box::new(move |mut reply: Reply| {
            reply.headers.retain(|(name, _)| name != "Content-Type");
            reply.header("Content-Type", value)
        })
    };
    let body = |text: &'static str| -> Fault { Box::new(move |_| Reply::new(200, text)) };
    let cases: Vec<(Fault, Kind, &str)> = vec![
        (header(other), Kind::Invalid, "manifest digest mismatch"),
        (
            header("sha256:../../etc/passwd".into()),
            Kind::Invalid,
            "invalid digest",
        ),
        (header("x".repeat(9_000)), Kind::Invalid, "invalid digest"),
        (
            content_type(OCI_INDEX),
            Kind::Invalid,
            "media type mismatch",
        ),
        (
            content_type("text/html"),
            Kind::Invalid,
            "not an image manifest",
        ),
        (
            content_type("application/vnd.docker.distribution.manifest.v1+prettyjws"),
            Kind::Unsupported,
            "schema 1",
        ),
        (body("<!doctype html><html>"), Kind::Invalid, "HTML page"),
        (body(""), Kind::Invalid, "invalid manifest: EOF"),
        (body("{}"), Kind::Invalid, "schemaVersion"),
        (
            body("{\"schemaVersion\": 1, \"fsLayers\": []}"),
            Kind::Unsupported,
            "schema 1",
        ),
    ];
    for (fault, kind, text) in cases {
        let server =
            faulty_registry_at(&fixture, path.clone(), move |_, _, reply| fault(reply)).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, kind, text);
        assert_error(&error, kind, "pull 127.0.0.1:");
    }
}

#[tokio::test]
async fn rejects_document_that_is_both_manifest_and_index() {
    let plain = Fixture::new(1);
    let entry = plain.index_entry(&plain.manifest, "linux/amd64");
    let fixture = Fixture::with_manifest(1, |manifest| manifest["manifests"] = json!([entry]));
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "both `layers` and `manifests`");
}

#[tokio::test]
async fn pull_by_digest_ignores_tag_and_verifies_manifest() {
    let fixture = Fixture::new(1);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let test_host = TestHost::new();
    let pull = async |digest: &Digest| {
        let name = image_name(&server, &format!(":other@{digest}"));
        test_host
            .pull_with(&name, &PullOptions::default(), &Silent)
            .await
    };
    let image = pull(&fixture.manifest).await.unwrap();
    assert!(image.references.is_empty());
    assert_eq!(image.repo_digests.len(), 1);

    let missing = pull(&Digest::of(b"missing")).await.unwrap_err();
    assert_error(&missing, Kind::NotFound, "manifest unknown");

    let wanted = Digest::of(b"wanted");
    let mut tampered = fixture.clone();
    let wrong = tampered.manifests["latest"].clone();
    tampered.manifests.insert(wanted.to_string(), wrong);
    let server = faulty_registry(&tampered, |_, _, reply| reply).await;
    let name = image_name(&server, &format!("@{wanted}"));
    let test_host = TestHost::new();
    let error = test_host
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    assert_error(
        &error.unwrap_err(),
        Kind::Invalid,
        "manifest digest mismatch",
    );
    test_host.wait_until_empty().await;
}

#[tokio::test]
async fn index_resolves_to_matching_platform() {
    let mut fixture = Fixture::new(1);
    let other = Fixture::new(1);
    let other_manifest =
        fixture.put_manifest(OCI_MANIFEST, &other.manifests["latest"].1.clone(), None);
    let host = Platform::host().to_string();
    let entries = [
        fixture.index_entry(&other_manifest, "linux/s390x"),
        fixture.index_entry(&fixture.manifest.clone(), &host),
        fixture.index_entry(&other_manifest, "unknown/unknown"),
    ];
    let index = fixture.put_index(&entries);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let test_host = TestHost::new();
    let image = test_host.pull(&server).await.unwrap();
    assert_eq!(image.manifest, fixture.manifest);
    assert!(
        image.repo_digests[0].ends_with(index.as_str()),
        "{:?}",
        image.repo_digests
    );

    let error = test_host
        .pull_for(&server, "linux/riscv64")
        .await
        .unwrap_err();
    let text =
        format!("no matching manifest for linux/riscv64; available platforms: {host}, linux/s390x");
    assert_error(&error, Kind::NotFound, &text);
}

#[tokio::test]
async fn checks_platform_of_image_without_index() {
    let mut fixture = Fixture::new(1);
    let config = String::from_utf8(fixture.blobs[&fixture.config].clone()).unwrap();
    let host = Platform::host().architecture;
    let config = config.replace(&format!("\"{host}\""), "\"s390x\"");
    put_config(&mut fixture, &config);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let pulled = TestHost::new().pull_for(&server, "linux/riscv64").await;
    assert_eq!(pulled.unwrap().architecture, "s390x");
    let recorder = Recorder::default();
    let test_host = TestHost::new();
    let name = image_name(&server, ":latest");
    test_host
        .pull_with(&name, &PullOptions::default(), &recorder)
        .await
        .unwrap();
    let warned = |text: &String| text.contains("WARNING: the image platform (linux/s390x)");
    assert!(recorder.messages().iter().any(warned));
}

#[tokio::test]
async fn rejects_invalid_indexes() {
    let host = Platform::host().to_string();
    let base = Fixture::new(1);
    let entry = base.index_entry(&base.manifest, &host);
    let with = |key: &str, value: Value| {
        let mut entry = entry.clone();
        entry[key] = value;
        entry
    };
    let size = entry["size"].as_u64().unwrap();
    for (entries, kind, text) in [
        (
            vec![with("size", json!(size + 1))],
            Kind::Invalid,
            "size mismatch for manifest",
        ),
        (
            vec![with("size", json!(5 << 20))],
            Kind::Exhausted,
            "is too large: declared size",
        ),
        (
            vec![with("mediaType", json!(OCI_INDEX))],
            Kind::Invalid,
            "media type mismatch",
        ),
        (
            vec![with("mediaType", json!(DOCKER_MANIFEST))],
            Kind::Invalid,
            "media type mismatch",
        ),
        (
            vec![with("digest", json!(Digest::of(b"?")))],
            Kind::NotFound,
            "manifest unknown",
        ),
        (
            vec![with("digest", json!("sha256:../../x"))],
            Kind::Invalid,
            "invalid digest",
        ),
        (vec![], Kind::NotFound, "lists no platforms"),
        (vec![entry.clone(); 10_000], Kind::Exhausted, "(limit 1000)"),
    ] {
        let mut fixture = base.clone();
        fixture.put_index(&entries);
        let server = faulty_registry(&fixture, |_, _, reply| reply).await;
        let error = TestHost::new().pull_fails(&server).await;
        assert_error(&error, kind, text);
    }
}

#[tokio::test]
async fn index_nesting_is_limited() {
    let host = Platform::host().to_string();
    let mut fixture = Fixture::new(1);
    let entry = fixture.index_entry(&fixture.manifest.clone(), &host);
    let inner = fixture.put_index(&[entry]);
    let entry = fixture.index_entry(&inner, &host);
    let outer = fixture.put_index(&[entry]);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    TestHost::new().pull(&server).await.unwrap();

    let entry = fixture.index_entry(&outer, &host);
    fixture.put_index(&[entry]);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "indexes are nested more than");
    assert!(server.count("GET", "/manifests/") <= 4);
}

#[tokio::test]
async fn rejects_non_image_artifacts() {
    let chart = json!("application/vnd.cncf.helm.config.v1+json");
    let fixture = Fixture::with_manifest(1, |manifest| {
        manifest["config"]["mediaType"] = chart.clone();
    });
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Unsupported, "not a container image");
}

#[tokio::test]
async fn ignores_foreign_layer_urls() {
    let foreign_host = Server::start(|_, _| Reply::new(200, "elsewhere")).await;
    let url = format!("http://{}/layer", foreign_host.host());
    let fixture = Fixture::with_manifest(1, |manifest| {
        manifest["layers"][0]["urls"] = json!([url]);
        manifest["layers"][0]["mediaType"] =
            json!("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip");
    });
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    TestHost::new().pull(&server).await.unwrap();
    assert!(foreign_host.requests().is_empty());
}

#[tokio::test]
async fn duplicate_layer_is_downloaded_once() {
    let mut fixture = Fixture::new(1);
    let mut manifest: Value = serde_json::from_slice(&fixture.manifests["latest"].1).unwrap();
    let layer = manifest["layers"][0].clone();
    manifest["layers"] = json!([layer, layer]);
    fixture.put_manifest(
        OCI_MANIFEST,
        manifest.to_string().as_bytes(),
        Some("latest"),
    );
    let diff_id = &fixture.diff_ids[0].clone();
    let config = json!({"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [diff_id, diff_id]}});
    put_config(&mut fixture, &config.to_string());
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let image = TestHost::new().pull(&server).await.unwrap();
    assert_eq!(image.layers.len(), 2);
    assert_eq!(server.count("GET", fixture.layers[0].hex()), 1);

    let config = json!({"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [diff_id, Digest::of(b"x")]}});
    put_config(&mut fixture, &config.to_string());
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "is listed twice");
}

#[tokio::test]
async fn path_traversal_in_layer_fails_the_pull() {
    let archive = tar_builder()
        .file("a", b"x")
        .file("../../escaped", b"x")
        .finish();
    let fixture = Fixture::from_archives(&[archive], |_| {});
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let error = TestHost::new().pull_fails(&server).await;
    assert_error(&error, Kind::Invalid, "../../escaped");
}

#[tokio::test]
async fn concurrent_pulls_share_downloads() {
    let fixture = Fixture::new(3);
    let server = faulty_registry(&fixture, |_, _, reply| reply).await;
    let test_host = TestHost::new();
    let pulls = (0..8).map(|_| test_host.pull(&server));
    for image in futures_util::future::join_all(pulls).await {
        assert_eq!(image.unwrap().id, fixture.config);
    }
    for layer in &fixture.layers {
        assert_eq!(server.count("GET", layer.hex()), 1);
    }
}
