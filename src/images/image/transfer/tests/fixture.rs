//! A test image and the correct registry responses for it, which tests modify to inject faults.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use orc_notation::digest::Digest;

use crate::transfer::tests::scripted::{Reply, Request};
use orc_hostile::builder::{gzip, tar_builder};
use orc_registry::oci::manifest::{
    DOCKER_LAYER_GZIP, OCI_CONFIG, OCI_INDEX, OCI_LAYER_GZIP, OCI_MANIFEST,
};

/// The repository that every test pulls from.
pub(super) const REPOSITORY: &str = "test/app";

/// The contents of a mock registry.
#[derive(Debug, Clone)]
pub(super) struct Fixture {
    pub(super) blobs: BTreeMap<Digest, Vec<u8>>,
    /// Media type and bytes, keyed by both tag and digest.
    pub(super) manifests: BTreeMap<String, (String, Vec<u8>)>,
    pub(super) layers: Vec<Digest>,
    pub(super) diff_ids: Vec<Digest>,
    pub(super) config: Digest,
    pub(super) manifest: Digest,
}

impl Fixture {
    /// An image tagged `latest` with `layers` layers, each holding one file of random bytes.
    pub(super) fn new(layers: usize) -> Self {
        Self::with_manifest(layers, |_| {})
    }

    /// Like `new`, but lets `change` edit the manifest.
    pub(super) fn with_manifest(layers: usize, change: impl Fn(&mut Value)) -> Self {
        let archives: Vec<_> = (0..layers)
            .map(|index| {
                let bytes: Vec<u8> = (0..256)
                    .flat_map(|_| orc_base::id::random_bytes::<1024>())
                    .collect();
                tar_builder()
                    .file(&format!("file-{index}"), &bytes)
                    .finish()
            })
            .collect();
        Self::from_archives(&archives, change)
    }

    pub(super) fn from_archives(archives: &[Vec<u8>], change: impl Fn(&mut Value)) -> Self {
        let mut blobs = BTreeMap::new();
        let mut add_blob = |bytes: Vec<u8>| {
            let digest = Digest::of(&bytes);
            let size = bytes.len();
            blobs.insert(digest.clone(), bytes);
            (digest, size)
        };
        let diff_ids: Vec<Digest> = archives.iter().map(|tar| Digest::of(tar)).collect();
        let layers: Vec<(Digest, usize)> = archives.iter().map(|tar| add_blob(gzip(tar))).collect();
        let config = json!({
            "os": "linux",
            "architecture": orc_registry::oci::platform::Platform::host().architecture,
            "config": {"Cmd": ["/file-0"]},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        let (config, config_size) = add_blob(config.to_string().into_bytes());
        let mut manifest = json!({
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": {"mediaType": OCI_CONFIG, "digest": config, "size": config_size},
            "layers": layers
                .iter()
                .map(|(digest, size)| json!({
                    "mediaType": OCI_LAYER_GZIP, "digest": digest, "size": size,
                }))
                .collect::<Vec<_>>(),
        });
        change(&mut manifest);
        let bytes = manifest.to_string().into_bytes();
        let mut fixture = Self {
            blobs,
            manifests: BTreeMap::new(),
            layers: layers.into_iter().map(|(digest, _)| digest).collect(),
            diff_ids,
            config,
            manifest: Digest::of(&bytes),
        };
        fixture.put_manifest(OCI_MANIFEST, &bytes, Some("latest"));
        fixture
    }

    /// Stores a manifest under its digest and, if given, under `tag`.
    pub(super) fn put_manifest(
        &mut self,
        media_type: &str,
        bytes: &[u8],
        tag: Option<&str>,
    ) -> Digest {
        let digest = Digest::of(bytes);
        let entry = (media_type.to_owned(), bytes.to_owned());
        self.manifests.insert(digest.to_string(), entry.clone());
        if let Some(tag) = tag {
            self.manifests.insert(tag.to_owned(), entry);
        }
        digest
    }

    /// Stores an index with these entries under the tag `latest`.
    pub(super) fn put_index(&mut self, entries: &[Value]) -> Digest {
        let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries});
        self.put_manifest(OCI_INDEX, index.to_string().as_bytes(), Some("latest"))
    }

    /// The index entry for a stored manifest.
    pub(super) fn index_entry(&self, digest: &Digest, platform: &str) -> Value {
        let (media_type, bytes) = &self.manifests[digest.as_str()];
        let (os, architecture) = platform.split_once('/').unwrap();
        json!({
            "mediaType": media_type, "digest": digest, "size": bytes.len(),
            "platform": {"os": os, "architecture": architecture},
        })
    }

    pub(super) fn blob_path(digest: &Digest) -> String {
        format!("/v2/{REPOSITORY}/blobs/{digest}")
    }

    pub(super) fn manifest_path(reference: &str) -> String {
        format!("/v2/{REPOSITORY}/manifests/{reference}")
    }

    /// The response of a conforming read-only registry.
    pub(super) fn respond(&self, request: &Request) -> Reply {
        if request.path == "/v2/" {
            return Reply::new(200, "{}");
        }
        let path = request.path.strip_prefix(&format!("/v2/{REPOSITORY}/"));
        if let Some(reference) = path.and_then(|path| path.strip_prefix("manifests/")) {
            return match self.manifests.get(reference) {
                Some((media_type, bytes)) => Reply::new(200, bytes.clone())
                    .header("Content-Type", media_type)
                    .header("Docker-Content-Digest", Digest::of(bytes).as_str()),
                None => not_found("MANIFEST_UNKNOWN", "manifest unknown"),
            };
        }
        let digest = path
            .and_then(|path| path.strip_prefix("blobs/"))
            .and_then(|digest| Digest::parse(digest).ok());
        match digest.and_then(|digest| self.blobs.get(&digest)) {
            Some(bytes) => blob_reply(request, bytes),
            None => not_found("BLOB_UNKNOWN", "blob unknown to registry"),
        }
    }
}

/// Serves a blob, honouring the `Range` header.
pub(super) fn blob_reply(request: &Request, bytes: &[u8]) -> Reply {
    let total = bytes.len();
    match request.range_start() {
        Some(start) if start < total => {
            let range = format!("bytes {start}-{}/{total}", total - 1);
            Reply::new(206, &bytes[start..]).header("Content-Range", range)
        }
        Some(_) => Reply::new(416, ""),
        None => Reply::new(200, bytes),
    }
}

/// A 404 in the error format of the distribution specification.
pub(super) fn not_found(code: &str, message: &str) -> Reply {
    let body = json!({"errors": [{"code": code, "message": message, "detail": {}}]});
    Reply::new(404, body.to_string()).header("Content-Type", "application/json")
}

/// Replaces the OCI media types in a manifest with Docker's.
pub(super) fn use_docker_media_types(manifest: &mut Value) {
    manifest["mediaType"] = json!(orc_registry::oci::manifest::DOCKER_MANIFEST);
    manifest["config"]["mediaType"] = json!(orc_registry::oci::manifest::DOCKER_CONFIG);
    for layer in manifest["layers"].as_array_mut().unwrap() {
        layer["mediaType"] = json!(DOCKER_LAYER_GZIP);
    }
}
