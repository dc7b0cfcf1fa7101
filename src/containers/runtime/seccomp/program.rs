//! Classic BPF building blocks for seccomp filters: instructions, and a binary search over ranges of call
//! numbers.

use std::collections::BTreeMap;

use crate::seccomp::abi::{Abi, X32_BIT};
use crate::sys::linux::Instruction;

/// Offsets in `struct seccomp_data`.
pub(super) const NR_OFFSET: u32 = 0;
pub(super) const ARCH_OFFSET: u32 = 4;

/// Fails a call with EPERM.
pub(super) const RET_EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
/// Fails a call with ENOSYS, on which C libraries fall back to an older one.
pub(super) const RET_ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;

/// Dispatches to the section of the caller's ABI, with the call number minus the ABI's base in the
/// accumulator. Calls of any other ABI are denied.
pub(super) fn dispatch_by_abi<'a>(
    sections: impl IntoIterator<Item = (&'a Abi, Vec<Instruction>)>,
) -> Vec<Instruction> {
    let mut program = Vec::new();
    for (abi, section) in sections {
        let x32 = abi.base == X32_BIT;
        program.extend([
            load(ARCH_OFFSET),
            jump(JUMP_EQUAL, abi.audit_arch, 0, 2),
            load(NR_OFFSET),
            jump(JUMP_AT_LEAST, X32_BIT, x32.into(), (!x32).into()),
            skip(section.len() + 1),
            instruction(ACCUMULATOR_AND, 0, 0, !abi.base),
        ]);
        program.extend(section);
    }
    program.push(instruction(RETURN, 0, 0, RET_EPERM));
    program
}

/// Covers all numbers with ranges, each given by its start. Numbers that are not in `calls` get `unlisted`
/// up to `newest`, and `newer` above it.
pub(super) fn ranges<'a, T: PartialEq>(
    calls: &'a BTreeMap<u32, T>,
    unlisted: &'a T,
    newest: u32,
    newer: &'a T,
) -> Vec<(u32, &'a T)> {
    let starts = calls.keys().flat_map(|number| [*number, number + 1]);
    let mut ranges: Vec<_> = starts
        .chain([0, newest + 1])
        .map(|start| {
            let otherwise = if start > newest { newer } else { unlisted };
            (start, calls.get(&start).unwrap_or(otherwise))
        })
        .collect();
    ranges.sort_by_key(|(start, _)| *start);
    ranges.dedup_by_key(|(_, value)| *value);
    ranges
}

/// Emits a binary search for the range that contains the accumulator. Every path ends in a leaf, and every
/// leaf must return.
pub(super) fn search_tree<T>(
    ranges: &[(u32, T)],
    leaf: &dyn Fn(&T) -> Vec<Instruction>,
) -> Vec<Instruction> {
    if let [(_, value)] = ranges {
        return leaf(value);
    }
    let (low, high) = ranges.split_at(ranges.len() / 2);
    let start = high[0].0;
    let low = search_tree(low, leaf);
    let mut program = match u8::try_from(low.len()) {
        Ok(length) => vec![jump(JUMP_AT_LEAST, start, length, 0)],
        // Conditional jumps are limited to 255 instructions; unconditional ones are not.
        Err(_) => vec![jump(JUMP_AT_LEAST, start, 0, 1), skip(low.len())],
    };
    program.extend(low);
    program.extend(search_tree(high, leaf));
    program
}

/// `BPF_JMP | BPF_JEQ | BPF_K`
pub(super) const JUMP_EQUAL: u16 = 0x15;
/// `BPF_JMP | BPF_JGE | BPF_K`
pub(super) const JUMP_AT_LEAST: u16 = 0x35;
/// `BPF_JMP | BPF_JA`
pub(super) const JUMP_ALWAYS: u16 = 0x05;
/// `BPF_JMP | BPF_JGT | BPF_K`
pub(super) const JUMP_GREATER: u16 = 0x25;
/// `BPF_ALU | BPF_AND | BPF_K`
pub(super) const ACCUMULATOR_AND: u16 = 0x54;
/// `BPF_LD | BPF_W | BPF_ABS`
pub(super) const LOAD: u16 = 0x20;
/// `BPF_LD | BPF_IMM`
pub(super) const LOAD_CONSTANT: u16 = 0x00;
/// `BPF_RET | BPF_K`
pub(super) const RETURN: u16 = 0x06;

/// Loads a word of `struct seccomp_data`.
pub(super) fn load(offset: u32) -> Instruction {
    instruction(LOAD, 0, 0, offset)
}

/// A conditional jump. The offsets are the numbers of instructions to skip.
pub(super) fn jump(code: u16, value: u32, jump_true: u8, jump_false: u8) -> Instruction {
    instruction(code, jump_true, jump_false, value)
}

fn skip(count: usize) -> Instruction {
    instruction(JUMP_ALWAYS, 0, 0, count as u32)
}

pub(super) fn instruction(code: u16, jump_true: u8, jump_false: u8, value: u32) -> Instruction {
    Instruction {
        code,
        jump_true,
        jump_false,
        value,
    }
}
