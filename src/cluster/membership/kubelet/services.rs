//! Starts the log files and the device plugin registry when a pod first mounts their directories.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_engine::Engine;
use orc_host::container::ContainerSpec;
use orc_kubelet::{DeviceShare, NodeServices};

use crate::kubelet::devices::{self, DevicePlugins};
use crate::kubelet::logs::PodLogs;

pub(crate) struct Services {
    pub(crate) logs: Arc<PodLogs>,
    devices: DevicePlugins,
}

impl Services {
    /// `directory` is removed when the node leaves its cluster.
    pub(crate) fn new(engine: &Arc<Engine>, directory: &Path) -> Self {
        Self {
            logs: Arc::new(PodLogs::new(engine.clone())),
            devices: DevicePlugins::new(engine.clone(), directory),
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
