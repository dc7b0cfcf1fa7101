//! Tests of pull and push against misbehaving registries and a real one, and their shared helpers.

mod bounds;
mod builtin_registry;
mod certificates;
mod checks;
mod fixture;
mod logins;
mod mirrors;
mod misbehaviour;
mod providers;
mod proxies;
mod pushes;
mod real;
mod realms;
mod redirects;
mod scripted;
mod streams;
mod stress;
mod tls;
mod transient_failures;
mod verification;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orc_base::fs::Durability;
use orc_base::{Error, Result};
use orc_host::image::{Credentials, Progress};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use parking_lot::Mutex;

use crate::image::Image;
use crate::store::Store;
use crate::transfer::pull::{PullOptions, pull};
use crate::transfer::push::{Push, Pushed, push};
use fixture::{Fixture, REPOSITORY};
use orc_host::progress::{ProgressSink, Silent};
use orc_registry::client::config::{Limits, RegistryConfig};
use orc_registry::client::http::HttpClient;
use orc_registry::client::realms::Realms;
use orc_registry::oci::platform::Platform;
use scripted::{Reply, Request, Server};

/// Long timeouts for a busy host, and short backoffs.
fn limits() -> Limits {
    let patient = Duration::from_secs(30);
    Limits {
        connect_timeout: patient,
        response_timeout: patient,
        blob_response_timeout: patient,
        document_timeout: patient,
        stall_timeout: patient,
        commit_timeout: patient,
        max_attempts: 3,
        max_resumes: 20,
        backoff: Duration::from_millis(1),
        max_backoff: Duration::from_millis(100),
        slow_bytes: 1,
        slow_window: patient,
        parallel: 3,
        chunk_bytes: 16 << 20,
    }
}

/// A store and HTTP client that pull and push.
struct TestHost {
    directory: tempfile::TempDir,
    store: Store,
    http: Arc<HttpClient>,
}

impl TestHost {
    fn new() -> Self {
        Self::with_config(|_| {})
    }

    fn with_config(change: impl FnOnce(&mut RegistryConfig)) -> Self {
        Self::in_directory(&std::env::temp_dir(), change)
    }

    /// Creates the store in a temporary directory under `parent`.
    fn in_directory(parent: &Path, change: impl FnOnce(&mut RegistryConfig)) -> Self {
        let directory = tempfile::tempdir_in(parent).unwrap();
        let (store, http) = start(directory.path(), change);
        Self {
            directory,
            store,
            http,
        }
    }

    /// Simulates a daemon restart.
    fn restarted(self, change: impl FnOnce(&mut RegistryConfig)) -> Self {
        drop(self.store);
        let (store, http) = start(self.directory.path(), change);
        Self {
            store,
            http,
            ..self
        }
    }

    async fn pull(&self, server: &Server) -> Result<Image> {
        self.pull_as(server, None).await
    }

    async fn pull_as(&self, server: &Server, credentials: Option<Credentials>) -> Result<Image> {
        let options = PullOptions {
            platform: None,
            credentials,
        };
        self.pull_with(&image_name(server, ":latest"), &options, &Silent)
            .await
    }

    async fn pull_for(&self, server: &Server, platform: &str) -> Result<Image> {
        let platform: Platform = platform.parse().unwrap();
        let options = PullOptions {
            platform: Some(platform),
            credentials: None,
        };
        self.pull_with(&image_name(server, ":latest"), &options, &Silent)
            .await
    }

    async fn pull_with(
        &self,
        name: &str,
        options: &PullOptions,
        progress: &dyn ProgressSink,
    ) -> Result<Image> {
        let reference = Reference::parse(name).unwrap();
        let work = pull(&self.http, &self.store, &reference, options, progress);
        // Bounds the test, whatever the registry does.
        tokio::time::timeout(Duration::from_secs(120), work)
            .await
            .expect("the pull timed out")
    }

