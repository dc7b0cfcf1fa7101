//! Parses the flags that only services have: `--publish`, `--secret`, `--config` and `--placement-pref`.

use orc_base::{Error, Result};
use orc_host::network::PortBinding;
use orc_host::swarm::{ServicePort, SourceFile, SourceKind};

use crate::flags::csv;
use crate::flags::port;

/// `8080:80/tcp` as for containers, or `published=8080,target=80,protocol=tcp,mode=host`.
pub fn publish(text: &str) -> Result<Vec<ServicePort>> {
    if text.contains('=') {
        return parse_long_port(text).map(|port| vec![port]);
    }
    let mut ports = Vec::new();
    for binding in port::publish(text)? {
        if binding.host_ip.is_some() {
            return Err(Error::unsupported(format!(
                "`--publish {text}`: service ports are published on all node addresses: omit the IP address"
            )));
        }
        ports.extend(split_range(&binding).map(|binding| ServicePort {
            protocol: binding.port.protocol,
            target: binding.port.number,
            published: binding.host_ports.map(|(port, _)| port),
            ..ServicePort::default()
        }));
    }
    Ok(ports)
}

/// Swarm publishes a target on every port of a range, where a container gets one that is free.
pub fn split_range(binding: &PortBinding) -> impl Iterator<Item = PortBinding> {
    let (first, last) = binding.host_ports.unwrap_or_default();
    (first..=last).map(|port| PortBinding {
        host_ports: (port > 0).then_some((port, port)),
        ..binding.clone()
    })
}

fn parse_long_port(text: &str) -> Result<ServicePort> {
    let fail = |reason: &str| Error::invalid(format!("invalid `--publish {text}`: {reason}"));
    let number = |text: &str| text.parse::<u16>().ok();
    let mut port = ServicePort::default();
    for (key, value) in csv::parse_options(&text.to_lowercase()).map_err(fail)? {
        let (key, value) = (key.as_str(), value.as_deref().unwrap_or_default());
        let invalid = || fail(&format!("`{key}={value}` is not a valid port"));
        match key {
            "target" => port.target = number(value).ok_or_else(invalid)?,
            "published" => {
                let published = number(value).ok_or_else(invalid)?;
                port.published = (published > 0).then_some(published);
            }
            "protocol" => port.protocol = value.parse()?,
            "mode" => {
                port.on_host = match value {
                    "ingress" => false,
                    "host" => true,
                    _ => return Err(fail("`mode` must be ingress or host")),
                }
            }
            _ => return Err(fail(&format!("unknown field `{key}`"))),
        }
    }
    match port.target {
        0 => Err(fail("`target=` with the container port is required")),
        _ => Ok(port),
    }
}

/// Parses `--secret` and `--config`: `NAME`, or `source=NAME,target=PATH,uid=0,gid=0,mode=0400`. A relative
/// target is under `/run/secrets` for a secret and under `/` for a config.
pub fn file_reference(kind: SourceKind, text: &str) -> Result<SourceFile> {
    let (flag, directory) = match kind {
        SourceKind::Secret => ("secret", "/run/secrets/"),
        SourceKind::Config => ("config", "/"),
    };
    let fail = |reason: String| Error::invalid(format!("invalid `--{flag} {text}`: {reason}"));
    let mut file = SourceFile {
        source: String::new(),
        target: String::new(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    };
    let options = if text.contains('=') {
        csv::parse_options(text).map_err(|reason| fail(reason.into()))?
    } else {
        vec![("source".into(), Some(text.into()))]
    };
    for (key, value) in options {
        let (key, value) = (key.as_str(), value.as_deref().unwrap_or_default());
        let number = |value: &str| {
            let invalid = || fail(format!("`{key}={value}` is not a number"));
            value.parse().map_err(|_| invalid())
        };
        match key.to_lowercase().as_str() {
            "source" | "src" => value.clone_into(&mut file.source),
            "target" => value.clone_into(&mut file.target),
            "uid" => file.uid = number(value)?,
            "gid" => file.gid = number(value)?,
            "mode" => {
                let mode = u32::from_str_radix(value, 8).ok();
                let mode = mode.filter(|mode| *mode <= 0o7777);
                file.mode = mode.ok_or_else(|| {
                    fail(format!(
                        "invalid mode `{value}`: use an octal value such as 0400"
                    ))
                })?;
            }
            _ => return Err(fail(format!("unknown field `{key}`"))),
        }
    }
    if file.source.is_empty() {
        return Err(fail(format!("a {flag} name is required")));
    }
    if file.target.is_empty() {
        file.target.clone_from(&file.source);
    }
    if !file.target.starts_with('/') {
        file.target.insert_str(0, directory);
    }
    Ok(file)
}

/// Parses `--placement-pref spread=node.labels.zone` and returns the spread descriptor.
pub fn placement_pref(text: &str) -> Result<String> {
    match text.split_once('=') {
        Some(("spread", descriptor)) if !descriptor.is_empty() => Ok(descriptor.to_owned()),
        _ => Err(Error::invalid(format!(
            "`--placement-pref {text}`: use spread=node.labels.NAME"
        ))),
    }
}

/// Parses `SERVICE=REPLICAS`.
pub fn scale(text: &str) -> Result<(&str, u64)> {
    text.split_once('=')
        .and_then(|(name, number)| Some((name, number.parse().ok()?)))
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| {
            Error::invalid(format!(
                "invalid scale `{text}`: use SERVICE=NUMBER, such as web=3"
            ))
        })
}

