//! Contract tests for a container's filesystem: copy, remove, diff, export and commit.

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::{Error, Kind};

use crate::container::archive::{ChangeKind, CommitSpec, WriteOptions};
use crate::contract::fixture::{Fixture, expect_error};
use crate::stream::{Bytes, Stream};

const BLOCK: usize = 512;

/// Builds a tar archive. An entry without content is a directory.
fn archive(entries: &[(&str, Option<&str>)]) -> Stream<Bytes> {
    let mut tar = Vec::new();
    for (name, data) in entries {
        let mut header = [0; BLOCK];
        header[..name.len()].copy_from_slice(name.as_bytes());
        header[100..107].copy_from_slice(b"0000755");
        header[108..115].copy_from_slice(b"0000000");
        header[116..123].copy_from_slice(b"0000000");
        let size = data.map_or(0, str::len);
        header[124..135].copy_from_slice(format!("{size:011o}").as_bytes());
        header[136..147].copy_from_slice(b"14000000000");
        header[148..156].fill(b' ');
        header[156] = if data.is_some() { b'0' } else { b'5' };
        header[257..265].copy_from_slice(b"ustar\x0000");
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        tar.extend_from_slice(&header);
        tar.extend_from_slice(data.unwrap_or_default().as_bytes());
        tar.resize(tar.len().next_multiple_of(BLOCK), 0);
    }
    tar.resize(tar.len() + 2 * BLOCK, 0);
    Box::pin(stream::iter([Ok(tar.into())]))
}

/// Returns the name and content of each entry of a tar archive.
async fn entries(tar: Stream<Bytes>) -> Vec<(String, String)> {
    let chunks: Vec<Bytes> = tar.try_collect().await.expect("read the archive");
    let bytes = chunks.concat();
    let mut rest = &bytes[..];
    let mut found = Vec::new();
    while rest.first().is_some_and(|byte| *byte != 0) {
        let (header, after) = rest.split_at(BLOCK);
        let name = header[..100].split(|byte| *byte == 0).next();
        let size = std::str::from_utf8(&header[124..135]).expect("the size field should be UTF-8");
        let size = usize::from_str_radix(size, 8).expect("the size field should be UTF-8");
        let data = String::from_utf8_lossy(&after[..size]).into_owned();
        let name = String::from_utf8_lossy(name.unwrap_or_default()).into_owned();
        found.push((name, data));
        rest = &after[size.next_multiple_of(BLOCK)..];
    }
    found
}

async fn create_with_files(fixture: &Fixture, suffix: &str) -> String {
    let name = fixture.create(suffix, &fixture.spec(&["true"])).await;
    let tar = archive(&[("new/", None), ("new/inner/hello", Some("hello"))]);
    let options = WriteOptions::default();
    let written = fixture.host.write_path(&name, "/", tar, options).await;
    written.expect("write");
    name
}

pub(crate) async fn copies_files_in_and_out(fixture: Fixture) {
    let name = create_with_files(&fixture, "cp").await;
    let stat = fixture.host.stat_path(&name, "/new/inner/hello").await;
    let stat = stat.expect("stat");
    assert_eq!((stat.name.as_str(), stat.size_bytes), ("hello", 5));
    assert_eq!(stat.mode & 0o170_000, 0o100_000);
    let stat = fixture.host.stat_path(&name, "/new/").await.expect("stat");
    assert_eq!(
        (stat.name.as_str(), stat.mode & 0o170_000),
        ("new", 0o040_000)
    );
    let found = fixture.host.read_path(&name, "/new/inner/hello").await;
    let found = found.expect("read");
    assert_eq!(found.stat.name, "hello");
    let file = ("hello".to_owned(), "hello".to_owned());
    assert_eq!(entries(found.tar).await, [file]);
    let found = fixture.host.read_path(&name, "/new").await.expect("read");
    let names: Vec<_> = entries(found.tar)
        .await
        .into_iter()
        .map(|entry| entry.0)
        .collect();
    assert_eq!(names.len(), 3);
    assert!(names[0].starts_with("new") && names[2] == "new/inner/hello");
}

pub(crate) async fn missing_paths_are_rejected(fixture: Fixture) {
    let name = create_with_files(&fixture, "cp").await;
    for path in ["/nope", "/nope/nope"] {
        expect_error(fixture.host.stat_path(&name, path).await, Kind::NotFound);
        expect_error(
            fixture.host.read_path(&name, path).await.map(drop),
            Kind::NotFound,
        );
        let (tar, options) = (archive(&[]), WriteOptions::default());
        let written = fixture.host.write_path(&name, path, tar, options).await;
        expect_error(written, Kind::NotFound);
    }
    let missing = fixture.name("missing");
    expect_error(fixture.host.stat_path(&missing, "/").await, Kind::NotFound);
    let (tar, options) = (archive(&[]), WriteOptions::default());
    let file = "/new/inner/hello";
    let written = fixture.host.write_path(&name, file, tar, options).await;
    expect_error(written, Kind::Invalid);
}

