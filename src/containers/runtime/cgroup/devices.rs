//! Compiles device access rules into `devices.allow` lines for cgroup v1 and a BPF program for cgroup v2.
//!
//! The rules are an allowlist: any access that no rule matches is denied.

use orc_base::{Error, Result};

use crate::spec::{Device, DeviceKind, DeviceRule};

/// The kernel's `BPF_DEVCG_*` constants.
const BLOCK: i32 = 1;
const CHAR: i32 = 2;
const MKNOD: i32 = 1;
const READ: i32 = 2;
const WRITE: i32 = 4;
const ACCESS_ALL: i32 = MKNOD | READ | WRITE;

/// The default rules, followed by those for `devices` and `extra`. Every container may mknod any device, but
/// may open only null, zero, full, random, urandom, tty, console, ptmx and pseudoterminals.
pub(crate) fn rules(devices: &[Device], extra: &[DeviceRule]) -> Vec<DeviceRule> {
    let rule = |kind, major, minor, access: &str| DeviceRule {
        kind: Some(kind),
        major,
        minor,
        access: access.into(),
    };
    let mut rules = vec![
        rule(DeviceKind::Char, None, None, "m"),
        rule(DeviceKind::Block, None, None, "m"),
    ];
    for (major, minor) in [
        (1, Some(3)),
        (1, Some(5)),
        (1, Some(7)),
        (1, Some(8)),
        (1, Some(9)),
        (5, Some(0)),
        (5, Some(1)),
        (5, Some(2)),
        (136, None),
    ] {
        rules.push(rule(DeviceKind::Char, Some(major), minor, "rwm"));
    }
    for device in devices.iter().filter(|device| !device.access.is_empty()) {
        rules.push(rule(
            device.kind,
            Some(device.major),
            Some(device.minor),
            &device.access,
        ));
    }
    rules.extend_from_slice(extra);
    rules
}

/// Validated device rules.
#[derive(Debug)]
pub(crate) struct Filter(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    kind: Option<DeviceKind>,
    major: Option<u32>,
    minor: Option<u32>,
    access: i32,
}

impl Filter {
    pub(crate) fn new(rules: &[DeviceRule]) -> Result<Self> {
        let allowed = rules.iter().map(|rule| {
            Ok(Rule {
                kind: rule.kind,
                major: rule.major,
                minor: rule.minor,
                access: parse_access(&rule.access)?,
            })
        });
        allowed.collect::<Result<_>>().map(Self)
    }

    /// Lines for `devices.allow`.
    pub(crate) fn v1_allow_list(&self) -> Vec<String> {
        let number = |number: Option<u32>| number.map_or("*".into(), |number| number.to_string());
        let line = |rule: &Rule, kind: char| {
            let mut access = String::new();
            for (letter, bit) in [('r', READ), ('w', WRITE), ('m', MKNOD)] {
                if rule.access & bit != 0 {
                    access.push(letter);
                }
            }
            let (major, minor) = (number(rule.major), number(rule.minor));
            format!("{kind} {major}:{minor} {access}")
        };
        let lines = self.0.iter().flat_map(|rule| match rule.kind {
            Some(DeviceKind::Char) => vec![line(rule, 'c')],
            Some(DeviceKind::Block) => vec![line(rule, 'b')],
            None => vec![line(rule, 'c'), line(rule, 'b')],
        });
        lines.collect()
    }

    /// A program for `BPF_PROG_TYPE_CGROUP_DEVICE`, whose context is
    /// `{ u32 access << 16 | type; u32 major; u32 minor }`: returns 1 to allow.
    pub(crate) fn bpf_program(&self) -> Vec<u64> {
        let mut program = vec![
            bpf::load_word(KIND, CONTEXT, 0),
            bpf::mov_reg(ACCESS, KIND),
            bpf::and(KIND, 0xffff),
            bpf::shift_right(ACCESS, 16),
            bpf::load_word(MAJOR, CONTEXT, 4),
            bpf::load_word(MINOR, CONTEXT, 8),
        ];
        for rule in &self.0 {
            program.extend(compile_rule(rule));
        }
        program.extend([bpf::mov_imm(RESULT, 0), bpf::exit()]);
        program
    }
}

