//! Builds whose files and secrets come from a session, and builds for several platforms.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::image::Credentials;
use orc_host::image::build::{BuildSpec, ContextSource, DockerfileSource};
use orc_host::image::build_session::{BuildResult, BuildSession, FileFilter, TransferProgress};
use orc_notation::reference::Reference;
use orc_registry::oci::platform::Platform;
use parking_lot::Mutex;

use super::support::{Fixture, new_fixture};
use crate::request::Request;

/// Serves the same files for every directory, ignoring the filter.
#[derive(Default)]
struct FakeSession {
    dockerfile: String,
    requests: Mutex<Vec<String>>,
    result: Mutex<Option<BuildResult>>,
}

#[async_trait]
impl BuildSession for FakeSession {
    async fn copy_directory(
        &self,
        name: &str,
        filter: &FileFilter,
        destination: orc_host::image::build_session::Directory,
        _: &TransferProgress<'_>,
    ) -> Result<()> {
        let destination = orc_archive::linux::mirror::Mirror::files((*destination).as_ref());
        std::fs::create_dir(&destination)?;
        let FileFilter { paths, excludes } = filter;
        self.requests
            .lock()
            .push(format!("{name} {paths:?} {excludes:?}"));
        std::fs::write(destination.join("Dockerfile"), &self.dockerfile)?;
        std::fs::write(destination.join(".dockerignore"), "/*.log\n!a.log")?;
        for name in ["a.log", "b.log", "[id]"] {
            std::fs::write(destination.join(name), name)?;
        }
        Ok(())
    }

    async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        Ok(Some(format!("value of {id}").into()))
    }

    async fn ssh_agent(&self, _: &str, _: &Path) -> Result<Option<PathBuf>> {
        Ok(None)
    }

    async fn credentials(&self, _: &str) -> Option<Credentials> {
        None
    }

    fn deliver(&self, result: BuildResult) {
        *self.result.lock() = Some(result);
    }
}

async fn build_in_session(fixture: &Fixture, dockerfile: &str) -> Result<Arc<FakeSession>> {
    let session = Arc::new(FakeSession {
        dockerfile: dockerfile.into(),
        ..FakeSession::default()
    });
    let request = Request::new(BuildSpec {
        context: ContextSource::Session("context".into()),
        contexts: [("extra".into(), ContextSource::Session("extra".into()))].into(),
        dockerfile: DockerfileSource::Session {
            directory: "dockerfile".into(),
            path: "Dockerfile".into(),
        },
        cache_only: true,
        ..BuildSpec::default()
    })?;
    let request = request.with_session(Some(session.clone()));
    let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
    let image = fixture
        .images
        .1
        .build(&fixture.images, request, None, runner, events);
    assert!(image.await?.is_none());
    Ok(session)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_steps_read_is_requested() {
    let fixture = new_fixture();
    let dockerfile = "FROM scratch AS unused\nCOPY unused /\n\
        FROM scratch\nENV KIND=log\nCOPY ./*.$KIND /\nCOPY --from=extra . /extra\n\
        RUN --mount=source=[id],target=/m --mount=type=secret,id=s show /run/secrets/s";
    let session = build_in_session(&fixture, dockerfile).await.unwrap();
    let mut requests = session.requests.lock().clone();
    requests.sort();
    let expected = [
        r#"context ["*.log", "\\[id\\]"] ["*.log", "!a.log"]"#,
        r#"context [".dockerignore"] []"#,
        r#"dockerfile ["Dockerfile", "Dockerfile.dockerignore"] []"#,
        r#"extra [".dockerignore"] []"#,
        r#"extra [] ["*.log", "!a.log"]"#,
    ];
    assert_eq!(requests, expected);
    assert!(
        fixture.output().contains("value of s"),
        "{}",
        fixture.output()
    );

    // The result is not stored as an image, but another build can use it while the session holds it.
    assert!(fixture.images.list().unwrap().is_empty());
    let digest = session.result.lock().as_ref().unwrap().digest.clone();
    let mut child = fixture.spec("FROM parent");
    child
        .contexts
        .insert("parent".into(), ContextSource::Image(digest));
    let image = fixture.build_spec(child).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "a.log"), "644 0:0 = a.log");
    assert!(!fixture.listing(&image).contains("b.log"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_custom_frontend() {
    let fixture = new_fixture();
    let mirrored = "# syntax=mirror.example:5000/docker/dockerfile:1\nFROM scratch";
    assert!(build_in_session(&fixture, mirrored).await.is_ok());
    let custom = build_in_session(&fixture, "# syntax=example/yaml\nkey: value").await;
    let error = custom.err().unwrap().to_string();
    assert!(error.contains("custom frontend `example/yaml`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_keeps_all_platforms_until_it_moves() {
    let fixture = new_fixture();
    let host = Platform::host();
    fixture
        .write(&host.architecture, "native")
        .write("sparc64", "foreign");
    let mut spec = fixture.spec("FROM scratch\nARG TARGETARCH\nCOPY $TARGETARCH /file");
    spec.tags = vec!["app".into()];
    spec.platform = Some(format!("linux/sparc64,{host}"));
    let image = fixture.build_spec(spec.clone()).await.unwrap();
    assert_eq!(fixture.file_entry(&image, "file"), "644 0:0 = native");
    assert_eq!(fixture.images.list().unwrap().len(), 1);

    let store = fixture.images.store();
    let [app, copy] = ["app", "copy"].map(|name| Reference::parse(name).unwrap());
    let index = store.index_for_tag(&app).unwrap();
    // The index, and a manifest, a config and a layer for each platform.
    assert_eq!(index.blobs.len(), 7);
    store.tag("app", &copy).unwrap();
    spec.platform = None;
    fixture.build_spec(spec.clone()).await.unwrap();
    assert_eq!(store.index_for_tag(&app), None);

    // Opening the store collects garbage.
    let reopened = super::support::open_store(&fixture.dir.path().join("store"));
    assert_eq!(reopened.store().index_for_tag(&copy).as_ref(), Some(&index));
    assert!(
        index
            .blobs
            .keys()
            .all(|blob| store.content().contains(blob))
    );

    let mut foreign = fixture.spec("FROM scratch\nRUN say hello");
    foreign.platform = Some(format!("{host},linux/sparc64"));
    let error = fixture.build_spec(foreign).await.unwrap_err().to_string();
    assert!(
        error.contains("cannot run linux/sparc64 binaries"),
        "{error}"
    );
}
