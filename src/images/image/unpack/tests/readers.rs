//! A table of every code path in this crate that reads an archive.
//!
//! Each reader takes the tar streams of a test case and returns the resulting directories or an error. Add a
//! row for every new reader; `corpus.rs` runs the corpus through all of them.

use std::io::Read;
use std::path::PathBuf;

use serde_json::json;

use orc_base::fs::Durability;
use orc_base::{Error, Id, Result};
use orc_hostile::model::WhiteoutMode;
use orc_hostile::registry::Registry;
use orc_hostile::sentinel::Sentinel;
use orc_linux::root::Root;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::archive::import::ImportOptions;
use crate::image::Image;
use crate::images::Images;
use crate::store::layers::Layers;
use crate::transfer::pull::PullOptions;
use crate::unpack::build_input;
use orc_archive::compression::Compression;
use orc_archive::limits::Limits;
use orc_archive::linux::files::{self, ExtractOptions};
use orc_archive::linux::removal;
use orc_archive::stream::StreamMonitor;
use orc_host::progress::Silent;
use orc_hostile::builder::tar_builder;
use orc_registry::client::config::RegistryConfig;
use orc_registry::oci::manifest::{OCI_CONFIG, OCI_INDEX, OCI_LAYER, OCI_MANIFEST};

/// An entry point that accepts archives.
pub(super) struct Reader {
    pub(super) name: &'static str,
    /// How it treats whiteouts.
    pub(super) whiteout_mode: WhiteoutMode,
    pub(super) supports_multiple_layers: bool,
    /// Whether it is given the expected digest in advance.
    pub(super) verifies_digest: bool,
    /// Whether it unpacks layers concurrently, so that either of two invalid layers may be the one reported.
    pub(super) is_concurrent: bool,
    /// Whether it must reject every case, because it expects an image archive and not a layer.
    pub(super) rejects_all: bool,
    pub(super) unpack: UnpackFn,
}

/// Returns the unpacked directories, topmost first.
type UnpackFn = fn(&Harness, &[Vec<u8>]) -> Result<Vec<PathBuf>>;

pub(super) const READERS: [Reader; 8] = [
    Reader {
        name: "layer",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: true,
        verifies_digest: true,
        is_concurrent: false,
        rejects_all: false,
        unpack: unpack_layers,
    },
    Reader {
        name: "pull",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: true,
        verifies_digest: true,
        is_concurrent: true,
        rejects_all: false,
        unpack: pull,
    },
    Reader {
        name: "load of Docker's format",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: true,
        verifies_digest: true,
        is_concurrent: false,
        rejects_all: false,
        unpack: load_docker,
    },
    Reader {
        name: "load of an OCI layout",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: true,
        verifies_digest: true,
        is_concurrent: false,
        rejects_all: false,
        unpack: load_oci,
    },
    Reader {
        name: "load of the archive itself",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: false,
        verifies_digest: false,
        is_concurrent: false,
        rejects_all: true,
        unpack: load_as_image_archive,
    },
    Reader {
        name: "import",
        whiteout_mode: WhiteoutMode::Layer,
        supports_multiple_layers: false,
        verifies_digest: false,
        is_concurrent: false,
        rejects_all: false,
        unpack: import,
    },
    Reader {
        name: "files into a tree",
        whiteout_mode: WhiteoutMode::Plain,
        supports_multiple_layers: true,
        verifies_digest: false,
        is_concurrent: false,
        rejects_all: false,
        unpack: files,
    },
    Reader {
        name: "files of a build",
        whiteout_mode: WhiteoutMode::Build,
        supports_multiple_layers: true,
        verifies_digest: false,
        is_concurrent: false,
        rejects_all: false,
        unpack: unpack_build_input,
    },
];

const IMAGE_NAME: &str = "hostile/image:latest";

