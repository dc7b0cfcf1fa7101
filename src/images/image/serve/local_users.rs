//! Decides whether a client on loopback could also use the daemon's API socket.
//!
//! A TCP connection carries no credentials. The socket table has the user at its other end, and the process that
//! has that end open has the groups (proc_pid_status(5)). Whatever cannot be found out is a refusal.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use orc_base::{fs, sockets};

/// The kernel can skip a row of a socket table that changes while it is read.
const TABLE_READS: usize = 3;
const WRITE: u32 = 0o2;
const MAX_ACL_BYTES: usize = 4096;
/// The tags of an ACL's entries, from linux/posix_acl.h.
const ACL_USER: u16 = 2;
const ACL_GROUP_OBJ: u16 = 4;
const ACL_GROUP: u16 = 8;

/// Whether the client of the connection from `peer` to `server` has access to `api_socket`. Blocks.
pub(super) fn has_access(peer: SocketAddr, server: SocketAddr, api_socket: &Path) -> bool {
    let Some((uid, inode)) = (0..TABLE_READS).find_map(|_| owner(peer, server)) else {
        return false;
    };
    if uid == 0 || uid == rustix::process::geteuid().as_raw() {
        return true;
    }
    Writers::of(api_socket).is_some_and(|writers| {
        writers.everyone || writers.users.contains(&uid) || is_held_by(&writers.groups, inode)
    })
}

/// The user and the inode of the client's socket.
fn owner(peer: SocketAddr, server: SocketAddr) -> Option<(u32, u64)> {
    // An IPv6 socket can connect to an IPv4 address.
    ["tcp", "tcp6"].into_iter().find_map(|name| {
        let table = std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).ok()?;
        sockets::parse(&table)
            .find(|row| (row.local, row.remote) == (peer, server) && row.inode != 0)
            .map(|row| (row.uid, row.inode))
    })
}

/// Who may write to a file, and so connect if it is a socket.
#[derive(Debug, Default, PartialEq, Eq)]
struct Writers {
    users: Vec<u32>,
    groups: Vec<u32>,
    everyone: bool,
}

impl Writers {
    fn of(path: &Path) -> Option<Self> {
        let (file, mut acl) = (path.metadata().ok()?, [0; MAX_ACL_BYTES]);
        let length = rustix::fs::getxattr(path, "system.posix_acl_access", &mut acl[..]);
        let acl = &acl[..length.unwrap_or(0)];
        Some(Self::new(file.mode(), file.uid(), file.gid(), acl))
    }

    fn new(mode: u32, uid: u32, gid: u32, acl: &[u8]) -> Self {
        let mut writers = Self {
            users: vec![uid],
            groups: Vec::new(),
            everyone: mode & WRITE != 0,
        };
        // With an ACL, the group's bits are the mask of its entries: acl(5).
        if (mode >> 3) & WRITE == 0 {
            return writers;
        }
        let Some(entries) = acl.get(4..) else {
            writers.groups.push(gid);
            return writers;
        };
        for &[tag, _, permissions, _, a, b, c, d] in entries.as_chunks::<8>().0 {
            let id = u32::from_le_bytes([a, b, c, d]);
            match u16::from(tag) {
                _ if u32::from(permissions) & WRITE == 0 => {}
                ACL_USER => writers.users.push(id),
                ACL_GROUP_OBJ => writers.groups.push(gid),
                ACL_GROUP => writers.groups.push(id),
                _ => {}
            }
        }
        writers
    }
}

/// Whether a process in one of `groups` has the socket `inode` open.
fn is_held_by(groups: &[u32], inode: u64) -> bool {
    let list = |directory: &Path| fs::list(directory).unwrap_or_default();
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let is_holder = |process: &PathBuf| {
        let status = std::fs::read(process.join("status")).unwrap_or_default();
        groups_of(&String::from_utf8_lossy(&status)).any(|gid| groups.contains(&gid))
            && list(&process.join("fd"))
                .iter()
                .any(|fd| fd.read_link().is_ok_and(|target| target == socket))
    };
    list(Path::new("/proc")).iter().any(is_holder)
}

/// The file system group and the supplementary groups in a process's `status`.
fn groups_of(status: &str) -> impl Iterator<Item = u32> {
    let field = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().split_whitespace()
    };
    let all = field("Gid:").skip(3).chain(field("Groups:"));
    all.filter_map(|gid| gid.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_mode_and_the_acl() {
        let writers = |users: &[u32], groups: &[u32], everyone| Writers {
            users: users.into(),
            groups: groups.into(),
            everyone,
        };
        assert_eq!(Writers::new(0o660, 0, 9, &[]), writers(&[0], &[9], false));
        assert_eq!(Writers::new(0o640, 0, 9, &[]), writers(&[0], &[], false));
        assert_eq!(Writers::new(0o666, 0, 9, &[]), writers(&[0], &[9], true));
        // user:7:rw-, user:8:r--, group::---, group:5:rw-
        let entries = [(2, 6, 7), (2, 4, 8), (4, 0, 255), (8, 6, 5)];
        let mut acl = vec![2, 0, 0, 0];
        for (tag, permissions, id) in entries {
            acl.extend([tag, 0, permissions, 0, id, 0, 0, 0]);
        }
        let found = |mode| Writers::new(mode, 0, 9, &acl);
        assert_eq!(found(0o660), writers(&[0, 7], &[5], false));
        assert_eq!(found(0o600), writers(&[0], &[], false));
    }

    #[test]
    fn an_unknown_connection_has_no_access() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(server).unwrap();
        let peer = client.local_addr().unwrap();
        assert!(has_access(peer, server, Path::new("")));
        // The kernel lists a closed socket as root's.
        drop(client);
        assert!(!has_access(peer, server, Path::new("")));
    }
}
