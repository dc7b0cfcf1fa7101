//! Netlink message encoding and sockets, shared by rtnetlink, nftables and conntrack.
//!
//! Messages are built attribute by attribute and sent in one datagram. Every request waits up to [`TIMEOUT`]
//! for its response. A socket stays bound to the network namespace of the thread that opened it. For the
//! format, see <https://docs.kernel.org/userspace-api/netlink/intro.html>.

use std::os::fd::OwnedFd;
use std::time::Duration;

use netlink_packet_core::Emitable;
use orc_base::{Context, Error, Result};
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

/// `NLM_F_REQUEST`
const REQUEST: u16 = 0x1;
/// `NLM_F_ACK`: requests an acknowledgement even on success.
pub(crate) const ACK: u16 = 0x4;
/// `NLM_F_ROOT | NLM_F_MATCH`
const DUMP: u16 = 0x300;
/// `NLM_F_CREATE | NLM_F_EXCL`: fails if the object exists.
pub(crate) const CREATE_NEW: u16 = 0x600;
/// `NLM_F_CREATE | NLM_F_REPLACE`
pub(crate) const CREATE_OR_REPLACE: u16 = 0x500;
/// `NLM_F_CREATE`
pub(crate) const CREATE: u16 = 0x400;
/// `NLM_F_DUMP_INTR`: a concurrent change made the dump inconsistent.
const INTERRUPTED: u16 = 0x10;

/// Types of the control messages.
const NOOP: u16 = 1;
const ERROR: u16 = 2;
const DONE: u16 = 3;

const HEADER_LEN: usize = 16;
const ATTRIBUTE_HEADER_LEN: usize = 4;
/// An attribute that holds attributes, `NLA_F_NESTED`.
const NESTED: u16 = 0x8000;
/// Masks out the flag bits of an attribute type.
const TYPE_MASK: u16 = 0x3fff;

/// How long to wait for the kernel's response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel sends no longer message.
pub(crate) const RECEIVE_BUFFER_BYTES: usize = 64 << 10;
const MAX_DUMP_MESSAGES: usize = 1 << 17;
/// An interrupted dump is retried.
const MAX_DUMP_ATTEMPTS: usize = 4;

/// A netlink message builder. Header fields are in native byte order.
#[derive(Debug, Clone)]
pub(crate) struct Message {
    bytes: Vec<u8>,
    /// An attribute exceeds 64 KiB, so the message cannot be sent.
    is_oversized: bool,
}

impl Message {
    /// A request of `kind` with extra `flags`.
    pub(crate) fn new(kind: u16, flags: u16) -> Self {
        let mut bytes = vec![0; HEADER_LEN];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes[6..8].copy_from_slice(&(flags | REQUEST).to_ne_bytes());
        Self {
            bytes,
            is_oversized: false,
        }
    }

    /// Appends the family-specific header, which follows `nlmsghdr`.
    pub(crate) fn family_header(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self.pad();
        self
    }

    /// Appends a family header and its attributes.
    pub(crate) fn payload(mut self, payload: &impl Emitable) -> Self {
        self.is_oversized |= payload.emit(&mut self.bytes).is_err();
        self.pad();
        self
    }

    pub(crate) fn put(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        self.put_with(kind, |message| message.bytes.extend_from_slice(value))
    }

