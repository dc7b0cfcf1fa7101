//! Safe wrappers for system calls that have none elsewhere.
//!
//! This file and `notify.rs` hold all of the crate's `unsafe` code. The wrappers contain no policy and no
//! retries. Their safety conditions are checked here or enforced by a type: [`SingleThreaded`] guarantees a
//! single-threaded process, without which running Rust code after a fork is unsound.

use std::ffi::{CStr, CString, c_int, c_long, c_uint, c_void};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use orc_base::{Context, Error, Result};
use rustix::io::Errno;
use rustix::process::Pid;
use rustix::thread::UnshareFlags;
use tokio::io::unix::AsyncFd;

/// A token that guarantees that this process has a single thread.
///
/// Only the launcher and its descendants hold one. Of these, only the log shipper and the `/proc` server
/// start threads, after their last use of the token.
#[derive(Debug)]
pub(crate) struct SingleThreaded(());

impl SingleThreaded {
    /// Fails if the process has more than one thread.
    pub(crate) fn verify() -> Result<Self> {
        let threads = std::fs::read_dir("/proc/self/task")
            .context(|| "list /proc/self/task")?
            .count();
        if threads != 1 {
            return Err(Error::internal(format!(
                "the launcher must be single-threaded, but this process has {threads} threads"
            )));
        }
        Ok(Self(()))
    }
}

#[cfg(test)]
impl SingleThreaded {
    /// For a test thread, which may change its own namespaces but must not fork.
    pub(crate) fn for_test_thread() -> Self {
        Self(())
    }
}

/// Which side of a [`clone`] the caller is on.
#[derive(Debug)]
pub(crate) enum CloneResult {
    Child,
    Parent {
        pid: Pid,
        /// A pidfd of the child, which is safe against PID reuse.
        pidfd: OwnedFd,
    },
}

/// clone3(2) without shared memory: a fork whose child may start in new namespaces and in a v2 cgroup.
pub(crate) fn clone(
    _single_threaded: &SingleThreaded,
    namespaces: UnshareFlags,
    cgroup: Option<BorrowedFd<'_>>,
) -> Result<CloneResult, Errno> {
    let mut pidfd: RawFd = -1;
    // The `libc` crate's constant overflows its type.
    const CLONE_INTO_CGROUP: u64 = 1 << 33;
    let into_cgroup = match cgroup {
        Some(_) => CLONE_INTO_CGROUP,
        None => 0,
    };
    let args = libc::clone_args {
        flags: u64::from(namespaces.bits()) | libc::CLONE_PIDFD as u64 | into_cgroup,
        pidfd: (&raw mut pidfd) as u64,
        child_tid: 0,
        parent_tid: 0,
        exit_signal: libc::SIGCHLD as u64,
        stack: 0,
        stack_size: 0,
        tls: 0,
        set_tid: 0,
        set_tid_size: 0,
        cgroup: cgroup.map_or(0, |fd| fd.as_raw_fd() as u64),
    };
    // SAFETY: `args` is a valid clone_args of the given size. Without CLONE_VM the child gets a copy of the
    // address space and continues on this stack. The process has one thread (`SingleThreaded`), so no lock,
    // such as the allocator's, can be held by a thread that the child lacks.
    let pid = unsafe {
        libc::syscall(
            libc::SYS_clone3,
            &raw const args,
            size_of::<libc::clone_args>(),
        )
    };
    match check(pid)? {
        0 => Ok(CloneResult::Child),
        pid => Ok(CloneResult::Parent {
            pid: Pid::from_raw(pid as i32).ok_or(Errno::INVAL)?,
            // SAFETY: CLONE_PIDFD succeeded, so the kernel stored a new descriptor that has no other owner.
            pidfd: unsafe { OwnedFd::from_raw_fd(pidfd) },
        }),
    }
}

/// fork(2) through the C library, which keeps its internal state consistent. Returns the child's PID in the
/// parent, and `None` in the child.
pub(crate) fn fork(_single_threaded: &SingleThreaded) -> Result<Option<Pid>, Errno> {
    // SAFETY: the process has one thread (`SingleThreaded`), so the child may run any code.
    let pid = check(c_long::from(unsafe { libc::fork() }))?;
    Ok(Pid::from_raw(pid as i32))
}

/// kill(2) for a child of this process, whose PID cannot be reused before it is reaped.
pub(crate) fn kill(child: Pid, signal: c_int) -> Result<(), Errno> {
    // SAFETY: takes only integers.
    let result = unsafe { libc::kill(child.as_raw_nonzero().get(), signal) };
    check(c_long::from(result)).map(drop)
}

