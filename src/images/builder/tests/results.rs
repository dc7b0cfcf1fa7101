//! Tests of the built image (tags, config, reproducibility) and of crash cleanup.

use std::path::Path;

use orc_host::image::build::ContextSource;
use orc_notation::reference::Reference;

use super::support::{new_fixture, open_store};
use orc_hostile::builder::tar_builder;
use orc_registry::oci::config::ConfigFile;

#[tokio::test(flavor = "multi_thread")]
async fn a_history_without_times_gives_the_same_image_each_time() {
    let fixture = new_fixture();
    let store = fixture.images.store();
    for created in [None, Some(orc_base::Time::from_secs(1_000))] {
        let config = ConfigFile {
            os: "linux".into(),
            created,
            ..ConfigFile::default()
        };
        let (descriptor, manifest) = store.content().write_image(&config, Vec::new()).unwrap();
        let name = Reference::parse("base").unwrap();
        let commit = orc_image::store::Commit::new(&descriptor.digest, &manifest, Some(&name));
        store.commit(&store.begin_ingest(), &commit).unwrap();
        let dockerfile = "FROM base\nENTRYPOINT [\"/app\"]";
        let first = fixture.build(dockerfile).await.unwrap();
        assert_eq!(first.created, created);
        assert_eq!(fixture.build(dockerfile).await.unwrap().id, first.id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_has_tags_config_and_history() {
    let fixture = new_fixture();
    fixture.write("f", "f");
    let base = fixture.import_base().await;
    let mut options = fixture
        .spec("FROM base\nLABEL a=b\nCOPY f /f\nENTRYPOINT [\"/f\"]\nEXPOSE 80\nENV X=y\nUSER app");
    let name = |text: &str| Reference::parse(text).unwrap();
    options.tags = vec!["app:1".into(), "app:2".into()];
    options.labels.insert("given".into(), "label".into());
    let image = fixture.build_spec(options.clone()).await.unwrap();
    assert_eq!(image.references, [name("app:1"), name("app:2")]);
    assert_eq!(image.config.entrypoint.as_deref().unwrap(), ["/f"]);
    assert_eq!(image.config.exposed_ports, ["80/tcp"]);
    assert_eq!(image.config.labels["given"], "label");
    assert_eq!(image.layers[..base.layers.len()], base.layers);
    let non_empty = image.history.iter().filter(|line| !line.empty_layer);
    assert_eq!(non_empty.count(), image.layers.len());
    assert!(image.history.iter().all(|line| line.created.is_some()));
    assert!(image.created >= base.created);
    // The next build moves the tag.
    options.tags = vec!["app:1".into()];
    options.dockerfile = fixture.spec("FROM base\nRUN write /g g").dockerfile;
    let other = fixture.build_spec(options).await.unwrap();
    assert_eq!(other.references, [name("app:1")]);
    assert_eq!(fixture.images.find("app:2").unwrap().id, image.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn images_without_a_base_and_without_layers() {
    let fixture = new_fixture();
    fixture.write("f", "f");
    let image = fixture.build("FROM scratch\nCMD [\"x\"]").await.unwrap();
    assert!(image.layers.is_empty());
    let again = fixture
        .build("FROM scratch\nCOPY f /\nRUN write /g g")
        .await
        .unwrap();
    assert_eq!(again.layers.len(), 2);
    assert_eq!(fixture.file_entry(&again, "g"), "644 0:0 = g");
    let same = fixture
        .build("FROM scratch\nCOPY f /\nCOPY f /")
        .await
        .unwrap();
    assert_eq!(fixture.file_entry(&same, "f"), "644 0:0 = f");
}

#[tokio::test(flavor = "multi_thread")]
async fn built_image_survives_save_and_load() {
    let fixture = new_fixture();
    fixture.write("d/f", "f").symlink("d/l", "f");
    fixture.import_base().await;
    let image = fixture
        .build("FROM base\nCOPY --chown=app d /d\nRUN remove /usr/lib; make /usr/lib; write /usr/lib/n n; remove /file")
        .await
        .unwrap();
    let mut archive = Vec::new();
    fixture
        .images
        .save(&[image.id.to_string()], &mut archive)
        .await
        .unwrap();
    let other_store = fixture.dir.path().join("elsewhere");
    let images = open_store(&other_store);
    let loaded = images
        .load(&archive[..], &orc_host::progress::Silent)
        .await
        .unwrap();
    assert_eq!(loaded[0].image.id, image.id);
    let loaded_tree = super::support::listing_of(&other_store, &loaded[0].image);
    assert_eq!(loaded_tree, fixture.listing(&image));
    assert!(!loaded_tree.contains("usr/lib/old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn source_date_epoch_makes_builds_reproducible() {
    let mut digests = Vec::new();
    for round in 0..2 {
        let fixture = new_fixture();
        fixture
            .write("d/f", "f")
            .write("d/sub/g", "g")
            .write("h", "h");
        if round == 1 {
            let time = orc_base::Time::from_secs(2_000_000_000);
            for path in ["d/f", "d/sub/g", "h", "d"] {
                crate::copy::copy_input::set_time(&fixture.context_path(path), time).unwrap();
            }
            std::thread::sleep(std::time::Duration::from_millis(1_100));
        }
        let base = tar_builder()
            .directory("etc")
            .file("etc/passwd", b"root:x:0:0::/:\n")
            .finish();
        let mut archive = Vec::new();
        base_archive(&mut archive, &base);
        fixture
            .images
            .load(&archive[..], &orc_host::progress::Silent)
            .await
            .unwrap();
        let mut options = fixture.spec(
            "FROM base:1\nWORKDIR /made\nCOPY d /d\nCOPY h new/h\nRUN write /r r; make /dir\nCOPY <<EOF /e\nhi\nEOF\nLABEL a=b",
        );
        let epoch = "1700000000".to_owned();
        options.args.insert("SOURCE_DATE_EPOCH".into(), epoch);
        let image = fixture.build_spec(options).await.unwrap();
        assert_eq!(image.created.unwrap().secs(), 1_700_000_000);
        digests.push((image.id, image.manifest, image.layers));
    }
    assert_eq!(digests[0], digests[1]);
}

/// Writes a deterministic archive in the format of `docker save`.
fn base_archive(out: &mut Vec<u8>, layer: &[u8]) {
    let config = ConfigFile {
        architecture: orc_registry::oci::platform::Platform::host().architecture,
        os: "linux".into(),
        diff_ids: vec![orc_notation::digest::Digest::of(layer)],
        ..ConfigFile::default()
    };
    let manifest = r#"[{"Config":"config.json","RepoTags":["base:1"],"Layers":["layer.tar"]}]"#;
    *out = tar_builder()
        .file("config.json", &config.render().unwrap())
        .file("layer.tar", layer)
        .file("manifest.json", manifest.as_bytes())
        .finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn reopening_removes_stale_work_directories() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let stale = fixture
        .dir
        .path()
        .join("store/builds/0123456789abcdef/1-step/upper/x");
    std::fs::create_dir_all(&stale).unwrap();
    let store = fixture.dir.path().join("store");
    let layers = || std::fs::read_dir(store.join("layers")).unwrap().count();
    let before = layers();
    // A failed build keeps the layers of its successful steps for the next build.
    let failed = fixture.build("FROM base\nRUN write /a a\nRUN exit 1").await;
    assert!(failed.is_err());
    assert_eq!(layers(), before + 1);
    fixture.build("FROM base\nRUN write /a a").await.unwrap();
    assert_eq!(fixture.run_count(), 0);
    drop(fixture.images.clone());
    let path = fixture.dir.path().join("store");
    let dir = fixture.dir;
    drop(fixture.images);
    open_store(&path);
    assert_eq!(std::fs::read_dir(path.join("builds")).unwrap().count(), 0);
    drop(dir);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_builds_no_image() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let mut options = fixture.spec("FROM base\nRUN write /a a\nMAINTAINER me");
    options.check = true;
    let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
    let built = fixture
        .images
        .build(options, None, runner, events)
        .await
        .unwrap();
    assert!(built.is_none());
    assert_eq!(
        (fixture.run_count(), fixture.images.list().unwrap().len()),
        (0, 1)
    );
    let warned = fixture
        .events()
        .iter()
        .any(|event| format!("{event:?}").contains("MAINTAINER"));
    assert!(warned);
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_platform_run_needs_an_emulator() {
    let fixture = new_fixture();
    let mut options = fixture.spec("FROM scratch\nRUN say x");
    options.platform = Some("linux/s390x".into());
    if Path::new("/proc/sys/fs/binfmt_misc/qemu-s390x").exists() {
        return orc_base::skip_test("needs a host without an s390x emulator");
    }
    let error = fixture
        .build_spec(options.clone())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("emulator"), "{error}");
    options.context = ContextSource::Empty;
    options.dockerfile = fixture
        .spec("FROM scratch\nCOPY <<EOF /x\nhi\nEOF")
        .dockerfile;
    let image = fixture.build_spec(options).await.unwrap();
    assert_eq!(image.architecture, "s390x");
}
