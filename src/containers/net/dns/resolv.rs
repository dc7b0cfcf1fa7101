//! Parses the host's `/etc/resolv.conf` (resolv.conf(5)), and generates a container's `resolv.conf` and
//! `hosts` files.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use orc_base::error::excerpt;
use orc_base::{Error, Result};

pub(crate) const MAX_FILE_BYTES: u64 = 256 << 10;
/// Applies to each of the name servers, search domains and options.
const MAX_LIST_LEN: usize = 32;

/// The address of the embedded DNS server inside every container, as in Docker.
pub const EMBEDDED_DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The value of a `nameserver` line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nameserver {
    pub address: IpAddr,
    /// The interface name or index of a link-local address: `eth0` in `fe80::1%eth0`.
    pub zone: Option<String>,
}

impl Nameserver {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, '%');
        Some(Self {
            address: parts.next()?.parse().ok()?,
            zone: parts.next().map(str::to_owned),
        })
    }
}

impl From<IpAddr> for Nameserver {
    fn from(address: IpAddr) -> Self {
        Self {
            address,
            zone: None,
        }
    }
}

impl fmt::Display for Nameserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.zone {
            Some(zone) => write!(f, "{}%{zone}", self.address),
            None => self.address.fmt(f),
        }
    }
}

/// The contents of a `resolv.conf` file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResolvConf {
    /// In query order.
    pub nameservers: Vec<Nameserver>,
    pub search: Vec<String>,
    /// For example `ndots:2`.
    pub options: Vec<String>,
}

