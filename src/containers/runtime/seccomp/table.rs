//! The system calls that the default seccomp profile allows.
//!
//! The rules are those of Docker's default profile, as space-separated names grouped by purpose. Absent, and
//! so denied, are keyrings, io_uring, userfaultfd, kexec, swap, NUMA policy, quotas and obsolete calls.

use crate::isolation::capability::{self, Capability};

/// The highest call number that this table covers. Newer calls fail with ENOSYS.
pub(super) const LAST_KNOWN_SYSCALL: u32 = 466;

/// Allowed to every container.
pub(super) const ALLOWED: &[&str] = &[
    // Files by descriptor.
    "close close_range copy_file_range dup dup3 fadvise64 fallocate fchmod fchown fcntl \
     fdatasync fgetxattr flistxattr flock fremovexattr fsetxattr fstat fstatfs fsync ftruncate \
     getdents64 ioctl lseek pread64 preadv preadv2 pwrite64 pwritev pwritev2 read readahead \
     readv sendfile splice sync sync_file_range syncfs tee vmsplice write writev",
    // Files by path.
    "chdir faccessat faccessat2 fchdir fchmodat fchownat getcwd getxattr lgetxattr linkat \
     listxattr llistxattr lremovexattr lsetxattr mkdirat mknodat name_to_handle_at newfstatat \
     openat openat2 readlinkat removexattr renameat renameat2 setxattr statfs statx symlinkat \
     truncate umask unlinkat utimensat",
    // File change notification.
    "fanotify_mark inotify_add_watch inotify_init1 inotify_rm_watch",
    // Memory.
    "brk madvise membarrier memfd_create memfd_secret mincore mlock mlock2 mlockall mmap \
     mprotect mremap mseal msync munlock munlockall munmap pkey_alloc pkey_free pkey_mprotect \
     process_mrelease remap_file_pages",
    // Processes and threads.
    "execve execveat exit exit_group get_robust_list getcpu getpgid getpid getppid getpriority \
     getrlimit getrusage getsid gettid kill pidfd_open pidfd_send_signal prctl prlimit64 \
     process_vm_readv process_vm_writev ptrace restart_syscall rseq set_robust_list \
     set_tid_address setpgid setpriority setrlimit setsid sysinfo tgkill times tkill uname wait4 \
     waitid",
    // Users and capabilities.
    "capget capset getegid geteuid getgid getgroups getresgid getresuid getuid setfsgid setfsuid \
     setgid setgroups setregid setresgid setresuid setreuid setuid",
    // Self-sandboxing.
    "landlock_add_rule landlock_create_ruleset landlock_restrict_self seccomp",
    // Scheduling.
    "ioprio_get ioprio_set sched_get_priority_max sched_get_priority_min sched_getaffinity \
     sched_getattr sched_getparam sched_getscheduler sched_rr_get_interval sched_setaffinity \
     sched_setattr sched_setparam sched_setscheduler sched_yield",
    // Signals.
    "rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend \
     rt_sigtimedwait rt_tgsigqueueinfo sigaltstack signalfd4",
    // Time.
    "adjtimex clock_adjtime clock_getres clock_gettime clock_nanosleep getitimer gettimeofday \
     nanosleep setitimer timer_create timer_delete timer_getoverrun timer_gettime timer_settime \
     timerfd_create timerfd_gettime timerfd_settime",
    // Waiting for events, and locks.
    "epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 eventfd2 futex futex_waitv io_cancel \
     io_destroy io_getevents io_setup io_submit ppoll pselect6",
    // Pipes and sockets (`socket` itself depends on the family).
    "accept accept4 bind connect getpeername getsockname getsockopt listen pipe2 recvfrom \
     recvmmsg recvmsg sendmmsg sendmsg sendto setsockopt shutdown socketpair",
    // System V IPC and message queues.
    "mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedsend mq_unlink msgctl msgget msgrcv \
     msgsnd semctl semget semop semtimedop shmat shmctl shmdt shmget",
    // Random numbers.
    "getrandom",
    // Recent additions.
    "cachestat fchmodat2 futex_requeue futex_wait futex_wake getxattrat io_pgetevents listmount \
     listxattrat map_shadow_stack removexattrat setxattrat statmount uretprobe",
    // Legacy forms that not every ABI has.
    "access alarm arch_prctl chmod chown creat dup2 epoll_create epoll_ctl_old epoll_wait \
     epoll_wait_old eventfd fork futimesat get_thread_area getdents getpgrp inotify_init lchown \
     link lstat mkdir mknod modify_ldt open pause pipe poll readlink rename rmdir select \
     set_thread_area signalfd stat symlink time unlink utime utimes vfork",
    // 32-bit ABIs: wider offsets, IDs and times.
    "_llseek arm_fadvise64_64 chown32 clock_adjtime64 clock_getres_time64 clock_gettime64 \
     clock_nanosleep_time64 fadvise64_64 fchown32 fcntl64 fstat64 fstatat64 fstatfs64 \
     ftruncate64 futex_time64 getegid32 geteuid32 getgid32 getgroups32 getresgid32 getresuid32 \
     getuid32 io_pgetevents_time64 lchown32 lstat64 mmap2 mq_timedreceive_time64 \
     mq_timedsend_time64 ppoll_time64 pselect6_time64 recvmmsg_time64 rt_sigtimedwait_time64 \
     sched_rr_get_interval_time64 semtimedop_time64 sendfile64 setfsgid32 setfsuid32 setgid32 \
     setgroups32 setregid32 setresgid32 setresuid32 setreuid32 setuid32 stat64 statfs64 \
     timer_gettime64 timer_settime64 timerfd_gettime64 timerfd_settime64 truncate64 \
     utimensat_time64",
    // 32-bit ABIs: other variants, and the private calls of ARM.
    "_newselect arm_sync_file_range breakpoint cacheflush ipc recv send set_tls sigprocmask \
     sigreturn ugetrlimit waitpid",
];

