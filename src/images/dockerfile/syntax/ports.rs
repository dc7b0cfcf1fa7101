//! Parses the ports of `EXPOSE`: `80`, `53/udp`, `8000-8010/tcp`.
//!
//! A host address or port before it (`127.0.0.1:80:80`) is ignored with a warning, as in BuildKit.

use orc_base::{Error, Result};

use crate::syntax::checks::Rule;

/// One parsed argument of `EXPOSE`.
pub(crate) struct Ports {
    /// `port/protocol` entries.
    pub(crate) exposed: Vec<String>,
    pub(crate) warnings: Vec<(Rule, String)>,
}

/// Parses one argument of `EXPOSE`. Fails unless it is a port or a port range.
pub(crate) fn parse(word: &str) -> Result<Ports> {
    let invalid = || {
        Error::invalid(format!(
            "invalid port `{word}`: expected a port or range such as 80, 53/udp or 8000-8010"
        ))
    };
    let mut warnings = Vec::new();
    let (host_part, port) = match word.rsplit_once(':') {
        Some((host_part, port)) => (Some(host_part), port),
        None => (None, word),
    };
    if host_part.is_some() {
        warnings.push((
            Rule::ExposeInvalidFormat,
            format!(
                "EXPOSE instruction should not define an IP address or host-port mapping, found '{word}'"
            ),
        ));
    }
    let (range, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    let lower = match protocol.to_ascii_lowercase() {
        empty if empty.is_empty() => "tcp".to_owned(),
        lower => lower,
    };
    if protocol.chars().any(char::is_uppercase) {
        let message =
            format!("Defined protocol '{word}' in EXPOSE instruction should be lowercase");
        warnings.push((Rule::ExposeProtoCasing, message));
    }
    let (from, to) = range.split_once('-').unwrap_or((range, range));
    let number = |text: &str| {
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<u16>().ok().filter(|_| digits)
    };
    let (from, to) = number(from).zip(number(to)).ok_or_else(invalid)?;
    if from > to || !["tcp", "udp", "sctp"].contains(&lower.as_str()) {
        return Err(invalid());
    }
    let ports = (from..=to).map(|port| format!("{port}/{lower}"));
    Ok(Ports {
        exposed: ports.collect(),
        warnings,
    })
}