/// An image store and a mock registry, next to a sentinel tree that must stay unchanged.
pub(super) struct Harness {
    pub(super) sentinel: Sentinel,
    images: Images,
    registry: Registry,
    runtime: tokio::runtime::Runtime,
    baseline_files: Vec<PathBuf>,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with_sentinel(Sentinel::new())
    }

    /// The kernel does not mount an image from tmpfs.
    pub(super) fn on_disk() -> Self {
        Self::with_sentinel(Sentinel::new_in("/var/tmp".as_ref()))
    }

    fn with_sentinel(trap: Sentinel) -> Self {
        std::fs::create_dir(trap.path().join("empty")).unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let images = {
            let _inside = runtime.enter();
            let config = RegistryConfig::default();
            Images::open_with(&trap.path().join("images"), config, Durability::Process).unwrap()
        };
        let mut harness = Self {
            sentinel: trap,
            images,
            registry: Registry::start().unwrap(),
            runtime,
            baseline_files: Vec::new(),
        };
        harness.assert_still_works();
        harness.baseline_files = harness.files();
        harness
    }

    /// Asserts that a valid archive can still be imported.
    pub(super) fn assert_still_works(&self) {
        let good = tar_builder().directory("d").file("d/f", b"good").finish();
        let lowers = import(self, &[good]).unwrap();
        assert_eq!(std::fs::read(lowers[0].join("d/f")).unwrap(), b"good");
        self.reset();
    }

    /// Removes every image and waits until only the baseline files remain.
    pub(super) fn reset(&self) {
        for image in self.images.list().unwrap() {
            let name = image.id.to_string();
            self.images.remove(&name, true, &|_| None).unwrap();
        }
        self.registry.clear();
        Layers::open(&self.sentinel.path().join("layers"))
            .unwrap()
            .unmount_all()
            .unwrap();
        for name in ["layers", "tree"] {
            // Untrusted archives can create trees deeper than `PATH_MAX`.
            removal::remove_tree(&self.sentinel.path().join(name)).unwrap();
        }
        if self.baseline_files.is_empty() {
            return;
        }
        for _ in 0..1_000 {
            if self.files() == self.baseline_files {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        assert_eq!(self.files(), self.baseline_files, "files were leaked");
    }

    fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let mut pending = vec![self.sentinel.path().join("images")];
        while let Some(directory) = pending.pop() {
            for path in orc_base::fs::list(&directory).unwrap() {
                match path.is_dir() && !path.is_symlink() {
                    true => pending.push(path),
                    false => files.push(path),
                }
            }
        }
        files.sort();
        files
    }

    /// The image's layer directories, topmost first.
    fn lowers(&self, image: &Image) -> Result<Vec<PathBuf>> {
        let container = Id::random();
        let snapshot = self.images.create_snapshot(&container, &image.id)?;
        self.images.remove_snapshot(&container)?;
        Ok(snapshot.lowers)
    }

    fn load(&self, tar: &[u8]) -> Result<Vec<PathBuf>> {
        let loaded = self.runtime.block_on(self.images.load(tar, &Silent))?;
        match &loaded[..] {
            [single] => self.lowers(&single.image),
            other => Err(Error::internal(format!("{} images", other.len()))),
        }
    }
}

/// The diff ID that an attacker would declare: the digest of whatever decompresses.
fn diff_id(stream: &[u8]) -> Digest {
    let mut bytes = Vec::new();
    if let Ok(compression) = Compression::detect(stream)
        && let Ok(mut decoder) = compression.decoder(stream)
    {
        // A bomb is rejected before its digest is compared, so a prefix is enough.
        let _ = decoder.by_ref().take(64 << 20).read_to_end(&mut bytes);
    }
    Digest::of(&bytes)
}

fn config(streams: &[Vec<u8>]) -> Vec<u8> {
    let diff_ids: Vec<_> = streams.iter().map(|stream| diff_id(stream)).collect();
    let config = json!({
        "os": "linux",
        "architecture": orc_registry::oci::platform::Platform::host().architecture,
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    });
    config.to_string().into_bytes()
}

/// Returns the manifest for these layers and all blobs that it references.
fn manifest_and_blobs(config: &[u8], streams: &[Vec<u8>]) -> (Vec<u8>, Vec<Vec<u8>>) {
    let layers: Vec<_> = streams
        .iter()
        .map(|stream| {
            let compression = Compression::detect(stream).unwrap_or(Compression::None);
            let media_type = match compression {
                Compression::None => OCI_LAYER,
                other => other.media_type(),
            };
            json!({"mediaType": media_type, "digest": Digest::of(stream), "size": stream.len()})
        })
        .collect();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": {"mediaType": OCI_CONFIG, "digest": Digest::of(config), "size": config.len()},
        "layers": layers,
    });
    let mut blobs = streams.to_vec();
    blobs.push(config.to_vec());
    (manifest.to_string().into_bytes(), blobs)
}