/// Allowed to a container that has the capability. The kernel checks it too.
pub(super) const WITH_CAPABILITY: &[(Capability, &str)] = &[
    (capability::DAC_READ_SEARCH, "open_by_handle_at"),
    (
        capability::SYS_ADMIN,
        "bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie \
         lsm_get_self_attr lsm_list_modules lsm_set_self_attr mount mount_setattr move_mount \
         open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns syslog \
         umount umount2 unshare",
    ),
    (capability::SYS_BOOT, "reboot"),
    (capability::SYS_CHROOT, "chroot"),
    (
        capability::SYS_MODULE,
        "delete_module finit_module init_module",
    ),
    (capability::SYS_PACCT, "acct"),
    (capability::SYS_PTRACE, "kcmp pidfd_getfd process_madvise"),
    (capability::SYS_RAWIO, "ioperm iopl"),
    (
        capability::SYS_TIME,
        "clock_settime clock_settime64 settimeofday stime",
    ),
    (capability::SYS_TTY_CONFIG, "vhangup"),
    (
        capability::SYS_NICE,
        "get_mempolicy mbind set_mempolicy set_mempolicy_home_node",
    ),
    (capability::SYSLOG, "syslog"),
    (capability::BPF, "bpf"),
    (capability::PERFMON, "perf_event_open"),
];

/// The allowed socket families. Excludes `AF_ALG` (38), `AF_VSOCK` (40) and unmaintained protocols.
pub(super) const SOCKET_FAMILIES: &[(u32, u32)] = &[
    (0, 11),
    (13, 18),
    (21, 22),
    (24, 24),
    (26, 33),
    (35, 36),
    (39, 39),
    (41, 45),
];

/// Operations of socketcall(2): all but `socket` (1) and `socketpair` (8). Their address family is behind
/// a pointer, where a filter cannot read it.
pub(super) const SOCKETCALL_OPERATIONS: &[(u32, u32)] = &[(2, 7), (9, 20)];

/// The allowed values of personality(2): Linux and 32-bit Linux, each also with `UNAME26`, and the query
/// value.
pub(super) const PERSONALITIES: &[(u32, u32)] = &[
    (0x0, 0x0),
    (0x8, 0x8),
    (0x20000, 0x20000),
    (0x20008, 0x20008),
    (u32::MAX, u32::MAX),
];

/// The clone(2) flags that create namespaces: `CLONE_NEWNS`, `NEWCGROUP`, `NEWUTS`, `NEWIPC`, `NEWUSER`,
/// `NEWPID`, `NEWNET`.
pub(super) const NAMESPACE_FLAGS: u32 = 0x7e02_0000;
