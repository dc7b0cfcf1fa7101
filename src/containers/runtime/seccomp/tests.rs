//! Runs the compiled filters in an interpreter of classic BPF.

use super::*;
use crate::isolation::capability;
use crate::seccomp::program::{
    ACCUMULATOR_AND, ARCH_OFFSET, JUMP_ALWAYS, JUMP_AT_LEAST, JUMP_EQUAL, JUMP_GREATER, LOAD,
    LOAD_CONSTANT, NR_OFFSET,
};

const AUDIT_ARCH: u32 = ABIS[0].audit_arch;

/// Interprets the filter as the kernel would, and returns the name of the verdict.
fn run(filter: &Filter, architecture: u32, number: u32, argument: u64) -> &'static str {
    let mut accumulator = 0;
    let mut pc = 0;
    for _ in 0..10_000 {
        let Instruction {
            code,
            jump_true,
            jump_false,
            value,
        } = filter.program[pc];
        pc += 1;
        let taken = match code {
            LOAD => {
                accumulator = match value {
                    NR_OFFSET => number,
                    ARCH_OFFSET => architecture,
                    ARG0_OFFSET => argument as u32,
                    value if value == ARG0_OFFSET + 4 => (argument >> 32) as u32,
                    other => panic!("unsupported load offset {other}"),
                };
                continue;
            }
            LOAD_CONSTANT => {
                accumulator = value;
                continue;
            }
            JUMP_ALWAYS => {
                pc += value as usize;
                continue;
            }
            ACCUMULATOR_AND => {
                accumulator &= value;
                continue;
            }
            RETURN if value == libc::SECCOMP_RET_ALLOW => return "allow",
            RETURN if value & 0xffff == libc::ENOSYS as u32 => return "missing",
            RETURN if value == libc::SECCOMP_RET_KILL_PROCESS => return "kill",
            RETURN if value & 0xffff == 7 => return "seven",
            RETURN => return "deny",
            JUMP_EQUAL => accumulator == value,
            JUMP_AT_LEAST => accumulator >= value,
            JUMP_GREATER => accumulator > value,
            JUMP_ANY_BIT => accumulator & value != 0,
            code => panic!("unsupported instruction {code:#x}"),
        };
        pc += usize::from(if taken { jump_true } else { jump_false });
    }
    panic!("the program has no return instruction");
}

fn check(filter: &Filter, call: libc::c_long, argument: u64, expected: &str) {
    let verdict = run(filter, AUDIT_ARCH, call as u32, argument);
    assert_eq!(
        verdict, expected,
        "wrong verdict for syscall {call} with argument {argument:#x}"
    );
}

#[test]
fn agrees_with_the_table_for_every_number() {
    for capabilities in [Set::EMPTY, Set::DEFAULT, Set::ALL] {
        let filter = Filter::new(capabilities);
        for abi in ABIS {
            let verdicts = verdicts(abi, capabilities);
            for number in 0..1000 {
                let expected = match verdicts.get(&number) {
                    None if number > table::LAST_KNOWN_SYSCALL => "missing",
                    Some(Verdict::Allow) => "allow",
                    Some(Verdict::Enosys) => "missing",
                    None => "deny",
                    Some(_) => continue,
                };
                assert_eq!(
                    run(&filter, abi.audit_arch, abi.base + number, 0),
                    expected,
                    "{number}"
                );
            }
        }
    }
    let length = Filter::default_profile().program.len();
    assert!(
        length < 900,
        "the filter is too long: {length} instructions"
    );
}