/// unshare(2) for a single-threaded process.
pub(crate) fn unshare(
    _single_threaded: &SingleThreaded,
    namespaces: UnshareFlags,
) -> Result<(), Errno> {
    debug_assert!(!namespaces.contains(UnshareFlags::FILES));
    // SAFETY: only CLONE_FILES can invalidate descriptors of other threads, and there are none.
    unsafe { rustix::thread::unshare_unsafe(namespaces) }
}

/// unshare(2): gives this thread its own root, working directory, umask and mount namespace. This is
/// irreversible, so use a dedicated thread.
pub(crate) fn unshare_mounts_of_thread() -> Result<(), Errno> {
    // SAFETY: only CLONE_FILES can invalidate descriptors of other threads.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }
}

/// unshare(2): gives this thread its own root, working directory and umask, which setns(2) requires for
/// joining a mount namespace.
pub(crate) fn unshare_root_of_thread() -> Result<(), Errno> {
    // SAFETY: only CLONE_FILES can invalidate descriptors of other threads.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }
}

/// unshare(2): gives this thread new namespaces. This is irreversible, so use a dedicated thread.
pub(crate) fn unshare_of_thread(namespaces: UnshareFlags) -> Result<(), Errno> {
    debug_assert!(!namespaces.contains(UnshareFlags::FILES));
    // SAFETY: only CLONE_FILES can invalidate descriptors of other threads.
    unsafe { rustix::thread::unshare_unsafe(namespaces) }
}

/// execve(2). Returns only on failure.
pub(crate) fn execve(path: &CStr, args: &[CString], env: &[CString]) -> Errno {
    let args = null_terminated_pointers(args);
    let env = null_terminated_pointers(env);
    // SAFETY: both arrays end with a null pointer and point to strings that outlive the call.
    let result = unsafe { libc::execve(path.as_ptr(), args.as_ptr(), env.as_ptr()) };
    match check(c_long::from(result)) {
        Err(errno) => errno,
        Ok(_) => Errno::INVAL,
    }
}

/// malloc_trim(3).
#[cfg(target_env = "gnu")]
pub(crate) fn malloc_trim() {
    // SAFETY: it is thread-safe, and touches only free memory.
    unsafe { libc::malloc_trim(0) };
}

/// _exit(2): terminates the process without running exit handlers.
pub(crate) fn exit(code: i32) -> ! {
    // SAFETY: always allowed; does not return.
    unsafe { libc::_exit(code) }
}

/// localtime_r(3): the calendar time in the host's time zone.
pub(crate) fn local_time(seconds: i64) -> libc::tm {
    // SAFETY: all-zero bytes are a valid `tm`, and both pointers outlive the call.
    unsafe {
        let mut time: libc::tm = std::mem::zeroed();
        libc::localtime_r(&raw const seconds, &raw mut time);
        time
    }
}

/// The highest signal number.
pub(crate) const LAST_SIGNAL: c_int = 64;

/// Clears the signal mask, as programs expect at startup.
pub(crate) fn unblock_signals() -> Result<(), Errno> {
    // SAFETY: an all-zero sigset_t is valid to be filled by sigemptyset, and outlives the calls.
    let result = unsafe {
        let mut empty: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut empty);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const empty, std::ptr::null_mut())
    };
    check(c_long::from(result)).map(drop)
}

pub(crate) fn ignore_signal(signal: c_int) {
    // SAFETY: SIG_IGN is a valid action for any signal; an unknown signal is rejected without effect.
    unsafe { libc::signal(signal, libc::SIG_IGN) };
}

pub(crate) fn default_signal(signal: c_int) {
    // SAFETY: SIG_DFL is a valid action for any signal; an unknown signal is rejected without effect.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// Blocks `signals` and returns a descriptor that becomes readable when one of them arrives.
pub(crate) fn signal_fd(signals: &[c_int]) -> Result<OwnedFd, Errno> {
    // SAFETY: the set is initialised by sigemptyset before use and outlives the calls.
    let fd = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        for signal in signals {
            libc::sigaddset(&raw mut set, *signal);
        }
        check(c_long::from(libc::sigprocmask(
            libc::SIG_BLOCK,
            &raw const set,
            std::ptr::null_mut(),
        )))?;
        libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
    };
    let fd = check(c_long::from(fd))?;
    // SAFETY: signalfd returned a new descriptor that has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

pub(crate) fn block_signals() {
    // SAFETY: the set is initialised by sigfillset and outlives the calls.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const all, std::ptr::null_mut());
    }
}

/// Closes all descriptors from `first` on.
pub(crate) fn close_from(_single_threaded: &SingleThreaded, first: RawFd) -> Result<(), Errno> {
    close_range(first, 0)
}

/// Marks all descriptors from `first` on as close-on-exec.
pub(crate) fn set_cloexec_from(first: RawFd) -> Result<(), Errno> {
    close_range(first, libc::CLOSE_RANGE_CLOEXEC)
}

