//! Tests of import, save and load through the crate's public API.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::json;

use orc_base::fs::Durability;
use orc_base::{Kind, Result};
use orc_host::image::{ImageConfig, Progress};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::archive::import::ImportOptions;
use crate::archive::load::LoadedImage;
use crate::image::Image;
use crate::images::Images;
use orc_archive::entry::EntryKind;
use orc_archive::reader::Reader;
use orc_host::progress::{ProgressSink, Silent};
use orc_hostile::builder::{TarBuilder, bzip2, gzip, tar_builder, xz};
use orc_registry::client::config::RegistryConfig;

struct Fixture {
    dir: tempfile::TempDir,
    images: Images,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let images = open(dir.path());
    Fixture { dir, images }
}

fn open(directory: &Path) -> Images {
    Images::open_with(directory, RegistryConfig::default(), Durability::Process).unwrap()
}

fn import_options(name: &str, cmd: &[&str]) -> ImportOptions {
    ImportOptions {
        platform: None,
        reference: Some(Reference::parse(name).unwrap()),
        config: ImageConfig {
            command: (!cmd.is_empty()).then(|| cmd.iter().map(|arg| (*arg).into()).collect()),
            ..ImageConfig::default()
        },
        message: None,
    }
}

fn rootfs() -> Vec<u8> {
    tar_builder()
        .directory("./")
        .directory("bin/")
        .file("bin/sh", b"#!")
        .link(b'2', "sh", "/bin/sh")
        .finish()
}

impl Fixture {
    async fn import(&self, name: &str, tar: &[u8]) -> Result<Image> {
        self.images.import(tar, import_options(name, &[])).await
    }

    async fn save(&self, names: &[&str]) -> Result<Vec<u8>> {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut out = Vec::new();
        self.images.save(&names, &mut out).await?;
        Ok(out)
    }

    async fn load(&self, tar: &[u8]) -> Result<Vec<LoadedImage>> {
        self.images.load(tar, &Silent).await
    }

    /// All files in the store except the catalog files and the reserve.
    fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let mut pending = vec![self.dir.path().to_owned()];
        while let Some(directory) = pending.pop() {
            // A cancelled import may be removing it.
            for path in orc_base::fs::list(&directory).unwrap() {
                match path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
                    true => pending.push(path),
                    false
                        if ["images.json", "images.copy.json", "reserve"]
                            .iter()
                            .any(|name| path.ends_with(name)) => {}
                    false => files.push(path),
                }
            }
        }
        files
    }
}

/// Returns the regular files of an archive by name.
fn contents(tar: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut reader = Reader::new(tar);
    let mut files = BTreeMap::new();
    while let Some(entry) = reader.next_entry().unwrap() {
        let mut bytes = Vec::new();
        let is_file = matches!(entry.kind, EntryKind::File(_));
        reader
            .read_data(&mut |chunk| {
                bytes.extend_from_slice(chunk);
                Ok(())
            })
            .unwrap();
        if is_file {
            files.insert(String::from_utf8(entry.name).unwrap(), bytes);
        }
    }
    files
}

fn pack(files: &[(String, Vec<u8>)]) -> TarBuilder {
    files
        .iter()
        .fold(tar_builder(), |tape, (name, bytes)| tape.file(name, bytes))
}

/// An image config with these diff IDs.
fn config(diff_ids: &[Digest]) -> Vec<u8> {
    let rootfs = json!({"type": "layers", "diff_ids": diff_ids});
    json!({"architecture": "amd64", "os": "linux", "config": {"User": "7"}, "rootfs": rootfs})
        .to_string()
        .into_bytes()
}

/// An archive as Docker before 25 saved it: one directory per layer, and shared layers as symlinks.
fn legacy_docker_archive(names: &[&str]) -> TarBuilder {
    let layer = tar_builder().file("f", b"layer").finish();
    let diff_id = Digest::of(&layer);
    let manifest = json!([{
        "Config": "abc.json",
        "RepoTags": names,
        "Layers": ["one/layer.tar", "two/layer.tar"]
    }]);
    tar_builder()
        .file("abc.json", &config(&[diff_id.clone(), diff_id]))
        .directory("one/")
        .file("one/VERSION", b"1.0")
        .file("one/layer.tar", &layer)
        .directory("two/")
        .link(b'2', "two/layer.tar", "../one/layer.tar")
        .file("manifest.json", manifest.to_string().as_bytes())
        .file("repositories", b"{}")
}

