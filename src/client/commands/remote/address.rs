//! Parses daemon addresses from `--host`, `DOCKER_HOST` and contexts.

use std::path::PathBuf;
use std::str::FromStr;

use orc_base::{Error, Result, url};

/// The default socket of Docker clients.
pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// `unix://PATH`.
    Unix(PathBuf),
    /// `ssh://[USER@]HOST[:PORT][/SOCKET]`.
    Ssh(SshAddress),
    /// `[tcp://]HOST[:PORT]`.
    Tcp {
        /// A name or an IP address.
        host: String,
        /// The default depends on whether TLS is used.
        port: Option<u16>,
    },
}

/// The parts of an `ssh://` address. Missing parts use the defaults of `ssh` and of the remote `orc`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshAddress {
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    pub(crate) socket: Option<String>,
}

impl Address {
    /// The name or IP address of a remote host.
    pub fn host(&self) -> Option<&str> {
        match self {
            Self::Unix(_) => None,
            Self::Ssh(SshAddress { host, .. }) | Self::Tcp { host, .. } => Some(host),
        }
    }
}

impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parsed = match text.trim().split_once("://") {
            Some(("unix", "")) => Ok(Self::Unix(DOCKER_SOCKET.into())),
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("ssh", rest)) => parse_ssh(rest).map(Self::Ssh),
            Some(("tcp", rest)) => parse_tcp(rest),
            None if text.contains(':') => parse_tcp(text),
            _ => Err(Error::invalid(
                "use unix:///PATH, ssh://[USER@]HOST[:PORT] or tcp://HOST:PORT",
            )),
        };
        // The user information may hold a password.
        let redacted = text.rsplit('@').next().unwrap_or(text);
        parsed.map_err(|error| error.within(format!("invalid daemon address `{redacted}`")))
    }
}

/// A login: `[ssh://][USER@]HOST[:PORT]`.
impl FromStr for SshAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match parse_ssh(text.trim_start_matches("ssh://")) {
            Ok(address) if address.socket.is_some() => Err(Error::invalid("a path is not allowed")),
            other => other,
        }
        .map_err(|error| error.within("invalid SSH login"))
    }
}

fn parse_tcp(text: &str) -> Result<Address> {
    let (host, port) = host_and_port(text.trim_end_matches('/'))?;
    let host = if host.is_empty() {
        "localhost".into()
    } else {
        host
    };
    Ok(Address::Tcp { host, port })
}

fn parse_ssh(text: &str) -> Result<SshAddress> {
    if text.contains(['?', '#']) {
        return Err(Error::invalid("a query or fragment is not allowed"));
    }
    let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (user, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
    if user.contains(':') {
        return Err(Error::invalid(
            "a password is not allowed: use a key, or let ssh ask",
        ));
    }
    let user = url::decode(user)?;
    let (host, port) = host_and_port(authority)?;
    if host.is_empty() {
        return Err(Error::invalid("the host is missing"));
    }
    if !is_shell_safe(&user, "._-@+") {
        return Err(Error::invalid("the user name has an invalid character"));
    }
    let socket = url::decode(path)?;
    Ok(SshAddress {
        user: Some(user).filter(|user| !user.is_empty()),
        host,
        port,
        socket: Some(socket).filter(|path| !path.trim_matches('/').is_empty()),
    })
}

fn host_and_port(text: &str) -> Result<(String, Option<u16>)> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
        None => text.split_once(':').unwrap_or((text, "")),
    };
    if !is_shell_safe(host, "._-:%") {
        return Err(Error::invalid("the host name has an invalid character"));
    }
    let number = (!port.is_empty()).then(|| port.parse()).transpose();
    let number = number.map_err(|_| Error::invalid(format!("invalid port `{port}`")))?;
    Ok((host.to_owned(), number))
}

/// `ssh` substitutes names into shell commands from its configuration, such as `ProxyCommand`.
fn is_shell_safe(name: &str, punctuation: &str) -> bool {
    !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_address_forms() {
        let full = SshAddress {
            user: Some("me@corp".into()),
            host: "fd00::1".into(),
            port: Some(2222),
            socket: Some("/run/a b.sock".into()),
        };
        let short = SshAddress {
            user: None,
            host: "prod".into(),
            port: None,
            socket: None,
        };
        let tcp = |host: &str, port| Address::Tcp {
            host: host.into(),
            port,
        };
        for (text, expected) in [
            (
                "ssh://me%40corp@[fd00::1]:2222/run/a%20b.sock",
                Address::Ssh(full),
            ),
            ("ssh://prod/", Address::Ssh(short)),
            ("tcp://prod", tcp("prod", None)),
            (":2375", tcp("localhost", Some(2375))),
            ("unix://", Address::Unix(DOCKER_SOCKET.into())),
        ] {
            assert_eq!(text.parse::<Address>().unwrap(), expected);
        }
    }

    #[test]
    fn invalid_addresses() {
        for text in [
            "x.sock",
            "unix://x.sock",
            "fd://",
            "ssh://",
            "ssh://-v",
            "ssh://a b",
            "ssh://a;b@c",
            "ssh://a:65536",
            "ssh://a?b",
            "ssh://me:secret@a",
            "tcp://a:1/path",
        ] {
            let error = text.parse::<Address>().unwrap_err().to_string();
            assert!(
                error.starts_with("invalid daemon address") && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