fn close_range(first: RawFd, flags: c_uint) -> Result<(), Errno> {
    let first = c_uint::try_from(first).map_err(|_| Errno::INVAL)?;
    // SAFETY: takes only integers. With CLOEXEC nothing is closed now. Without it, callers never use or drop
    // the closed descriptors, because they are about to loop or exit without running destructors.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, c_uint::MAX, flags) };
    check(result).map(drop)
}

/// pidfd_send_signal(2) with a raw signal number, because the typed wrapper does not cover real-time signals.
pub(crate) fn pidfd_send_signal(pidfd: BorrowedFd<'_>, signal: c_int) -> Result<(), Errno> {
    // SAFETY: a null siginfo lets the kernel fill it in; no memory is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            std::ptr::null::<c_void>(),
            0,
        )
    };
    check(result).map(drop)
}

/// The mount attributes to change (mount_setattr(2)).
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct MountAttributes {
    /// `MOUNT_ATTR_*` to set.
    pub(crate) set: u64,
    /// `MS_PRIVATE`, `MS_SLAVE`, `MS_SHARED`, or 0 to leave it unchanged.
    pub(crate) propagation: u64,
    /// Whether submounts are changed too.
    pub(crate) recursive: bool,
}

/// mount_setattr(2) on an open mount.
pub(crate) fn mount_setattr(
    mount: BorrowedFd<'_>,
    attributes: MountAttributes,
) -> Result<(), Errno> {
    let args = libc::mount_attr {
        attr_set: attributes.set,
        attr_clr: 0,
        propagation: attributes.propagation,
        userns_fd: 0,
    };
    set_mount_attr(mount, args, attributes.recursive)
}

/// Clears `MOUNT_ATTR_*` on one mount.
pub(crate) fn clear_mount_attributes(mount: BorrowedFd<'_>, attributes: u64) -> Result<(), Errno> {
    let args = libc::mount_attr {
        attr_set: 0,
        attr_clr: attributes,
        propagation: 0,
        userns_fd: 0,
    };
    set_mount_attr(mount, args, false)
}

/// Turns a detached mount into an ID-mapped mount with the mappings of a user namespace.
pub(crate) fn idmap_mount(
    mount: BorrowedFd<'_>,
    userns: BorrowedFd<'_>,
    recursive: bool,
) -> Result<(), Errno> {
    let args = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: 0,
        userns_fd: userns.as_raw_fd() as u64,
    };
    set_mount_attr(mount, args, recursive)
}

fn set_mount_attr(
    mount: BorrowedFd<'_>,
    args: libc::mount_attr,
    recursive: bool,
) -> Result<(), Errno> {
    let recursive = if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path is an empty C string, `args` is a valid mount_attr of the given size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | recursive,
            &raw const args,
            size_of::<libc::mount_attr>(),
        )
    };
    check(result).map(drop)
}

/// Joins a new session keyring (keyctl(2)), so that this process does not share its parent's.
pub(crate) fn new_session_keyring() -> Result<(), Errno> {
    const KEYCTL_JOIN_SESSION_KEYRING: c_int = 1;
    // SAFETY: a null name creates an anonymous keyring.
    let result = unsafe {
        libc::syscall(
            libc::SYS_keyctl,
            KEYCTL_JOIN_SESSION_KEYRING,
            std::ptr::null::<c_void>(),
        )
    };
    check(result).map(drop)
}

/// Brings up the loopback device of this process's network namespace (netdevice(7)).
pub(crate) fn bring_up_loopback() -> Result<(), Errno> {
    let socket = rustix::net::socket_with(
        rustix::net::AddressFamily::INET,
        rustix::net::SocketType::DGRAM,
        rustix::net::SocketFlags::CLOEXEC,
        None,
    )?;
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"lo") {
        *to = *from as std::ffi::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as std::ffi::c_short;
    // SAFETY: SIOCSIFFLAGS reads an ifreq, which `request` is.
    let result = unsafe {
        libc::ioctl(
            socket.as_raw_fd(),
            libc::SIOCSIFFLAGS as _,
            &raw const request,
        )
    };
    check(c_long::from(result)).map(drop)
}

/// One instruction of classic BPF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct Instruction {
    pub(crate) code: u16,
    pub(crate) jump_true: u8,
    pub(crate) jump_false: u8,
    pub(crate) value: u32,
}

/// Installs a seccomp filter for this process and the programs that it executes.
pub(crate) fn install_filter(filter: &[Instruction]) -> Result<(), Errno> {
    set_filter(filter, 0).map(drop)
}