#[tokio::test]
async fn import_creates_image() {
    let fixture = fixture();
    let mut options = import_options("app:1", &["sh"]);
    options.config.env = vec!["A=b".into()];
    let image = fixture.images.import(&rootfs()[..], options).await.unwrap();
    assert_eq!(image.config.command.as_deref().unwrap(), ["sh"]);
    assert_eq!(image.config.env, ["A=b"]);
    assert_eq!(image.history[0].comment, "Imported from -");
    assert_eq!((image.os.as_str(), image.size_bytes), ("linux", 2));
    assert!(image.created.is_some());
    assert_eq!(fixture.images.find("app:1").unwrap(), image);
    let container = orc_base::Id::random();
    let snapshot = fixture
        .images
        .create_snapshot(&container, &image.id)
        .unwrap();
    let shell = snapshot.lowers[0].join("bin/sh");
    assert_eq!(std::fs::read(shell).unwrap(), b"#!");
    assert_eq!(
        fixture.images.snapshot(&container, &image.id).unwrap(),
        snapshot
    );
    fixture.images.remove_snapshot(&container).unwrap();
    assert!(fixture.images.snapshot(&container, &image.id).is_err());
}

#[tokio::test]
async fn any_compression_gives_the_same_layer() {
    let tar = rootfs();
    let zstd = zstd::stream::encode_all(&tar[..], 1).unwrap();
    for bytes in [tar.clone(), gzip(&tar), zstd] {
        let fixture = fixture();
        let image = fixture.import("app", &bytes).await.unwrap();
        assert_eq!(image.layers, [Digest::of(&tar)]);
        fixture.images.remove("app", false, &|_| None).unwrap();
        assert!(fixture.files().is_empty(), "{:?}", fixture.files());
    }
}

#[tokio::test]
async fn a_bad_import_leaves_nothing() {
    let tar = rootfs();
    let packed = gzip(&tar);
    let escape = tar_builder().file("a", b"x").file("../b", b"x").finish();
    for (bytes, kind, text) in [
        (&tar[..tar.len() - 1024], Kind::Invalid, "truncated"),
        (&tar[..700], Kind::Invalid, "truncated"),
        (&packed[..packed.len() - 9], Kind::Invalid, "truncated"),
        (b"", Kind::Invalid, "missing end-of-archive marker"),
        (b"<html>", Kind::Invalid, "truncated"),
        (b"LZIP\x01\0\0\0\0\0", Kind::Unsupported, "lzip"),
        (b"\xfd7zXZ\0\0\0\0\0", Kind::Invalid, "xz"),
        (b"BZh91AY&SY", Kind::Invalid, "bzip2"),
        (&escape, Kind::Invalid, "`../b`"),
    ] {
        let fixture = fixture();
        let error = fixture.import("app", bytes).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(text), "{error}");
        assert!(fixture.files().is_empty(), "{:?}", fixture.files());
        assert!(fixture.images.list().unwrap().is_empty());
        fixture.import("app", &tar).await.unwrap();
    }
    let fixture = fixture();
    // The config must be rejected before reading, because this source never ends.
    let endless = tokio::io::repeat(0);
    let import = fixture
        .images
        .import(endless, import_options("app", &["a\0b"]));
    let error = import.await.unwrap_err().to_string();
    assert!(error.contains("NUL byte"), "{error}");
}

#[tokio::test]
async fn save_is_reproducible_and_round_trips() {
    let fixture = fixture();
    let app = fixture.import("app:1", &rootfs()).await.unwrap();
    let other = fixture.import("other", &gzip(&rootfs())).await.unwrap();
    let target = Reference::parse("localhost:5000/app:2").unwrap();
    fixture.images.tag("app:1", &target).unwrap();
    let names = ["app:1", "localhost:5000/app:2", "other"];
    let saved = fixture.save(&names).await.unwrap();
    assert!(saved == fixture.save(&["other", names[1], names[0]]).await.unwrap());
    let other_host = self::fixture();
    let loaded = other_host.load(&saved).await.unwrap();
    assert_eq!(loaded.len(), 3);
    for name in names {
        let here = fixture.images.find(name).unwrap();
        let there = other_host.images.find(name).unwrap();
        assert_eq!((&there.id, &there.manifest), (&here.id, &here.manifest));
        assert_eq!(there.references, here.references);
    }
    assert!(saved == other_host.save(&names).await.unwrap());
    for image in [app, other] {
        other_host
            .images
            .remove(image.id.as_str(), true, &|_| None)
            .unwrap();
    }
    assert!(other_host.files().is_empty(), "{:?}", other_host.files());
}

