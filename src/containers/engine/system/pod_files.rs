//! Reads and measures the files of pods, for the duties of a kubelet. The functions perform blocking file I/O.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::stats::NetworkStats;
use orc_image::store::usage::Usage;
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};

use crate::container::stats::interface_stats;
use crate::engine::Engine;

/// What a tree of files takes up.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileUsage {
    pub bytes: u64,
    pub inodes: u64,
}

/// What a running container takes up besides CPU and memory.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    /// The writable layer.
    pub layer: FileUsage,
    pub logs: FileUsage,
    pub processes: usize,
}

fn file_usage(usage: Usage) -> FileUsage {
    FileUsage {
        bytes: usage.disk_bytes,
        inodes: usage.inodes,
    }
}

impl Engine {
    pub fn footprint(&self, container: &str) -> Result<Footprint> {
        let (core, container) = (&self.core, self.core.find(container)?);
        let id = container.id();
        Ok(Footprint {
            layer: file_usage(core.images.snapshot_usage(id)?),
            logs: file_usage(Usage::measure(&core.store.log_dir(id))?),
            processes: core.runtime.cgroup(&core.cgroup_of(id))?.processes()?.len(),
        })
    }

    pub fn volume_usage(&self, volume: &str) -> Result<FileUsage> {
        Usage::measure(&self.core.volumes.data_dir(volume)?).map(file_usage)
    }

    /// Reads a regular file of at most `limit` bytes. Symlinks resolve inside the volume.
    pub fn read_volume_file(&self, volume: &str, path: &str, limit: u64) -> Result<Vec<u8>> {
        read_regular(&self.core.volumes.data_dir(volume)?, path, limit)
    }

    /// The counters of the host's own interfaces, without the bridges and veth pairs of containers.
    pub fn host_interfaces(&self) -> BTreeMap<String, NetworkStats> {
        let mut all = interface_stats(Some(std::process::id().cast_signed()));
        all.retain(|name, _| {
            !["orc", "veth", "docker"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        });
        all
    }
}

/// A container could have put a device or a FIFO there, so the type is checked before the file is opened.
fn read_regular(directory: &Path, path: &str, limit: u64) -> Result<Vec<u8>> {
    let file = Root::open(directory)?.open_at(path, OFlags::PATH, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) != FileType::RegularFile {
        return Err(Error::invalid("not a regular file"));
    }
    orc_base::fs::read_limited(
        format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref(),
        limit,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_only_regular_files_inside_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(volume.join("env"), "inside").unwrap();
        std::fs::write(dir.path().join("env"), "outside").unwrap();
        std::os::unix::fs::symlink("../env", volume.join("link")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, volume.join("fifo"), Mode::RWXU).unwrap();
        assert_eq!(read_regular(&volume, "link", 6).unwrap(), b"inside");
        for (path, limit) in [("env", 5), ("fifo", 6), (".", 6), ("absent", 6)] {
            assert!(read_regular(&volume, path, limit).is_err(), "{path}");
        }
    }
}