#[cfg(test)]
mod tests {
    use orc_host::network::Protocol;

    use super::*;

    #[test]
    fn ports() {
        let port = |target, published, protocol, on_host| ServicePort {
            target,
            published,
            protocol,
            on_host,
            ..ServicePort::default()
        };
        for (text, expected) in [
            ("80", port(80, None, Protocol::Tcp, false)),
            ("53:5353/udp", port(5353, Some(53), Protocol::Udp, false)),
            (
                "published=0,target=80",
                port(80, None, Protocol::Tcp, false),
            ),
            ("target=80", port(80, None, Protocol::Tcp, false)),
            (
                "published=8080,target=80,protocol=udp,mode=host",
                port(80, Some(8080), Protocol::Udp, true),
            ),
        ] {
            assert_eq!(publish(text).unwrap(), [expected], "{text}");
        }
        assert_eq!(publish("8000-8001:80-81").unwrap().len(), 2);
        assert_eq!(
            publish("8000-8001:80").unwrap(),
            [8000, 8001].map(|published| port(80, Some(published), Protocol::Tcp, false))
        );
        for bad in [
            "127.0.0.1:80:80",
            "published=80",
            "target=0",
            "target=80,mode=fast",
            "target=80,port=5",
        ] {
            assert!(publish(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn files() {
        let describe = |kind, text| {
            file_reference(kind, text).map(|file| {
                format!(
                    "{} {} {}:{} {:o}",
                    file.source, file.target, file.uid, file.gid, file.mode
                )
            })
        };
        let secret = |text| describe(SourceKind::Secret, text);
        assert_eq!(secret("pw").unwrap(), "pw /run/secrets/pw 0:0 444");
        assert_eq!(
            secret("source=pw,target=key,uid=5,gid=6,mode=0400").unwrap(),
            "pw /run/secrets/key 5:6 400"
        );
        assert_eq!(
            describe(SourceKind::Config, "src=c,target=/etc/c").unwrap(),
            "c /etc/c 0:0 444"
        );
        for bad in [
            "",
            "target=x",
            "source=a,mode=9",
            "source=a,uid=bob",
            "source=a,x=y",
        ] {
            assert!(secret(bad).is_err(), "{bad}");
        }
        assert_eq!(
            placement_pref("spread=node.labels.zone").unwrap(),
            "node.labels.zone"
        );
        assert!(placement_pref("node.labels.zone").is_err() && placement_pref("spread=").is_err());
    }

    #[test]
    fn scales() {
        assert_eq!(scale("web=3").unwrap(), ("web", 3));
        assert_eq!(scale("db=0").unwrap(), ("db", 0));
        for bad in ["web", "=3", "web=", "web=many", "web=-1"] {
            assert!(scale(bad).is_err(), "{bad}");
        }
    }

    /// Docker reads these options with a CSV reader.
    #[test]
    fn fields_may_be_quoted() {
        let file = file_reference(SourceKind::Secret, r#"source=a,"target=/x,y""#).unwrap();
        assert_eq!(file.target, "/x,y");
    }
}
