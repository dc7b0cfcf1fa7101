//! The options of the `journald`, `syslog` and `fluentd` log drivers, as a [`Collector`] for the runtime.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use orc_base::{Context, Error, Id, Result, units};
use orc_host::container::{Container, LogConfig};
use orc_notation::log_options;
use orc_runtime::spec::{Collector, Endpoint, Protocol, SyslogFormat, Tls};

pub(crate) const SYSLOG_OPTIONS: &str = "syslog-address syslog-facility syslog-format \
    syslog-tls-ca-cert syslog-tls-cert syslog-tls-key syslog-tls-skip-verify";
pub(crate) const FLUENTD_OPTIONS: &str = "fluentd-address fluentd-async \
    fluentd-async-reconnect-interval fluentd-buffer-limit fluentd-max-retries fluentd-read-timeout \
    fluentd-request-ack fluentd-retry-wait fluentd-sub-second-precision fluentd-write-timeout";

const JOURNALD_SOCKET: &str = "/run/systemd/journal/socket";
const SYSLOG_SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
const SYSLOG_PORT: u16 = 514;
const FLUENTD_PORT: u16 = 24224;
const LOOPBACK: &str = "127.0.0.1";
/// The facilities 0 to 11; `local0` to `local7` are 16 to 23.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp";
const DAEMON_FACILITY: u8 = 3;

const BUFFER_BYTES: u64 = 4 << 20;
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// A collector that accepts no data or sends no response for this long is considered dead.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// Typed access to log options. An empty value means unset.
#[derive(Clone, Copy)]
pub(crate) struct DriverOptions<'a>(pub &'a LogConfig);

impl DriverOptions<'_> {
    pub(crate) fn parse<T>(
        self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T>,
    ) -> Result<Option<T>> {
        let value = self.0.options.get(key).filter(|value| !value.is_empty());
        let parse = |value: &String| {
            parse(value).context(|| format!("invalid log option {key}={}", value.escape_default()))
        };
        value.map(parse).transpose()
    }

    pub(crate) fn bytes(self, key: &str) -> Result<Option<u64>> {
        self.parse(key, units::parse_bytes)
    }

    /// The spellings of Go's `strconv.ParseBool`.
    pub(crate) fn flag(self, key: &str) -> Result<bool> {
        let flag = self.parse(key, |text| match text {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
            _ => Err(Error::invalid("use true or false")),
        });
        Ok(flag?.unwrap_or(false))
    }

    /// Zero also means unset.
    fn duration(self, key: &str) -> Result<Option<Duration>> {
        let duration = self.parse(key, units::parse_duration)?;
        Ok(duration.filter(|duration| !duration.is_zero()))
    }

    fn path(self, key: &str) -> Result<Option<PathBuf>> {
        self.parse(key, |text| Ok(text.into()))
    }
}

/// Validates the driver-specific options.
pub(crate) fn check(log: &LogConfig) -> Result<()> {
    base_collector(log).map(drop)
}

/// Builds a container's collector, or returns `None` for a driver that only writes files. `host` is the
/// hostname of this host.
pub(crate) fn collector(container: &Container, host: &str) -> Result<Option<Collector>> {
    let Some(mut collector) = base_collector(&container.spec.log)? else {
        return Ok(None);
    };
    let (id, name) = (&container.id, &container.name);
    let short_id: String = id.chars().take(Id::SHORT).collect();
    let rendered = log_options::tag(container, host)?.unwrap_or_else(|| short_id.clone());
    match &mut collector.protocol {
        Protocol::Journald { fields } => {
            let standard_fields = [
                ("CONTAINER_ID", short_id),
                ("CONTAINER_ID_FULL", id.clone()),
                ("CONTAINER_LOG_EPOCH", Id::random().to_string()),
                ("CONTAINER_NAME", name.clone()),
                ("CONTAINER_TAG", rendered.clone()),
                ("IMAGE_NAME", container.spec.image.clone()),
                ("SYSLOG_IDENTIFIER", rendered),
            ];
            fields.extend(standard_fields.map(|(name, value)| (name.to_owned(), value)));
            let selected = log_options::extra_attributes(container)?.into_iter();
            fields.extend(selected.filter_map(|(name, value)| Some((journal_name(&name)?, value))));
        }
        Protocol::Syslog { hostname, tag, .. } => (*hostname, *tag) = (host.into(), rendered),
        Protocol::Fluentd { tag, fields, .. } => {
            *tag = rendered;
            fields.insert("container_id".into(), id.clone());
            fields.insert("container_name".into(), format!("/{name}"));
            fields.extend(log_options::extra_attributes(container)?);
        }
    }
    Ok(Some(collector))
}

