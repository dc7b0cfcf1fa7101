//! The kubelet's plugin registration protocol, and the client of a registered driver.
//!
//! A driver stays registered until its registration socket is removed or replaced.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orc_base::{Context, Error, Kind, Result, fs};
use orc_host::volume::csi::NodePlugin;
use parking_lot::Mutex;
use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;

use crate::volume::csi::kubelet_dir::KubeletDir;
use crate::volume::csi::proto::{self, NodeCapabilities, NodeInfo, PluginInfo, RegistrationStatus};
use crate::volume::rpc::{CHANGE_TIMEOUT, QUERY_TIMEOUT, block_on};

pub(super) struct Plugin {
    info: NodePlugin,
    socket: PathBuf,
    capabilities: Vec<i32>,
}

impl Plugin {
    pub(super) fn supports(&self, capability: i32) -> bool {
        self.capabilities.contains(&capability)
    }

    pub(super) fn call(&self, method: &'static str, request: &impl Message) -> Result<()> {
        call(&self.socket, method, request, CHANGE_TIMEOUT)
            .context(|| format!("CSI driver {}", self.info.driver))
    }
}

/// A registration socket's modification time and path. Of two for the same driver, the newer one counts.
type Socket = (SystemTime, PathBuf);

#[derive(Default)]
pub(super) struct Registry {
    plugins: Mutex<BTreeMap<Socket, Arc<Plugin>>>,
    /// The sockets whose failure has been logged. Locked during a scan.
    failed: Mutex<Vec<Socket>>,
}

impl Registry {
    pub(super) fn get(&self, directory: &KubeletDir, driver: &str) -> Result<Arc<Plugin>> {
        let find = || {
            self.plugins
                .lock()
                .values()
                .rfind(|plugin| plugin.info.driver == driver)
                .cloned()
        };
        if find().is_none() {
            self.scan(directory)?;
        }
        find().ok_or_else(|| Error::unavailable(format!("CSI driver {driver} is not registered on this node: check that its node plugin runs here")))
    }

    pub(super) fn scan(&self, directory: &KubeletDir) -> Result<Option<Vec<NodePlugin>>> {
        let (mut failed, registry) = (self.failed.lock(), directory.registry());
        if !registry.exists() {
            return Ok(None);
        }
        let mut sockets = Vec::from_iter(fs::list(&registry)?.into_iter().filter_map(|path| {
            let metadata = path.metadata().ok()?;
            metadata
                .file_type()
                .is_socket()
                .then_some((metadata.modified().ok()?, path))
        }));
        failed.retain(|socket| sockets.contains(socket));
        self.plugins
            .lock()
            .retain(|socket, _| sockets.contains(socket));
        sockets.retain(|socket| !self.plugins.lock().contains_key(socket));
        for socket in sockets {
            match register(directory, &socket.1) {
                Ok(plugin) => drop(self.plugins.lock().insert(socket, Arc::new(plugin))),
                Err(_) if failed.contains(&socket) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot register the plugin {}, will retry", socket.1.display());
                    failed.push(socket);
                }
            }
        }
        let plugins = self.plugins.lock();
        let by_name = BTreeMap::from_iter(
            plugins
                .values()
                .map(|plugin| (&plugin.info.driver, plugin.info.clone())),
        );
        Ok(Some(by_name.into_values().collect()))
    }
}

fn register(directory: &KubeletDir, socket: &Path) -> Result<Plugin> {
    let info: PluginInfo = call(socket, proto::GET_INFO, &(), QUERY_TIMEOUT)?;
    let endpoint = if info.endpoint.is_empty() {
        socket.to_owned()
    } else {
        directory.resolve(&info.endpoint)
    };
    let plugin = probe(info, endpoint);
    let status = RegistrationStatus {
        plugin_registered: plugin.is_ok(),
        error: plugin
            .as_ref()
            .err()
            .map(Error::to_string)
            .unwrap_or_default(),
    };
    // On a failure, the usual registrar exits without a response.
    let notified = call(socket, proto::NOTIFY, &status, QUERY_TIMEOUT);
    plugin.and_then(|plugin| notified.map(|()| plugin))
}

fn probe(info: PluginInfo, socket: PathBuf) -> Result<Plugin> {
    let is_v1 = |version: &String| version.trim_start_matches('v').starts_with("1.");
    if info.kind != "CSIPlugin" || !info.supported_versions.iter().any(is_v1) {
        return Err(Error::unsupported(format!(
            "unsupported plugin {:?} {:?}: orc supports CSIPlugin 1.x",
            info.kind, info.supported_versions
        )));
    }
    let node: NodeInfo = call(&socket, proto::NODE_INFO, &(), QUERY_TIMEOUT)?;
    if info.name.is_empty() || node.node_id.is_empty() {
        return Err(Error::invalid("the driver reports no name or no node ID"));
    }
    let NodeCapabilities { capabilities } = call(&socket, proto::CAPABILITIES, &(), QUERY_TIMEOUT)?;
    Ok(Plugin {
        info: NodePlugin {
            driver: info.name,
            node_id: node.node_id,
            max_volumes: i32::try_from(node.max_volumes_per_node)
                .ok()
                .filter(|limit| *limit > 0),
            topology: node.accessible_topology.unwrap_or_default().segments,
        },
        socket,
        capabilities: capabilities
            .into_iter()
            .filter_map(|capability| capability.rpc)
            .collect(),
    })
}

fn call<R: Message + Default>(
    socket: &Path,
    method: &'static str,
    request: &impl Message,
    timeout: Duration,
) -> Result<R> {
    let exchange = async { orc_grpc::call_once(connect(socket).await?, method, request).await };
    block_on(timeout, exchange).context(|| method.rsplit('/').next().unwrap_or(method))
}

/// Connects through a descriptor, because the path may be too long for a socket address.
async fn connect(socket: &Path) -> Result<UnixStream> {
    let connected = async {
        let file = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
    };
    // `NotFound` would mean that the driver lacks the volume.
    connected
        .await
        .map_err(|error| Error::from(error).with_kind(Kind::Unavailable))
        .context(|| format!("connect to {}", socket.display()))
}
