//! Per-interface sysctls, which an endpoint requests with the driver option [`ENDPOINT_SYSCTLS`].

use std::path::PathBuf;

use orc_base::{Error, Id, Result};
use orc_host::network::{ENDPOINT_SYSCTLS, EndpointSpec};

use crate::core::Core;
use crate::state::records::Attachment;

/// Parses an endpoint's sysctls into paths below `/proc/sys/net` and their values.
fn parse(spec: &EndpointSpec, interface: &str) -> Result<Vec<(PathBuf, String)>> {
    let is_word = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let setting = |text: &str| -> Option<(PathBuf, String)> {
        let (key, value) = text.trim().split_once('=')?;
        let ["net", family, group, placeholder, name] = key.split('.').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let is_valid = placeholder.eq_ignore_ascii_case("IFNAME")
            && [family, group, name].into_iter().all(is_word);
        is_valid.then(|| {
            (
                [family, group, interface, name].iter().collect(),
                value.to_owned(),
            )
        })
    };
    let texts = spec.driver_options.get(ENDPOINT_SYSCTLS).into_iter();
    texts
        .flat_map(|list| list.split_terminator(','))
        .map(|text| {
            setting(text).ok_or_else(|| {
                Error::invalid(format!(
                    "invalid interface sysctl `{}`: expected a setting such as net.ipv4.conf.IFNAME.log_martians=1",
                    text.escape_default()
                ))
            })
        })
        .collect()
}

/// Applies an endpoint's sysctls. Does nothing if the endpoint is not attached.
pub(crate) async fn apply(core: &Core, container: &Id, attachment: &Attachment) -> Result<()> {
    if !attachment
        .spec
        .driver_options
        .contains_key(ENDPOINT_SYSCTLS)
    {
        return Ok(());
    }
    let sandbox = core.net.sandbox(container);
    let endpoint = sandbox
        .as_ref()
        .and_then(|sandbox| sandbox.endpoint(&attachment.network));
    let Some(endpoint) = endpoint else {
        return Ok(());
    };
    let settings = parse(&attachment.spec, &endpoint.interface)?;
    core.net.set_sysctls(container, settings).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_of_the_interface_are_accepted() {
        let parsed = |text: &str| {
            let mut spec = EndpointSpec::default();
            spec.driver_options
                .insert(ENDPOINT_SYSCTLS.into(), text.into());
            parse(&spec, "eth1")
        };
        assert_eq!(
            parsed("net.ipv6.conf.ifname.accept_ra=2").unwrap(),
            [(PathBuf::from("ipv6/conf/eth1/accept_ra"), "2".to_owned())]
        );
        for text in [
            "net.ipv4.conf.all.forwarding=1",
            "net./a.conf.IFNAME.b=1",
            "net.ipv4.conf.IFNAME.b",
        ] {
            assert!(parsed(text).is_err(), "{text}");
        }
    }
}