pub(crate) async fn extraction_can_forbid_type_changes(fixture: Fixture) {
    let name = create_with_files(&fixture, "cp").await;
    let options = WriteOptions {
        no_overwrite_dir_non_dir: true,
        as_user: false,
    };
    for bad in [("new", Some("file")), ("new/inner/hello/", None)] {
        let written = fixture
            .host
            .write_path(&name, "/", archive(&[bad]), options);
        expect_error(written.await, Kind::Invalid);
    }
    let good = archive(&[("new/", None), ("new/inner/hello", Some("again"))]);
    let written = fixture.host.write_path(&name, "/", good, options).await;
    written.expect("write");
    let broken = stream::iter([Ok(vec![1; 100].into()), Err(Error::unavailable("gone"))]);
    let written = fixture
        .host
        .write_path(&name, "/", Box::pin(broken), options);
    assert!(written.await.is_err());
}

pub(crate) async fn files_are_removed(fixture: Fixture) {
    let name = create_with_files(&fixture, "rm").await;
    let tar = archive(&[("new/other", Some("other"))]);
    let options = WriteOptions::default();
    let written = fixture.host.write_path(&name, "/", tar, options).await;
    written.expect("write");
    let paths = ["/new/inner", "/new/never/there"].map(String::from);
    let removed = fixture.host.remove_paths(&name, &paths).await;
    removed.expect("remove");
    for gone in ["/new/inner", "/new/inner/hello"] {
        expect_error(fixture.host.stat_path(&name, gone).await, Kind::NotFound);
    }
    let left = fixture.host.stat_path(&name, "/new/other").await;
    assert_eq!(left.expect("stat").size_bytes, 5);
    let root = ["/./".to_owned()];
    let removed = fixture.host.remove_paths(&name, &root).await;
    expect_error(removed, Kind::Invalid);
    let missing = fixture.name("missing");
    let removed = fixture.host.remove_paths(&missing, &paths).await;
    expect_error(removed, Kind::NotFound);
}

pub(crate) async fn diff_lists_added_paths(fixture: Fixture) {
    let name = create_with_files(&fixture, "diff").await;
    let changes = fixture
        .host
        .container_changes(&name)
        .await
        .expect("changes");
    let reported: Vec<_> = changes
        .iter()
        .map(|entry| (entry.kind, entry.path.as_str()))
        .collect();
    let added = |path| (ChangeKind::Added, path);
    let expected = ["/new", "/new/inner", "/new/inner/hello"].map(added);
    assert_eq!(reported, expected);
    let missing = fixture.name("missing");
    expect_error(
        fixture.host.container_changes(&missing).await,
        Kind::NotFound,
    );
}

pub(crate) async fn a_container_is_exported(fixture: Fixture) {
    let name = create_with_files(&fixture, "export").await;
    let tar = fixture.host.export_container(&name).await.expect("export");
    // Searches the raw bytes, because a real image may have entries that `entries` cannot parse.
    let bytes: Vec<Bytes> = tar.map(|item| item.expect("read a chunk")).collect().await;
    let bytes = bytes.concat();
    let needle = b"new/inner/hello";
    assert!(bytes.windows(needle.len()).any(|window| window == needle));
    let missing = fixture.name("missing");
    expect_error(
        fixture.host.export_container(&missing).await.map(drop),
        Kind::NotFound,
    );
}

pub(crate) async fn commit_creates_image(fixture: Fixture) {
    let name = create_with_files(&fixture, "commit").await;
    let parent = fixture
        .host
        .inspect_image(&fixture.image)
        .await
        .expect("inspect the image");
    let reference = format!("{}:latest", fixture.name("image"));
    let spec = CommitSpec {
        reference: Some(reference.clone()),
        author: "me".into(),
        message: "why".into(),
        changes: vec!["ENV A=b".into(), "CMD [\"echo\", \"changed\"]".into()],
        pause: true,
        ..CommitSpec::default()
    };
    let id = fixture.host.commit_container(&name, &spec).await;
    let id = id.expect("commit");
    let image = fixture
        .host
        .inspect_image(&reference)
        .await
        .expect("inspect the image");
    assert_eq!((&image.id, image.author.as_str()), (&id, "me"));
    assert_eq!(image.layers.len(), parent.layers.len() + 1);
    assert!(image.config.env.contains(&"A=b".to_owned()));
    let command = image
        .config
        .command
        .expect("the image should have a command");
    assert_eq!(command, ["echo", "changed"]);
    assert_eq!(
        image
            .history
            .last()
            .expect("the image should have history")
            .comment,
        "why"
    );
    let removed = fixture.host.remove_image(&reference, false).await;
    removed.expect("remove");
    let bad = CommitSpec {
        changes: vec!["RUN x".into()],
        ..spec
    };
    expect_error(
        fixture.host.commit_container(&name, &bad).await,
        Kind::Invalid,
    );
    expect_error(fixture.host.inspect_image(&reference).await, Kind::NotFound);
}