    /// Appends a `u32` attribute in native byte order.
    pub(crate) fn put_u32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.put(kind, &value.to_ne_bytes())
    }

    /// Appends a `u32` attribute in network byte order.
    pub(crate) fn put_be32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.put(kind, &value.to_be_bytes())
    }

    /// Appends a NUL-terminated string attribute.
    pub(crate) fn put_str(&mut self, kind: u16, value: &str) -> &mut Self {
        self.put_with(kind, |message| {
            message.bytes.extend_from_slice(value.as_bytes());
            message.bytes.push(0);
        })
    }

    /// Appends a nested attribute, filled by `content`.
    pub(crate) fn put_nested(&mut self, kind: u16, content: impl FnOnce(&mut Self)) -> &mut Self {
        self.put_with(kind | NESTED, content)
    }

    /// Like [`Message::put_nested`], but without `NLA_F_NESTED`, which legacy interfaces do not expect.
    pub(crate) fn put_with(&mut self, kind: u16, content: impl FnOnce(&mut Self)) -> &mut Self {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; ATTRIBUTE_HEADER_LEN]);
        content(self);
        let length = u16::try_from(self.bytes.len() - start);
        self.is_oversized |= length.is_err();
        self.bytes[start..start + 2].copy_from_slice(&length.unwrap_or(u16::MAX).to_ne_bytes());
        self.bytes[start + 2..start + 4].copy_from_slice(&kind.to_ne_bytes());
        self.pad();
        self
    }

    /// Appends raw bytes inside an attribute, for the structs of legacy interfaces.
    pub(crate) fn put_raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(crate) fn add_flags(&mut self, flags: u16) {
        let current = u16::from_ne_bytes([self.bytes[6], self.bytes[7]]);
        self.bytes[6..8].copy_from_slice(&(current | flags).to_ne_bytes());
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    fn finish(mut self, sequence: u32, buffer: &mut Vec<u8>) -> Result<(), Errno> {
        if self.is_oversized {
            return Err(Errno::MSGSIZE);
        }
        let length = self.bytes.len() as u32;
        self.bytes[0..4].copy_from_slice(&length.to_ne_bytes());
        self.bytes[8..12].copy_from_slice(&sequence.to_ne_bytes());
        buffer.append(&mut self.bytes);
        Ok(())
    }
}

/// Iterates over the attributes in `bytes`, stopping at a truncated one.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16_at(bytes, 0)?);
        let kind = u16_at(bytes, 2)? & TYPE_MASK;
        let value = bytes.get(ATTRIBUTE_HEADER_LEN..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// The first attribute of `kind` in `bytes`.
pub(crate) fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(found, value)| (found == kind).then_some(value))
}

/// Decodes a NUL-terminated string attribute.
pub(crate) fn parse_string(value: &[u8]) -> String {
    let end = value.iter().position(|byte| *byte == 0);
    String::from_utf8_lossy(&value[..end.unwrap_or(value.len())]).into_owned()
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    let bytes = bytes.get(offset..offset + 2)?;
    Some(u16::from_ne_bytes([bytes[0], bytes[1]]))
}

/// Reads a `u32` in native byte order.
pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    let bytes = bytes.get(offset..offset + 4)?;
    Some(u32::from_ne_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
}

#[derive(Debug)]
pub(crate) struct ReceivedMessage<'a> {
    pub(crate) kind: u16,
    flags: u16,
    sequence: u32,
    /// The port ID of the socket whose request caused this message.
    pub(crate) port: u32,
    /// The family header and the attributes.
    pub(crate) payload: &'a [u8],
}