    async fn push(
        &self,
        image: &Image,
        to: &str,
        known: &[Reference],
        credentials: Option<Credentials>,
    ) -> Result<Pushed> {
        let reference = Reference::parse(to).unwrap();
        let request = Push {
            reference: &reference,
            manifest: &image.manifest,
            known,
            credentials,
        };
        let work = push(&self.http, self.store.content(), request, &Silent);
        tokio::time::timeout(Duration::from_secs(120), work)
            .await
            .expect("the push timed out")
    }

    /// The files under the data root, excluding the store's own metadata.
    fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        walk(self.directory.path(), &mut files);
        let metadata = ["/images.json", "/images.copy.json", "/reserve"];
        files.retain(|file| !metadata.iter().any(|name| file.ends_with(name)));
        files.retain(|file| !file.contains("/realms/"));
        files.sort();
        files
    }

    /// Asserts that a pull fails and leaves nothing behind.
    async fn pull_fails(&self, server: &Server) -> Error {
        let error = self.pull(server).await.expect_err("the pull should fail");
        self.wait_until_empty().await;
        error
    }

    /// Waits until the store is empty. Threads that unpack other layers need a moment to notice the
    /// cancellation.
    async fn wait_until_empty(&self) {
        assert!(self.store.list().unwrap().is_empty());
        for _ in 0..3_000 {
            if self.files().is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(self.files(), [""; 0]);
    }
}

fn start(directory: &Path, change: impl FnOnce(&mut RegistryConfig)) -> (Store, Arc<HttpClient>) {
    let mut config = RegistryConfig {
        limits: limits(),
        ..RegistryConfig::default()
    };
    change(&mut config);
    let store = Store::open(&directory.join("images"), Durability::Process).unwrap();
    let realms = Realms(Some(directory.join("realms")));
    (store, Arc::new(HttpClient::new(config, realms)))
}

fn walk(directory: &Path, files: &mut Vec<String>) {
    for path in orc_base::fs::list(directory).unwrap() {
        match path.is_dir() && !path.is_symlink() {
            true => walk(&path, files),
            false => files.push(path.display().to_string()),
        }
    }
}

/// The name of the test image on `server`.
fn image_name(server: &Server, version: &str) -> String {
    format!("{}/{REPOSITORY}{version}", server.host())
}

/// Starts a well-behaved registry whose responses are rewritten by `tamper`.
async fn faulty_registry(
    fixture: &Fixture,
    tamper: impl Fn(&Request, usize, Reply) -> Reply + Send + Sync + 'static,
) -> Server {
    let fixture = fixture.clone();
    Server::start(move |request, nth| tamper(request, nth, fixture.respond(request))).await
}

/// Like [`faulty_registry`], but rewrites only the responses for `path`.
async fn faulty_registry_at(
    fixture: &Fixture,
    path: String,
    tamper: impl Fn(&Request, usize, Reply) -> Reply + Send + Sync + 'static,
) -> Server {
    faulty_registry(fixture, move |request, nth, original| {
        match request.path == path {
            true => tamper(request, nth, original),
            false => original,
        }
    })
    .await
}

fn assert_error(error: &Error, kind: orc_base::Kind, expected: &str) {
    let text = error.to_string();
    assert!(
        text.contains(expected),
        "`{text}` does not contain `{expected}`"
    );
    assert_eq!(error.kind(), kind, "{text}");
    assert!(text.len() < 1_000 && !text.contains('\n'), "{text}");
}

/// Records progress events.
#[derive(Default)]
struct Recorder(Mutex<Vec<Progress>>);

impl ProgressSink for Recorder {
    fn report(&self, event: Progress) {
        self.0.lock().push(event);
    }
}

impl Recorder {
    /// The status messages that are not about a single layer.
    fn messages(&self) -> Vec<String> {
        let events = self.0.lock();
        let messages = events.iter().filter(|event| event.layer.is_none());
        messages.map(|event| event.status.clone()).collect()
    }

    fn phases(&self, layer: &Digest) -> Vec<String> {
        let events = self.0.lock();
        events
            .iter()
            .filter(|event| event.layer.as_deref() == Some(layer.short()))
            .map(|event| event.status.clone())
            .collect()
    }
}