/// Registers of the program.
const RESULT: u8 = 0;
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;
const SCRATCH: u8 = 0;

/// Emits code that returns 1 if the rule matches the request, and otherwise falls through.
fn compile_rule(rule: &Rule) -> Vec<u64> {
    let mut tests: Vec<Vec<u64>> = Vec::new();
    if let Some(kind) = rule.kind {
        let kind = match kind {
            DeviceKind::Block => BLOCK,
            DeviceKind::Char => CHAR,
        };
        tests.push(vec![bpf::jne_imm(KIND, kind)]);
    }
    if rule.access != ACCESS_ALL {
        // The requested access must be a subset of the allowed access.
        tests.push(vec![
            bpf::mov_reg(SCRATCH, ACCESS),
            bpf::and(SCRATCH, rule.access),
            bpf::jne_reg(SCRATCH, ACCESS),
        ]);
    }
    for (register, number) in [(MAJOR, rule.major), (MINOR, rule.minor)] {
        if let Some(number) = number {
            tests.push(vec![bpf::jne_imm(register, number as i32)]);
        }
    }
    let mut block: Vec<u64> = tests.into_iter().flatten().collect();
    block.extend([bpf::mov_imm(RESULT, 1), bpf::exit()]);
    let length = block.len();
    for (index, instruction) in block.iter_mut().enumerate() {
        if bpf::is_jump(*instruction) {
            *instruction = bpf::with_offset(*instruction, length - index - 1);
        }
    }
    block
}

fn parse_access(letters: &str) -> Result<i32> {
    let bits = letters.chars().try_fold(0, |bits, letter| match letter {
        'r' => Some(bits | READ),
        'w' => Some(bits | WRITE),
        'm' => Some(bits | MKNOD),
        _ => None,
    });
    bits.filter(|bits| *bits != 0).ok_or_else(|| {
        Error::invalid(format!(
            "invalid device permissions `{}`: use a combination of r, w and m",
            letters.escape_default()
        ))
    })
}

/// Instructions of extended BPF (Documentation/bpf/standardization/instruction-set.rst of the kernel).
mod bpf {
    fn instruction(code: u8, dst: u8, src: u8, offset: i16, value: i32) -> u64 {
        u64::from(code)
            | u64::from(dst | src << 4) << 8
            | u64::from(offset as u16) << 16
            | u64::from(value as u32) << 32
    }

    /// `BPF_LDX | BPF_MEM | BPF_W`
    pub(super) fn load_word(dst: u8, src: u8, offset: i16) -> u64 {
        instruction(0x61, dst, src, offset, 0)
    }

    /// `BPF_ALU | BPF_MOV | BPF_X`
    pub(super) fn mov_reg(dst: u8, src: u8) -> u64 {
        instruction(0xbc, dst, src, 0, 0)
    }

    /// `BPF_ALU64 | BPF_MOV | BPF_K`
    pub(super) fn mov_imm(dst: u8, value: i32) -> u64 {
        instruction(0xb7, dst, 0, 0, value)
    }

    /// `BPF_ALU | BPF_AND | BPF_K`
    pub(super) fn and(dst: u8, value: i32) -> u64 {
        instruction(0x54, dst, 0, 0, value)
    }

    /// `BPF_ALU | BPF_RSH | BPF_K`
    pub(super) fn shift_right(dst: u8, value: i32) -> u64 {
        instruction(0x74, dst, 0, 0, value)
    }

    /// `BPF_JMP32 | BPF_JNE | BPF_K`; the offset is patched in later.
    pub(super) fn jne_imm(register: u8, value: i32) -> u64 {
        instruction(0x56, register, 0, 0, value)
    }

    /// `BPF_JMP32 | BPF_JNE | BPF_X`; the offset is patched in later.
    pub(super) fn jne_reg(left: u8, right: u8) -> u64 {
        instruction(0x5e, left, right, 0, 0)
    }