/// Like [`install_filter`], for a filter that returns `SECCOMP_RET_USER_NOTIF`. Returns its listener.
pub(crate) fn install_notifying_filter(filter: &[Instruction]) -> Result<OwnedFd, Errno> {
    let fd = set_filter(filter, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER)?;
    // SAFETY: with that flag, the result is a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

fn set_filter(filter: &[Instruction], flags: libc::c_ulong) -> Result<c_long, Errno> {
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len()).map_err(|_| Errno::INVAL)?,
        filter: filter.as_ptr().cast::<libc::sock_filter>().cast_mut(),
    };
    // SAFETY: `Instruction` has the layout of sock_filter; the kernel copies `len` of them.
    let result = unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            flags,
            &raw const program,
        )
    };
    check(result)
}

/// Loads an eBPF device filter (each `u64` is a `struct bpf_insn`) and attaches it to a v2 cgroup. It lives
/// as long as the cgroup.
pub(crate) fn attach_device_filter(
    cgroup: BorrowedFd<'_>,
    instructions: &[u64],
) -> Result<(), Errno> {
    let program = load_device_filter(instructions)?;
    const BPF_PROG_ATTACH: c_int = 8;
    const BPF_CGROUP_DEVICE: u32 = 6;
    const BPF_F_ALLOW_MULTI: u32 = 2;
    #[repr(C)]
    struct Attach {
        target_fd: u32,
        program_fd: u32,
        kind: u32,
        flags: u32,
    }
    let args = Attach {
        target_fd: cgroup.as_raw_fd() as u32,
        program_fd: program.as_raw_fd() as u32,
        kind: BPF_CGROUP_DEVICE,
        flags: BPF_F_ALLOW_MULTI,
    };
    bpf(BPF_PROG_ATTACH, &args).map(drop)
}

fn load_device_filter(instructions: &[u64]) -> Result<OwnedFd, Errno> {
    const BPF_PROG_LOAD: c_int = 5;
    const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        instructions: u64,
        license: u64,
        log_level: u32,
        log_size: u32,
        log: u64,
        kernel_version: u32,
        flags: u32,
    }
    let args = Load {
        kind: BPF_PROG_TYPE_CGROUP_DEVICE,
        count: u32::try_from(instructions.len()).map_err(|_| Errno::INVAL)?,
        instructions: instructions.as_ptr() as u64,
        license: c"Apache".as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log: 0,
        kernel_version: 0,
        flags: 0,
    };
    let fd = bpf(BPF_PROG_LOAD, &args)?;
    // SAFETY: BPF_PROG_LOAD returned a new descriptor that has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

fn bpf<T>(command: c_int, args: &T) -> Result<c_long, Errno> {
    // SAFETY: both callers pass a struct without padding that is a prefix of the kernel's `union bpf_attr`
    // for their command; the kernel treats the missing fields as zero.
    check(unsafe { libc::syscall(libc::SYS_bpf, command, args as *const T, size_of::<T>()) })
}

/// Restores the default scheduling policy, I/O priority and personality(2), as far as permitted.
pub(crate) fn reset_scheduling() {
    const IOPRIO_WHO_PROCESS: c_int = 1;
    let priority: c_int = 0;
    // SAFETY: the kernel's sched_param is one int, which outlives the call; the other arguments are integers.
    unsafe {
        libc::syscall(
            libc::SYS_sched_setscheduler,
            0,
            libc::SCHED_OTHER,
            &raw const priority,
        );
        libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, 0);
        libc::personality(0);
    }
}

/// Takes ownership of the inherited descriptor 0 and replaces it with `/dev/null`.
pub(crate) fn take_stdin() -> Result<OwnedFd, Errno> {
    const FIRST_NON_STDIO_FD: RawFd = 3;
    let taken = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), FIRST_NON_STDIO_FD)?;
    let null = rustix::fs::open(
        c"/dev/null",
        rustix::fs::OFlags::RDWR | rustix::fs::OFlags::CLOEXEC,
        rustix::fs::Mode::empty(),
    )?;
    rustix::stdio::dup2_stdin(null.as_fd())?;
    Ok(taken)
}

/// Registers a descriptor with tokio's reactor. Must be called in a tokio runtime.
pub(crate) fn async_fd(fd: OwnedFd) -> Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` stays open while it lives and always returns the same descriptor.
    let registered = unsafe { AsyncFd::register(fd) };
    registered.map_err(|error| std::io::Error::from(error).into())
}

fn null_terminated_pointers(strings: &[CString]) -> Vec<*const std::ffi::c_char> {
    strings
        .iter()
        .map(|string| string.as_ptr())
        .chain([std::ptr::null()])
        .collect()
}

fn check(result: c_long) -> Result<c_long, Errno> {
    if result == -1 {
        let errno = std::io::Error::last_os_error().raw_os_error();
        return Err(Errno::from_raw_os_error(errno.unwrap_or(libc::EINVAL)));
    }
    Ok(result)
}