/// Iterates over the messages in a datagram, stopping at a truncated one.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = ReceivedMessage<'_>> {
    std::iter::from_fn(move || {
        let length = u32_at(bytes, 0)? as usize;
        let message = ReceivedMessage {
            kind: u16_at(bytes, 4)?,
            flags: u16_at(bytes, 6)?,
            sequence: u32_at(bytes, 8)?,
            port: u32_at(bytes, 12)?,
            payload: bytes.get(HEADER_LEN..length)?,
        };
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// A message, with a description for errors.
#[derive(Debug)]
pub(crate) struct Request {
    description: String,
    message: Message,
}

impl Request {
    /// `description` completes the phrase "cannot …".
    pub(crate) fn new(description: impl Into<String>, message: Message) -> Self {
        Self {
            description: description.into(),
            message,
        }
    }

    pub(crate) fn add_flags(&mut self, flags: u16) {
        self.message.add_flags(flags);
    }

    #[cfg(test)]
    pub(crate) fn description(&self) -> &str {
        &self.description
    }
}

/// A netlink socket, bound to one network namespace.
#[derive(Debug)]
pub(crate) struct Socket {
    fd: OwnedFd,
    port: u32,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Socket {
    /// Opens a socket that is subscribed to the multicast `groups`, a bit mask.
    pub(crate) fn open(protocol: Option<Protocol>, groups: u32) -> Result<Self> {
        let open = || -> Result<Self, Errno> {
            let fd = rustix::net::socket_with(
                AddressFamily::NETLINK,
                SocketType::RAW,
                SocketFlags::CLOEXEC,
                protocol,
            )?;
            sockopt::set_socket_timeout(&fd, Timeout::Recv, Some(TIMEOUT))?;
            rustix::net::bind(&fd, &SocketAddrNetlink::new(0, groups))?;
            let port = SocketAddrNetlink::try_from(rustix::net::getsockname(&fd)?)?.pid();
            Ok(Self {
                fd,
                port,
                sequence: 0,
                buffer: vec![0; RECEIVE_BUFFER_BYTES],
            })
        };
        open().context(|| "open a netlink socket")
    }

    /// The port ID, which the kernel includes in the messages caused by this socket's requests.
    pub(crate) fn port(&self) -> u32 {
        self.port
    }

    /// Sets the send and receive buffers to `bytes`.
    pub(crate) fn set_buffer_size(&self, bytes: usize) {
        // These need `CAP_NET_ADMIN` in the initial user namespace. Without it, an oversized send reports its
        // own error.
        let _ = sockopt::set_socket_send_buffer_size_force(&self.fd, bytes);
        let _ = sockopt::set_socket_recv_buffer_size_force(&self.fd, bytes);
    }

    /// Sends all requests at once, which the kernel executes in order. Waits for all acknowledgements, then
    /// returns the first failure.
    pub(crate) fn apply(&mut self, requests: Vec<Request>) -> Result<()> {
        let names: Vec<String> = requests
            .iter()
            .map(|request| request.description.clone())
            .collect();
        let outcomes = self.apply_each(requests)?;
        for (outcome, name) in outcomes.into_iter().zip(names) {
            outcome.context(|| name)?;
        }
        Ok(())
    }

    /// Sends all requests at once and returns the result of each.
    pub(crate) fn apply_each(&mut self, requests: Vec<Request>) -> Result<Vec<Result<(), Errno>>> {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::with_capacity(requests.len() * 256);
        let mut outcomes: Vec<Option<Result<(), Errno>>> = vec![None; requests.len()];
        for mut request in requests {
            request.add_flags(ACK);
            self.sequence = self.sequence.wrapping_add(1);
            request
                .message
                .finish(self.sequence, &mut bytes)
                .context(|| request.description)?;
        }
        if !bytes.is_empty() {
            self.send(&bytes)?;
        }
        while outcomes.iter().any(Option::is_none) {
            let length = self.receive()?;
            for message in messages(&self.buffer[..length]) {
                let index = message.sequence.wrapping_sub(first) as usize;
                if message.kind == ERROR
                    && let Some(slot) = outcomes.get_mut(index)
                {
                    *slot = Some(parse_ack(message.payload));
                }
            }
        }
        Ok(outcomes.into_iter().flatten().collect())
    }

    /// Sends one transaction and waits for the acknowledgement of its last message, or for the first failure.
    /// Only the last message may request an acknowledgement.
    pub(crate) fn transaction(&mut self, requests: Vec<Request>) -> Result<(), (Errno, String)> {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::with_capacity(requests.len() * 128);
        let mut names = Vec::with_capacity(requests.len());
        for request in requests {
            self.sequence = self.sequence.wrapping_add(1);
            request
                .message
                .finish(self.sequence, &mut bytes)
                .map_err(|errno| (errno, request.description.clone()))?;
            names.push(request.description);
        }
        let failed = |errno: Errno, name: &str| (errno, name.to_owned());
        self.send_raw(&bytes)
            .map_err(|errno| failed(errno, "send netlink transaction"))?;
        loop {
            let length = self
                .receive_raw()
                .map_err(|errno| failed(errno, "wait for netlink transaction"))?;
            for message in messages(&self.buffer[..length]) {
                let index = message.sequence.wrapping_sub(first) as usize;
                if message.kind != ERROR || index >= names.len() {
                    continue;
                }
                return parse_ack(message.payload).map_err(|errno| failed(errno, &names[index]));
            }
        }
    }

    /// Returns the payloads of a dump.
    pub(crate) fn dump(&mut self, request: &Message) -> Result<Vec<Vec<u8>>> {
        self.dump_matching(request, &|_| true)
    }

    /// Returns the dumped payloads that pass `keep`. Only those count against the limit.
    pub(crate) fn dump_matching(
        &mut self,
        request: &Message,
        keep: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Vec<u8>>> {
        let mut request = request.clone();
        request.add_flags(DUMP);
        for _ in 0..MAX_DUMP_ATTEMPTS {
            if let Some(items) = self.dump_once(request.clone(), keep)? {
                return Ok(items);
            }
        }
        Err(Error::unavailable(
            "netlink dump was repeatedly interrupted by concurrent changes; try again",
        ))
    }

    fn dump_once(
        &mut self,
        request: Message,
        keep: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        request
            .finish(self.sequence, &mut bytes)
            .context(|| "request netlink dump")?;
        self.send(&bytes)?;
        let mut items = Vec::new();
        let mut interrupted = false;
        loop {
            let length = self.receive()?;
            for message in messages(&self.buffer[..length]) {
                if message.sequence != self.sequence || message.kind == NOOP {
                    continue;
                }
                interrupted |= message.flags & INTERRUPTED != 0;
                match message.kind {
                    DONE => return Ok((!interrupted).then_some(items)),
                    ERROR => parse_ack(message.payload).context(|| "read netlink dump")?,
                    _ if keep(message.payload) => items.push(message.payload.to_vec()),
                    _ => {}
                }
                if items.len() > MAX_DUMP_MESSAGES {
                    return Err(Error::exhausted(format!(
                        "netlink dump has more than {MAX_DUMP_MESSAGES} objects"
                    )));
                }
            }
        }
    }

    /// Returns the payload of the single response, or `None` if the object does not exist.
    pub(crate) fn get(&mut self, message: Message) -> Result<Option<Vec<u8>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        message
            .finish(self.sequence, &mut bytes)
            .context(|| "encode netlink request")?;
        self.send(&bytes)?;
        loop {
            let length = self.receive()?;
            for message in messages(&self.buffer[..length]) {
                if message.sequence != self.sequence {
                    continue;
                }
                if message.kind != ERROR {
                    return Ok(Some(message.payload.to_vec()));
                }
                return match parse_ack(message.payload) {
                    Ok(()) | Err(Errno::NODEV | Errno::NOENT) => Ok(None),
                    Err(errno) => Err(errno.into()),
                };
            }
        }
    }

    /// For sockets that only receive notifications.
    pub(crate) fn into_fd(self) -> OwnedFd {
        self.fd
    }

    fn send(&self, bytes: &[u8]) -> Result<()> {
        self.send_raw(bytes).context(|| "send netlink request")
    }

    fn send_raw(&self, bytes: &[u8]) -> Result<(), Errno> {
        rustix::io::retry_on_intr(|| rustix::net::send(&self.fd, bytes, SendFlags::empty()))?;
        Ok(())
    }

    fn receive(&mut self) -> Result<usize> {
        self.receive_raw().map_err(|errno| match errno {
            Errno::AGAIN => Error::timeout(format!(
                "no netlink response from the kernel within {}s",
                TIMEOUT.as_secs()
            )),
            errno => errno.into(),
        })
    }

    fn receive_raw(&mut self) -> Result<usize, Errno> {
        let buffer = self.buffer.as_mut_slice();
        loop {
            match rustix::net::recv(&self.fd, &mut *buffer, RecvFlags::TRUNC) {
                Err(Errno::INTR) => {}
                Ok((_, length)) if length > RECEIVE_BUFFER_BYTES => return Err(Errno::MSGSIZE),
                other => return other.map(|(_, length)| length),
            }
        }
    }
}

/// Decodes an `NLMSG_ERROR` payload, in which code 0 is an acknowledgement.
fn parse_ack(payload: &[u8]) -> Result<(), Errno> {
    match u32_at(payload, 0).map(u32::cast_signed) {
        Some(0) => Ok(()),
        Some(code) => Err(Errno::from_raw_os_error(-code)),
        None => Err(Errno::BADMSG),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_round_trip() {
        let mut message = Message::new(16, ACK).family_header(&[1, 2, 3]);
        message.put_str(3, "eth0").put_nested(18, |inner| {
            inner.put_u32(1, 7);
        });
        let mut bytes = Vec::new();
        message.finish(9, &mut bytes).unwrap();
        let received = messages(&bytes).next().unwrap();
        assert_eq!((received.kind, received.sequence), (16, 9));
        let attributes = &received.payload[4..];
        assert_eq!(parse_string(attribute(attributes, 3).unwrap()), "eth0");
        let inner = attribute(attributes, 18).unwrap();
        assert_eq!(u32_at(attribute(inner, 1).unwrap(), 0), Some(7));
        assert!(attribute(attributes, 4).is_none());
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>) {
            for message in messages(&bytes) {
                let _ = parse_ack(message.payload);
            }
            proptest::prop_assert!(attributes(&bytes).count() <= bytes.len());
            for (_, value) in attributes(&bytes) {
                let _ = parse_string(value);
            }
        }
    }
}
