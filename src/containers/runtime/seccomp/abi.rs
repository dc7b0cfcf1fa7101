//! The host's system call ABIs and their call numbers.
//!
//! A 64-bit kernel also runs 32-bit programs, whose calls are numbered differently. Rules therefore refer to
//! calls by name, and are compiled once for each ABI.

use std::collections::BTreeMap;

/// The numbers of the kernel's `asm/unistd*.h` as of Linux 6.17, one column for each ABI. The `libc` crate
/// only has those of the compilation target.
const SYSCALLS: &str = include_str!("syscalls.tsv");
/// `__X32_SYSCALL_BIT`: x32 shares its audit architecture with x86-64, and sets this bit in every number.
pub(super) const X32_BIT: u32 = 0x4000_0000;
/// Numbers from here on are private to x32 or ARM, and do not indicate how recent a call is.
pub(super) const FIRST_PRIVATE: u32 = 512;

/// One calling convention.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Abi {
    /// The name used in profiles.
    pub(super) name: &'static str,
    /// `AUDIT_ARCH_*`
    pub(super) audit_arch: u32,
    /// Added to every number.
    pub(super) base: u32,
    column: usize,
}

const ARM64: &[Abi] = &[
    Abi::new("SCMP_ARCH_AARCH64", 0xc000_00b7, 0, 3),
    Abi::new("SCMP_ARCH_ARM", 0x4000_0028, 0, 4),
];
const X86_64: &[Abi] = &[
    Abi::new("SCMP_ARCH_X86_64", 0xc000_003e, 0, 0),
    Abi::new("SCMP_ARCH_X32", 0xc000_003e, X32_BIT, 1),
    Abi::new("SCMP_ARCH_X86", 0x4000_0003, 0, 2),
];
/// The native ABI first.
pub(super) const ABIS: &[Abi] = if cfg!(target_arch = "aarch64") {
    ARM64
} else {
    X86_64
};

impl Abi {
    const fn new(name: &'static str, audit: u32, base: u32, column: usize) -> Self {
        Self {
            name,
            audit_arch: audit,
            base,
            column,
        }
    }

    /// Whether this is the host's native 64-bit ABI.
    pub(super) fn is_native(&self) -> bool {
        *self == ABIS[0]
    }

    /// The call numbers by name, without `base`.
    pub(super) fn calls(&self) -> BTreeMap<&'static str, u32> {
        let row = |line: &'static str| {
            let mut fields = line.split('\t');
            Some((fields.next()?, fields.nth(self.column)?.parse().ok()?))
        };
        SYSCALLS.lines().filter_map(row).collect()
    }
}

/// For a call that 32-bit x86 also multiplexes, returns the multiplexer, socketcall(2) or ipc(2), and the
/// first argument that selects the call (`linux/net.h`, `linux/ipc.h`).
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

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::Command;

    use super::*;

    /// The call numbers, including `base`, that the cross-compilation headers for `triple` define.
    fn kernel_calls(triple: &str, define: &str) -> BTreeMap<String, u32> {
        let preprocess = |option: &str, text: &str| {
            let mut source = tempfile::NamedTempFile::new().unwrap();
            write!(source, "#include <asm/unistd.h>\n{text}").unwrap();
            let output = Command::new("cpp")
                .args(["-undef", "-nostdinc", option, "-D", define])
                .arg(format!("-I/usr/{triple}/include"))
                .arg(source.path())
                .output()
                .expect("run cpp");
            assert!(output.status.success(), "run `make deps-unit`: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let mut names = String::new();
        for line in preprocess("-dM", "").lines() {
            let symbol = line.split(' ').nth(1).unwrap();
            let name = symbol.strip_prefix("__NR_");
            if let Some(name) = name.or(symbol.strip_prefix("__ARM_NR_"))
                && !name.contains(char::is_uppercase)
                && !["syscalls", "arch_specific_syscall"].contains(&name)
            {
                names += &format!("{name}={symbol}\n");
            }
        }
        // A number expands to a sum, such as `((0+0x0f0000)+1)`.
        let term = |term: &str| match term.strip_prefix("0x") {
            Some(hex) => u32::from_str_radix(hex, 16).unwrap(),
            None => term.parse().unwrap(),
        };
        let expanded = preprocess("-P", &names).replace(['(', ')', ' '], "");
        let calls = expanded.lines().filter_map(|line| line.split_once('='));
        calls
            .map(|(name, sum)| (name.to_owned(), sum.split('+').map(term).sum()))
            .collect()
    }

    #[test]
    fn numbers_match_the_kernel_headers() {
        let headers = [
            ("x86_64-linux-gnu", "__x86_64__"),
            ("x86_64-linux-gnu", "__ILP32__"),
            ("x86_64-linux-gnu", "__i386__"),
            ("aarch64-linux-gnu", "__aarch64__"),
            ("arm-linux-gnueabihf", "__ARM_EABI__"),
        ];
        for (abi, (triple, define)) in X86_64.iter().chain(ARM64).zip(headers) {
            let (actual, kernel) = (abi.calls(), kernel_calls(triple, define));
            assert!(
                kernel.len() > 300,
                "found only {} system calls for {}",
                kernel.len(),
                abi.name
            );
            let public = actual.values().filter(|number| **number < FIRST_PRIVATE);
            let newest = *public.max().unwrap();
            for (name, number) in kernel {
                let (actual, number) = (actual.get(name.as_str()), number - abi.base);
                // The headers may be newer than the table.
                if actual.is_some() || !(newest + 1..FIRST_PRIVATE).contains(&number) {
                    assert_eq!(
                        actual,
                        Some(&number),
                        "wrong number for {name} on {}",
                        abi.name
                    );
                }
            }
        }
    }
}