/// The collector, without the tag and fields that describe the container.
fn base_collector(log: &LogConfig) -> Result<Option<Collector>> {
    let options = DriverOptions(log);
    let (protocol, endpoints) = match log.driver.as_str() {
        "journald" => (
            Protocol::Journald {
                fields: BTreeMap::new(),
            },
            vec![Endpoint::Unixgram(JOURNALD_SOCKET.into())],
        ),
        "syslog" => syslog(options)?,
        "fluentd" => fluentd(options)?,
        _ => return Ok(None),
    };
    let is_async = options.flag("fluentd-async")?;
    // Docker counts this limit in events, but older documentation specified bytes.
    let min_buffer = options.bytes("fluentd-buffer-limit")?.unwrap_or(0);
    let buffer = options.bytes("max-buffer-size")?;
    let buffer = buffer.unwrap_or(BUFFER_BYTES.max(min_buffer)).max(1);
    let retries = options.parse("fluentd-max-retries", |text| {
        text.parse::<u32>()
            .map_err(|_| Error::invalid("use a number"))
    })?;
    let timeout = |key| {
        options
            .duration(key)
            .map(|value| value.unwrap_or(IO_TIMEOUT))
    };
    Ok(Some(Collector {
        protocol,
        endpoints,
        connect_later: is_async,
        buffer_bytes: usize::try_from(buffer).unwrap_or(usize::MAX),
        blocking: !is_async
            && log
                .options
                .get("mode")
                .is_none_or(|mode| mode != "non-blocking"),
        retry_wait: options
            .duration("fluentd-retry-wait")?
            .unwrap_or(RETRY_WAIT),
        max_retries: retries.filter(|count| *count > 0).unwrap_or(u32::MAX),
        write_timeout: timeout("fluentd-write-timeout")?,
        read_timeout: timeout("fluentd-read-timeout")?,
        reconnect_after: options.duration("fluentd-async-reconnect-interval")?,
    }))
}

fn syslog(options: DriverOptions<'_>) -> Result<(Protocol, Vec<Endpoint>)> {
    let tls = Tls {
        ca_file: options.path("syslog-tls-ca-cert")?,
        client: options
            .path("syslog-tls-cert")?
            .zip(options.path("syslog-tls-key")?),
        // Unlike orc, Docker skips verification for any value, even `false`.
        skip_verify: options.flag("syslog-tls-skip-verify")?,
    };
    let endpoint = options.parse("syslog-address", |address| {
        let (scheme, rest) = address.split_once("://").unwrap_or_default();
        let network = || host_and_port(rest.trim_end_matches('/'), SYSLOG_PORT);
        match scheme {
            "unix" => socket_path(rest).map(Endpoint::Unix),
            "unixgram" => socket_path(rest).map(Endpoint::Unixgram),
            "udp" => network().map(|(host, port)| Endpoint::Udp(host, port)),
            "tcp" => network().map(|(host, port)| Endpoint::Tcp(host, port)),
            "tcp+tls" => network().map(|(host, port)| Endpoint::Tls(host, port, tls)),
            _ => Err(Error::invalid(
                "start with udp://, tcp://, tcp+tls://, unix:// or unixgram://",
            )),
        }
    })?;
    let local = || {
        let paths = SYSLOG_SOCKETS.map(PathBuf::from);
        [
            paths.clone().map(Endpoint::Unixgram),
            paths.map(Endpoint::Unix),
        ]
        .concat()
    };
    let format = options.parse("syslog-format", |text| match text {
        "rfc3164" => Ok(SyslogFormat::Rfc3164),
        "rfc5424" => Ok(SyslogFormat::Rfc5424),
        "rfc5424micro" => Ok(SyslogFormat::Rfc5424Micro),
        _ => Err(Error::invalid("use rfc3164, rfc5424 or rfc5424micro")),
    })?;
    let protocol = Protocol::Syslog {
        format: format.unwrap_or(SyslogFormat::Local),
        facility: options
            .parse("syslog-facility", facility)?
            .unwrap_or(DAEMON_FACILITY),
        hostname: String::new(),
        tag: String::new(),
    };
    Ok((
        protocol,
        endpoint.map_or_else(local, |endpoint| vec![endpoint]),
    ))
}

