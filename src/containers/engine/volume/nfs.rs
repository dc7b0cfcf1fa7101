//! Chooses the protocol version of an NFS mount, which the kernel leaves to mount.nfs(8).

use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};

/// The kernel would wait minutes for a port that a firewall hides.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RPCBIND_PORT: u16 = 111;
const NFS_PORT: u16 = 2049;
const VERSION_4: [&str; 3] = ["4.2", "4.1", "4.0"];
/// With these, the server may have no TCP port.
const OTHER_TRANSPORTS: [&str; 4] = ["udp", "udp6", "rdma", "rdma6"];

pub(super) struct Export<'a> {
    /// A name or an address.
    pub(super) server: &'a str,
    /// The versions to try in order, grouped by their major version.
    versions: Vec<Vec<&'a str>>,
    options: &'a [String],
}

/// The value of the last option with one of these keys.
fn value<'a>(options: &'a [String], keys: &[&str]) -> Option<&'a str> {
    let mut pairs = options.iter().filter_map(|option| option.split_once('='));
    pairs
        .rfind(|(key, _)| keys.contains(key))
        .map(|pair| pair.1)
}

/// The version that an option selects: `vers=4.1`, `nfsvers=4.1` or `v4.1`.
fn version(option: &str) -> Option<&str> {
    let mut rests = ["vers=", "nfsvers=", "v"].into_iter();
    rests
        .find_map(|prefix| option.strip_prefix(prefix))
        .filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

impl<'a> Export<'a> {
    pub(super) fn new(kind: &str, device: &'a str, options: &'a [String]) -> Result<Self> {
        let address = value(options, &["addr"]);
        let host = device.split_once(":/").map(|(host, _)| host);
        let server = address.or(host).filter(|server| !server.is_empty());
        let server = server.ok_or_else(|| {
            Error::invalid("no server: use device=HOST:/PATH, or o=addr=HOST and device=:/PATH")
        })?;
        let minor = value(options, &["minorversion"]);
        let versions = match options.iter().rev().find_map(|option| version(option)) {
            Some("4") | None if minor.is_some() => vec![vec!["4"]],
            Some("4") => vec![VERSION_4.into()],
            Some(version) => vec![vec![version]],
            None if kind == "nfs4" => vec![VERSION_4.into()],
            // Docker mounts this notation with version 3, and a path can mean another directory in version 4.
            None if address.is_some() => vec![vec!["3"], VERSION_4.into()],
            None => vec![VERSION_4.into(), vec!["3"]],
        };
        Ok(Self {
            server,
            versions,
            options,
        })
    }

    /// Returns the first `mount` that succeeds. It must fail with `Unsupported` for a version that the server lacks.
    pub(super) fn negotiate<T>(
        &self,
        address: IpAddr,
        mount: impl Fn(&[String]) -> Result<T>,
    ) -> Result<T> {
        let mut failures = Vec::new();
        for versions in &self.versions {
            let major = &versions[0][..1];
            let result = self.probe(address, major).and_then(|()| {
                let mut results = versions
                    .iter()
                    .map(|version| mount(&self.options_for(address, version)));
                let is_lacking = |error: &Error| error.kind() == Kind::Unsupported;
                results
                    .find(|result| !result.as_ref().is_err_and(is_lacking))
                    .unwrap_or_else(|| Err(Error::unsupported("not offered by the server")))
            });
            match result {
                Ok(mounted) => return Ok(mounted),
                Err(error) => failures.push(format!("version {major}: {error}")),
            }
        }
        Err(Error::unavailable(format!(
            "server {}: {}",
            self.server.escape_default(),
            failures.join("; ")
        )))
    }

    /// Connects to the first port that the kernel would use.
    fn probe(&self, address: IpAddr, major: &str) -> Result<()> {
        let mut words = self.options.iter().flat_map(|option| option.split('='));
        if words.any(|word| OTHER_TRANSPORTS.contains(&word)) {
            return Ok(());
        }
        let (key, default) = match major {
            "4" => ("port", NFS_PORT),
            _ => ("mountport", RPCBIND_PORT),
        };
        let port = value(self.options, &[key]).and_then(|port| port.parse().ok());
        let port = port.filter(|port| *port != 0).unwrap_or(default);
        TcpStream::connect_timeout(&(address, port).into(), CONNECT_TIMEOUT)
            .map(drop)
            .context(|| format!("connect to port {port}"))
    }

    fn options_for(&self, address: IpAddr, chosen: &str) -> Vec<String> {
        let others = self
            .options
            .iter()
            .filter(|option| !option.starts_with("addr=") && version(option).is_none());
        [format!("vers={chosen}"), format!("addr={address}")]
            .into_iter()
            .chain(others.cloned())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    fn split(options: &str) -> Vec<String> {
        options.split(',').map(str::to_owned).collect()
    }

    #[test]
    fn finds_the_server_and_the_versions() {
        for (kind, device, options, expected) in [
            ("nfs", ":/a", "addr=s,nolock", "s 3 4.2 4.1 4.0"),
            ("nfs", "other:/a", "addr=s", "s 3 4.2 4.1 4.0"),
            ("nfs", "s:/a:/b", "hard", "s 4.2 4.1 4.0 3"),
            ("nfs", "[::1]:/", "nfsvers=4", "[::1] 4.2 4.1 4.0"),
            ("nfs", ":/a", "addr=s,vers=4,nfsvers=3", "s 3"),
            ("nfs", ":/a", "addr=s,v4.1", "s 4.1"),
            ("nfs", ":/a", "addr=s,vers=4,minorversion=1", "s 4"),
            ("nfs4", ":/a", "addr=s", "s 4.2 4.1 4.0"),
        ] {
            let options = split(options);
            let export = Export::new(kind, device, &options).unwrap();
            let versions = export.versions.concat().join(" ");
            assert_eq!(format!("{} {versions}", export.server), expected);
        }
        assert!(Export::new("nfs", ":/a", &[]).is_err());
    }

    #[test]
    fn tries_a_lower_minor_version_only_if_the_server_lacks_one() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let options = split(&format!("addr=name,nfsvers=4,port={}", address.port()));
        let export = Export::new("nfs", ":/a", &options).unwrap();
        let failing = |error: Error| {
            export.negotiate(address.ip(), |options| match options[0].as_str() {
                "vers=4.2" => Err(error.clone()),
                _ => Ok(options[..2].join(",")),
            })
        };
        assert_eq!(
            failing(Error::unsupported("no")).unwrap(),
            "vers=4.1,addr=127.0.0.1"
        );
        assert_eq!(
            failing(Error::denied("no")).unwrap_err().to_string(),
            "server name: version 4: no"
        );
    }
}
