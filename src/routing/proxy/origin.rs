//! Determines a request's real client: the peer, or the client that a trusted proxy reports.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Version};
use orc_host::ingress::access::AddressRange;
use orc_host::ingress::table::ListenerKind;
use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::client::Client;
use crate::headers::{self, X_FORWARDED_FOR, X_FORWARDED_PORT, X_FORWARDED_PROTO};

/// The maximum number of headers that the proxy adds to a request.
const ADDED_HEADERS: usize = 7;
const MAX_PROXY_HEADER_BYTES: usize = 4096;

#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) ip: IpAddr,
    pub(crate) is_https: bool,
    /// Whether a trusted proxy reported the scheme. If so, the client did not connect to this proxy's ports.
    pub(crate) is_forwarded: bool,
}

impl Origin {
    /// `None` if a trusted proxy reports a client that is not an IP address.
    pub(crate) fn from_request(
        client: &Client,
        trusted: &[AddressRange],
        map: &HeaderMap,
    ) -> Option<Self> {
        let mut origin = Self {
            ip: client.peer.ip(),
            is_https: client.listener == ListenerKind::Https || client.is_tls_offloaded,
            is_forwarded: client.is_tls_offloaded,
        };
        if !(client.is_member() || AddressRange::any_contains(trusted, origin.ip))
            || matches!(client.listener, ListenerKind::Internal(_))
        {
            return Some(origin);
        }
        // Each proxy appends its peer, so everything before the last untrusted address is the client's own
        // claim.
        for hop in list_items_reversed(map, &X_FORWARDED_FOR) {
            let hop = str::from_utf8(hop).ok()?;
            let with_port = |_| hop.parse::<SocketAddr>().map(|address| address.ip());
            origin.ip = hop
                .parse::<IpAddr>()
                .or_else(with_port)
                .ok()?
                .to_canonical();
            if !AddressRange::any_contains(trusted, origin.ip) {
                break;
            }
        }
        if let Some(scheme) = list_items_reversed(map, &X_FORWARDED_PROTO).next() {
            origin.is_https = scheme.eq_ignore_ascii_case(b"https") || scheme == b"wss";
            origin.is_forwarded = true;
        }
        Some(origin)
    }

    pub(crate) fn scheme(self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// Replaces the client's own forwarding headers with the values that the proxy knows. `port` is the one
    /// in `host`.
    ///
    /// CDNs pass on a client's `X-Forwarded-Host`, `-Port` and `-Prefix`, so those are never trusted.
    pub(crate) fn set_headers(
        self,
        head: &mut Parts,
        client: &Client,
        host: Option<&HeaderValue>,
        port: Option<u16>,
    ) {
        let map = &mut head.headers;
        headers::clean_request(map);
        let _ = map.try_reserve(ADDED_HEADERS);
        if let Some(host) = host {
            map.insert(header::HOST, host.clone());
            map.insert(&headers::X_FORWARDED_HOST, host.clone());
        } else {
            map.remove(header::HOST);
        }
        let ip = if self.ip == client.peer.ip() {
            client.ip_header.clone()
        } else {
            HeaderValue::try_from(self.ip.to_string()).expect("an address is ASCII")
        };
        let port = if self.is_forwarded {
            port.unwrap_or(if self.is_https { 443 } else { 80 }).into()
        } else {
            client.port_header.clone()
        };
        map.insert(&X_FORWARDED_FOR, ip.clone());
        map.insert(&headers::X_REAL_IP, ip);
        map.insert(&X_FORWARDED_PORT, port);
        map.insert(&X_FORWARDED_PROTO, HeaderValue::from_static(self.scheme()));
        if head.version == Version::HTTP_2 {
            headers::join_cookies(map);
        }
    }
}

/// Works on bytes, so that a client's invalid text cannot hide what a proxy appended to it.
fn list_items_reversed<'a>(
    map: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> {
    let values = map.get_all(name).into_iter().rev();
    let items = values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','));
    items
        .map(<[u8]>::trim_ascii)
        .filter(|item| !item.is_empty())
}

/// Consumes a PROXY protocol header of version 1 or 2, and returns the client, the port that it connected to,
/// and whether it used TLS (`PP2_TYPE_SSL`). A balancer's own connection, such as a health check, yields `direct`.
pub(crate) async fn read_proxy_header(
    stream: &mut TcpStream,
    direct: (SocketAddr, u16),
) -> Option<(SocketAddr, u16, bool)> {
    let (mut buffer, mut consumed) = (vec![0; MAX_PROXY_HEADER_BYTES], 0);
    while consumed < buffer.len() {
        let seen = consumed + stream.peek(&mut buffer[consumed..]).await.ok()?;
        let (found, end) = match ProxyHeader::parse(&buffer[..seen], ParseConfig::default()) {
            Ok((header, length)) => {
                let ends = header
                    .proxied_address()
                    .map(|ends| (ends.source, ends.destination.port()));
                let used_tls = header.ssl().is_some_and(|ssl| ssl.client_ssl());
                (Some((ends.unwrap_or(direct), used_tls)), length)
            }
            Err(proxy_header::Error::BufferTooShort) if seen > consumed => (None, seen),
            Err(_) => return None,
        };
        consumed += stream
            .read_exact(buffer.get_mut(consumed..end)?)
            .await
            .ok()?;
        if let Some(((source, port), used_tls)) = found {
            return Some((
                SocketAddr::new(source.ip().to_canonical(), source.port()),
                port,
                used_tls,
            ));
        }
    }
    None
}
