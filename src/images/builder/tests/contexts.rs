//! Tests of build contexts and remote sources.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use orc_host::image::build::{ContextSource, DockerfileSource};

use super::support::new_fixture;
use orc_hostile::builder::{gzip, tar_builder};

#[tokio::test(flavor = "multi_thread")]
async fn dockerignore_excludes_files() {
    let fixture = new_fixture();
    fixture
        .write("keep", "k")
        .write("a/drop.log", "l")
        .write("a/keep.txt", "t");
    fixture.write("node/x", "x").write("node/keep/y", "y");
    fixture.write(
        ".dockerignore",
        "**/*.log\nnode\n!node/keep\nDockerfile\n.dockerignore\n",
    );
    fixture.symlink("way", "node/x");
    fixture.import_base().await;
    let image = fixture.build("FROM base\nCOPY . /x").await.unwrap();
    let tree = fixture.listing(&image);
    for (path, expected) in [
        ("x/keep ", true),
        ("x/a/keep.txt ", true),
        ("x/a/drop.log ", false),
        ("x/node/x ", false),
        ("x/node/keep/y ", true),
        ("x/.dockerignore ", false),
    ] {
        let found = tree.lines().any(|line| line.starts_with(path));
        assert_eq!(found, expected, "{path}: {tree}");
    }
    for line in ["COPY a/drop.log /y", "COPY way /y", "COPY node/x /y"] {
        let error = fixture
            .build(&format!("FROM base\n{line}"))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("not found"), "{line}: {error}");
    }
    let error = fixture
        .build("FROM base\nCOPY *.log a/*.log a/*.txt /y/")
        .await;
    assert!(!fixture.listing(&error.unwrap()).contains("drop.log"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dockerfile_is_read_from_the_context() {
    let fixture = new_fixture();
    fixture
        .write("Dockerfile", "FROM base\nCOPY f /x")
        .write("f", "f");
    fixture.write("sub/Other.Dockerfile", "FROM base\nCOPY . /x");
    fixture.write("sub/Other.Dockerfile.dockerignore", "f\n");
    fixture.write(".dockerignore", "sub\n");
    fixture.import_base().await;
    let mut options = fixture.spec("");
    options.dockerfile = DockerfileSource::default();
    let image = fixture.build_spec(options.clone()).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "x"), "644 0:0 = f");
    options.dockerfile = DockerfileSource::Path("sub/Other.Dockerfile".into());
    let image = fixture.build_spec(options.clone()).await.unwrap();
    assert!(fixture.file_entry(&image, "x/sub").starts_with("755"));
    assert!(!fixture.listing(&image).contains("x/f "));
    options.dockerfile = DockerfileSource::Path("sub/dockerfile".into());
    let error = fixture.build_spec(options).await.unwrap_err().to_string();
    assert!(error.contains("found Other.Dockerfile"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_with_and_without_compression() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let tar = tar_builder()
        .file("Dockerfile", b"FROM base\nCOPY d /x\n")
        .file("d/f", b"f")
        .finish();
    let zst = zstd::stream::encode_all(&tar[..], 1).unwrap();
    for bytes in [tar.clone(), gzip(&tar), zst] {
        let mut options = fixture.spec("");
        options.dockerfile = DockerfileSource::default();
        options.context = ContextSource::Archive;
        let archive: Box<std::io::Cursor<Vec<u8>>> = Box::new(std::io::Cursor::new(bytes));
        let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
        let image = fixture.images.build(options, Some(archive), runner, events);
        let image = image.await.unwrap().unwrap();
        assert_eq!(fixture.file_entry(&image, "x/f"), "644 0:0 = f");
    }
    for (bytes, message) in [
        (tar[..520].to_vec(), "truncated"),
        (Vec::new(), "empty"),
        (b"no archive at all".to_vec(), ""),
    ] {
        let mut options = fixture.spec("");
        options.context = ContextSource::Archive;
        let archive: Box<std::io::Cursor<Vec<u8>>> = Box::new(std::io::Cursor::new(bytes));
        let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
        let built = fixture
            .images
            .build(options, Some(archive), runner, events)
            .await;
        let error = built.unwrap_err().to_string();
        assert!(error.contains(message), "{message}: {error}");
    }
    assert!(fixture.is_clean());
}

#[tokio::test(flavor = "multi_thread")]
async fn named_contexts_provide_images_and_directories() {
    let fixture = new_fixture();
    fixture.import_base().await;
    fixture
        .import_image("other", tar_builder().file("o", b"o"))
        .await;
    let more = fixture.dir.path().join("more");
    std::fs::create_dir(&more).unwrap();
    std::fs::write(more.join("m"), "m").unwrap();
    std::fs::write(more.join("n"), "n").unwrap();
    std::fs::write(more.join(".dockerignore"), "n").unwrap();
    let mut options = fixture.spec(
        "FROM renamed\nCOPY --from=more . /m\nRUN --mount=type=bind,from=more,target=/c list /c",
    );
    options
        .contexts
        .insert("renamed".into(), ContextSource::Image("other".into()));
    let directory = ContextSource::Directory {
        path: more.clone(),
        identity: None,
    };
    options.contexts.insert("more".into(), directory);
    let image = fixture.build_spec(options).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "o"), "644 0:0 = o");
    assert_eq!(fixture.file_entry(&image, "m/m"), "644 0:0 = m");
    assert!(!fixture.listing(&image).contains("m/n "));
    assert_eq!(fixture.output().trim(), ".dockerignore m");
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_context_can_be_a_base_image() {
    let fixture = new_fixture();
    let root = fixture.dir.path().join("root");
    std::fs::create_dir_all(root.join("bin")).unwrap();
    std::fs::write(root.join("bin/tool"), "tool").unwrap();
    let mut options = fixture.spec("FROM root\nRUN write /made made");
    let directory = ContextSource::Directory {
        path: root,
        identity: None,
    };
    options.contexts.insert("root".into(), directory);
    let image = fixture.build_spec(options.clone()).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "bin/tool"), "644 0:0 = tool");
    assert_eq!(fixture.file_entry(&image, "made"), "644 0:0 = made");
    let again = fixture.build_spec(options).await.unwrap();
    assert_eq!((again.id, fixture.run_count()), (image.id, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_context_directory_with_different_inode() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let mut options = fixture.spec("FROM base");
    options.context = ContextSource::Directory {
        path: fixture.context_path(""),
        identity: Some((1, 2)),
    };
    let error = fixture
        .build_spec(options.clone())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("tar c . | orc build -"), "{error}");
    options.context = ContextSource::Directory {
        path: fixture.context_path("missing"),
        identity: None,
    };
    assert!(fixture.build_spec(options).await.is_err());
}

