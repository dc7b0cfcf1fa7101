//! Passes the kubeconfig to kubectl in a memfd, so that the administrator's key is never written to disk.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use orc_base::{Context, Result};
use rustix::fs::{MemfdFlags, memfd_create};

/// An anonymous file that kubectl inherits.
pub(super) struct Kubeconfig(File);

impl Kubeconfig {
    pub(super) fn new(text: &str) -> Result<Self> {
        let file = memfd_create(c"kubeconfig", MemfdFlags::empty());
        let mut file = File::from(file.context(|| "create a memfd for the kubeconfig")?);
        file.write_all(text.as_bytes())
            .context(|| "write the kubeconfig to a memfd")?;
        Ok(Self(file))
    }

    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// Returns only if it fails.
pub(super) fn replace_process(command: &mut Command) -> std::io::Result<()> {
    Err(command.exec())
}
