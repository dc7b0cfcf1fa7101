//! Tests that symlinks and `..` cannot escape the context or the image.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::support::{Fixture, new_fixture};
use orc_hostile::builder::tar_builder;

/// Creates a directory next to the context that no build may read or modify.
fn create_sentinel(fixture: &Fixture) {
    let outside = fixture.dir.path().join("outside");
    std::fs::create_dir_all(outside.join("d")).unwrap();
    std::fs::write(outside.join("secret"), "SECRET").unwrap();
    std::fs::write(outside.join("d/secret"), "SECRET").unwrap();
}

fn snapshot(path: &Path) -> BTreeMap<String, (u32, u32, i64, String)> {
    let mut entries = BTreeMap::new();
    let mut pending = vec![path.to_owned()];
    while let Some(current) = pending.pop() {
        let meta = std::fs::symlink_metadata(&current).unwrap();
        let text = std::fs::read_to_string(&current).unwrap_or_default();
        let entry = (meta.mode(), meta.uid(), meta.mtime_nsec(), text);
        entries.insert(current.display().to_string(), entry);
        if meta.is_dir() {
            pending.extend(
                std::fs::read_dir(&current)
                    .unwrap()
                    .map(|child| child.unwrap().path()),
            );
        }
    }
    entries
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outside_is_read_or_written() {
    let fixture = new_fixture();
    create_sentinel(&fixture);
    let outside = fixture.dir.path().join("outside");
    let absolute = outside.display().to_string();
    fixture
        .symlink("relative", "../outside")
        .symlink("absolute", &absolute)
        .symlink("chain", "relative")
        .symlink("deep/up", "../../outside")
        .symlink("file", "../outside/secret")
        .symlink("magic", "/proc/self/root")
        .symlink("fd", "/proc/self/fd")
        .write("plain", "plain");
    let image = tar_builder()
        .directory("d")
        .link(b'2', "relative", "../../../../../../outside")
        .link(b'2', "absolute", &absolute)
        .link(b'2', "proc", "/proc/self/root")
        .file("f", b"f");
    fixture.import_image("base", image).await;
    let before = snapshot(&outside);
    for line in [
        "COPY relative/secret /x",
        "COPY relative /x",
        "COPY absolute/secret /x",
        "COPY absolute /x",
        "COPY chain/d /x",
        "COPY deep/up/secret /x",
        "COPY file /x",
        "COPY magic/etc/hostname /x",
        "COPY magic /x",
        "COPY fd /x",
        "COPY ../outside/secret /x",
        "COPY ../../../../../../etc/passwd /x",
        "COPY rel*/secret /x",
        "COPY --parents relative/secret /x/",
        "COPY --parents ../outside/./secret /x/",
        "ADD relative/secret /x",
        "RUN --mount=type=bind,source=relative,target=/m list /m",
        "RUN --mount=type=bind,source=absolute/secret,target=/m show /m",
        "RUN --mount=type=bind,source=../outside,target=/m list /m",
        "RUN --mount=type=bind,source=magic,target=/m list /m",
        "RUN --mount=type=bind,from=base,source=relative,target=/m list /m",
        "RUN --mount=type=bind,from=base,source=proc/etc,target=/m list /m",
        "RUN --mount=type=cache,target=/m,from=base,source=absolute list /m",
        "COPY --from=base /relative/secret /x",
        "COPY --from=base /absolute/d /x",
        "COPY --from=base /proc/etc/hostname /x",
        "COPY --from=base ../../../../../../etc/hostname /x",
        "COPY plain /relative/new",
        "COPY plain /absolute/secret",
        "COPY plain /absolute/",
        "COPY plain /proc/new",
        "COPY --chmod=777 --chown=9:9 plain /relative",
        "COPY plain ../../../../../../outside/new",
        "WORKDIR /absolute/w",
        "WORKDIR ../../../../../../outside/w",
        "ADD a.tar /absolute",
    ] {
        if line.starts_with("ADD a.tar") {
            let tar = tar_builder().file("secret", b"changed").finish();
            std::fs::write(fixture.context_path("a.tar"), tar).unwrap();
        }
        let built = fixture.build(&format!("FROM base\n{line}")).await;
        if let Ok(image) = &built {
            assert!(!fixture.listing(image).contains("SECRET"), "{line}");
        }
        assert!(!fixture.output().contains("SECRET"), "{line}");
        assert!(
            !fixture.output().contains("secret"),
            "{line}: {}",
            fixture.output()
        );
        assert_eq!(snapshot(&outside), before, "{line}");
    }
    assert!(fixture.is_clean());
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_cannot_escape_their_destination() {
    let fixture = new_fixture();
    create_sentinel(&fixture);
    let outside = fixture.dir.path().join("outside");
    let absolute = outside.display().to_string();
    fixture.import_base().await;
    let before = snapshot(&outside);
    for tar in [
        tar_builder().file("../secret", b"x"),
        tar_builder()
            .link(b'2', "l", &absolute)
            .file("l/secret", b"x"),
        tar_builder()
            .link(b'2', "l", "../../outside")
            .file("l/secret", b"x"),
        tar_builder()
            .link(b'1', "l", "../outside/secret")
            .file("l", b"x"),
        tar_builder().file("/../../outside/secret", b"x"),
        tar_builder().file("a/.wh.b", b""),
        tar_builder().file(".wh..wh..opq", b""),
    ] {
        std::fs::write(fixture.context_path("a.tar"), tar.clone().finish()).unwrap();
        let _ = fixture.build("FROM base\nADD a.tar /x").await;
        assert_eq!(snapshot(&outside), before);
        let mut options = fixture.spec("FROM base\nCOPY . /x");
        options.context = orc_host::image::build::ContextSource::Archive;
        let bytes = std::io::Cursor::new(tar.finish());
        let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
        let built = fixture
            .images
            .build(options, Some(Box::new(bytes)), runner, events);
        if let Ok(Some(image)) = built.await {
            assert!(!fixture.listing(&image).contains("SECRET"));
        }
        assert_eq!(snapshot(&outside), before);
    }
    assert!(fixture.is_clean());
}

#[tokio::test(flavor = "multi_thread")]
async fn dockerfile_and_ignore_file_cannot_escape_the_context() {
    let fixture = new_fixture();
    create_sentinel(&fixture);
    std::fs::write(
        fixture.dir.path().join("outside/Dockerfile"),
        "FROM outside",
    )
    .unwrap();
    std::fs::write(fixture.dir.path().join("outside/ignore"), "plain").unwrap();
    fixture
        .write("plain", "p")
        .symlink(".dockerignore", "../outside/ignore");
    fixture.import_base().await;
    let image = fixture.build("FROM base\nCOPY plain /x").await.unwrap();
    assert_eq!(fixture.file_entry(&image, "x"), "644 0:0 = p");
    fixture.symlink("Dockerfile", "../outside/Dockerfile");
    let mut options = fixture.spec("");
    options.dockerfile = orc_host::image::build::DockerfileSource::default();
    let error = fixture.build_spec(options).await.unwrap_err();
    assert!(error.to_string().contains("no such file"), "{error}");
    let mut options = fixture.spec("");
    let path = "../outside/Dockerfile".into();
    options.dockerfile = orc_host::image::build::DockerfileSource::Path(path);
    assert!(fixture.build_spec(options).await.is_err());
}

/// A context directory is repeatedly exchanged with a symlink to the outside while it is copied.
#[tokio::test(flavor = "multi_thread")]
async fn symlink_swap_race_reads_nothing_outside() {
    let fixture = new_fixture();
    create_sentinel(&fixture);
    fixture
        .write("d/secret", "inside")
        .write("d/d/secret", "inside");
    fixture.import_base().await;
    let stop = std::sync::Arc::new(AtomicBool::new(false));
    let (real, other) = (fixture.context_path("d"), fixture.context_path("swap"));
    symlink(fixture.dir.path().join("outside"), &other).unwrap();
    let flag = stop.clone();
    let flipper = std::thread::spawn(move || {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        while !flag.load(Ordering::Relaxed) {
            renameat_with(CWD, &real, CWD, &other, RenameFlags::EXCHANGE).unwrap();
        }
    });
    for round in 0..60 {
        let mut options = fixture.spec(&format!(
            "FROM base\nCOPY d /x{round}\nCOPY d/d/secret /y\nRUN --mount=type=bind,source=d,target=/m say {round}"
        ));
        options.no_cache = round % 2 == 0;
        if let Ok(image) = fixture.build_spec(options).await {
            assert!(!fixture.listing(&image).contains("SECRET"));
        }
    }
    stop.store(true, Ordering::Relaxed);
    flipper.join().unwrap();
}
