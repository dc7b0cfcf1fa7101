//! Sandbox operations of the fake host, with in-memory listeners for connections into a sandbox.

use orc_base::{Error, Id, Name, Result};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::container::sandbox::{Connection, Sandbox, SandboxSpec};
use crate::fake::FakeHost;
use crate::fake::state::{ContainerEntry, published_ports};

/// Maximum bytes buffered in each direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) fn create(host: &FakeHost, spec: &SandboxSpec) -> Result<Sandbox> {
    let name = spec.name.parse::<Name>()?;
    let id = Id::random().to_string();
    let mut state = host.lock();
    if state.find_sandbox(&name).is_ok() {
        return Err(Error::conflict(format!("sandbox {name} exists already")));
    }
    let networks = match spec.host_network {
        true => &[][..],
        false => &spec.networks,
    };
    let resolved = networks
        .iter()
        .map(|endpoint| state.endpoint(endpoint, &name, &id));
    let mut endpoints = resolved.collect::<Result<Vec<_>>>()?;
    state.connect(&mut endpoints, &id, &name);
    let sandbox = Sandbox {
        id: id.clone(),
        hostname: match (spec.hostname.as_str(), spec.host_network) {
            ("", true) => "fake".into(),
            ("", false) => id[..Id::SHORT].into(),
            (hostname, _) => hostname.into(),
        },
        created: host.clock.now(),
        endpoints,
        published: match spec.host_network {
            true => Vec::new(),
            false => published_ports(&spec.ports),
        },
        spec: spec.clone(),
    };
    state.sandboxes.insert(id, sandbox.clone());
    state.calls.push(format!("create sandbox {name}"));
    drop(state);
    host.wake();
    Ok(sandbox)
}

pub(crate) fn remove(host: &FakeHost, name: &str) -> Result<()> {
    let mut state = host.lock();
    let Ok(sandbox) = state.find_sandbox(name).cloned() else {
        return Ok(());
    };
    let mut containers = state.containers.values();
    let is_running = |entry: &&ContainerEntry| entry.container.state.is_running();
    let user =
        containers.find(|entry| is_running(entry) && entry.sandbox.as_ref() == Some(&sandbox.id));
    if let Some(entry) = user {
        return Err(Error::conflict(format!(
            "sandbox {} is used by container {}",
            sandbox.spec.name, entry.container.name
        )));
    }
    state.remove_sandbox(&sandbox.id);
    state
        .calls
        .push(format!("remove sandbox {}", sandbox.spec.name));
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn list(host: &FakeHost) -> Vec<Sandbox> {
    let mut all: Vec<Sandbox> = host.lock().sandboxes.values().cloned().collect();
    all.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    all
}

pub(crate) fn connect(host: &FakeHost, name: &str, port: u16) -> Result<Box<dyn Connection>> {
    let state = host.lock();
    let id = state.find_sandbox(name)?.id.clone();
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    let listener = state.listeners.get(&(id, port));
    match listener.is_some_and(|listener| listener.send(server).is_ok()) {
        true => Ok(Box::new(client)),
        false => Err(Error::unavailable(format!(
            "connect to port {port} in sandbox {name}: connection refused"
        ))),
    }
}

impl FakeHost {
    /// Listens on a port inside a sandbox until the receiver is dropped. The receiver yields the server end
    /// of each connection.
    pub fn listen(
        &self,
        sandbox: &str,
        port: u16,
    ) -> Result<mpsc::UnboundedReceiver<DuplexStream>> {
        let mut state = self.lock();
        let id = state.find_sandbox(sandbox)?.id.clone();
        let (listener, connections) = mpsc::unbounded_channel();
        state.listeners.insert((id, port), listener);
        Ok(connections)
    }

    /// Simulates a reboot: running containers exit and are not restarted, and all sandboxes are removed.
    pub fn reboot(&self) {
        let running: Vec<String> = self.lock().containers.keys().cloned().collect();
        for id in running {
            self.finish(&id, 137, true);
        }
        let mut state = self.lock();
        for id in state.sandboxes.keys().cloned().collect::<Vec<_>>() {
            state.remove_sandbox(&id);
        }
        drop(state);
        self.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::Kind;
    use orc_base::clock::SystemClock;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    use crate::container::ContainerSpec;
    use crate::image::ImageConfig;
    use crate::{Containers as _, Sandboxes as _};

    fn host_with_sandbox() -> FakeHost {
        let host = FakeHost::new(Arc::new(SystemClock));
        host.add_image("busybox:latest", ImageConfig::default());
        let spec = SandboxSpec {
            name: "pod".into(),
            ..SandboxSpec::default()
        };
        create(&host, &spec).unwrap();
        host
    }

    #[tokio::test]
    async fn listener_accepts_connections() {
        let host = host_with_sandbox();
        let mut connections = host.listen("pod", 80).unwrap();
        let mut client = host
            .connect_to_sandbox(
                "pod",
                crate::container::sandbox::Destination::LoopbackOrSandbox,
                80,
            )
            .await
            .unwrap();
        let mut server = connections.recv().await.unwrap();
        client.write_all(b"hi").await.unwrap();
        let mut received = [0; 2];
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"hi");
        drop(connections);
        let refused = host
            .connect_to_sandbox(
                "pod",
                crate::container::sandbox::Destination::LoopbackOrSandbox,
                80,
            )
            .await
            .map(drop);
        assert_eq!(refused.unwrap_err().kind(), Kind::Unavailable);
    }

    #[tokio::test]
    async fn reboot_removes_sandboxes() {
        let host = host_with_sandbox();
        let spec = ContainerSpec {
            image: "busybox".into(),
            command: Some(vec!["sleep".into(), "9".into()]),
            sandbox: Some("pod".into()),
            ..ContainerSpec::default()
        };
        host.create_container(Some("c"), &spec).await.unwrap();
        host.start_container("c").await.unwrap();
        host.reboot();
        assert!(host.list_sandboxes().await.unwrap().is_empty());
        let container = host.inspect_container("c").await.unwrap();
        assert_eq!(container.state.exit().map(|exit| exit.code), Some(137));
        let again = host.start_container("c").await.unwrap_err();
        assert_eq!(again.kind(), Kind::Conflict);
    }
}
