//! Tests push and pull against the real `docker-registry`, and that corrupt or malicious layers are rejected.

use std::path::Path;

use crate::support::lab::{Lab, run};
use crate::support::registry::Registry;

/// Returns a lab with no local images, a registry that has `example/busybox:1`, and the image's reference
/// there.
fn lab_and_registry(test: &str) -> (Lab, Registry, String) {
    let lab = Lab::with_busybox(test);
    let registry = Registry::start(&lab);
    let image = registry.reference("example/busybox:1");
    lab.orc(["tag", "example/busybox:1", &image]).ok();
    assert_eq!(lab.orc(["push", &image]).ok().trim_end(), image);
    lab.orc(["rmi", &image, "example/busybox:1"]).ok();
    assert_eq!(lab.orc(["images", "-q"]).ok(), "");
    (lab, registry, image)
}

/// Returns an image's layer digests, read from the registry with `skopeo`.
fn layers(lab: &Lab, image: &str) -> Vec<String> {
    let raw = lab
        .exec([
            "skopeo",
            "inspect",
            "--raw",
            "--tls-verify=false",
            &format!("docker://{image}"),
        ])
        .ok();
    let manifest: serde_json::Value = serde_json::from_str(&raw).expect("parse the manifest");
    let layers = manifest["layers"]
        .as_array()
        .expect("the manifest has no layers");
    layers
        .iter()
        .map(|layer| {
            layer["digest"]
                .as_str()
                .expect("the digest is missing")
                .to_owned()
        })
        .collect()
}

#[test]
fn push_and_pull_preserve_image_id() {
    let lab = Lab::with_busybox("push");
    let registry = Registry::start(&lab);
    let image = registry.reference("example/busybox:1");
    let id = lab
        .orc(["inspect", "-f", "{{.Id}}", "example/busybox:1"])
        .ok();
    lab.orc(["tag", "example/busybox:1", &image]).ok();
    lab.orc(["push", &image]).ok();
    lab.orc(["rmi", &image, "example/busybox:1"]).ok();
    let output = lab
        .orc(["run", "--rm", &image, "echo", "pulled and run"])
        .ok();
    assert_eq!(output, "pulled and run\n");
    assert_eq!(lab.orc(["inspect", "-f", "{{.Id}}", &image]).ok(), id);
    let again = lab.orc(["pull", &image]);
    let last: Vec<&str> = again.stdout.lines().collect();
    assert!(last[0].contains("up to date"), "{again}");
    assert_eq!(last[1..], [image.as_str()]);
    for (command, digest) in [("pull", "Digest: sha256:"), ("push", "1: digest: sha256:")] {
        let script = format!("exec bash -c 'exec -a docker orc {command} {image}'");
        let printed = lab.sh(lab.path(), &script).ok();
        assert!(printed.starts_with(digest), "{printed}");
    }
    let untag_events = format!(
        "start=$(date +%s.%N) && orc rmi {image} >/dev/null &&
         orc events --since $start --until $(date +%s.%N) -f event=untag | wc -l"
    );
    assert_eq!(lab.sh(lab.path(), &untag_events).ok(), "1\n");
}

