//! Compiles the default seccomp profile into a BPF program. `profile` compiles custom profiles.
//!
//! The default profile is an allowlist, and other calls fail with EPERM. Calls newer than the table fail with
//! ENOSYS so that C libraries fall back to older ones, as does `clone3`, whose flags a filter cannot read.
//! The host's other ABIs (32-bit, x32) get the same rules.
//!
//! The program is generated without libseccomp. Adjacent calls with the same verdict are merged into ranges,
//! and the ranges form a binary search tree, which is shorter and faster than a list of comparisons.

use std::collections::BTreeMap;

use orc_base::Result;

use crate::isolation::capability::Set;
use crate::sys::linux::Instruction;

mod abi;
mod oci;
mod profile;
mod program;
mod table;

use crate::seccomp::abi::{ABIS, Abi};
pub(crate) use crate::seccomp::oci::default_for_bundle;
use crate::seccomp::program::{
    ARCH_OFFSET, JUMP_EQUAL, NR_OFFSET, RET_ENOSYS, RET_EPERM, RETURN, dispatch_by_abi,
    instruction, jump, load, ranges, search_tree,
};

/// Offset of the low 32 bits of the first argument. The kernel ignores the rest for the calls checked here.
const ARG0_OFFSET: u32 = 16;

/// `BPF_JMP | BPF_JSET | BPF_K`
const JUMP_ANY_BIT: u16 = 0x45;

/// The action for a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Allow,
    Deny,
    Enosys,
    /// Allowed when the first argument is in one of these ranges.
    ArgumentIn(&'static [(u32, u32)]),
    /// Allowed when the first argument has none of these bits.
    ArgumentWithout(u32),
}

/// Checks that a profile compiles to a filter that can be installed.
pub fn check_profile(text: &str) -> Result<()> {
    Filter::from_profile(text, Set::DEFAULT).map(drop)
}

/// A filter that sends the native sysinfo(2) to its listener and allows all other calls.
pub(crate) fn sysinfo_notify_filter() -> [Instruction; 6] {
    [
        load(ARCH_OFFSET),
        jump(JUMP_EQUAL, ABIS[0].audit_arch, 0, 3),
        load(NR_OFFSET),
        jump(JUMP_EQUAL, libc::SYS_sysinfo as u32, 0, 1),
        instruction(RETURN, 0, 0, libc::SECCOMP_RET_USER_NOTIF),
        return_verdict(Verdict::Allow),
    ]
}

/// A compiled seccomp(2) filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Filter {
    capabilities: Set,
    program: Vec<Instruction>,
}

impl Filter {
    /// The default filter for Docker's default capabilities.
    pub(crate) fn default_profile() -> Self {
        Self::new(Set::DEFAULT)
    }

    /// The default filter for a container with these capabilities.
    pub(crate) fn new(capabilities: Set) -> Self {
        let program = dispatch_by_abi(ABIS.iter().map(|abi| {
            let verdicts = verdicts(abi, capabilities);
            let ranges = ranges(
                &verdicts,
                &Verdict::Deny,
                table::LAST_KNOWN_SYSCALL,
                &Verdict::Enosys,
            );
            (
                abi,
                search_tree(&ranges, &|verdict| compile_leaf(**verdict)),
            )
        }));
        Self {
            capabilities,
            program,
        }
    }

    /// Compiles a profile in Docker's JSON format, for these capabilities and the running kernel.
    pub(crate) fn from_profile(text: &str, capabilities: Set) -> Result<Self> {
        let kernel = rustix::system::uname();
        let kernel = profile::parse_kernel_version(&kernel.release().to_string_lossy());
        Ok(Self {
            capabilities,
            program: profile::compile(text, capabilities, kernel)?,
        })
    }

    /// The default filter for `capabilities`, reusing this one if they match.
    pub(crate) fn for_capabilities(&self, capabilities: Set) -> Self {
        match self.capabilities == capabilities {
            true => self.clone(),
            false => Self::new(capabilities),
        }
    }

    pub(crate) fn program(&self) -> &[Instruction] {
        &self.program
    }
}

/// The verdicts of all calls that are not simply denied, by number.
fn verdicts(abi: &Abi, capabilities: Set) -> BTreeMap<u32, Verdict> {
    let restricted = [
        ("socket", Verdict::ArgumentIn(table::SOCKET_FAMILIES)),
        (
            "socketcall",
            Verdict::ArgumentIn(table::SOCKETCALL_OPERATIONS),
        ),
        ("personality", Verdict::ArgumentIn(table::PERSONALITIES)),
        ("clone", Verdict::ArgumentWithout(table::NAMESPACE_FLAGS)),
        ("clone3", Verdict::Enosys),
    ];
    let allowed = table::WITH_CAPABILITY
        .iter()
        .filter(|(capability, _)| capabilities.contains(*capability))
        .map(|(_, names)| names)
        .chain(table::ALLOWED)
        .flat_map(|names| names.split(' '))
        .map(|name| (name, Verdict::Allow));
    let calls = abi.calls();
    // Later entries win, so a capability lifts a restriction.
    let all = restricted.into_iter().chain(allowed);
    all.filter_map(|(name, verdict)| Some((*calls.get(name)?, verdict)))
        .collect()
}

/// The instructions for a leaf of the search tree.
fn compile_leaf(verdict: Verdict) -> Vec<Instruction> {
    match verdict {
        Verdict::Allow | Verdict::Deny | Verdict::Enosys => vec![return_verdict(verdict)],
        Verdict::ArgumentWithout(bits) => vec![
            load(ARG0_OFFSET),
            jump(JUMP_ANY_BIT, bits, 0, 1),
            return_verdict(Verdict::Deny),
            return_verdict(Verdict::Allow),
        ],
        Verdict::ArgumentIn(allowed) => {
            let mut program = vec![load(ARG0_OFFSET)];
            program.extend(search_tree(&fill_gaps(allowed), &|verdict| {
                vec![return_verdict(*verdict)]
            }));
            program
        }
    }
}

/// Converts inclusive allowed ranges into range starts that cover all numbers, denying the gaps.
fn fill_gaps(allowed: &[(u32, u32)]) -> Vec<(u32, Verdict)> {
    let mut ranges = Vec::new();
    let mut next = Some(0);
    for (first, last) in allowed {
        if next.is_some_and(|next| next < *first) {
            ranges.extend(next.map(|next| (next, Verdict::Deny)));
        }
        ranges.push((*first, Verdict::Allow));
        next = last.checked_add(1);
    }
    ranges.extend(next.map(|next| (next, Verdict::Deny)));
    ranges
}

fn return_verdict(verdict: Verdict) -> Instruction {
    let value = match verdict {
        Verdict::Allow => libc::SECCOMP_RET_ALLOW,
        Verdict::Enosys => RET_ENOSYS,
        Verdict::Deny | Verdict::ArgumentIn(_) | Verdict::ArgumentWithout(_) => RET_EPERM,
    };
    instruction(RETURN, 0, 0, value)
}

#[cfg(test)]
mod tests;
