//! Converts `HostConfig.Runtime`, `HostConfig.UsernsMode` and the list of mounts to relabel.

use orc_base::{Context, Result};
use orc_host::container::ContainerSpec;
use orc_host::container::isolation::UserNamespace;

use crate::wire::host_config::HostConfig;

const RUNTIME: &str = "Runtime";
const USERNS: &str = "UsernsMode";

fn string_member<'a>(host: &'a HostConfig, member: &str) -> &'a str {
    let found = host
        .other
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(member));
    found
        .and_then(|(_, value)| value.as_str())
        .unwrap_or_default()
}

/// Returns `None` for the default runtime, `orc`.
pub(crate) fn runtime_from_wire(host: &HostConfig) -> Option<String> {
    let name = string_member(host, RUNTIME);
    (!matches!(name, "" | "orc")).then(|| name.to_owned())
}

pub(crate) fn userns_from_wire(host: &HostConfig) -> Result<UserNamespace> {
    string_member(host, USERNS)
        .parse()
        .context(|| "`HostConfig.UsernsMode`")
}

pub(crate) fn to_wire(spec: &ContainerSpec, host: &mut HostConfig) {
    if let Some(runtime) = &spec.runtime {
        host.other.insert(RUNTIME.into(), runtime.as_str().into());
    }
    if !spec.userns.is_host() {
        host.other
            .insert(USERNS.into(), spec.userns.to_string().into());
    }
    host.orc_relabel.clone_from(&spec.security_modules.relabel);
}
