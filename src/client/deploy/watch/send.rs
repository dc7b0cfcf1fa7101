//! Syncs files into a container: removes the deleted paths, and sends the rest as one archive.
//!
//! This works whether or not the container is running, so synced files survive a restart. Symlinks in the
//! destination path are resolved inside the container. The files are owned by the container's user, or else
//! by root, like files that a build copies.

use std::path::PathBuf;

use orc_archive::local::{self, NamedPath};
use orc_base::{Error, Kind, Result};
use orc_compose::watch::decide::Sync;
use orc_host::Host;
use orc_host::container::archive::WriteOptions;
use orc_host::stream::{Bytes, Stream};

const MAX_PATHS_PER_REMOVAL: usize = 1000;
/// The number of attempts when files change while they are being archived.
const MAX_ATTEMPTS: usize = 3;

/// Applies `sync` to one container.
pub(crate) async fn send(host: &dyn Host, container: &str, sync: &Sync) -> Result<()> {
    let removed: Vec<String> = sync.removed.iter().cloned().collect();
    for batch in removed.chunks(MAX_PATHS_PER_REMOVAL) {
        host.remove_paths(container, batch).await?;
    }
    if sync.files.is_empty() {
        return Ok(());
    }
    let options = WriteOptions {
        no_overwrite_dir_non_dir: false,
        as_user: true,
    };
    let mut attempts = 1;
    loop {
        let written = host
            .write_path(container, "/", archive(sync), options)
            .await;
        match written {
            Err(error) if attempts < MAX_ATTEMPTS && is_transient(&error) => attempts += 1,
            result => return result,
        }
    }
}

/// Whether the error may come from a file that changed while it was read.
fn is_transient(error: &Error) -> bool {
    matches!(
        error.kind(),
        Kind::Conflict | Kind::Invalid | Kind::Unavailable
    )
}

/// Archives the files of `sync`, and skips those that have since been deleted.
fn archive(sync: &Sync) -> Stream<Bytes> {
    let entries = sync.files.iter().map(|(destination, path)| NamedPath {
        path: path.clone(),
        archive_name: PathBuf::from(destination.trim_start_matches('/')),
        is_emptied: false,
    });
    local::pack_files(entries.collect())
}

#[cfg(test)]
mod tests {
    use orc_host::{Containers as _, Files as _};
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::container::ContainerSpec;
    use orc_host::fake::FakeHost;
    use orc_host::image::ImageConfig;

    use super::*;

    #[tokio::test]
    async fn syncs_and_removes_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "hello").unwrap();
        let host = FakeHost::new(Arc::new(SystemClock));
        host.add_image("busybox:latest", ImageConfig::default());
        let spec = ContainerSpec {
            image: "busybox:latest".into(),
            command: Some(vec!["true".into()]),
            ..ContainerSpec::default()
        };
        host.create_container(Some("web"), &spec).await.unwrap();
        let entry = |name: &str| (format!("/app/{name}"), dir.path().join(name));
        let mut sync = Sync {
            service: "web".into(),
            files: [entry("a"), entry("gone")].into(),
            removed: ["/etc".to_owned()].into(),
        };
        send(&host, "web", &sync).await.unwrap();
        let stat = host.stat_path("web", "/app/a").await.unwrap();
        assert_eq!(stat.size_bytes, 5);
        for missing in ["/app/gone", "/etc"] {
            let found = host.stat_path("web", missing).await;
            assert_eq!(found.unwrap_err().kind(), Kind::NotFound, "{missing}");
        }
        sync.files.clear();
        sync.removed = ["/app".to_owned()].into();
        send(&host, "web", &sync).await.unwrap();
        assert!(host.stat_path("web", "/app/a").await.is_err());
        assert!(send(&host, "nobody", &sync).await.is_err());
    }
}
