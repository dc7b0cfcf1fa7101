//! Compiles a custom profile in Docker's JSON format (`seccomp=profile.json`) into a BPF program.
//!
//! The first matching rule applies, or else `defaultAction`. As in Docker, rules whose `includes` and
//! `excludes` do not match the container are ignored, as are calls that the architecture lacks. Calls of
//! another ABI (32-bit, x32) are denied unless `architectures` or `archMap` lists it. As in runc, an
//! allowlist returns ENOSYS for calls newer than any that it names.
//!
//! Actions that need a tracer or listener (`TRACE`, `NOTIFY`) are rejected.

use std::collections::BTreeMap;

use orc_base::{Context, Error, Result};
use serde::Deserialize;

use crate::isolation::capability::{Capability, Set};
use crate::seccomp::abi::{ABIS, Abi, FIRST_PRIVATE, multiplexed};
use crate::seccomp::program::{
    ACCUMULATOR_AND, JUMP_AT_LEAST, JUMP_EQUAL, JUMP_GREATER, LOAD_CONSTANT, RET_ENOSYS, RETURN,
    dispatch_by_abi, instruction, jump, load, ranges, search_tree,
};
use crate::sys::linux::Instruction;

pub(super) const MAX_PROFILE_BYTES: usize = 1 << 20;
/// The kernel's limit on filter length (`BPF_MAXINSNS`).
const MAX_INSTRUCTIONS: usize = 4096;
/// Go's name for this architecture.
#[cfg(target_arch = "x86_64")]
const GO_ARCH: &str = "amd64";
#[cfg(target_arch = "aarch64")]
const GO_ARCH: &str = "arm64";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    #[serde(default)]
    default_errno_ret: Option<u16>,
    #[serde(default)]
    syscalls: Option<Vec<Rule>>,
    architectures: Option<Vec<String>>,
    arch_map: Option<Vec<ArchMapping>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ArchMapping {
    architecture: String,
    sub_architectures: Option<Vec<String>>,
}

