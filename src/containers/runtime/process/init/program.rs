//! Process 1 of a container with `--init`: `init [--] COMMAND...`. Without a command, it is a pod's `pause`.
//!
//! It runs the command as its child, forwards signals to it, reaps orphans, and exits with the command's status.
//! In another container's PID namespace it is a subreaper, and leaves no zombies to that container's process 1.
//! The crate's `build.rs` compiles this file alone into a static binary of a few KiB. Each container gets a copy
//! of that, so it uses neither `std` nor a C library.

#![no_std]
#![no_main]
#![no_builtins]

use core::arch::{asm, naked_asm};

/// A C string, and a list of them that ends with a null pointer.
type Text = *const u8;
type List = *mut Text;

/// The numbers of system calls, on x86-64 and on arm64.
const fn by_architecture(x86_64: usize, arm64: usize) -> usize {
    if cfg!(target_arch = "x86_64") {
        x86_64
    } else {
        arm64
    }
}
const CLONE: usize = by_architecture(56, 220);
const CLOSE: usize = by_architecture(3, 57);
const EXECVE: usize = by_architecture(59, 221);
const EXIT_GROUP: usize = by_architecture(231, 94);
const GETPID: usize = by_architecture(39, 172);
const IOCTL: usize = by_architecture(16, 29);
const KILL: usize = by_architecture(62, 129);
const OPENAT: usize = by_architecture(257, 56);
const PRCTL: usize = by_architecture(157, 167);
const READ: usize = by_architecture(0, 63);
const RT_SIGPROCMASK: usize = by_architecture(14, 135);
const RT_SIGTIMEDWAIT: usize = by_architecture(128, 137);
const SETPGID: usize = by_architecture(109, 154);
const WAIT4: usize = by_architecture(61, 260);
const WRITE: usize = by_architecture(1, 64);

const ENOENT: isize = -2;
const ENOEXEC: isize = -8;
const EACCES: isize = -13;
const ENOTDIR: isize = -20;
const PR_SET_CHILD_SUBREAPER: usize = 36;
const SIGKILL: usize = 9;
const SIGCHLD: usize = 17;
const SIG_SETMASK: usize = 2;
const TIOCSPGRP: usize = 0x5410;
const WNOHANG: usize = 1;
const ALL_SIGNALS: u64 = !0;
const PATH_MAX: usize = 4096;

#[unsafe(naked)]
#[unsafe(no_mangle)]
extern "C" fn _start() -> ! {
    #[cfg(target_arch = "x86_64")]
    naked_asm!("mov rdi, rsp", "call {}", sym main);
    #[cfg(target_arch = "aarch64")]
    naked_asm!("mov x0, sp", "bl {}", sym main);
}

/// # Safety
///
/// `stack` is the initial stack of the ELF ABI: the number of arguments, their list, and the environment's.
unsafe extern "C" fn main(stack: List) -> ! {
    // SAFETY: both lists are on the stack, and end with a null pointer, which `command` does not pass.
    let (command, environment) = unsafe {
        let has_separator = *stack as usize > 1 && after(*stack.add(2), b"--\0").is_some();
        (
            stack.add(2 + usize::from(has_separator)),
            stack.add(*stack as usize + 2),
        )
    };
    set_blocked_signals(ALL_SIGNALS);
    // SAFETY: the lists are valid, and the entry before `command` is not needed. `clone` gets no pointer.
    unsafe {
        if (*command).is_null() {
            supervise(None, false);
        }
        syscall(PRCTL, [PR_SET_CHILD_SUBREAPER, 1, 0, 0]);
        match syscall(CLONE, [SIGCHLD, 0, 0, 0]) {
            0 => run(command, environment),
            // The variable has the name that Docker's init reads.
            child @ 1.. => supervise(
                Some(child),
                variable(environment, b"TINI_KILL_PROCESS_GROUP=").is_some(),
            ),
            _ => fail(*command, b"cannot fork", 1),
        }
    }
}

fn supervise(child: Option<isize>, signals_group: bool) -> ! {
    loop {
        let mut status = 0_i32;
        // SAFETY: each pointer is to a live value of the type and size that the call expects.
        unsafe {
            let signal = syscall(RT_SIGTIMEDWAIT, [address(&ALL_SIGNALS), 0, 0, 8]);
            if let (Some(child), 1..) = (child, signal)
                && signal as usize != SIGCHLD
            {
                // The group does not exist until the child has created it.
                if !signals_group || syscall(KILL, [-child as usize, signal as usize, 0, 0]) != 0 {
                    syscall(KILL, [child as usize, signal as usize, 0, 0]);
                }
            }
            while let pid @ 1.. =
                syscall(WAIT4, [usize::MAX, (&raw mut status) as usize, WNOHANG, 0])
            {
                if Some(pid) == child {
                    kill_descendants();
                    exit(match status & 0x7f {
                        0 => status >> 8,
                        signal => 128 + signal,
                    });
                }
            }
        }
    }
}

/// Kills and reaps each child, whose own children then become this process's. The kernel does that for process 1.
fn kill_descendants() {
    // SAFETY: the path is a C string, and `digits` has the size that is read.
    unsafe {
        while syscall(GETPID, [0; 4]) != 1 {
            let path = c"/proc/thread-self/children".as_ptr();
            let file = syscall(OPENAT, [0, path as usize, 0, 0]) as usize;
            // A PID has at most seven digits.
            let mut digits = [0_u8; 8];
            syscall(READ, [file, (&raw mut digits) as usize, 8, 0]);
            syscall(CLOSE, [file, 0, 0, 0]);
            let first = digits.iter().take_while(|byte| byte.is_ascii_digit());
            let pid = first.fold(0, |pid, digit| pid * 10 + usize::from(digit - b'0'));
            if pid == 0 || syscall(KILL, [pid, SIGKILL, 0, 0]) != 0 {
                return;
            }
            syscall(WAIT4, [pid, 0, 0, 0]);
        }
    }
}

