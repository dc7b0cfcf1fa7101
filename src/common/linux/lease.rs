//! File leases, which tell whether a process in any namespace can write to a file.

use std::os::fd::{AsRawFd, BorrowedFd};

/// The same on all architectures that orc supports. `libc` lacks it.
const F_SETSIG: libc::c_int = 10;

/// Whether a process has the file open or mapped for writing. `file` must be open only for reading. False on a file
/// system without leases.
pub fn is_open_for_writing(file: BorrowedFd<'_>) -> bool {
    // SAFETY: the descriptor is valid, and these commands take an integer.
    let fcntl =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) };
    // Opening a leased file signals the holder. The default, SIGIO, would end this process; SIGURG is ignored.
    if fcntl(F_SETSIG, libc::SIGURG) != 0 {
        return false;
    }
    if fcntl(libc::F_SETLEASE, libc::F_RDLCK) != 0 {
        return std::io::Error::last_os_error().raw_os_error() == Some(libc::EAGAIN);
    }
    fcntl(libc::F_SETLEASE, libc::F_UNLCK);
    false
}
