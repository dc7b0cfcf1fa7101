//! Emulates sysinfo(2) for another process through seccomp_unotify(2).

use std::os::fd::{AsRawFd, BorrowedFd};

/// Receives one call from `listener`, and responds with the host's values as modified by `edit`. Errors are
/// ignored: they mean that the caller has exited or was interrupted.
pub(crate) fn handle_sysinfo(listener: BorrowedFd<'_>, edit: impl FnOnce(&mut libc::sysinfo)) {
    let listener = listener.as_raw_fd();
    // SAFETY: all-zero bytes are valid for these structs, and each ioctl gets the type that its request names. The
    // kernel checks the remote range, and the local one is `info`.
    unsafe {
        let (mut call, mut info): (libc::seccomp_notif, libc::sysinfo) = std::mem::zeroed();
        if libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) != 0 {
            return;
        }
        libc::sysinfo(&raw mut info);
        edit(&mut info);
        let range = |iov_base| libc::iovec {
            iov_base,
            iov_len: size_of::<libc::sysinfo>(),
        };
        let (local, remote) = (
            range((&raw mut info).cast()),
            range(call.data.args[0] as *mut _),
        );
        // While the call is pending, its process ID cannot have been reused.
        let is_written = libc::ioctl(
            listener,
            libc::SECCOMP_IOCTL_NOTIF_ID_VALID,
            &raw const call.id,
        ) == 0
            && libc::process_vm_writev(
                call.pid.cast_signed(),
                &raw const local,
                1,
                &raw const remote,
                1,
                0,
            ) > 0;
        let mut response = libc::seccomp_notif_resp {
            id: call.id,
            val: 0,
            error: if is_written { 0 } else { -libc::EFAULT },
            flags: 0,
        };
        libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response);
    }
}