#[tokio::test]
async fn a_saved_archive_is_both_formats() {
    let fixture = fixture();
    let image = fixture.import("app:1", &rootfs()).await.unwrap();
    let files = contents(&fixture.save(&["app:1"]).await.unwrap());
    let parse = |name: &str| -> serde_json::Value { serde_json::from_slice(&files[name]).unwrap() };
    let docker = parse("manifest.json");
    assert_eq!(docker[0]["RepoTags"], json!(["app:1"]));
    let config = docker[0]["Config"].as_str().unwrap();
    assert_eq!(config, format!("blobs/sha256/{}", image.id.hex()));
    assert!(files.contains_key(docker[0]["Layers"][0].as_str().unwrap()));
    let index = parse("index.json");
    assert_eq!(index["manifests"][0]["digest"], image.manifest.as_str());
    let annotations = &index["manifests"][0]["annotations"];
    assert_eq!(
        annotations["io.containerd.image.name"],
        "docker.io/library/app:1"
    );
    assert_eq!(annotations["org.opencontainers.image.ref.name"], "1");
    assert_eq!(parse("oci-layout")["imageLayoutVersion"], "1.0.0");
    assert!(parse("repositories")["app"]["1"].is_string());
    let nameless = contents(&fixture.save(&[image.id.short()]).await.unwrap());
    let docker: serde_json::Value = serde_json::from_slice(&nameless["manifest.json"]).unwrap();
    assert!(docker[0]["RepoTags"].is_null());
    assert!(!nameless.contains_key("repositories"));
}

#[tokio::test]
async fn save_rejects_missing_or_corrupt_blobs() {
    let fixture = fixture();
    assert!(fixture.save(&[]).await.is_err());
    assert_eq!(
        fixture.save(&["nope"]).await.unwrap_err().kind(),
        Kind::NotFound
    );
    fixture.import("app", &rootfs()).await.unwrap();
    let largest = fixture
        .files()
        .into_iter()
        .filter(|path| path.to_string_lossy().contains("blobs"));
    let largest = largest.max_by_key(|path| path.metadata().unwrap().size());
    let path = largest.unwrap();
    let original = std::fs::read(&path).unwrap();
    let mut bytes = original.clone();
    bytes[20] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let error = fixture.save(&["app"]).await.unwrap_err().to_string();
    assert!(error.contains("corrupt on disk"), "{error}");
    // Problems that the blob sizes reveal are reported before the first byte is written.
    let names = ["app".to_owned()];
    std::fs::write(&path, &original[1..]).unwrap();
    let error = fixture.images.prepare_save(&names).await.unwrap_err();
    assert!(error.to_string().contains("corrupt on disk"), "{error}");
    std::fs::remove_file(&path).unwrap();
    let error = fixture.images.prepare_save(&names).await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    let text = error.to_string();
    assert!(text.starts_with("save app: blob sha256:"), "{text}");
    assert!(text.contains("pull the image again"), "{text}");
}

#[tokio::test]
async fn loads_legacy_docker_archives() {
    for wrap in [Vec::clone, |bytes: &Vec<u8>| gzip(bytes)] {
        let fixture = fixture();
        let bytes = legacy_docker_archive(&["old:1", "old:2"]).finish();
        let loaded = fixture.load(&wrap(&bytes)).await.unwrap();
        let names: Vec<_> = loaded
            .iter()
            .map(|loaded_image| loaded_image.reference.as_ref().unwrap().familiar())
            .collect();
        assert_eq!(names, ["old:1", "old:2"]);
        let image = fixture.images.find("old:2").unwrap();
        assert_eq!((image.config.user.as_str(), image.layers.len()), ("7", 2));
        // The archive's metadata files are not kept.
        assert_eq!(fixture.files().len(), 3 + 2, "{:?}", fixture.files());
        let again = fixture.save(&["old:1"]).await.unwrap();
        let other_host = self::fixture();
        let loaded = other_host.load(&again).await.unwrap();
        assert_eq!(loaded[0].image.id, image.id);
    }
}

#[tokio::test]
async fn an_archive_without_names_loads_by_id() {
    let fixture = fixture();
    let loaded = fixture
        .load(&legacy_docker_archive(&[]).finish())
        .await
        .unwrap();
    assert_eq!(loaded[0].reference, None);
    let id = loaded[0].image.id.clone();
    assert_eq!(fixture.images.find(id.short()).unwrap().id, id);
}