/// These calls expose kernel attack surface that the default profile must block.
#[test]
fn denies_dangerous_calls() {
    let filter = Filter::default_profile();
    for call in [
        libc::SYS_mount,
        libc::SYS_umount2,
        libc::SYS_unshare,
        libc::SYS_setns,
        libc::SYS_bpf,
        libc::SYS_keyctl,
        libc::SYS_add_key,
        libc::SYS_request_key,
        libc::SYS_userfaultfd,
        libc::SYS_io_uring_setup,
        libc::SYS_open_by_handle_at,
        libc::SYS_kexec_load,
        libc::SYS_init_module,
        libc::SYS_reboot,
        libc::SYS_swapon,
        libc::SYS_settimeofday,
        libc::SYS_perf_event_open,
        libc::SYS_pivot_root,
        libc::SYS_open_tree,
        libc::SYS_mbind,
    ] {
        check(&filter, call, 0, "deny");
    }
    check(&filter, libc::SYS_clone3, 0, "missing");
}

fn verdict_by_name(filter: &Filter, abi: &Abi, name: &str, argument: u64) -> &'static str {
    run(
        filter,
        abi.audit_arch,
        abi.base + abi.calls()[name],
        argument,
    )
}

#[test]
fn every_abi_gets_the_default_rules() {
    let filter = Filter::default_profile();
    for abi in ABIS {
        for (name, argument, expected) in [
            ("exit", 0, "allow"),
            ("execve", 0, "allow"),
            ("socket", libc::AF_INET, "allow"),
            ("socket", libc::AF_ALG, "deny"),
            ("clone", libc::CLONE_NEWUSER, "deny"),
            ("mount", 0, "deny"),
            ("keyctl", 0, "deny"),
            ("io_uring_setup", 0, "deny"),
        ] {
            assert_eq!(
                verdict_by_name(&filter, abi, name, argument as u64),
                expected,
                "{name} {abi:?}"
            );
        }
    }
}

#[test]
fn allow_list_returns_enosys_for_newer_calls() {
    let filter = profile(
        r#"{"defaultAction": "SCMP_ACT_ERRNO", "archMap": [
            {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86", "SCMP_ARCH_X32"]},
            {"architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"]}],
        "syscalls": [{"names": ["execve", "io_pgetevents", "cachestat", "getxattrat"], "action": "SCMP_ACT_ALLOW"}]}"#,
    );
    for abi in ABIS {
        for name in ["execve", "io_pgetevents", "cachestat", "getxattrat"] {
            assert_eq!(
                verdict_by_name(&filter, abi, name, 0),
                "allow",
                "{name} {abi:?}"
            );
        }
        let verdicts = [463, 465, 468, 600].map(|n| run(&filter, abi.audit_arch, abi.base + n, 0));
        assert_eq!(
            verdicts,
            ["deny", "missing", "missing", "missing"],
            "{abi:?}"
        );
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_deny_list_covers_the_32_bit_forms_of_a_call() {
    let filter = profile(
        r#"{"defaultAction": "SCMP_ACT_ALLOW", "architectures": ["SCMP_ARCH_X86"], "syscalls": [
            {"names": ["shmget"], "action": "SCMP_ACT_ERRNO"},
            {"names": ["socket"], "action": "SCMP_ACT_ERRNO", "args": [{"index": 0, "value": 38, "op": "SCMP_CMP_EQ"}]}]}"#,
    );
    for (name, argument, expected) in [
        ("socket", 2, "allow"),
        ("socket", 38, "deny"),
        ("socket", (1 << 32) + 38, "deny"),
        ("socketcall", 1, "deny"),
        ("socketcall", 2, "allow"),
        ("ipc", (1 << 16) + 23, "deny"),
        ("ipc", 21, "allow"),
    ] {
        assert_eq!(
            verdict_by_name(&filter, &ABIS[2], name, argument),
            expected,
            "{name} {argument}"
        );
    }
}

