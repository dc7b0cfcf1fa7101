//! The system call ABIs of this machine, and the numbers of their calls.
//!
//! A 64-bit kernel also serves 32-bit programs, and numbers their calls differently. Rules therefore name
//! calls, and are compiled once for each ABI.

use std::collections::BTreeMap;

/// The numbers of the kernel's `asm/unistd*.h` as of Linux 6.17, one column for each ABI. The `libc` crate
/// only has those of the compilation target.
const SYSCALLS: &str = include_str!("syscalls.tsv");
/// `__X32_SYSCALL_BIT`: x32 shares its audit architecture with x86-64, and sets this bit in every number.
pub(super) const X32_BIT: u32 = 0x4000_0000;
/// Numbers from here on are private to x32 or ARM, and say nothing about the age of a call.
pub(super) const FIRST_PRIVATE: u32 = 512;

/// One calling convention.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Abi {
    /// The name in profiles.
    pub(super) name: &'static str,
    /// `AUDIT_ARCH_*`
    pub(super) audit: u32,
    /// Added to every number.
    pub(super) base: u32,
    column: usize,
}

/// The native ABI first.
pub(super) const ABIS: &[Abi] = if cfg!(target_arch = "aarch64") {
    &[
        Abi::new("SCMP_ARCH_AARCH64", 0xc000_00b7, 0, 3),
        Abi::new("SCMP_ARCH_ARM", 0x4000_0028, 0, 4),
    ]
} else {
    &[
        Abi::new("SCMP_ARCH_X86_64", 0xc000_003e, 0, 0),
        Abi::new("SCMP_ARCH_X32", 0xc000_003e, X32_BIT, 1),
        Abi::new("SCMP_ARCH_X86", 0x4000_0003, 0, 2),
    ]
};

impl Abi {
    const fn new(name: &'static str, audit: u32, base: u32, column: usize) -> Self {
        Self {
            name,
            audit,
            base,
            column,
        }
    }

    /// Whether this is the machine's own 64-bit ABI.
    pub(super) fn is_native(&self) -> bool {
        *self == ABIS[0]
    }

    /// Its calls by name, without `base`.
    pub(super) fn calls(&self) -> BTreeMap<&'static str, u32> {
        let row = |line: &'static str| {
            let mut fields = line.split('\t');
            Some((fields.next()?, fields.nth(self.column)?.parse().ok()?))
        };
        SYSCALLS.lines().filter_map(row).collect()
    }
}

/// The second way to make a call on 32-bit x86: socketcall(2) or ipc(2), and the first argument that
/// selects it (`linux/net.h`, `linux/ipc.h`).
pub(super) fn multiplexed(name: &str) -> Option<(&'static str, u64)> {
    const SOCKET: &str = "socket bind connect listen accept getsockname getpeername socketpair send recv \
        sendto recvfrom shutdown setsockopt getsockopt sendmsg recvmsg accept4 recvmmsg sendmmsg";
    [
        ("socketcall", 1, SOCKET),
        ("ipc", 1, "semop semget semctl semtimedop"),
        ("ipc", 11, "msgsnd msgrcv msgget msgctl"),
        ("ipc", 21, "shmat shmdt shmget shmctl"),
    ]
    .into_iter()
    .find_map(|(multiplexer, first, names)| {
        let index = names.split(' ').position(|call| call == name)?;
        Some((multiplexer, first + index as u64))
    })
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use super::*;

    #[test]
    fn numbers_match_the_kernel_headers() {
        for (abi, suffix) in ABIS.iter().zip(["64", "x32", "32"]) {
            let path = format!("/usr/include/x86_64-linux-gnu/asm/unistd_{suffix}.h");
            let header = std::fs::read_to_string(path).expect("linux-libc-dev is installed");
            let calls = abi.calls();
            let mut compared = 0;
            for line in header
                .lines()
                .filter_map(|line| line.strip_prefix("#define __NR_"))
            {
                let mut words = line.trim_end_matches(')').split(' ');
                let (name, number) = (words.next().unwrap(), words.next_back().unwrap());
                // The headers may be newer than the table.
                if let Some(ours) = calls.get(name) {
                    assert_eq!(ours.to_string(), number, "{name} of {}", abi.name);
                    compared += 1;
                }
            }
            assert!(compared > 340, "{compared} calls of {}", abi.name);
        }
    }
}