fn unpack_layers(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    let store = Layers::open(&harness.sentinel.path().join("layers"))?;
    let mut diff_ids = Vec::new();
    for stream in streams {
        let diff_id = diff_id(stream);
        store.unpack(
            &diff_id,
            &stream[..],
            &StreamMonitor::default(),
            &mut |_| (),
        )?;
        diff_ids.push(diff_id);
    }
    store.stack(&diff_ids)
}

fn pull(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    pull_with_config(harness, &config(streams), streams)
}

pub(super) fn pull_with_config(
    harness: &Harness,
    config: &[u8],
    streams: &[Vec<u8>],
) -> Result<Vec<PathBuf>> {
    let (manifest, blobs) = manifest_and_blobs(config, streams);
    let registry = &harness.registry;
    for blob in &blobs {
        registry.add_blob("hostile/image", Digest::of(blob).as_str(), blob);
    }
    for reference in ["latest", Digest::of(&manifest).as_str()] {
        registry.add_manifest("hostile/image", reference, OCI_MANIFEST, &manifest);
    }
    let reference = Reference::parse(&format!("{}/{IMAGE_NAME}", registry.host()))?;
    let options = PullOptions::default();
    let pulled = harness.images.pull(&reference, &options, &Silent);
    harness.lowers(&harness.runtime.block_on(pulled)?)
}

fn load_docker(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    load_docker_with_config(harness, &config(streams), streams)
}

pub(super) fn load_docker_with_config(
    harness: &Harness,
    config: &[u8],
    streams: &[Vec<u8>],
) -> Result<Vec<PathBuf>> {
    let names: Vec<_> = (0..streams.len())
        .map(|n| format!("{n}/layer.tar"))
        .collect();
    let manifest = json!([{"Config": "config.json", "RepoTags": [IMAGE_NAME], "Layers": names}]);
    let start = tar_builder()
        .file("config.json", config)
        .file("manifest.json", manifest.to_string().as_bytes());
    let pairs = names.iter().zip(streams);
    let tar = pairs.fold(start, |tar, (name, stream)| tar.file(name, stream));
    harness.load(&tar.finish())
}

fn load_oci(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    let (manifest, mut blobs) = manifest_and_blobs(&config(streams), streams);
    let index = json!({
        "schemaVersion": 2,
        "mediaType": OCI_INDEX,
        "manifests": [{
            "mediaType": OCI_MANIFEST,
            "digest": Digest::of(&manifest),
            "size": manifest.len(),
            "annotations": {"io.containerd.image.name": format!("docker.io/{IMAGE_NAME}")},
        }],
    });
    blobs.push(manifest);
    let start = tar_builder()
        .file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)
        .file("index.json", index.to_string().as_bytes());
    let tar = blobs.iter().fold(start, |tar, blob| {
        tar.file(&format!("blobs/sha256/{}", Digest::of(blob).hex()), blob)
    });
    harness.load(&tar.finish())
}

fn load_as_image_archive(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    harness.load(&streams[0])
}

fn import(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    let options = ImportOptions {
        reference: Some(Reference::parse(IMAGE_NAME)?),
        ..ImportOptions::default()
    };
    let imported = harness.images.import(&streams[0][..], options);
    harness.lowers(&harness.runtime.block_on(imported)?)
}

/// Extracts the streams into one tree in order, like `cp` into a container.
fn files(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    let directory = harness.sentinel.path().join("tree");
    std::fs::create_dir(&directory)?;
    for stream in streams {
        let root = Root::open(&directory)?;
        let received = files::receive(root, ExtractOptions::default(), &stream[..]);
        harness.runtime.block_on(received)?;
    }
    Ok(vec![directory])
}

/// The path used for build contexts and for archives that `ADD` unpacks.
fn unpack_build_input(harness: &Harness, streams: &[Vec<u8>]) -> Result<Vec<PathBuf>> {
    let directory = harness.sentinel.path().join("tree");
    std::fs::create_dir(&directory)?;
    let open = std::fs::File::open(&directory)?;
    for stream in streams {
        build_input::unpack(&stream[..], &open, None, Limits::default(), &|| Ok(()))?;
    }
    Ok(vec![directory])
}
