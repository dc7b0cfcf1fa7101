//! Forwards the host's ssh-agent(1) into build steps.
//!
//! The agent's socket belongs to its user and cannot be opened by others, so a build step gets a proxy socket
//! with the owner and mode that its Dockerfile specifies. Bytes are relayed without being inspected.

use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context, Result};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

const MAX_CONNECTIONS: usize = 16;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A proxy socket that is served until this value is dropped.
pub(crate) struct AgentSocket(tokio::task::AbortHandle);

impl AgentSocket {
    /// Listens at `path` and forwards connections to `agent`. Only the daemon can reach `path` until it is
    /// mounted.
    pub(crate) fn listen(
        path: &Path,
        agent: PathBuf,
        mode: u32,
        owner: (u32, u32),
    ) -> Result<Self> {
        let bind = || -> Result<UnixListener> {
            // The address of a socket has only 107 bytes, and the step's ID takes 64.
            let directory = std::fs::File::open(path.parent().unwrap_or(path))?;
            let short = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
            let listener = UnixListener::bind(short.join(path.file_name().unwrap_or_default()))?;
            std::os::unix::fs::chown(path, Some(owner.0), Some(owner.1))?;
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode & 0o777))?;
            Ok(listener)
        };
        let listener = bind().context(|| "create the SSH agent socket")?;
        let task = tokio::spawn(serve(listener, agent));
        Ok(Self(task.abort_handle()))
    }
}

impl Drop for AgentSocket {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn serve(listener: UnixListener, agent: PathBuf) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    // Dropping this future drops the set, which aborts all connections.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let agent = agent.clone();
        connections.spawn(async move {
            let _permit = permit;
            if let Err(error) = relay(client, &agent).await {
                tracing::debug!("{error}");
            }
        });
    }
}

async fn relay(mut client: UnixStream, agent: &Path) -> Result<()> {
    let context = || format!("forward to the SSH agent at {}", agent.display());
    let mut upstream = UnixStream::connect(agent).await.context(context)?;
    let copied = tokio::io::copy_bidirectional(&mut client, &mut upstream).await;
    copied.map(drop).context(context)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn relays_to_agent_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let agent = dir.path().join("agent");
        let listener = UnixListener::bind(&agent).unwrap();
        tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut request = [0; 4];
            connection.read_exact(&mut request).await.unwrap();
            connection.write_all(b"keys").await.unwrap();
        });
        let path = dir.path().join("socket");
        let socket = AgentSocket::listen(&path, agent, 0o660, (7, 8)).unwrap();
        let metadata = path.metadata().unwrap();
        assert_eq!(
            (metadata.uid(), metadata.gid(), metadata.mode() & 0o777),
            (7, 8, 0o660)
        );
        let mut client = UnixStream::connect(&path).await.unwrap();
        client.write_all(b"list").await.unwrap();
        let mut response = [0; 4];
        client.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"keys");
        drop(socket);
        let mut rest = Vec::new();
        let end = tokio::time::timeout(Duration::from_secs(30), client.read_to_end(&mut rest));
        // Either EOF or a reset shows that the proxy is gone.
        let _ = end
            .await
            .expect("timed out waiting for the connection to close");
    }
}
