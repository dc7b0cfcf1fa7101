//! Where and how a container's output is shipped: journald, syslog or Fluentd.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A log collector, and how to behave when it is slow or unreachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collector {
    /// The format of the messages.
    pub protocol: Protocol,
    /// The first endpoint that accepts a connection is used.
    pub endpoints: Vec<Endpoint>,
    /// Start the container even if the collector is unreachable.
    pub connect_later: bool,
    /// Maximum number of bytes of output to buffer in memory.
    pub buffer_bytes: usize,
    /// With a full buffer and a connected collector, slow the container down instead of dropping lines.
    pub blocking: bool,
    /// The pause between attempts to send a message.
    pub retry_wait: Duration,
    /// After this many retries a message is dropped.
    pub max_retries: u32,
    /// How long a write may block before the connection is replaced.
    pub write_timeout: Duration,
    /// How long an acknowledgement may take.
    pub read_timeout: Duration,
    /// Replace connections of this age, to follow changes in DNS.
    pub reconnect_after: Option<Duration>,
}

/// The wire protocol, and the values that are sent with every message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// The native protocol of systemd-journald.
    Journald {
        /// Fields of every entry, with valid journal field names.
        fields: BTreeMap<String, String>,
    },
    /// Syslog. Standard output has the severity `info`, standard error `err`.
    Syslog {
        /// The layout of the header.
        format: SyslogFormat,
        /// 0 to 23.
        facility: u8,
        hostname: String,
        /// The syslog tag (program name).
        tag: String,
    },
    /// The message mode of Fluentd's forward protocol.
    Fluentd {
        /// The routing tag.
        tag: String,
        /// Fields of every record.
        fields: BTreeMap<String, String>,
        /// Send times as `EventTime` instead of whole seconds.
        sub_second: bool,
        /// Resend each message until the collector acknowledges it.
        request_ack: bool,
    },
}

/// The layout of a syslog header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogFormat {
    /// The format of syslog(3): RFC 3164 without the host name.
    Local,
    /// RFC 3164.
    Rfc3164,
    /// RFC 5424 with whole seconds.
    Rfc5424,
    /// RFC 5424 with microseconds.
    Rfc5424Micro,
}

/// The address of a collector. Network endpoints have a host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Endpoint {
    /// A Unix stream socket.
    Unix(PathBuf),
    /// A Unix datagram socket.
    Unixgram(PathBuf),
    Udp(String, u16),
    Tcp(String, u16),
    /// TLS over TCP.
    Tls(String, u16, Tls),
}

/// TLS client settings. The files are PEM.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tls {
    /// Certificates to trust in addition to the system's.
    #[serde(rename = "authority")]
    pub ca_file: Option<PathBuf>,
    /// The client's certificate and key.
    pub client: Option<(PathBuf, PathBuf)>,
    /// Accept any server certificate.
    pub skip_verify: bool,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) | Self::Unixgram(path) => write!(f, "{}", path.display()),
            Self::Udp(host, port) => write!(f, "{host}, UDP port {port}"),
            Self::Tcp(host, port) | Self::Tls(host, port, _) => write!(f, "{host}, port {port}"),
        }
    }
}
