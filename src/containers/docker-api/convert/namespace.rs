//! Converts the namespace modes and the network mode of `HostConfig`.

use orc_base::{Error, Result};
use orc_host::container::{NamespaceMode, NetworkMode};

/// The network that a container joins if none is specified.
pub(crate) const DEFAULT_NETWORK: &str = "bridge";

/// Formats `IpcMode`, `PidMode`, `UTSMode` or `CgroupnsMode`.
pub(crate) fn to_wire(mode: &NamespaceMode, private: &str) -> String {
    match mode {
        NamespaceMode::Private => private.into(),
        NamespaceMode::Host => "host".into(),
        NamespaceMode::Container(name) => format!("container:{name}"),
    }
}

/// The inverse of [`to_wire`]. `member` is the name of the `HostConfig` member.
pub(crate) fn from_wire(member: &str, text: &str) -> Result<NamespaceMode> {
    match text {
        "" | "private" => Ok(NamespaceMode::Private),
        // A private IPC namespace that other containers may join, which orc always allows.
        "shareable" | "none" if member == "IpcMode" => Ok(NamespaceMode::Private),
        "host" => Ok(NamespaceMode::Host),
        _ => match text.strip_prefix("container:") {
            Some(name) if !name.is_empty() => Ok(NamespaceMode::Container(name.into())),
            _ => Err(Error::invalid(format!(
                "`HostConfig.{member}`: invalid mode `{text}`: use private, host or container:NAME"
            ))),
        },
    }
}

/// A parsed `HostConfig.NetworkMode`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Network {
    /// Any mode except [`NetworkMode::Networks`].
    Mode(NetworkMode),
    /// The default network, unless the request lists other networks.
    Default,
    Named(String),
}

pub(crate) fn network_from_wire(text: &str) -> Result<Network> {
    Ok(match text {
        "" | "default" => Network::Default,
        "none" => Network::Mode(NetworkMode::None),
        "host" => Network::Mode(NetworkMode::Host),
        _ => match text.strip_prefix("container:") {
            Some("") => {
                return Err(Error::invalid(
                    "`HostConfig.NetworkMode`: missing container name after `container:`",
                ));
            }
            Some(name) => Network::Mode(NetworkMode::Container(name.into())),
            None => Network::Named(text.into()),
        },
    })
}

/// Formats `NetworkMode`. For a container attached to networks, it is the name of the `first` one.
pub(crate) fn network_to_wire(mode: &NetworkMode, first: Option<&str>) -> String {
    match mode {
        NetworkMode::Networks => first.unwrap_or("default").into(),
        NetworkMode::None => "none".into(),
        NetworkMode::Host => "host".into(),
        NetworkMode::Container(name) => format!("container:{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_round_trip() {
        for mode in [
            NamespaceMode::Private,
            NamespaceMode::Host,
            NamespaceMode::Container("db".into()),
        ] {
            assert_eq!(from_wire("PidMode", &to_wire(&mode, "")).unwrap(), mode);
            assert_eq!(
                from_wire("IpcMode", &to_wire(&mode, "private")).unwrap(),
                mode
            );
        }
        for (member, bad) in [
            ("IpcMode", "other"),
            ("PidMode", "shareable"),
            ("PidMode", "container:"),
        ] {
            let text = from_wire(member, bad).unwrap_err().to_string();
            assert!(text.contains(member), "{text}");
        }
    }

    #[test]
    fn network_modes() {
        assert_eq!(network_from_wire("").unwrap(), Network::Default);
        assert_eq!(
            network_from_wire("front").unwrap(),
            Network::Named("front".into())
        );
        assert!(network_from_wire("container:").is_err());
        for mode in [
            NetworkMode::None,
            NetworkMode::Host,
            NetworkMode::Container("a".into()),
        ] {
            let text = network_to_wire(&mode, Some("ignored"));
            assert_eq!(network_from_wire(&text).unwrap(), Network::Mode(mode));
        }
    }
}