#[test]
fn filters_by_argument() {
    let filter = Filter::default_profile();
    for (family, expected) in [
        (libc::AF_UNIX, "allow"),
        (libc::AF_INET, "allow"),
        (libc::AF_INET6, "allow"),
        (libc::AF_NETLINK, "allow"),
        (libc::AF_PACKET, "allow"),
        (libc::AF_ALG, "deny"),
        (libc::AF_VSOCK, "deny"),
        (12, "deny"),
        (46, "deny"),
        (-1, "deny"),
    ] {
        check(&filter, libc::SYS_socket, family as u64, expected);
    }
    check(&filter, libc::SYS_clone, libc::SIGCHLD as u64, "allow");
    for flag in [
        libc::CLONE_NEWNS,
        libc::CLONE_NEWUSER,
        libc::CLONE_NEWNET,
        libc::CLONE_NEWPID,
        libc::CLONE_NEWIPC,
        libc::CLONE_NEWUTS,
        libc::CLONE_NEWCGROUP,
    ] {
        check(&filter, libc::SYS_clone, flag as u64, "deny");
    }
    for (value, expected) in [
        (0, "allow"),
        (8, "allow"),
        (0x20008, "allow"),
        (0xffff_ffff, "allow"),
        (0x0040000, "deny"),
        (9, "deny"),
    ] {
        check(&filter, libc::SYS_personality, value, expected);
    }
}

#[test]
fn capabilities_allow_their_calls() {
    let admin = Filter::new(Set::DEFAULT.union([capability::SYS_ADMIN].into_iter().collect()));
    for call in [libc::SYS_mount, libc::SYS_unshare, libc::SYS_clone3] {
        check(&admin, call, 0, "allow");
    }
    check(&admin, libc::SYS_clone, libc::CLONE_NEWUSER as u64, "allow");
    check(&admin, libc::SYS_kexec_load, 0, "deny");
    let default = Filter::default_profile();
    check(&default, libc::SYS_chroot, 0, "allow");
    check(&Filter::new(Set::EMPTY), libc::SYS_chroot, 0, "deny");
    assert_eq!(default.for_capabilities(Set::DEFAULT), default);
    assert_ne!(default.for_capabilities(Set::EMPTY), default);
}

fn profile(text: &str) -> Filter {
    Filter::from_profile(text, Set::DEFAULT).unwrap()
}

#[test]
fn custom_profile_rules_apply() {
    let filter = profile(
        r#"{"defaultAction": "SCMP_ACT_ERRNO", "archMap": [], "syscalls": [
                {"names": ["read", "clone3", "no_such_call"], "action": "SCMP_ACT_ALLOW", "args": []},
                {"name": "kill", "action": "SCMP_ACT_KILL_PROCESS"},
                {"names": ["mount"], "action": "SCMP_ACT_ERRNO", "errnoRet": 7},
                {"names": ["bpf"], "action": "SCMP_ACT_ALLOW", "includes": {"caps": ["CAP_SYS_ADMIN"]}},
                {"names": ["chroot"], "action": "SCMP_ACT_ALLOW", "includes": {"caps": ["CAP_SYS_CHROOT"], "minKernel": "4.8"}},
                {"names": ["setns"], "action": "SCMP_ACT_ALLOW", "includes": {"minKernel": "999.0"}},
                {"names": ["ptrace"], "action": "SCMP_ACT_ALLOW", "excludes": {"caps": ["CAP_CHOWN"]}},
                {"names": ["reboot"], "action": "SCMP_ACT_ALLOW", "includes": {"arches": ["s390x"]}}
            ]}"#,
    );
    for (call, expected) in [
        (libc::SYS_read, "allow"),
        (libc::SYS_write, "deny"),
        (libc::SYS_kill, "kill"),
        (libc::SYS_mount, "seven"),
        (libc::SYS_bpf, "deny"),
        (libc::SYS_chroot, "allow"),
        (libc::SYS_setns, "deny"),
        (libc::SYS_ptrace, "deny"),
        (libc::SYS_reboot, "deny"),
    ] {
        check(&filter, call, 0, expected);
    }
}

