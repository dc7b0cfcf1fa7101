//! Without memfd, the kubeconfig is a private temporary file while kubectl runs.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use orc_base::os::{self, Signal, SignalKind};
use orc_base::{Context, Id, Result};

pub(super) struct Kubeconfig {
    path: PathBuf,
    /// Ctrl-C terminates only kubectl, so that this process can remove the file.
    _interrupt: Signal,
}

impl Kubeconfig {
    pub(super) fn new(text: &str) -> Result<Self> {
        let config = Self {
            path: std::env::temp_dir().join(format!("orc-kubeconfig-{}", Id::random())),
            _interrupt: os::signal(SignalKind::interrupt())?,
        };
        let file = os::private_file_options()
            .create_new(true)
            .open(&config.path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .context(|| format!("write {}", config.path.display()))?;
        Ok(config)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.path.clone()
    }
}

impl Drop for Kubeconfig {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Does nothing, since the file has to be removed afterwards.
pub(super) fn replace_process(_: &mut Command) -> std::io::Result<()> {
    Ok(())
}