    /// `BPF_JMP | BPF_EXIT`
    pub(super) fn exit() -> u64 {
        instruction(0x95, 0, 0, 0, 0)
    }

    pub(super) fn is_jump(instruction: u64) -> bool {
        matches!(instruction as u8, 0x56 | 0x5e)
    }

    pub(super) fn with_offset(instruction: u64, offset: usize) -> u64 {
        instruction & !(0xffff << 16) | ((offset as u64 & 0x7fff) << 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(
        kind: Option<DeviceKind>,
        major: Option<u32>,
        minor: Option<u32>,
        access: &str,
    ) -> DeviceRule {
        DeviceRule {
            kind,
            major,
            minor,
            access: access.into(),
        }
    }

    #[test]
    fn v1_allow_lines() {
        let lines = Filter::new(&rules(&[], &[rule(None, Some(10), None, "r")]))
            .unwrap()
            .v1_allow_list();
        assert_eq!(
            lines,
            [
                "c *:* m",
                "b *:* m",
                "c 1:3 rwm",
                "c 1:5 rwm",
                "c 1:7 rwm",
                "c 1:8 rwm",
                "c 1:9 rwm",
                "c 5:0 rwm",
                "c 5:1 rwm",
                "c 5:2 rwm",
                "c 136:* rwm",
                "c 10:* r",
                "b 10:* r",
            ]
        );
        for bad in ["", "x", "rwx", "r\n"] {
            assert!(Filter::new(&[rule(None, None, None, bad)]).is_err());
        }
    }

    /// Interprets the program. Supports only the instructions that the compiler emits.
    fn allows(program: &[u64], kind: i32, access: i32, major: u32, minor: u32) -> bool {
        let context = [(access as u32) << 16 | kind as u32, major, minor];
        let mut registers = [0u32; 11];
        let mut pc = 0;
        for _ in 0..10_000 {
            let instruction = program[pc];
            pc += 1;
            let (dst, src) = (
                (instruction >> 8 & 0xf) as usize,
                (instruction >> 12 & 0xf) as usize,
            );
            let offset = (instruction >> 16 & 0xffff) as usize;
            let value = (instruction >> 32) as u32;
            match instruction as u8 {
                0x61 => registers[dst] = context[offset / 4],
                0xbc => registers[dst] = registers[src],
                0xb7 => registers[dst] = value,
                0x54 => registers[dst] &= value,
                0x74 => registers[dst] >>= value,
                0x56 if registers[dst] != value => pc += offset,
                0x5e if registers[dst] != registers[src] => pc += offset,
                0x56 | 0x5e => {}
                0x95 => return registers[0] == 1,
                code => panic!("unsupported instruction {code:#x}"),
            }
        }
        panic!("the program has no exit instruction");
    }

    #[test]
    fn bpf_program_enforces_rules() {
        let fuse = rule(Some(DeviceKind::Char), Some(10), Some(229), "rw");
        let program = Filter::new(&rules(&[], &[fuse])).unwrap().bpf_program();
        for (kind, access, major, minor, allowed) in [
            (CHAR, READ | WRITE, 1, 3, true),
            (CHAR, READ, 1, 1, false),
            (BLOCK, READ, 1, 3, false),
            (BLOCK, READ, 8, 0, false),
            (BLOCK, MKNOD, 8, 0, true),
            (BLOCK, MKNOD | READ, 8, 0, false),
            (CHAR, READ | WRITE, 136, 77, true),
            (CHAR, READ, 10, 229, true),
            (CHAR, READ, 10, 228, false),
            (CHAR, MKNOD | WRITE, 10, 229, false),
        ] {
            assert_eq!(
                allows(&program, kind, access, major, minor),
                allowed,
                "{kind} {access} {major}:{minor}"
            );
        }
        let deny_all = Filter::new(&[]).unwrap().bpf_program();
        assert!(!allows(&deny_all, CHAR, READ, 1, 3));
    }
}
