//! Gives the agent the node's files. Starts the log files and the device plugin registry when a pod first mounts
//! their directories.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::task::blocking;
use orc_base::{Context as _, Kind, Result, fs};
use orc_engine::Engine;
use orc_host::container::ContainerSpec;
use orc_kubelet::{DeviceShare, MachineInfo, NodeServices};

use crate::kubelet::devices::{self, DevicePlugins};
use crate::kubelet::kernel;
use crate::kubelet::logs::PodLogs;

const SECCOMP_DIRECTORY: &str = "/var/lib/kubelet/seccomp";
/// The size limit for an env file or a seccomp profile.
const MAX_FILE_BYTES: u64 = 16 << 20;

pub(crate) struct Services {
    pub(crate) logs: Arc<PodLogs>,
    devices: DevicePlugins,
    engine: Arc<Engine>,
}

impl Services {
    /// `directory` is removed when the node leaves its cluster.
    pub(crate) fn new(engine: &Arc<Engine>, directory: &Path) -> Self {
        Self {
            logs: Arc::new(PodLogs::new(engine.clone())),
            devices: DevicePlugins::new(engine.clone(), directory),
            engine: engine.clone(),
        }
    }
}

#[async_trait]
impl NodeServices for Services {
    async fn prepare_host_path(&self, path: &str) -> Result<Option<String>> {
        if Path::new(devices::DIRECTORY)
            .ancestors()
            .take(2)
            .any(|known| known == Path::new(path))
        {
            self.devices.start().await?;
        }
        self.logs.prepare(Path::new(path)).await
    }

    async fn create_host_directory(&self, path: &str) -> Result<()> {
        let path = Path::new(path).to_owned();
        blocking(move || {
            if path.exists() {
                Ok(())
            } else {
                fs::create_dir_all(&path, 0o755)
            }
        })
        .await
    }

    async fn read_volume_file(&self, volume: &str, path: &str) -> Result<String> {
        let (engine, volume, path) = (self.engine.clone(), volume.to_owned(), path.to_owned());
        let bytes =
            blocking(move || engine.read_volume_file(&volume, &path, MAX_FILE_BYTES)).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn read_seccomp_profile(&self, path: &str) -> Result<String> {
        // A pod that installs profiles may have been given the daemon's private directory.
        let directories = [
            self.engine.dirs().kubelet().join("seccomp"),
            SECCOMP_DIRECTORY.into(),
        ];
        let [private, standard] =
            directories.map(|directory| directory.join(path.trim_start_matches('/')));
        let read = blocking(move || match fs::read_limited(&private, MAX_FILE_BYTES) {
            Err(error) if error.kind() == Kind::NotFound => {
                fs::read_limited(&standard, MAX_FILE_BYTES)
            }
            other => other,
        });
        let bytes = read.await.context(|| "cannot load seccomp profile")?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn machine(&self) -> MachineInfo {
        kernel::machine()
    }

    fn device_counts(&self) -> BTreeMap<String, [usize; 2]> {
        self.devices.counts()
    }

    async fn devices_changed(&self) {
        self.devices.changed().await;
    }

    async fn add_devices(&self, shares: &[DeviceShare], spec: &mut ContainerSpec) -> Result<()> {
        self.devices.add_to(shares, spec).await
    }
}
