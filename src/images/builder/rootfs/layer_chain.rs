//! A root file system, represented by its list of layers.

use std::path::PathBuf;

use orc_notation::digest::Digest;

use crate::cache::key::KeyHasher;
use orc_image::store::layers::Layers;

/// A stack of unpacked layers. An empty chain is an empty file system.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LayerChain {
    /// Diff IDs, lowest first.
    pub(crate) layers: Vec<Digest>,
}

impl LayerChain {
    /// Returns the chain with `layer` on top. `None` stands for a step that changed nothing.
    pub(crate) fn with_layer(&self, layer: Option<&Digest>) -> Self {
        let mut layers = self.layers.clone();
        layers.extend(layer.cloned());
        Self { layers }
    }

    /// A digest that is equal exactly for the same layers in the same order.
    pub(crate) fn identity(&self) -> Digest {
        let mut hasher = KeyHasher::new("files");
        hasher.list(&self.layers);
        hasher.finish()
    }

    /// The overlayfs lower directories, topmost first.
    pub(crate) fn lowers(&self, layers: &Layers) -> orc_base::Result<Vec<PathBuf>> {
        layers.stack(&self.layers)
    }
}
