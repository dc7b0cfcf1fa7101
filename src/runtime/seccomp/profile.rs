//! Profiles that somebody wrote, in Docker's JSON (`seccomp=profile.json`), as one BPF program.
//!
//! Rules are tried in their order and the first that fits decides, else `defaultAction` does. As with
//! Docker, a rule whose `includes` and `excludes` do not fit the container, and names that this
//! processor does not have, are as if they were not there. Calls of another ABI (32-bit, x32) are
//! denied unless `architectures` or `archMap` lists it. As with runc, an allow-list answers ENOSYS to
//! calls that are newer than every call it names.
//! Actions that need somebody who listens (`TRACE`, `NOTIFY`) are refused.

use std::collections::BTreeMap;

use orc_base::{Context, Error, Result};
use serde::Deserialize;

use crate::capability::{Capability, Set};
use crate::seccomp::abi::{ABIS, Abi, FIRST_PRIVATE, multiplexed};
use crate::seccomp::program::{
    ACCUMULATOR_AND, JUMP_AT_LEAST, JUMP_EQUAL, JUMP_GREATER, LOAD_CONSTANT, MISSING, RETURN,
    by_abi, instruction, jump, load, ranges, tree,
};
use crate::sys::linux::Instruction;

/// The longest text of a profile.
pub(super) const MAX_PROFILE: usize = 1 << 20;
/// The most instructions that the kernel takes (`BPF_MAXINSNS`).
const MAX_INSTRUCTIONS: usize = 4096;
/// Go's word for this processor.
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
    includes: Option<Circumstances>,
    #[serde(default)]
    excludes: Option<Circumstances>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct Circumstances {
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

/// What the kernel is told to do: `SECCOMP_RET_…` with its data.
type Verdict = u32;

/// One rule for one call: all conditions must hold.
#[derive(Clone, PartialEq)]
struct Case {
    conditions: Vec<Argument>,
    verdict: Verdict,
}

/// The program of a profile for a container with these capabilities, on this kernel
/// (`major.minor`). `Invalid` says what is wrong with the text.
pub(super) fn program(
    text: &str,
    capabilities: Set,
    kernel: (u32, u32),
) -> Result<Vec<Instruction>> {
    if text.len() > MAX_PROFILE {
        return Err(Error::exhausted(format!(
            "the seccomp profile is larger than {MAX_PROFILE} bytes"
        )));
    }
    let profile: Profile = serde_json::from_str(text)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "parse the seccomp profile")?;
    let default = verdict(&profile.default_action, profile.default_errno_ret)?;
    let mut calls: BTreeMap<&str, Vec<Case>> = BTreeMap::new();
    for rule in profile.syscalls.iter().flatten() {
        if fits(rule, capabilities, kernel)? {
            add(rule, &mut calls)?;
        }
    }
    let abis = ABIS.iter().filter(|abi| profile.covers(abi));
    let program = by_abi(abis.map(|abi| (abi, section(abi, &calls, default))));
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

fn verdict(action: &str, errno: Option<u16>) -> Result<Verdict> {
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

/// Whether a rule is about this container on this machine.
fn fits(rule: &Rule, capabilities: Set, kernel: (u32, u32)) -> Result<bool> {
    let has = |name: &String| -> Result<bool> {
        // A capability that nobody knows is one that the container does not have.
        Ok(Capability::parse(name).is_ok_and(|one| capabilities.contains(one)))
    };
    if let Some(wanted) = &rule.includes {
        let caps = wanted.caps.iter().flatten().map(has);
        if !caps.collect::<Result<Vec<_>>>()?.into_iter().all(|has| has) {
            return Ok(false);
        }
        let mut arches = wanted.arches.iter().flatten().peekable();
        if arches.peek().is_some() && !arches.any(|arch| arch == GO_ARCH) {
            return Ok(false);
        }
        if wanted
            .min_kernel
            .as_deref()
            .is_some_and(|least| kernel < version(least))
        {
            return Ok(false);
        }
    }
    if let Some(unwanted) = &rule.excludes {
        let caps = unwanted.caps.iter().flatten().map(has);
        if caps.collect::<Result<Vec<_>>>()?.into_iter().any(|has| has) {
            return Ok(false);
        }
        if unwanted.arches.iter().flatten().any(|arch| arch == GO_ARCH) {
            return Ok(false);
        }
        if unwanted
            .min_kernel
            .as_deref()
            .is_some_and(|least| kernel >= version(least))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `4.8` of `4.8`, `6.18` of `6.18.0-generic`.
pub(super) fn version(text: &str) -> (u32, u32) {
    let mut parts = text
        .split(|c: char| !c.is_ascii_digit())
        .map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}

fn add<'a>(rule: &'a Rule, calls: &mut BTreeMap<&'a str, Vec<Case>>) -> Result<()> {
    let verdict = verdict(&rule.action, rule.errno_ret)?;
    let arguments = rule.args.clone().unwrap_or_default();
    if let Some(bad) = arguments.iter().find(|one| one.index > 5) {
        return Err(Error::invalid(format!(
            "invalid argument index {} in the seccomp profile: use 0 to 5",
            bad.index
        )));
    }
    for one in &arguments {
        comparison(&one.op)?;
    }
    // As runc does: two conditions about one argument are two rules.
    let twice = (0..6).any(|index| arguments.iter().filter(|one| one.index == index).count() > 1);
    let alternatives: Vec<Vec<Argument>> = match twice {
        true => arguments.into_iter().map(|one| vec![one]).collect(),
        false => vec![arguments],
    };
    let names = rule.names.iter().flatten().chain(Some(&rule.name));
    for name in names {
        // A multiplexer hides the arguments, so a conditional rule can only be applied by denying more.
        if let Some((multiplexer, operation)) = multiplexed(name)
            && (alternatives[0].is_empty() || !permits(verdict))
        {
            let conditions = vec![Argument {
                index: 0,
                // ipc(2) takes a version in the upper half.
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

/// The part of the program for one ABI.
fn section(abi: &Abi, by_name: &BTreeMap<&str, Vec<Case>>, default: Verdict) -> Vec<Instruction> {
    let calls: BTreeMap<u32, &[Case]> = abi
        .calls()
        .into_iter()
        .filter_map(|(name, number)| Some((number, by_name.get(name)?.as_slice())))
        .collect();
    let (newest, verdict) = match calls.range(..FIRST_PRIVATE).next_back() {
        Some((newest, _)) if !permits(default) => (*newest, MISSING),
        _ => (0, default),
    };
    let conditions = Vec::new();
    let newer: &[Case] = &[Case {
        conditions,
        verdict,
    }];
    let unlisted: &[Case] = &[];
    tree(&ranges(&calls, &unlisted, newest, &newer), &|cases| {
        leaf(abi, cases, default)
    })
}

/// The cases in turn; one without conditions is the last.
fn leaf(abi: &Abi, cases: &[Case], default: Verdict) -> Vec<Instruction> {
    let mut program = Vec::new();
    for case in cases {
        program.extend(block(abi, case));
        if case.conditions.is_empty() {
            return program;
        }
    }
    program.push(instruction(RETURN, 0, 0, default));
    program
}

/// Where a jump goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum To {
    /// To what comes next.
    Next,
    /// Behind the condition: it holds.
    Holds,
    /// Behind the case: it does not fit.
    Fails,
}

enum Step {
    Do(Instruction),
    Jump(u16, u32, To, To),
}

/// Returns the verdict when all conditions hold, else falls through. At most six conditions of at
/// most seven steps: every jump is short.
fn block(abi: &Abi, case: &Case) -> Vec<Instruction> {
    let conditions: Vec<Vec<Step>> = case
        .conditions
        .iter()
        .map(|one| condition(abi, one))
        .collect();
    let length: usize = conditions.iter().map(Vec::len).sum::<usize>() + 1;
    let mut program = Vec::with_capacity(length);
    let mut end = 0;
    for steps in conditions {
        end += steps.len();
        for step in steps {
            let at = program.len() + 1;
            let offset = |to: To| match to {
                To::Next => 0,
                To::Holds => (end - at) as u8,
                To::Fails => (length - at) as u8,
            };
            program.push(match step {
                Step::Do(instruction) => instruction,
                Step::Jump(code, value, yes, no) => jump(code, value, offset(yes), offset(no)),
            });
        }
    }
    program.push(instruction(RETURN, 0, 0, case.verdict));
    program
}

fn comparison(op: &str) -> Result<()> {
    match op {
        "SCMP_CMP_NE" | "SCMP_CMP_LT" | "SCMP_CMP_LE" | "SCMP_CMP_EQ" | "SCMP_CMP_GE"
        | "SCMP_CMP_GT" | "SCMP_CMP_MASKED_EQ" => Ok(()),
        other => Err(Error::invalid(format!(
            "invalid operator `{}` in the seccomp profile: use SCMP_CMP_NE, LT, LE, EQ, GE, GT or MASKED_EQ",
            other.escape_default()
        ))),
    }
}

/// One condition about one argument of 64 bits; what a program loads has 32.
fn condition(abi: &Abi, argument: &Argument) -> Vec<Step> {
    let offset = 16 + 8 * argument.index;
    // A 32-bit call ignores the upper half of a register, so the comparison must too.
    let (load_high, high_mask) = if abi.is_native() {
        (load(offset + 4), u32::MAX)
    } else {
        (instruction(LOAD_CONSTANT, 0, 0, 0), 0)
    };
    let (low, high) = (Step::Do(load(offset)), Step::Do(load_high));
    let halves = |value: u64| (value as u32, (value >> 32) as u32 & high_mask);
    let (value_low, value_high) = halves(argument.value);
    let and = |mask: u32| Step::Do(instruction(ACCUMULATOR_AND, 0, 0, mask));
    let equal = |value, yes, no| Step::Jump(JUMP_EQUAL, value, yes, no);
    // The high halves decide unless they are the same.
    let order = |above, below, last| {
        vec![
            Step::Do(load_high),
            Step::Jump(JUMP_GREATER, value_high, above, To::Next),
            equal(value_high, To::Next, below),
            Step::Do(load(offset)),
            last,
        ]
    };
    match argument.op.as_str() {
        "SCMP_CMP_EQ" => vec![
            high,
            equal(value_high, To::Next, To::Fails),
            low,
            equal(value_low, To::Next, To::Fails),
        ],
        "SCMP_CMP_NE" => vec![
            high,
            equal(value_high, To::Next, To::Holds),
            low,
            equal(value_low, To::Fails, To::Next),
        ],
        "SCMP_CMP_MASKED_EQ" => {
            let (wanted_low, wanted_high) = halves(argument.value_two);
            vec![
                high,
                and(value_high),
                equal(wanted_high, To::Next, To::Fails),
                low,
                and(value_low),
                equal(wanted_low, To::Next, To::Fails),
            ]
        }
        "SCMP_CMP_GE" => order(
            To::Holds,
            To::Fails,
            Step::Jump(JUMP_AT_LEAST, value_low, To::Next, To::Fails),
        ),
        "SCMP_CMP_GT" => order(
            To::Holds,
            To::Fails,
            Step::Jump(JUMP_GREATER, value_low, To::Next, To::Fails),
        ),
        "SCMP_CMP_LT" => order(
            To::Fails,
            To::Holds,
            Step::Jump(JUMP_AT_LEAST, value_low, To::Fails, To::Next),
        ),
        _ => order(
            To::Fails,
            To::Holds,
            Step::Jump(JUMP_GREATER, value_low, To::Fails, To::Next),
        ),
    }
}