#[test]
fn up_pulls_what_is_missing() {
    let (lab, _registry, _) = lab_and_registry("uppull");
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("compose-examples/hello");
    let before = lab.snapshot();
    lab.sh(&example, "REGISTRY=localhost:5001/ orc up -d").ok();
    let names = lab.orc(["ps", "--format", "{{.Names}} {{.Image}}"]).ok();
    assert_eq!(names, "hello-web-1 localhost:5001/example/busybox:1\n");
    lab.sh(&example, "REGISTRY=localhost:5001/ orc down --rmi all")
        .ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn pull_by_digest() {
    let (lab, _registry, image) = lab_and_registry("digest");
    lab.orc(["pull", &image]).ok();
    let by_digest = lab
        .orc(["inspect", "-f", "{{index .RepoDigests 0}}", &image])
        .ok();
    let by_digest = by_digest.trim();
    assert!(by_digest.contains("@sha256:"), "{by_digest}");
    lab.orc(["rmi", &image]).ok();
    lab.orc(["pull", by_digest]).ok();
    lab.orc(["run", "--rm", by_digest, "true"]).ok();
    for filter in ["dangling=true", "dangling=false"] {
        assert_ne!(lab.orc(["images", "-q", "-f", filter]).ok(), "", "{filter}");
    }
    let (name, digest) = by_digest.split_at(by_digest.len() - 4);
    let wrong = format!("{name}{}", if digest == "0000" { "1111" } else { "0000" });
    let text = lab.orc(["pull", &wrong]).expect_failure();
    assert!(text.contains("sha256:"), "{text}");
}

/// Corrupts the image's layer in the registry. Asserts that the pull fails with one of the `expected`
/// messages and leaks nothing, and that it succeeds once the layer is restored.
fn assert_corrupt_layer_rejected(test: &str, corrupt: impl Fn(&Path), expected: &[&str]) {
    let (lab, registry, image) = lab_and_registry(test);
    let blob = registry.blob_path(&layers(&lab, &image)[0]);
    let original = std::fs::read(&blob).expect("read the blob");
    let before = lab.snapshot();
    corrupt(&blob);
    let text = lab.orc(["pull", &image]).expect_failure();
    assert_eq!(
        text.lines()
            .filter(|line| line.starts_with("orc: "))
            .count(),
        1,
        "{text}"
    );
    assert!(expected.iter().any(|word| text.contains(word)), "{text}");
    assert!(text.contains(&image), "{text}");
    before.assert_no_leaks(&lab);
    std::fs::write(&blob, original).expect("restore the blob");
    lab.orc(["pull", &image]).ok();
    lab.orc(["run", "--rm", &image, "true"]).ok();
}

#[test]
fn a_layer_with_the_wrong_digest_is_refused() {
    let flip = |blob: &Path| {
        let mut bytes = std::fs::read(blob).expect("read the blob");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(blob, bytes).expect("corrupt the blob");
    };
    assert_corrupt_layer_rejected("wrongdigest", flip, &["digest"]);
}

#[test]
fn a_truncated_layer_is_refused() {
    let truncate = |blob: &Path| {
        let bytes = std::fs::read(blob).expect("read the blob");
        std::fs::write(blob, &bytes[..bytes.len() / 2]).expect("corrupt the blob");
    };
    assert_corrupt_layer_rejected("truncated", truncate, &["size", "bytes", "digest"]);
}

/// Pushes an image whose only layer is the `layer.tar` that `script` writes, and returns its reference.
fn push_image_with_layer(lab: &Lab, registry: &Registry, script: &str) -> String {
    let layout = lab.path().join("layout");
    let blobs = layout.join("blobs/sha256");
    std::fs::create_dir_all(&blobs).expect("create the directory");
    lab.sh(&layout, script).ok();
    let add = |name: &str| -> (String, u64) {
        let file = layout.join(name);
        let sum = run(std::process::Command::new("sha256sum").arg(&file)).ok();
        let hex = sum
            .split(' ')
            .next()
            .expect("the digest is missing")
            .to_owned();
        let size = std::fs::metadata(&file)
            .expect("write or stat the file")
            .len();
        std::fs::rename(&file, blobs.join(&hex)).expect("move the file into the blob directory");
        (format!("sha256:{hex}"), size)
    };
    let (layer, layer_size) = add("layer.tar");
    let config = format!(
        r#"{{"architecture":"amd64","os":"linux","config":{{"Cmd":["sh"]}},"rootfs":{{"type":"layers","diff_ids":["{layer}"]}}}}"#
    );
    std::fs::write(layout.join("config.json"), config).expect("write or stat the file");
    let (config, config_size) = add("config.json");
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"{config}","size":{config_size}}},"layers":[{{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"{layer}","size":{layer_size}}}]}}"#
    );
    std::fs::write(layout.join("manifest.json"), manifest).expect("write or stat the file");
    let (manifest, manifest_size) = add("manifest.json");
    let index = format!(
        r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{manifest}","size":{manifest_size},"annotations":{{"org.opencontainers.image.ref.name":"1"}}}}]}}"#
    );
    std::fs::write(layout.join("index.json"), index).expect("write or stat the file");
    std::fs::write(
        layout.join("oci-layout"),
        r#"{"imageLayoutVersion":"1.0.0"}"#,
    )
    .expect("write or stat the file");
    let image = registry.reference("evil:1");
    let source = format!("oci:{}:1", layout.display());
    let policy = lab.path().join("policy.json");
    std::fs::write(
        &policy,
        r#"{"default":[{"type":"insecureAcceptAnything"}]}"#,
    )
    .expect("write or stat the file");
    lab.exec([
        "skopeo",
        "copy",
        "--policy",
        &policy.display().to_string(),
        "--dest-tls-verify=false",
        &source,
        &format!("docker://{image}"),
    ])
    .ok();
    image
}

fn assert_malicious_layer_rejected(test: &str, script: &str, expected: &str) {
    let (lab, registry, good) = lab_and_registry(test);
    let image = push_image_with_layer(&lab, &registry, script);
    let before = lab.snapshot();
    let text = lab.orc(["pull", &image]).expect_failure();
    assert_eq!(
        text.lines()
            .filter(|line| line.starts_with("orc: "))
            .count(),
        1,
        "{text}"
    );
    assert!(text.contains(expected) && text.contains(&image), "{text}");
    before.assert_no_leaks(&lab);
    assert!(!lab.path().join("escaped").exists());
    lab.orc(["pull", &good]).ok();
}

#[test]
fn layer_with_path_traversal_is_rejected() {
    let script =
        "echo bad > escaped && tar -P --transform 's#^#../../../../#' -cf layer.tar escaped";
    assert_malicious_layer_rejected("dotdot", script, "../../../../escaped");
}

#[test]
fn layer_that_writes_through_symlink_is_rejected() {
    let script = "ln -s ../../../../.. out && tar -cf layer.tar out && rm out \
                  && mkdir -p out/tmp && echo bad > out/tmp/escaped && tar -rf layer.tar out/tmp/escaped";
    assert_malicious_layer_rejected("linkout", script, "out/tmp/escaped");
}

#[test]
fn skopeo_reads_what_orc_saved() {
    let lab = Lab::with_busybox("save");
    let archive = lab.path().join("saved.tar").display().to_string();
    lab.orc(["save", "-o", &archive, "example/busybox:1"]).ok();
    let config = lab
        .exec([
            "skopeo",
            "inspect",
            "--config",
            &format!("docker-archive:{archive}"),
        ])
        .ok();
    assert!(config.contains("\"Cmd\""), "{config}");
    lab.orc(["rmi", "example/busybox:1"]).ok();
    let loaded = lab.orc(["load", "-i", &archive]).ok();
    assert!(loaded.contains("example/busybox:1"), "{loaded}");
    lab.orc(["run", "--rm", "example/busybox:1", "true"]).ok();
}