#[tokio::test]
async fn load_reports_moved_tag() {
    #[derive(Default)]
    struct StatusRecorder(parking_lot::Mutex<Vec<String>>);
    impl ProgressSink for StatusRecorder {
        fn report(&self, event: Progress) {
            if event.layer.is_none() {
                self.0.lock().push(event.status);
            }
        }
    }
    let fixture = fixture();
    let old = fixture.import("app:1", &rootfs()).await.unwrap();
    let recorder = StatusRecorder::default();
    let archive = legacy_docker_archive(&["app:1"]).finish();
    let loaded = fixture.images.load(&archive[..], &recorder).await.unwrap();
    assert_ne!(loaded[0].image.id, old.id);
    assert_eq!(
        *recorder.0.lock(),
        [format!(
            "The image app:1 already exists, renaming the old one with ID {} to empty string",
            old.id
        ),]
    );
    assert!(
        fixture
            .images
            .find(old.id.as_str())
            .unwrap()
            .references
            .is_empty()
    );
    fixture.images.load(&archive[..], &recorder).await.unwrap();
    assert_eq!(recorder.0.lock().len(), 1, "the tag does not move again");
}

#[tokio::test]
async fn hostile_archives_leave_nothing() {
    let layer = tar_builder().file("f", b"layer").finish();
    let escape = tar_builder().file("../f", b"layer").finish();
    let digest_of = |bytes: &[u8]| Digest::of(bytes);
    let docker = |manifest: serde_json::Value, config: Vec<u8>, layer: &[u8]| {
        let files = [
            ("c.json".into(), config),
            ("l.tar".into(), layer.to_vec()),
            ("manifest.json".into(), manifest.to_string().into_bytes()),
        ];
        pack(&files).finish()
    };
    let good = || json!([{"Config": "c.json", "RepoTags": ["x:1"], "Layers": ["l.tar"]}]);
    let with = |key: &str, value: serde_json::Value| {
        let mut manifest = good();
        manifest[0][key] = value;
        manifest
    };
    let plain = config(&[digest_of(&layer)]);
    let index = |digest: &Digest| {
        let entry = json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": digest, "size": 1,
        });
        let index = json!({"schemaVersion": 2, "manifests": [entry]});
        tar_builder()
            .file("index.json", index.to_string().as_bytes())
            .finish()
    };
    let missing = format!("blob {} not found", digest_of(b"missing"));
    for (bytes, text) in [
        (b"".to_vec(), "missing end-of-archive marker"),
        (tar_builder().file("hello", b"x").finish(), "`import`"),
        (
            legacy_docker_archive(&["x"]).into_bytes(),
            "missing end-of-archive marker",
        ),
        (
            tar_builder().file("../manifest.json", b"[]").finish(),
            "`..`",
        ),
        (
            tar_builder().link(b'6', "fifo", "").finish(),
            "unexpected entry in an image archive",
        ),
        (
            tar_builder().file(".wh.x", b"").finish(),
            "unexpected entry in an image archive",
        ),
        (
            tar_builder().link(b'2', "l", "../../etc/passwd").finish(),
            "outside the archive",
        ),
        (
            tar_builder()
                .file("manifest.json", &vec![b' '; 5 << 20])
                .finish(),
            "file exceeds",
        ),
        (
            tar_builder().file("manifest.json", b"{}").finish(),
            "manifest.json",
        ),
        (
            tar_builder().file("index.json", b"[]").finish(),
            "index.json",
        ),
        (
            docker(with("Config", json!("../c.json")), plain.clone(), &layer),
            "`..`",
        ),
        (
            docker(with("Config", json!("/etc/passwd")), plain.clone(), &layer),
            "not found in the archive",
        ),
        (
            docker(with("Layers", json!(["no.tar"])), plain.clone(), &layer),
            "`no.tar` not found in",
        ),
        (
            docker(with("Layers", json!([])), plain.clone(), &layer),
            "0 layers",
        ),
        (
            docker(with("RepoTags", json!(["../x:1"])), plain.clone(), &layer),
            "../x",
        ),
        (
            docker(with("RepoTags", json!(["UPPER"])), plain.clone(), &layer),
            "UPPER",
        ),
        (docker(good(), b"{}".to_vec(), &layer), "config"),
        (
            docker(good(), config(&[digest_of(b"other")]), &layer),
            "the image config lists",
        ),
        (
            docker(good(), config(&[digest_of(&escape)]), &escape),
            "`../f`",
        ),
        (docker(good(), plain.clone(), b"no tar"), "layer"),
        (index(&digest_of(b"missing")), missing.as_str()),
        (
            pack(&[
                ("c.json".into(), plain.clone()),
                ("manifest.json".into(), good().to_string().into()),
            ])
            .link(b'2', "l.tar", "l.tar")
            .finish(),
            "`l.tar` not found in",
        ),
    ] {
        let fixture = fixture();
        let error = fixture.load(&bytes).await.unwrap_err().to_string();
        assert!(error.contains(text), "{text}: {error}");
        assert!(!error.contains('\n'), "{error}");
        assert!(fixture.files().is_empty(), "{text}: {:?}", fixture.files());
        assert!(fixture.images.list().unwrap().is_empty());
    }
    let fixture = fixture();
    let many = (0..30_000).fold(tar_builder(), |tape, n| tape.directory(&n.to_string()));
    let error = fixture.load(&many.finish()).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Exhausted);
}