/// Starts an HTTP server that sends the same response to every request, and returns its URL.
async fn serve_http(body: Vec<u8>, head: &'static str) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = client.read(&mut request).await;
            let length = body.len();
            let head =
                format!("HTTP/1.1 {head}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
            let _ = client.write_all(head.as_bytes()).await;
            let _ = client.write_all(&body).await;
        }
    });
    format!("http://{address}")
}

#[tokio::test(flavor = "multi_thread")]
async fn add_url_sets_mode_and_mtime_and_verifies_checksum() {
    use std::os::unix::fs::MetadataExt;
    let fixture = new_fixture();
    fixture.import_base().await;
    let dated = "200 OK\r\nlast-modified: Sun, 06 Nov 1994 08:49:37 GMT";
    let url = serve_http(b"download".to_vec(), dated).await;
    let image = fixture
        .build(&format!(
            "FROM base\nADD {url}/dir/name.txt?x=y /x/\nADD --chmod=644 {url}/n /y"
        ))
        .await
        .unwrap();
    assert_eq!(
        fixture.file_entry(&image, "x/name.txt"),
        "600 0:0 = download"
    );
    assert_eq!(fixture.file_entry(&image, "y"), "644 0:0 = download");
    let layer = image.layers.last().unwrap().hex().to_owned();
    let file = fixture
        .dir
        .path()
        .join("store/layers")
        .join(layer)
        .join("fs/y");
    assert_eq!(std::fs::metadata(file).unwrap().mtime(), 784_111_777);
    let sum = orc_notation::digest::Digest::of(b"download");
    let matching = format!("FROM base\nADD --checksum={sum} {url}/n /y");
    fixture.build(&matching).await.unwrap();
    let other = orc_notation::digest::Digest::of(b"other");
    let mismatching = format!("FROM base\nADD --checksum={other} {url}/n /y");
    let error = fixture.build(&mismatching).await.unwrap_err().to_string();
    assert!(error.contains("digest mismatch"), "{error}");
    let missing = serve_http(Vec::new(), "404 Not Found").await;
    let error = fixture
        .build(&format!("FROM base\nADD {missing}/n /y"))
        .await;
    assert!(error.unwrap_err().to_string().contains("404"));
    let tar = serve_http(gzip(&tar_builder().file("f", b"f").finish()), "200 OK").await;
    let image = fixture
        .build(&format!(
            "FROM base\nADD {tar}/a.tgz /x/\nADD --unpack {tar}/a.tgz /u/"
        ))
        .await
        .unwrap();
    assert!(fixture.file_entry(&image, "x/a.tgz").starts_with("600"));
    assert_eq!(fixture.file_entry(&image, "u/f"), "644 0:0 = f");
}