impl ResolvConf {
    /// A missing file yields an empty configuration.
    pub fn read(path: &Path) -> Result<Self> {
        match orc_base::fs::read_limited(path, MAX_FILE_BYTES) {
            Ok(bytes) => Ok(Self::parse(&String::from_utf8_lossy(&bytes))),
            Err(error) if error.kind() == orc_base::Kind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// The servers to query, which default to localhost.
    pub(crate) fn servers(self) -> Vec<Nameserver> {
        if self.nameservers.is_empty() {
            return vec![IpAddr::V4(Ipv4Addr::LOCALHOST).into()];
        }
        self.nameservers
    }

    /// Replaces each list for which `other` has entries.
    pub fn override_with(&mut self, other: &Self) {
        if !other.nameservers.is_empty() {
            self.nameservers.clone_from(&other.nameservers);
        }
        if !other.search.is_empty() {
            self.search.clone_from(&other.search);
        }
        if !other.options.is_empty() {
            self.options.clone_from(&other.options);
        }
    }

    /// Ignores invalid lines, as the C library does.
    pub fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for line in text.lines() {
            let mut words = line
                .split(['#', ';'])
                .next()
                .unwrap_or_default()
                .split_ascii_whitespace();
            let key = words.next().unwrap_or_default();
            let words = words.map(str::to_owned);
            match key {
                "nameserver" => resolver
                    .nameservers
                    .extend(words.take(1).filter_map(|word| Nameserver::parse(&word))),
                // The last such line wins.
                "search" | "domain" => resolver.search = words.collect(),
                "options" => resolver.options.extend(words),
                _ => {}
            }
        }
        resolver.nameservers.truncate(MAX_LIST_LEN);
        resolver.search.truncate(MAX_LIST_LEN);
        resolver.options.truncate(MAX_LIST_LEN);
        resolver
    }
}

pub fn render_resolv_conf(resolver: &ResolvConf) -> Result<String> {
    let mut text = String::new();
    for server in &resolver.nameservers {
        text.push_str(&format!("nameserver {server}\n"));
    }
    for domain in &resolver.search {
        check_token("search domain", domain)?;
    }
    // A single `.` means no search domains.
    let search: Vec<&str> = resolver
        .search
        .iter()
        .map(String::as_str)
        .filter(|domain| *domain != ".")
        .collect();
    if !search.is_empty() {
        text.push_str(&format!("search {}\n", search.join(" ")));
    }
    for option in &resolver.options {
        check_token("resolver option", option)?;
    }
    if !resolver.options.is_empty() {
        text.push_str(&format!("options {}\n", resolver.options.join(" ")));
    }
    Ok(text)
}

/// Renders a container's `/etc/hosts`: loopback entries, the `extra` hosts, and `hostname` for each address.
/// The standard IPv6 entries are included only with `ipv6`.
pub fn render_hosts(
    hostname: &str,
    addresses: &[IpAddr],
    extra: &[(String, IpAddr)],
    ipv6: bool,
) -> Result<String> {
    let mut text = String::from("127.0.0.1\tlocalhost\n");
    if ipv6 {
        text.push_str(
            "::1\tlocalhost ip6-localhost ip6-loopback\n\
             fe00::\tip6-localnet\n\
             ff00::\tip6-mcastprefix\n\
             ff02::1\tip6-allnodes\n\
             ff02::2\tip6-allrouters\n",
        );
    }
    for (name, address) in extra {
        name.split('\t')
            .try_for_each(|name| check_token("hostname", name))?;
        text.push_str(&format!("{address}\t{name}\n"));
    }
    check_token("hostname", hostname)?;
    // A qualified hostname also gets its short name: `web.example` is also `web`.
    let names = match hostname.split_once('.') {
        Some((short, _)) if !short.is_empty() => format!("{hostname} {short}"),
        _ => hostname.to_owned(),
    };
    for address in addresses {
        text.push_str(&format!("{address}\t{names}\n"));
    }
    Ok(text)
}

/// Rejects values that could inject another token or line into the file.
pub fn check_token(description: &str, token: &str) -> Result<()> {
    let valid = (1..=255).contains(&token.len())
        && token
            .chars()
            .all(|c| c.is_ascii_graphic() && !matches!(c, '#' | ';'));
    if valid {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid {description} `{}`: must be printable ASCII without whitespace",
        excerpt(token)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_like_the_c_library() {
        let text = "# made by dhcp\nnameserver 192.0.2.53 # first\nnameserver fe80::1%eth0\nnameserver nonsense\n\
                    domain old.example\nsearch a.example b.example\noptions edns0 ndots:2\nlookup file\n";
        let resolver = ResolvConf::parse(text);
        let servers: Vec<_> = resolver
            .nameservers
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(servers, ["192.0.2.53", "fe80::1%eth0"]);
        assert_eq!(resolver.search, ["a.example", "b.example"]);
        assert_eq!(resolver.options, ["edns0", "ndots:2"]);
        let missing = ResolvConf::read(Path::new("/no/such/file")).unwrap();
        assert_eq!(missing, ResolvConf::default());
        let endless = "nameserver 192.0.2.1\n".repeat(1000);
        assert_eq!(ResolvConf::parse(&endless).nameservers.len(), MAX_LIST_LEN);
    }

    #[test]
    fn writes_exact_lines() {
        let mut resolver = ResolvConf {
            nameservers: vec![Nameserver::parse("172.17.0.1").unwrap()],
            search: vec!["a.example".into()],
            options: vec!["edns0".into()],
        };
        assert_eq!(
            render_resolv_conf(&resolver).unwrap(),
            "nameserver 172.17.0.1\nsearch a.example\noptions edns0\n"
        );
        resolver.search = vec![".".into()];
        resolver.options = vec!["ndots:3".into()];
        assert_eq!(
            render_resolv_conf(&resolver).unwrap(),
            "nameserver 172.17.0.1\noptions ndots:3\n"
        );
        let hosts = render_hosts(
            "web.example",
            &["172.17.0.2".parse().unwrap()],
            &[("db".into(), "192.0.2.7".parse().unwrap())],
            true,
        )
        .unwrap();
        let ending = "ff02::2\tip6-allrouters\n192.0.2.7\tdb\n172.17.0.2\tweb.example web\n";
        assert!(hosts.ends_with(ending), "{hosts}");
        assert!(hosts.starts_with("127.0.0.1\tlocalhost\n"));
    }

    #[test]
    fn rejects_line_injection() {
        for bad in [
            "",
            "a b",
            "a\nnameserver 192.0.2.66",
            "a\t",
            "a#",
            "é",
            "a\0",
        ] {
            let resolver = |search: &[&str], options: &[&str]| ResolvConf {
                nameservers: vec![],
                search: search.iter().map(ToString::to_string).collect(),
                options: options.iter().map(ToString::to_string).collect(),
            };
            assert!(
                render_resolv_conf(&resolver(&[bad], &[])).is_err(),
                "{bad:?}"
            );
            assert!(
                render_resolv_conf(&resolver(&[], &[bad])).is_err(),
                "{bad:?}"
            );
            assert!(render_hosts(bad, &[], &[], true).is_err(), "{bad:?}");
            let extra = [(bad.to_owned(), IpAddr::from([192, 0, 2, 1]))];
            assert!(render_hosts("web", &[], &extra, true).is_err(), "{bad:?}");
        }
    }
}