#[tokio::test]
async fn cancelled_import_leaves_nothing() {
    let fixture = fixture();
    let (mut writer, reader) = tokio::io::duplex(64 << 10);
    let bytes = rootfs();
    {
        let import = fixture.images.import(reader, import_options("app", &[]));
        tokio::pin!(import);
        tokio::io::AsyncWriteExt::write_all(&mut writer, &bytes[..1500])
            .await
            .unwrap();
        // The worker thread must have started before the caller cancels.
        for _ in 0..6000 {
            assert!(futures_util::poll!(&mut import).is_pending());
            if !fixture.files().is_empty() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }
    // The worker thread notices the cancellation and cleans up by itself.
    for _ in 0..600 {
        if fixture.files().is_empty() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert!(fixture.files().is_empty(), "{:?}", fixture.files());
    fixture.import("app", &bytes).await.unwrap();
}

/// A 1 MiB tmpfs that is unmounted when dropped.
struct SmallTmpfs(PathBuf);

impl SmallTmpfs {
    fn mount(at: &Path) -> Self {
        use rustix::mount::{MountFlags, mount};
        let options = c"size=1m,mode=700";
        mount("tmpfs", at, "tmpfs", MountFlags::empty(), options).unwrap();
        Self(at.to_owned())
    }
}

impl Drop for SmallTmpfs {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.0, rustix::mount::UnmountFlags::DETACH);
    }
}

#[tokio::test]
async fn full_disk_is_reported_and_recoverable() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallTmpfs::mount(dir.path());
    let images = open(dir.path());
    let noise: Vec<u8> = (0_u32..800_000)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect();
    let fixture = Fixture { dir, images };
    let large = tar_builder().file("a", &noise).file("b", &noise).finish();
    let zstd = zstd::stream::encode_all(&large[..], 1).unwrap();
    for bytes in [&large, &zstd] {
        let error = fixture.import("large", bytes).await.unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted, "{error}");
        assert!(
            error.to_string().contains("no space left on device"),
            "{error}"
        );
        assert!(fixture.files().is_empty(), "{:?}", fixture.files());
    }
    let image = fixture.import("small", &rootfs()).await.unwrap();
    let saved = fixture.save(&["small"]).await.unwrap();
    fixture.images.remove("small", false, &|_| None).unwrap();
    let archive = pack(&[("junk".into(), noise.repeat(2))]).finish();
    let error = fixture.load(&archive).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Exhausted, "{error}");
    assert_eq!(fixture.load(&saved).await.unwrap()[0].image.id, image.id);
    // Removal must work even when the disk is completely full.
    let filler = fixture.dir.path().join("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while file.write_all(&[0; 4096]).is_ok() {}
    fixture.images.remove("small", false, &|_| None).unwrap();
    std::fs::remove_file(filler).unwrap();
    assert!(fixture.files().is_empty(), "{:?}", fixture.files());
    drop(disk);
}

/// Starts an HTTP server that sends the same response to every request. Returns its URL.
async fn serve_http(head: &'static str, body: Vec<u8>) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = client.read(&mut request).await;
            let head = format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n");
            let _ = client.write_all(head.as_bytes()).await;
            let _ = client.write_all(&body).await;
        }
    });
    format!("http://me:secret@{address}/rootfs.tar.gz")
}

/// Records progress events.
#[derive(Default)]
struct Recorder(parking_lot::Mutex<Vec<Progress>>);

