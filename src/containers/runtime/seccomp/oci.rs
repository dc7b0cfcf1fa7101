//! The default filter as the `linux.seccomp` of an OCI bundle.

use oci_spec::OciSpecError;
use oci_spec::runtime::{
    LinuxSeccomp, LinuxSeccompAction as Action, LinuxSeccompArgBuilder, LinuxSeccompBuilder,
    LinuxSeccompOperator as Operator, LinuxSyscallBuilder,
};

use crate::isolation::capability::Set;
use crate::seccomp::abi::ABIS;
use crate::seccomp::table;

/// The default profile for a container with these capabilities. libseccomp derives the socketcall(2) rules
/// itself.
pub(crate) fn default_for_bundle(capabilities: Set) -> Result<LinuxSeccomp, OciSpecError> {
    let granted = table::WITH_CAPABILITY.iter();
    let granted = granted.filter(|(capability, _)| capabilities.contains(*capability));
    let lists = granted.map(|(_, names)| names).chain(table::ALLOWED);
    let allowed: Vec<String> = lists
        .flat_map(|names| names.split(' '))
        .map(String::from)
        .collect();
    let rule = |name: &str, action| {
        LinuxSyscallBuilder::default()
            .names([name.to_owned()])
            .action(action)
    };
    let allow_if = |name, op, value: u32| {
        let argument = LinuxSeccompArgBuilder::default()
            .index(0_usize)
            .op(op)
            .value(value);
        rule(name, Action::ScmpActAllow)
            .args([argument.build()?])
            .build()
    };
    let mut rules = Vec::new();
    for (name, ranges) in [
        ("socket", table::SOCKET_FAMILIES),
        ("personality", table::PERSONALITIES),
    ] {
        for value in ranges.iter().flat_map(|(first, last)| *first..=*last) {
            rules.push(allow_if(name, Operator::ScmpCmpEq, value)?);
        }
    }
    if !allowed.iter().any(|name| name == "clone") {
        rules.push(allow_if(
            "clone",
            Operator::ScmpCmpMaskedEq,
            table::NAMESPACE_FLAGS,
        )?);
        rules.push(
            rule("clone3", Action::ScmpActErrno)
                .errno_ret(libc::ENOSYS as u32)
                .build()?,
        );
    }
    rules.push(
        LinuxSyscallBuilder::default()
            .names(allowed)
            .action(Action::ScmpActAllow)
            .build()?,
    );
    let architectures = ABIS
        .iter()
        .map(|abi| serde_json::from_value(abi.name.into()));
    LinuxSeccompBuilder::default()
        .default_action(Action::ScmpActErrno)
        .architectures(architectures.collect::<Result<Vec<_>, _>>()?)
        .syscalls(rules)
        .build()
}