fn facility(text: &str) -> Result<u8> {
    let named = (0..)
        .zip(FACILITIES.split(' '))
        .find(|(_, name)| *name == text);
    let number = match text.strip_prefix("local") {
        Some(digit) => digit.parse::<u8>().ok().and_then(|n| n.checked_add(16)),
        None => named.map(|(number, _)| number).or(text.parse().ok()),
    };
    let number = number.filter(|number| *number < 24);
    number.ok_or_else(|| Error::invalid("use a name such as daemon or local0, or 0 to 23"))
}

fn fluentd(options: DriverOptions<'_>) -> Result<(Protocol, Vec<Endpoint>)> {
    let endpoint = options.parse("fluentd-address", |address| {
        let (scheme, rest) = address.split_once("://").unwrap_or(("tcp", address));
        let network = || host_and_port(rest, FLUENTD_PORT);
        match scheme {
            "unix" => socket_path(rest).map(Endpoint::Unix),
            "tcp" => network().map(|(host, port)| Endpoint::Tcp(host, port)),
            "tls" => network().map(|(host, port)| Endpoint::Tls(host, port, Tls::default())),
            _ => Err(Error::invalid("start with tcp://, tls:// or unix://")),
        }
    })?;
    let protocol = Protocol::Fluentd {
        tag: String::new(),
        fields: BTreeMap::new(),
        sub_second: options.flag("fluentd-sub-second-precision")?,
        request_ack: options.flag("fluentd-request-ack")?,
    };
    let default = || Endpoint::Tcp(LOOPBACK.into(), FLUENTD_PORT);
    Ok((protocol, vec![endpoint.unwrap_or_else(default)]))
}

fn socket_path(text: &str) -> Result<PathBuf> {
    if text.starts_with('/') && text.len() > 1 {
        Ok(text.into())
    } else {
        Err(Error::invalid("the socket's path must be absolute"))
    }
}

/// `[HOST][:PORT]`, with an IPv6 address in brackets.
fn host_and_port(text: &str, default_port: u16) -> Result<(String, u16)> {
    let invalid = || Error::invalid("expected HOST[:PORT]");
    let split = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
    let (host, port) = match split.unwrap_or((text, "")) {
        (host, _) if host.contains('/') => return Err(invalid()),
        (host, "") => (host, default_port),
        (host, port) => (host, port.parse().map_err(|_| invalid())?),
    };
    let host = host.trim_matches(['[', ']']);
    Ok((if host.is_empty() { LOOPBACK } else { host }.into(), port))
}

/// Journal field names consist of uppercase letters, digits and underscores. A leading underscore is reserved
/// for journald.
fn journal_name(name: &str) -> Option<String> {
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    Some(name.trim_start_matches('_').to_ascii_uppercase()).filter(|name| !name.is_empty())
}