impl ProgressSink for Recorder {
    fn report(&self, event: Progress) {
        self.0.lock().push(event);
    }
}

#[tokio::test]
async fn imports_from_url() {
    let fixture = fixture();
    let noise = (0..3 << 10).flat_map(|_| orc_base::id::random_bytes::<1024>());
    let noise: Vec<u8> = noise.collect();
    let packed = gzip(&tar_builder().file("noise", &noise).finish());
    let url = serve_http("200 OK", packed.clone()).await;
    let recorder = Recorder::default();
    let imported = fixture
        .images
        .import_url(&url, import_options("web:1", &["x"]), &recorder);
    let image = imported.await.unwrap();
    assert_eq!(image.config.command.as_deref(), Some(&["x".to_owned()][..]));
    let comment = &image.history[0].comment;
    assert!(comment.starts_with("Imported from http://"), "{comment}");
    assert!(!comment.contains("secret"), "{comment}");
    let events = recorder.0.into_inner();
    let is_download_progress =
        |event: &Progress| event.status == "Downloading" && event.bytes.unwrap().0 > 1 << 20;
    assert!(events.iter().any(is_download_progress), "{events:?}");

    let files = fixture.files();
    let truncated_head = format!("200 OK\r\ncontent-length: {}", packed.len() + 1);
    for (head, body, expected) in [
        ("404 Not Found", Vec::new(), "404"),
        ("200 OK", b"<html>".repeat(200), "not a tar archive"),
        (&*truncated_head.leak(), packed, "read the archive"),
    ] {
        let url = serve_http(head, body).await;
        let options = ImportOptions::default();
        let error = fixture.images.import_url(&url, options, &Silent).await;
        let text = error.unwrap_err().to_string();
        assert!(
            text.contains(expected) && text.contains("/rootfs.tar.gz"),
            "{text}"
        );
        assert!(!text.contains("secret"), "{text}");
    }
    let options = ImportOptions::default();
    let error = fixture
        .images
        .import_url("file:///etc/passwd", options, &Silent);
    assert_eq!(error.await.unwrap_err().kind(), Kind::Unsupported);
    assert_eq!(fixture.files(), files);
}

#[tokio::test]
async fn xz_and_bzip2_are_recompressed_as_gzip() {
    let first = fixture();
    let plain = first.import("app", &rootfs()).await.unwrap();
    for packed in [xz(&rootfs()), bzip2(&rootfs())] {
        let fixture = fixture();
        let image = fixture.import("app", &packed).await.unwrap();
        assert_eq!(image.layers, plain.layers);
        let saved = contents(&fixture.save(&["app"]).await.unwrap());
        let blobs: Vec<_> = saved
            .values()
            .filter(|bytes| bytes.starts_with(b"\x1f\x8b"))
            .collect();
        assert_eq!(blobs.len(), 1, "the layer should be stored once, as gzip");
        assert_eq!(
            fixture
                .load(&fixture.save(&["app"]).await.unwrap())
                .await
                .unwrap()
                .len(),
            1
        );
        // An image archive may use these compressions, but a layer inside it may not.
        let archive = fixture.save(&["app"]).await.unwrap();
        assert_eq!(fixture.load(&xz(&archive)).await.unwrap().len(), 1);
        let manifest = json!([{"Config": "c.json", "RepoTags": ["x:1"], "Layers": ["l.tar"]}]);
        let archive = tar_builder()
            .file("c.json", &config(&[plain.layers[0].clone()]))
            .file("l.tar", &packed)
            .file("manifest.json", manifest.to_string().as_bytes());
        let error = fixture.load(&archive.finish()).await.unwrap_err();
        assert_eq!(error.kind(), Kind::Unsupported);
        assert!(
            error.to_string().contains("registries do not accept"),
            "{error}"
        );
    }
}

#[test]
fn xz_and_bzip2_bombs_are_rejected() {
    use orc_archive::limits::Limits;
    use orc_archive::stream::{self, StreamMonitor};

    let limits = Limits {
        ratio_after_bytes: 1 << 20,
        ..Limits::default()
    };
    for packed in [xz(&vec![0; 8 << 20]), bzip2(&vec![0; 8 << 20])] {
        let read =
            stream::with_uncompressed(&packed[..], &limits, &StreamMonitor::default(), |stream| {
                std::io::copy(stream, &mut std::io::sink()).map_err(stream::from_io_error)
            });
        let error = read.unwrap_err();
        assert!(error.to_string().contains("limit of 200:1"), "{error}");
    }
}
