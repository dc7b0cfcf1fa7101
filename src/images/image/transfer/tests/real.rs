//! Tests against the reference registry, from Debian's `docker-registry` package.
//!
//! The package must be installed: the tests fail without it instead of passing silently.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use orc_base::Kind;
use orc_host::image::Credentials;
use orc_notation::reference::Reference;

use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::{TestHost, assert_error, faulty_registry};
use orc_host::progress::Silent;

const REGISTRY_BINARY: &str = "/usr/bin/docker-registry";
/// User `ann` with password `s3cr3t`, in the format of `htpasswd -B`.
const HTPASSWD: &str = "ann:$2y$04$abcdefghijklmnopqrstuu35fBIWlNgF8BcAW/t2cO158N8svSFHy\n";

/// A `docker-registry` process on a free loopback port.
struct Registry {
    process: Child,
    host: String,
    _directory: tempfile::TempDir,
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Registry {
    async fn start(auth: &str) -> Self {
        assert!(
            Path::new(REGISTRY_BINARY).exists(),
            "{REGISTRY_BINARY} is missing: apt-get install docker-registry"
        );
        // Another process may take the port before the registry binds it, so retry.
        for _ in 0..5 {
            if let Some(registry) = Self::try_start(auth).await {
                return registry;
            }
        }
        panic!("{REGISTRY_BINARY} failed to start");
    }

    async fn try_start(auth: &str) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let address = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let data = directory.path().join("data");
        let config = directory.path().join("config.yml");
        let text = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage:\n  filesystem: {{rootdirectory: {}}}\nhttp:\n  addr: {address}\n{auth}",
            data.display()
        );
        let text = text.replace("DIRECTORY", &directory.path().display().to_string());
        std::fs::write(&config, text).unwrap();
        std::fs::write(directory.path().join("htpasswd"), HTPASSWD).unwrap();
        let process = Command::new(REGISTRY_BINARY)
            .arg("serve")
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut registry = Self {
            process,
            host: address.to_string(),
            _directory: directory,
        };
        for _ in 0..600 {
            if tokio::net::TcpStream::connect(address).await.is_ok() {
                return Some(registry);
            }
            if registry.process.try_wait().unwrap().is_some() {
                return None;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        None
    }
}

#[tokio::test]
async fn push_and_pull_round_trip() {
    let registry = Registry::start("").await;
    let fixture = Fixture::new(3);
    let source = faulty_registry(&fixture, |_, _, reply| reply).await;
    let sender = TestHost::new();
    let image = sender.pull(&source).await.unwrap();
    let name = format!("{}/a/b:1", registry.host);
    let pushed = sender.push(&image, &name, &[], None).await.unwrap();
    let digest = pushed.digest;
    assert_eq!(digest, fixture.manifest);

    let receiver = TestHost::new();
    let pull = async |name: &str| {
        receiver
            .pull_with(name, &PullOptions::default(), &Silent)
            .await
    };
    let received = pull(&name).await.unwrap();
    assert_eq!(received.id, image.id);
    assert_eq!(received.manifest, digest);
    let pinned = pull(&format!("{}/a/b@{digest}", registry.host))
        .await
        .unwrap();
    assert_eq!(pinned.id, image.id);

    // With the local layer blobs removed, the push can only succeed by cross-repository mount.
    for blob in fixture.blobs.keys().filter(|blob| **blob != fixture.config) {
        sender.store.content().remove(blob).unwrap();
    }
    let mount_source = Reference::parse(&name).unwrap();
    let name = format!("{}/c:2", registry.host);
    sender
        .push(&image, &name, &[mount_source], None)
        .await
        .unwrap();
    assert_eq!(pull(&name).await.unwrap().id, image.id);

    let error = pull(&format!("{}/nope:latest", registry.host))
        .await
        .unwrap_err();
    let text = format!("pull {}/nope:latest: manifest unknown", registry.host);
    assert_error(&error, Kind::NotFound, &text);
    assert_error(&error, Kind::NotFound, "check the name and the tag");
    let error = pull(&format!("{}/a/b:nope", registry.host))
        .await
        .unwrap_err();
    assert_error(&error, Kind::NotFound, "check the name and the tag");
}

#[tokio::test]
async fn basic_auth_is_required_for_push_and_pull() {
    let auth = "auth:\n  htpasswd: {realm: test, path: DIRECTORY/htpasswd}\n";
    let registry = Registry::start(auth).await;
    let source = faulty_registry(&Fixture::new(1), |_, _, reply| reply).await;
    let test_host = TestHost::new();
    let image = test_host.pull(&source).await.unwrap();
    let name = format!("{}/a:1", registry.host);
    let credentials = Credentials::basic("ann", "s3cr3t");
    let wrong = Credentials::basic("ann", "wr0ng");

    let error = test_host.push(&image, &name, &[], None).await.unwrap_err();
    assert_error(&error, Kind::Denied, "run `orc login");
    let error = test_host
        .push(&image, &name, &[], Some(wrong))
        .await
        .unwrap_err();
    assert_error(&error, Kind::Denied, "rejected the credentials for a (401)");
    test_host
        .push(&image, &name, &[], Some(credentials.clone()))
        .await
        .unwrap();

    let receiver = TestHost::new();
    let options = PullOptions {
        credentials: Some(credentials),
        ..PullOptions::default()
    };
    let error = receiver
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    assert_error(
        &error.unwrap_err(),
        Kind::Denied,
        "requires authentication for a (401)",
    );
    let received = receiver.pull_with(&name, &options, &Silent).await.unwrap();
    assert_eq!(received.id, image.id);
}