/// Executes the command as execvp(3) does.
///
/// # Safety
///
/// Both lists are valid, and the entry before `command` may be overwritten.
unsafe fn run(command: List, environment: List) -> ! {
    // SAFETY: the caller vouches for the lists. `path` is filled only below `PATH_MAX`, and ends with a NUL.
    unsafe {
        // In a group of its own, the command gets a terminal's signals only once. SIGTTOU is still blocked.
        syscall(SETPGID, [0; 4]);
        let group = syscall(GETPID, [0; 4]) as i32;
        syscall(IOCTL, [0, TIOCSPGRP, address(&group), 0]);
        set_blocked_signals(0);
        let name = *command;
        let mut directories = if bytes(name).any(|byte| byte == b'/') {
            c"".as_ptr().cast()
        } else {
            variable(environment, b"PATH=").unwrap_or(c"/bin:/usr/bin".as_ptr().cast())
        };
        let mut buffer = core::mem::MaybeUninit::<[u8; PATH_MAX]>::uninit();
        let (path, mut failure) = (buffer.as_mut_ptr().cast::<u8>(), ENOENT);
        loop {
            let mut length = 0;
            let mut push = |byte| {
                *path.add(length.min(PATH_MAX - 1)) = byte;
                length += 1;
            };
            let start = directories;
            while !matches!(*directories, 0 | b':') {
                push(*directories);
                directories = directories.add(1);
            }
            if directories != start {
                push(b'/');
            }
            bytes(name).for_each(&mut push);
            push(0);
            match if length > PATH_MAX {
                ENOENT
            } else {
                execute(path, command, environment)
            } {
                ENOENT | ENOTDIR => {}
                EACCES => failure = EACCES,
                _ => fail(name, b"not executable", 1),
            }
            match (*directories, failure) {
                (0, ENOENT) => fail(
                    name,
                    b"no such file or directory: the program or its dynamic loader is missing",
                    127,
                ),
                (0, _) => fail(name, b"permission denied", 126),
                _ => directories = directories.add(1),
            }
        }
    }
}

/// Returns the error. A file of no known format is a script for `sh`.
///
/// # Safety
///
/// As for [`run`], and `path` is a C string.
unsafe fn execute(path: Text, command: List, environment: List) -> isize {
    // SAFETY: the caller vouches for all pointers.
    unsafe {
        let error = syscall(
            EXECVE,
            [path as usize, command as usize, environment as usize, 0],
        );
        if error == ENOEXEC {
            let shell = command.sub(1);
            (*shell, *command) = (c"/bin/sh".as_ptr().cast(), path);
            syscall(
                EXECVE,
                [*shell as usize, shell as usize, environment as usize, 0],
            );
        }
        error
    }
}

/// # Safety
///
/// `name` is a C string.
unsafe fn fail(name: Text, reason: &[u8], code: i32) -> ! {
    // SAFETY: each part is readable for its length.
    unsafe {
        let write = |start: Text, length| syscall(WRITE, [2, start as usize, length, 0]);
        let print = |text: &[u8]| write(text.as_ptr(), text.len());
        print(b"init: exec ");
        write(name, bytes(name).count());
        print(b": ");
        print(reason);
        print(b"\n");
    }
    exit(code)
}

/// # Safety
///
/// `environment` is a valid list.
unsafe fn variable(mut environment: List, prefix: &[u8]) -> Option<Text> {
    // SAFETY: the loop ends at the null pointer.
    unsafe {
        while !(*environment).is_null() {
            if let Some(value) = after(*environment, prefix) {
                return Some(value);
            }
            environment = environment.add(1);
        }
    }
    None
}

/// # Safety
///
/// `text` is a C string, and `prefix` has no NUL before its end.
unsafe fn after(text: Text, prefix: &[u8]) -> Option<Text> {
    // SAFETY: the comparison ends at the string's NUL, at the latest.
    unsafe {
        let mut expected = prefix.iter().enumerate();
        expected
            .all(|(index, byte)| *text.add(index) == *byte)
            .then(|| text.add(prefix.len()))
    }
}

/// # Safety
///
/// `text` is a C string that outlives the iterator.
unsafe fn bytes(text: Text) -> impl Iterator<Item = u8> {
    // SAFETY: the iterator ends at the NUL.
    (0..)
        .map(move |index| unsafe { *text.add(index) })
        .take_while(|byte| *byte != 0)
}

fn address<T>(value: &T) -> usize {
    core::ptr::from_ref(value) as usize
}

fn set_blocked_signals(signals: u64) {
    // SAFETY: the set has the given size.
    unsafe { syscall(RT_SIGPROCMASK, [SIG_SETMASK, address(&signals), 0, 8]) };
}

fn exit(code: i32) -> ! {
    loop {
        // SAFETY: it takes no pointer.
        unsafe { syscall(EXIT_GROUP, [code as usize, 0, 0, 0]) };
    }
}

/// Returns the result, or a negated errno.
///
/// # Safety
///
/// The arguments are valid for that system call.
unsafe fn syscall(number: usize, [a, b, c, d]: [usize; 4]) -> isize {
    let result;
    // SAFETY: these are the registers of syscall(2), with those that the kernel overwrites.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!("syscall", inout("rax") number => result, in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, out("rcx") _, out("r11") _);
        #[cfg(target_arch = "aarch64")]
        asm!("svc 0", in("x8") number, inout("x0") a => result, in("x1") b, in("x2") c, in("x3") d);
    }
    result
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    exit(1)
}
