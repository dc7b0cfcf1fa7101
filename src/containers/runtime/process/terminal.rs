//! Creates pseudoterminals from the `ptmx` of a devpts mount, without looking up the peer by path.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};
use rustix::pty::OpenptFlags;

/// `DEVPTS_SUPER_MAGIC` (statfs(2)).
pub(crate) const DEVPTS_MAGIC: u32 = 0x1cd1;

/// Both sides of one terminal.
pub(crate) struct Terminal {
    /// The side that the shim and the daemon use.
    pub(crate) master: OwnedFd,
    /// The side that the container process uses.
    pub(crate) peer: OwnedFd,
}

impl Terminal {
    /// Creates a terminal in a devpts mount.
    pub(crate) fn open(devpts: BorrowedFd<'_>, size: Option<(u16, u16)>) -> Result<Self> {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let master =
            rustix::fs::openat(devpts, "ptmx", flags, Mode::empty()).context(|| "open ptmx")?;
        Self::from_master(master, size)
    }

    /// Creates a terminal in a running container. Verifies `ptmx`, because the container may have tampered
    /// with `/dev`.
    pub(crate) fn open_in(root: &Root, size: Option<(u16, u16)>) -> Result<Self> {
        let flags = OFlags::RDWR | OFlags::NOCTTY;
        let master = root
            .open_at("/dev/pts/ptmx", flags, Mode::empty())
            .context(|| "open ptmx")?;
        let magic = rustix::fs::fstatfs(&master)?.f_type as u32;
        let stat = rustix::fs::fstat(&master)?;
        let number = (
            rustix::fs::major(stat.st_rdev),
            rustix::fs::minor(stat.st_rdev),
        );
        if magic != DEVPTS_MAGIC || number != (5, 2) {
            return Err(Error::invalid(
                "/dev/pts/ptmx in the container is not the devpts multiplexer device",
            ));
        }
        Self::from_master(master, size)
    }

    fn from_master(master: OwnedFd, size: Option<(u16, u16)>) -> Result<Self> {
        let peer = || {
            rustix::pty::unlockpt(&master)?;
            let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
            rustix::pty::ioctl_tiocgptpeer(&master, flags)
        };
        let peer = peer().context(|| "open the pty peer")?;
        if let Some((rows, cols)) = size {
            resize(&master, rows, cols)?;
        }
        Ok(Self { master, peer })
    }
}

/// Makes `peer` the controlling terminal of this process, which must be a session leader.
pub(crate) fn set_controlling(peer: &OwnedFd) -> Result<()> {
    rustix::process::ioctl_tiocsctty(peer).context(|| "set the controlling terminal")
}

/// Resizes a terminal through its master side.
pub(crate) fn resize(terminal: impl AsFd, rows: u16, cols: u16) -> Result<()> {
    let size = rustix::termios::Winsize {
        ws_row: rows,
        ws_col: cols,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    rustix::termios::tcsetwinsize(terminal, size)
        .context(|| format!("resize the terminal to {rows} rows, {cols} columns"))
}