#[test]
fn abis_that_a_profile_does_not_list_are_denied() {
    let allow_all = profile(r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": null}"#);
    check(&allow_all, libc::SYS_mount, 0, "allow");
    check(&allow_all, 999, 0, "allow");
    assert_eq!(
        run(&allow_all, 0x4000_0003, 1, 0),
        "deny",
        "32-bit calls should be denied"
    );
    assert_eq!(
        run(&allow_all, AUDIT_ARCH, 0x4000_0001, 0),
        "deny",
        "x32 calls should be denied"
    );
}

#[test]
fn profile_compares_64_bit_arguments() {
    const HIGH: u64 = 1 << 32;
    for (op, value, value_two, cases) in [
        (
            "EQ",
            HIGH + 5,
            0,
            [(HIGH + 5, true), (5, false), (HIGH, false)],
        ),
        (
            "NE",
            HIGH + 5,
            0,
            [(HIGH + 5, false), (5, true), (HIGH, true)],
        ),
        (
            "LT",
            HIGH,
            0,
            [(HIGH - 1, true), (HIGH, false), (2 * HIGH, false)],
        ),
        (
            "LE",
            HIGH,
            0,
            [(HIGH - 1, true), (HIGH, true), (HIGH + 1, false)],
        ),
        (
            "GE",
            HIGH,
            0,
            [(HIGH - 1, false), (HIGH, true), (2 * HIGH, true)],
        ),
        (
            "GT",
            HIGH,
            0,
            [(HIGH - 1, false), (HIGH, false), (HIGH + 1, true)],
        ),
        (
            "MASKED_EQ",
            HIGH + 6,
            2,
            [(2, true), (HIGH + 2, false), (6, false)],
        ),
    ] {
        let filter = profile(&format!(
            r#"{{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{{"names": ["socket"], "action": "SCMP_ACT_ALLOW", "args": [{{"index": 0, "value": {value}, "valueTwo": {value_two}, "op": "SCMP_CMP_{op}"}}]}}]}}"#
        ));
        for (argument, allowed) in cases {
            let expected = if allowed { "allow" } else { "deny" };
            let verdict = run(&filter, AUDIT_ARCH, libc::SYS_socket as u32, argument);
            assert_eq!(verdict, expected, "{argument:#x} {op} {value:#x}");
        }
    }
    let both = profile(
        r#"{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{"names": ["socket"], "action": "SCMP_ACT_ALLOW", "args": [
                {"index": 0, "value": 1, "op": "SCMP_CMP_EQ"}, {"index": 0, "value": 2, "op": "SCMP_CMP_EQ"}]}]}"#,
    );
    for (argument, expected) in [(1, "allow"), (2, "allow"), (3, "deny")] {
        check(&both, libc::SYS_socket, argument, expected);
    }
}

#[test]
fn rejects_invalid_profiles() {
    for (text, expected) in [
        ("{", "parse the seccomp profile"),
        ("{}", "defaultAction"),
        (r#"{"defaultAction": "SCMP_ACT_MAYBE"}"#, "SCMP_ACT_MAYBE"),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_NOTIFY"}]}"#,
            "SCMP_ACT_NOTIFY",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_LOG", "args": [{"index": 6, "value": 0, "op": "SCMP_CMP_EQ"}]}]}"#,
            "argument index 6",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_LOG", "args": [{"index": 1, "value": 0, "op": "LIKE"}]}]}"#,
            "`LIKE`",
        ),
    ] {
        let error = check_profile(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    let rule = r#"{"names": ["read"], "action": "SCMP_ACT_LOG", "args": [{"index": 1, "value": 0, "op": "SCMP_CMP_EQ"}]}"#;
    let many = vec![rule; 1000].join(",");
    let text = format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{many}]}}"#);
    let error = check_profile(&text).unwrap_err();
    assert_eq!(error.kind(), orc_base::Kind::Exhausted, "{error}");
    let long = " ".repeat(profile::MAX_PROFILE_BYTES + 1);
    assert_eq!(
        check_profile(&long).unwrap_err().kind(),
        orc_base::Kind::Exhausted
    );
}
