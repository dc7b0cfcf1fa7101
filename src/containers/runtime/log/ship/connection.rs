//! A blocking connection to a collector, over any kind of socket.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::time::{Duration, Instant};

use orc_base::{Context, Error, Result};
use rustix::event::{PollFd, PollFlags};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustls::ClientConnection;

use crate::log::ship::encode::Message;
use crate::log::ship::tls;
use crate::spec::{Collector, Endpoint};

/// Applies to each address of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a TLS peer may take to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of Fluentd's `{"ack": ID}` response.
const MAX_ACK_BYTES: usize = 256;
/// Maximum number of bytes to drain from a TLS peer while closing.
const MAX_DRAIN_BYTES: u64 = 64 << 10;

pub(super) struct Connection {
    socket: File,
    tls: Option<ClientConnection>,
    opened: Instant,
}

impl Connection {
    /// Connects to the first endpoint that accepts. If all fail, returns the first error.
    pub(super) fn open(collector: &Collector) -> Result<Self> {
        first_success(&collector.endpoints, |endpoint| {
            Self::open_one(collector, endpoint).context(|| format!("connect to {endpoint}"))
        })
    }

    fn open_one(collector: &Collector, endpoint: &Endpoint) -> Result<Self> {
        let mut socket = File::from(connect(endpoint)?);
        set_socket_timeout(&socket, Timeout::Send, Some(collector.write_timeout))?;
        set_socket_timeout(&socket, Timeout::Recv, Some(collector.read_timeout))?;
        let tls = match endpoint {
            Endpoint::Tls(host, _, options) => Some(tls::handshake(host, options, &mut socket)?),
            _ => None,
        };
        Ok(Self {
            socket,
            tls,
            opened: Instant::now(),
        })
    }

    /// TCP accepts one more write after the peer has closed, so writing without this check loses a message.
    pub(super) fn is_usable(&self, max_age: Option<Duration>) -> bool {
        max_age.is_none_or(|age| self.opened.elapsed() < age)
            && !has_event(&self.socket, PollFlags::RDHUP, Duration::ZERO)
    }

    /// After an error the connection must be dropped.
    pub(super) fn send(&mut self, message: &Message) -> Result<()> {
        let result = match &mut self.tls {
            Some(tls) => {
                send_and_await_ack(&mut rustls::Stream::new(tls, &mut self.socket), message)
            }
            None => send_and_await_ack(&mut self.socket, message),
        };
        match result {
            // A datagram that is too large would fail again.
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => Ok(()),
            other => Ok(other?),
        }
    }

    /// Closing with unread TLS session tickets would reset the connection and could lose the last messages.
    pub(super) fn close(mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            let _ = tls.write_tls(&mut self.socket);
            let _ = set_socket_timeout(&self.socket, Timeout::Recv, Some(CLOSE_TIMEOUT));
            let _ = std::io::copy(&mut self.socket.take(MAX_DRAIN_BYTES), &mut std::io::sink());
        }
    }
}

/// Whether one of `events`, a hang-up or an error occurs within `timeout`.
pub(super) fn has_event(fd: impl AsFd, events: PollFlags, timeout: Duration) -> bool {
    let (mut fds, timeout) = ([PollFd::new(&fd, events)], timeout.try_into().ok());
    rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, timeout.as_ref()))
        .is_ok_and(|ready| ready > 0)
}

fn send_and_await_ack(stream: &mut (impl Read + Write), message: &Message) -> std::io::Result<()> {
    stream.write_all(&message.bytes)?;
    stream.flush()?;
    let Some(id) = &message.ack else {
        return Ok(());
    };
    let (mut response, mut length) = ([0; MAX_ACK_BYTES], 0);
    while !response[..length].ends_with(id.as_str().as_bytes()) {
        match stream.read(&mut response[length..])? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            count => length += count,
        }
    }
    Ok(())
}

fn connect(endpoint: &Endpoint) -> Result<OwnedFd> {
    match endpoint {
        Endpoint::Unix(path) | Endpoint::Unixgram(path) if !path.exists() => Err(
            Error::unavailable("the socket does not exist: start the log collector"),
        ),
        Endpoint::Unix(path) => Ok(UnixStream::connect(path)?.into()),
        Endpoint::Unixgram(path) => {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            Ok(socket.into())
        }
        Endpoint::Udp(host, port) => first_success(&resolve(host, *port)?, |address| {
            let socket = match address {
                SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
                SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
            };
            socket.connect(address)?;
            Ok(socket.into())
        }),
        Endpoint::Tcp(host, port) | Endpoint::Tls(host, port, _) => {
            first_success(&resolve(host, *port)?, |address| {
                Ok(TcpStream::connect_timeout(address, CONNECT_TIMEOUT)?.into())
            })
        }
    }
}

/// Sorts IPv4 first, as Go does: with UDP a wrong choice would go unnoticed.
fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>> {
    let mut addresses: Vec<_> = (host, port).to_socket_addrs()?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    Ok(addresses)
}

fn first_success<T, R>(candidates: &[T], attempt: impl Fn(&T) -> Result<R>) -> Result<R> {
    let mut first_error = None;
    for candidate in candidates {
        match attempt(candidate) {
            Ok(result) => return Ok(result),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| Error::unavailable("the collector has no address")))
}
