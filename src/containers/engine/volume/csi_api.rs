//! The engine's implementation of [`CsiNode`].

use async_trait::async_trait;
use orc_base::Result;
use orc_host::volume::csi::{
    Capability, CsiNode, GroupChange, NodePlugin, Properties, PublishRequest,
};

use crate::core::blocking;
use crate::engine::Engine;
use crate::volume::csi::fs_group;
use crate::volume::csi::kubelet_dir::KubeletDir;
use crate::volume::driver::VolumeDriver as _;

impl Engine {
    /// Whether a kubelet is installed beside orc.
    pub fn shares_host_with_kubelet(&self) -> bool {
        KubeletDir::has_kubelet()
    }
}

#[async_trait]
impl CsiNode for Engine {
    async fn kubelet_path(&self, path: &str) -> Result<Option<String>> {
        let (core, path) = (self.core.clone(), path.to_owned());
        let prepared = blocking(move || core.volumes.csi.directory.prepare(&path)).await?;
        Ok(prepared.map(|path| path.display().to_string()))
    }

    async fn register_plugins(&self) -> Result<Option<Vec<NodePlugin>>> {
        let core = self.core.clone();
        blocking(move || core.volumes.csi.register_plugins()).await
    }

    async fn publish(&self, name: &str, request: PublishRequest) -> Result<String> {
        let (core, name) = (self.core.clone(), name.to_owned());
        let path = blocking(move || core.volumes.csi.publish(&name, request)).await?;
        Ok(path.display().to_string())
    }

    async fn expand(
        &self,
        name: &str,
        capability: Capability,
        bytes: i64,
        secrets: Properties,
    ) -> Result<()> {
        let (core, name) = (self.core.clone(), name.to_owned());
        blocking(move || core.volumes.csi.expand(&name, capability, bytes, secrets)).await
    }

    async fn apply_fs_group(&self, directory: String, gid: u32, policy: GroupChange) -> Result<()> {
        blocking(move || fs_group::apply(directory.as_ref(), gid, policy)).await
    }

    async fn unpublish(&self, name: &str) -> Result<()> {
        let (core, name) = (self.core.clone(), name.to_owned());
        if let Some(volume) = blocking(move || core.volumes.csi.remove(&name, &|| Ok(()))).await? {
            self.core
                .emit_volume("destroy", &volume.name, &volume.driver);
        }
        Ok(())
    }
}