#[tokio::test(flavor = "multi_thread")]
async fn url_context_can_be_an_archive_or_a_dockerfile() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let tar = tar_builder()
        .file("Dockerfile", b"FROM base\nCOPY f /x\n")
        .file("f", b"f")
        .finish();
    for (body, expected) in [
        (gzip(&tar), "644 0:0 = f"),
        (b"FROM base\nRUN write /x f\n".to_vec(), "644 0:0 = f"),
    ] {
        let url = serve_http(body, "200 OK").await;
        let mut options = fixture.spec("");
        options.dockerfile = DockerfileSource::default();
        options.context = ContextSource::Remote(format!("{url}/context"));
        let image = fixture.build_spec(options).await.unwrap();
        assert_eq!(fixture.file_entry(&image, "x"), expected);
    }
}

/// Kills the process group of `git daemon` on drop.
struct GitDaemon(Child);

impl Drop for GitDaemon {
    fn drop(&mut self) {
        let group = rustix::process::Pid::from_child(&self.0);
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        let _ = self.0.wait();
    }
}

fn git(directory: &std::path::Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .args([
            "-c",
            "user.name=a",
            "-c",
            "user.email=b",
            "-c",
            "init.defaultBranch=main",
        ])
        .args(args)
        .current_dir(directory)
        .output()
        .expect("run git");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn git_repository_as_add_source_and_context() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let work = fixture.dir.path().join("repositories/x.git");
    std::fs::create_dir_all(work.join("sub")).unwrap();
    std::fs::write(work.join("f"), "first").unwrap();
    std::fs::write(work.join("sub/Dockerfile"), "FROM base\nCOPY g /x\n").unwrap();
    std::fs::write(work.join("sub/g"), "g").unwrap();
    std::os::unix::fs::symlink("/etc", work.join("away")).unwrap();
    git(&work, &["init", "--quiet"]);
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "-m", "one"]);
    let first = git(&work, &["rev-parse", "HEAD"]);
    std::fs::write(work.join("f"), "second").unwrap();
    git(&work, &["commit", "--quiet", "-am", "two"]);
    git(&work, &["tag", "v2"]);
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let _daemon = GitDaemon(
        Command::new("git")
            .args([
                "daemon",
                "--export-all",
                "--reuseaddr",
                "--listen=127.0.0.1",
            ])
            .arg(format!("--port={port}"))
            .arg(format!("--base-path={}", work.parent().unwrap().display()))
            .process_group(0)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("start git daemon"),
    );
    for _ in 0..100 {
        if std::net::TcpStream::connect(("127.0.0.1", port)).is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let url = format!("git://127.0.0.1:{port}/x.git");
    for (line, path, expected) in [
        (format!("ADD {url} /r"), "r/f", "644 0:0 = second"),
        (format!("ADD {url}#v2 /r/"), "r/sub/g", "644 0:0 = g"),
        (format!("ADD {url}#{first} /r"), "r/f", "644 0:0 = first"),
        (format!("ADD {url}#main:sub /r"), "r/g", "644 0:0 = g"),
        (
            format!("ADD --checksum={first} {url}#{first} /r"),
            "r/f",
            "644 0:0 = first",
        ),
        (
            format!("ADD --keep-git-dir=true {url} /r"),
            "r/.git/HEAD",
            "",
        ),
    ] {
        let image = fixture.build(&format!("FROM base\n{line}")).await;
        let image = image.unwrap_or_else(|error| panic!("{line}: {error}"));
        let found = fixture.file_entry(&image, path);
        assert!(found.starts_with("644"), "{line}: {found}");
        assert!(expected.is_empty() || found == expected, "{line}: {found}");
        let keeps_git_dir = line.contains("keep-git-dir");
        assert_eq!(
            fixture.listing(&image).contains("r/.git "),
            keeps_git_dir,
            "{line}"
        );
    }
    for line in [
        format!("ADD {url}#missing /r"),
        format!("ADD {url}#main:missing /r"),
        format!("ADD {url}#main:away /r"),
        format!("ADD --checksum={} {url} /r", "0".repeat(40)),
    ] {
        assert!(
            fixture.build(&format!("FROM base\n{line}")).await.is_err(),
            "{line}"
        );
    }
    let mut options = fixture.spec("");
    options.dockerfile = DockerfileSource::default();
    options.context = ContextSource::Remote(format!("{url}#main:sub"));
    let image = fixture.build_spec(options).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "x"), "644 0:0 = g");
    assert!(fixture.is_clean());
}
