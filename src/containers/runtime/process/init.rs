//! Makes the built-in init a container's first process, for every runtime.
//!
//! It is an ordinary program in the container, as Docker's is, so the other processes can use `/proc/1`.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;

use orc_base::Result;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::spec::{ContainerSpec, Mount};

// Compiled by `build.rs`. This line only lets rustfmt find it.
#[cfg(false)]
mod program;

const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/init"));
/// Docker's path, which scripts look for.
const PREFIX: [&str; 2] = ["/sbin/docker-init", "--"];
/// Kubernetes' path.
const PAUSE: &str = "/pause";

/// Mounts init, and puts it before the command. The returned file must stay open until the container has started.
pub(crate) fn install(spec: &mut ContainerSpec) -> Result<File> {
    let mut file = File::from(memfd_create("init", MemfdFlags::CLOEXEC)?);
    file.write_all(PROGRAM)?;
    let args = &mut spec.process.args;
    let prefix = if args.is_empty() {
        &[PAUSE][..]
    } else {
        &PREFIX
    };
    args.splice(..0, prefix.iter().copied().map(String::from));
    spec.mounts.push(Mount::Copy {
        source: format!("/proc/self/fd/{}", file.as_raw_fd()).into(),
        target: args[0].clone(),
        uid: 0,
        gid: 0,
        mode: 0o755,
    });
    Ok(file)
}

/// The command in the arguments that [`install`] has made. A pause process has none.
pub(crate) fn command(args: &[String]) -> Option<&[String]> {
    args.get(PREFIX.len()..)
}