impl Profile {
    fn covers(&self, abi: &Abi) -> bool {
        let mut listed = self
            .arch_map
            .iter()
            .flatten()
            .filter(|mapping| mapping.architecture == ABIS[0].name)
            .flat_map(|mapping| &mapping.sub_architectures)
            .chain(&self.architectures)
            .flatten();
        abi.is_native() || listed.any(|name| name == abi.name)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    name: String,
    #[serde(default)]
    names: Option<Vec<String>>,
    action: String,
    #[serde(default)]
    errno_ret: Option<u16>,
    #[serde(default)]
    args: Option<Vec<Argument>>,
    #[serde(default)]
    includes: Option<RuleFilter>,
    #[serde(default)]
    excludes: Option<RuleFilter>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct RuleFilter {
    #[serde(default)]
    arches: Option<Vec<String>>,
    #[serde(default)]
    caps: Option<Vec<String>>,
    #[serde(default)]
    min_kernel: Option<String>,
}

#[derive(Deserialize, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
struct Argument {
    index: u32,
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

/// A `SECCOMP_RET_…` action with its data.
type Verdict = u32;

/// One rule for one call. It matches if all conditions hold.
#[derive(Clone, PartialEq)]
struct Case {
    conditions: Vec<Argument>,
    verdict: Verdict,
}

/// Compiles a profile for a container with these capabilities on kernel `(major, minor)`. Fails with
/// `Invalid` if the profile is malformed.
pub(super) fn compile(
    text: &str,
    capabilities: Set,
    kernel: (u32, u32),
) -> Result<Vec<Instruction>> {
    if text.len() > MAX_PROFILE_BYTES {
        return Err(Error::exhausted(format!(
            "the seccomp profile is larger than {MAX_PROFILE_BYTES} bytes"
        )));
    }
    let profile: Profile = serde_json::from_str(text)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "parse the seccomp profile")?;
    let default = parse_action(&profile.default_action, profile.default_errno_ret)?;
    let mut calls: BTreeMap<&str, Vec<Case>> = BTreeMap::new();
    for rule in profile.syscalls.iter().flatten() {
        if rule_applies(rule, capabilities, kernel)? {
            add_rule(rule, &mut calls)?;
        }
    }
    let abis = ABIS.iter().filter(|abi| profile.covers(abi));
    let program = dispatch_by_abi(abis.map(|abi| (abi, compile_abi(abi, &calls, default))));
    match program.len() <= MAX_INSTRUCTIONS {
        true => Ok(program),
        false => Err(Error::exhausted(format!(
            "the seccomp profile compiles to {} BPF instructions: the kernel limit is {MAX_INSTRUCTIONS}",
            program.len()
        ))),
    }
}

fn permits(verdict: Verdict) -> bool {
    matches!(verdict, libc::SECCOMP_RET_ALLOW | libc::SECCOMP_RET_LOG)
}

fn parse_action(action: &str, errno: Option<u16>) -> Result<Verdict> {
    let errno = errno.map_or(libc::EPERM as u32, u32::from);
    Ok(match action {
        "SCMP_ACT_ALLOW" => libc::SECCOMP_RET_ALLOW,
        "SCMP_ACT_ERRNO" => libc::SECCOMP_RET_ERRNO | errno,
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => libc::SECCOMP_RET_KILL_THREAD,
        "SCMP_ACT_KILL_PROCESS" => libc::SECCOMP_RET_KILL_PROCESS,
        "SCMP_ACT_TRAP" => libc::SECCOMP_RET_TRAP,
        "SCMP_ACT_LOG" => libc::SECCOMP_RET_LOG,
        other => {
            return Err(Error::unsupported(format!(
                "unsupported action `{}` in the seccomp profile: use SCMP_ACT_ALLOW, ERRNO, KILL, KILL_PROCESS, TRAP or LOG",
                other.escape_default()
            )));
        }
    })
}

/// Whether the rule's `includes` and `excludes` match this container and host.
fn rule_applies(rule: &Rule, capabilities: Set, kernel: (u32, u32)) -> Result<bool> {
    let has = |name: &String| -> Result<bool> {
        // An unknown capability counts as absent.
        Ok(Capability::parse(name).is_ok_and(|capability| capabilities.contains(capability)))
    };
    if let Some(includes) = &rule.includes {
        let caps = includes.caps.iter().flatten().map(has);
        if !caps.collect::<Result<Vec<_>>>()?.into_iter().all(|has| has) {
            return Ok(false);
        }
        let mut arches = includes.arches.iter().flatten().peekable();
        if arches.peek().is_some() && !arches.any(|arch| arch == GO_ARCH) {
            return Ok(false);
        }
        if includes
            .min_kernel
            .as_deref()
            .is_some_and(|minimum| kernel < parse_kernel_version(minimum))
        {
            return Ok(false);
        }
    }
    if let Some(excludes) = &rule.excludes {
        let caps = excludes.caps.iter().flatten().map(has);
        if caps.collect::<Result<Vec<_>>>()?.into_iter().any(|has| has) {
            return Ok(false);
        }
        if excludes.arches.iter().flatten().any(|arch| arch == GO_ARCH) {
            return Ok(false);
        }
        if excludes
            .min_kernel
            .as_deref()
            .is_some_and(|minimum| kernel >= parse_kernel_version(minimum))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Parses the major and minor version from `4.8` or `6.18.0-generic`.
pub(super) fn parse_kernel_version(text: &str) -> (u32, u32) {
    let mut parts = text
        .split(|c: char| !c.is_ascii_digit())
        .map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}

fn add_rule<'a>(rule: &'a Rule, calls: &mut BTreeMap<&'a str, Vec<Case>>) -> Result<()> {
    let verdict = parse_action(&rule.action, rule.errno_ret)?;
    let arguments = rule.args.clone().unwrap_or_default();
    if let Some(bad) = arguments.iter().find(|argument| argument.index > 5) {
        return Err(Error::invalid(format!(
            "invalid argument index {} in the seccomp profile: use 0 to 5",
            bad.index
        )));
    }
    for argument in &arguments {
        check_operator(&argument.op)?;
    }
    // As in runc, several conditions on the same argument become separate rules.
    let has_repeated_index = (0..6).any(|index| {
        arguments
            .iter()
            .filter(|argument| argument.index == index)
            .count()
            > 1
    });
    let alternatives: Vec<Vec<Argument>> = match has_repeated_index {
        true => arguments
            .into_iter()
            .map(|argument| vec![argument])
            .collect(),
        false => vec![arguments],
    };
    let names = rule.names.iter().flatten().chain(Some(&rule.name));
    for name in names {
        // A multiplexer hides the arguments, so a conditional rule can apply to it only if it denies, and
        // then unconditionally.
        if let Some((multiplexer, operation)) = multiplexed(name)
            && (alternatives[0].is_empty() || !permits(verdict))
        {
            let conditions = vec![Argument {
                index: 0,
                // ipc(2) takes a version in the upper 16 bits.
                value: 0xffff,
                value_two: operation,
                op: "SCMP_CMP_MASKED_EQ".into(),
            }];
            calls.entry(multiplexer).or_default().push(Case {
                conditions,
                verdict,
            });
        }
        let cases = calls.entry(name).or_default();
        cases.extend(alternatives.iter().map(|conditions| Case {
            conditions: conditions.clone(),
            verdict,
        }));
    }
    Ok(())
}

fn compile_abi(
    abi: &Abi,
    by_name: &BTreeMap<&str, Vec<Case>>,
    default: Verdict,
) -> Vec<Instruction> {
    let calls: BTreeMap<u32, &[Case]> = abi
        .calls()
        .into_iter()
        .filter_map(|(name, number)| Some((number, by_name.get(name)?.as_slice())))
        .collect();
    let (newest, verdict) = match calls.range(..FIRST_PRIVATE).next_back() {
        Some((newest, _)) if !permits(default) => (*newest, RET_ENOSYS),
        _ => (0, default),
    };
    let conditions = Vec::new();
    let newer: &[Case] = &[Case {
        conditions,
        verdict,
    }];
    let unlisted: &[Case] = &[];
    search_tree(&ranges(&calls, &unlisted, newest, &newer), &|cases| {
        compile_cases(abi, cases, default)
    })
}

/// Tests the cases in order, up to the first unconditional one.
fn compile_cases(abi: &Abi, cases: &[Case], default: Verdict) -> Vec<Instruction> {
    let mut program = Vec::new();
    for case in cases {
        program.extend(compile_case(abi, case));
        if case.conditions.is_empty() {
            return program;
        }
    }
    program.push(instruction(RETURN, 0, 0, default));
    program
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JumpTarget {
    /// The next instruction.
    Next,
    /// The end of this condition, which holds.
    ConditionTrue,
    /// The end of this case, which does not match.
    NextCase,
}

enum Step {
    Emit(Instruction),
    Jump(u16, u32, JumpTarget, JumpTarget),
}

/// Emits code that returns the verdict if all conditions hold, and otherwise falls through. With at most six
/// conditions of at most seven steps, all jump offsets fit in a byte.
fn compile_case(abi: &Abi, case: &Case) -> Vec<Instruction> {
    let conditions: Vec<Vec<Step>> = case
        .conditions
        .iter()
        .map(|argument| compile_condition(abi, argument))
        .collect();
    let length: usize = conditions.iter().map(Vec::len).sum::<usize>() + 1;
    let mut program = Vec::with_capacity(length);
    let mut end = 0;
    for steps in conditions {
        end += steps.len();
        for step in steps {
            let next_pc = program.len() + 1;
            let offset = |to: JumpTarget| match to {
                JumpTarget::Next => 0,
                JumpTarget::ConditionTrue => (end - next_pc) as u8,
                JumpTarget::NextCase => (length - next_pc) as u8,
            };
            program.push(match step {
                Step::Emit(instruction) => instruction,
                Step::Jump(code, value, yes, no) => jump(code, value, offset(yes), offset(no)),
            });
        }
    }
    program.push(instruction(RETURN, 0, 0, case.verdict));
    program
}

fn check_operator(op: &str) -> Result<()> {
    match op {
        "SCMP_CMP_NE" | "SCMP_CMP_LT" | "SCMP_CMP_LE" | "SCMP_CMP_EQ" | "SCMP_CMP_GE"
        | "SCMP_CMP_GT" | "SCMP_CMP_MASKED_EQ" => Ok(()),
        other => Err(Error::invalid(format!(
            "invalid operator `{}` in the seccomp profile: use SCMP_CMP_NE, LT, LE, EQ, GE, GT or MASKED_EQ",
            other.escape_default()
        ))),
    }
}

/// Compares one 64-bit argument in two halves, because BPF loads are 32 bits wide.
fn compile_condition(abi: &Abi, argument: &Argument) -> Vec<Step> {
    let offset = 16 + 8 * argument.index;
    // A 32-bit call ignores the upper half of a register, so the comparison must too.
    let (load_high, high_mask) = if abi.is_native() {
        (load(offset + 4), u32::MAX)
    } else {
        (instruction(LOAD_CONSTANT, 0, 0, 0), 0)
    };
    let (low, high) = (Step::Emit(load(offset)), Step::Emit(load_high));
    let halves = |value: u64| (value as u32, (value >> 32) as u32 & high_mask);
    let (value_low, value_high) = halves(argument.value);
    let and = |mask: u32| Step::Emit(instruction(ACCUMULATOR_AND, 0, 0, mask));
    let equal = |value, yes, no| Step::Jump(JUMP_EQUAL, value, yes, no);
    // The high halves decide unless they are equal.
    let order = |above, below, last| {
        vec![
            Step::Emit(load_high),
            Step::Jump(JUMP_GREATER, value_high, above, JumpTarget::Next),
            equal(value_high, JumpTarget::Next, below),
            Step::Emit(load(offset)),
            last,
        ]
    };
    match argument.op.as_str() {
        "SCMP_CMP_EQ" => vec![
            high,
            equal(value_high, JumpTarget::Next, JumpTarget::NextCase),
            low,
            equal(value_low, JumpTarget::Next, JumpTarget::NextCase),
        ],
        "SCMP_CMP_NE" => vec![
            high,
            equal(value_high, JumpTarget::Next, JumpTarget::ConditionTrue),
            low,
            equal(value_low, JumpTarget::NextCase, JumpTarget::Next),
        ],
        "SCMP_CMP_MASKED_EQ" => {
            let (expected_low, expected_high) = halves(argument.value_two);
            vec![
                high,
                and(value_high),
                equal(expected_high, JumpTarget::Next, JumpTarget::NextCase),
                low,
                and(value_low),
                equal(expected_low, JumpTarget::Next, JumpTarget::NextCase),
            ]
        }
        "SCMP_CMP_GE" => order(
            JumpTarget::ConditionTrue,
            JumpTarget::NextCase,
            Step::Jump(
                JUMP_AT_LEAST,
                value_low,
                JumpTarget::Next,
                JumpTarget::NextCase,
            ),
        ),
        "SCMP_CMP_GT" => order(
            JumpTarget::ConditionTrue,
            JumpTarget::NextCase,
            Step::Jump(
                JUMP_GREATER,
                value_low,
                JumpTarget::Next,
                JumpTarget::NextCase,
            ),
        ),
        "SCMP_CMP_LT" => order(
            JumpTarget::NextCase,
            JumpTarget::ConditionTrue,
            Step::Jump(
                JUMP_AT_LEAST,
                value_low,
                JumpTarget::NextCase,
                JumpTarget::Next,
            ),
        ),
        _ => order(
            JumpTarget::NextCase,
            JumpTarget::ConditionTrue,
            Step::Jump(
                JUMP_GREATER,
                value_low,
                JumpTarget::NextCase,
                JumpTarget::Next,
            ),
        ),
    }
}
