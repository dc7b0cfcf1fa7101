//! The engine's API socket inside containers.
//!
//! A bind mount of Docker's socket path reaches this daemon unless another engine listens there.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use orc_host::container::Mount;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::container::handle::{ContainerHandle, Run};
use crate::core::{Core, blocking};

/// The default socket path of Docker clients.
pub(crate) const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// What `orc system install --as-docker` links that path to.
pub const DOCKER_SOCKET_TARGET: &str = "orc/orc.sock";

/// The host path to mount for a bind source.
pub(crate) fn resolve<'a>(source: &'a Path, orc_socket: &'a Path) -> &'a Path {
    // The link leads to the system's daemon, which the containers of a rootless one must not get.
    let is_own_link = || {
        source
            .read_link()
            .is_ok_and(|to| to == Path::new(DOCKER_SOCKET_TARGET))
    };
    if is_docker_path(source) && (is_own_link() || !is_listening(source)) {
        orc_socket
    } else {
        source
    }
}

/// Returns a warning for each mount of another engine's socket.
pub(crate) fn warnings(mounts: &[Mount], orc_socket: &Path) -> Vec<String> {
    binds(mounts)
        .filter(|(source, ..)| is_docker_path(source) && !same_file(resolve(source, orc_socket), orc_socket))
        .map(|(source, target, _)| {
            format!(
                "{} belongs to another container engine, so this container will not see orc's containers; to reach orc, mount {}:{target}",
                source.display(),
                orc_socket.display()
            )
        })
        .collect()
}

/// Gives an adopted container the current socket in place of the previous daemon's.
pub(crate) async fn refresh(core: &Core, container: &ContainerHandle, run: &Arc<Run>) {
    let (record, orc_socket) = (container.record(), core.socket.as_path());
    let implicit = record
        .spec
        .api_socket
        .then_some((orc_socket, DOCKER_SOCKET, false));
    let mounts: Vec<_> = binds(&record.mounts).chain(implicit).collect();
    for (source, target, readonly) in mounts {
        if !same_file(resolve(source, orc_socket), orc_socket) {
            continue;
        }
        let (run, orc_socket, path) = (run.clone(), orc_socket.to_owned(), target.to_owned());
        let rebind = move || {
            orc_runtime::rootfs::rebind::socket(&run.shim, &orc_socket, path.as_ref(), readonly)
        };
        if let Err(error) = blocking(rebind).await {
            tracing::warn!(container = %record.name, %error, "cannot refresh the API socket at {target:?}");
        }
    }
}

/// Source, target and read-only flag of each bind mount.
fn binds(mounts: &[Mount]) -> impl Iterator<Item = (&Path, &str, bool)> {
    mounts.iter().filter_map(|mount| match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            ..
        } => Some((source.as_path(), target.as_str(), *read_only)),
        _ => None,
    })
}

fn is_docker_path(path: &Path) -> bool {
    path == Path::new(DOCKER_SOCKET) || path == Path::new("/run/docker.sock")
}

/// False for a missing file, a directory, and the socket that a stopped engine left behind.
fn is_listening(path: &Path) -> bool {
    let connect = || {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket =
            rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        rustix::net::connect(socket, &SocketAddrUnix::new(path)?)
    };
    !matches!(connect(), Err(Errno::NOENT | Errno::CONNREFUSED))
}

fn same_file(a: &Path, b: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(a).is_some_and(|a| Some(a) == identity(b))
}
