//! The messages between the daemon, the launcher and the shims, and their transport.
//!
//! Sockets are `SOCK_SEQPACKET`: each message is one packet of JSON, with descriptors as ancillary data. A
//! start request can be too large for a packet, so it is passed as a sealed memfd. All sizes are bounded, and
//! a malformed message is an error.

use std::io::{IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use orc_base::format::Format;
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::UserIds;
use rustix::fs::{MemfdFlags, SealFlags};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::spec::{ContainerSpec, ExecSpec, Exit};

/// The version of these messages and of a shim's files. Shims outlive an upgrade of the daemon.
pub const SHIM_FORMAT: Format = Format {
    name: "shim protocol",
    version: 1,
};
pub(crate) const MAX_PACKET_BYTES: usize = 32 << 10;
/// Maximum number of descriptors per packet.
pub(crate) const MAX_FDS: usize = 8;
pub(crate) const MAX_REQUEST_BYTES: u64 = 16 << 20;
/// Size limit for a warning, or for one level of an error's context chain.
const MAX_MESSAGE_BYTES: usize = 2 << 10;
/// Maximum number of warnings, and of levels in an error's context chain.
const MAX_MESSAGES: usize = 8;

/// A request from the daemon to the launcher. It is sent after the shim's end of the control socket, and before
/// a container's gate or, for an exec, a pidfd of the container's first process.
#[derive(Debug, Deserialize)]
pub(crate) enum StartRequest {
    Start(Box<ContainerSpec>),
    /// The path is the container's state directory.
    Exec(Box<ExecSpec>, std::path::PathBuf),
}

/// A borrowed [`StartRequest`], for serialization.
#[derive(Debug, Serialize)]
pub(crate) enum StartRequestRef<'a> {
    Start(&'a ContainerSpec),
    Exec(&'a ExecSpec, &'a std::path::Path),
}

/// A message from a shim to the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// A shim has the start request, or the launcher answers a ping.
    Accepted,
    /// The command has been executed. Carries the pidfd, followed by the descriptors that `stdio` describes.
    Running {
        /// The shim's protocol version. `None` means 1.
        #[serde(default)]
        version: Option<u32>,
        pid: i32,
        stdio: StdioFds,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user: Option<UserIds>,
        /// Whether the shim knows [`ShimRequest::Attach`]. Those of 0.4.0 and older would disconnect.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        attach: bool,
        warnings: Vec<String>,
    },
    /// The start failed and has been cleaned up.
    Failed(WireError),
    /// The process has exited. This is the last message.
    Exited(Exit),
}

/// Which descriptors follow the pidfd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StdioFds {
    Nothing,
    /// The master side of the terminal.
    Terminal,
    /// The write end of stdin.
    Input,
    /// The read ends of stdout and stderr.
    Output,
    /// Standard input, output and error.
    InputOutput,
}

impl StdioFds {
    /// Splits the descriptors of [`Report::Running`] into the pidfd and those of stdio.
    pub(crate) fn split(self, fds: Vec<OwnedFd>) -> Result<(OwnedFd, std::vec::IntoIter<OwnedFd>)> {
        let mut fds = fds.into_iter();
        match fds.next() {
            Some(pidfd) if fds.len() == self.count() => Ok((pidfd, fds)),
            _ => Err(Error::internal(
                "the shim sent the wrong number of file descriptors",
            )),
        }
    }

    pub(crate) fn count(self) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Terminal | Self::Input => 1,
            Self::Output => 2,
            Self::InputOutput => 3,
        }
    }
}

/// A request from the daemon to a shim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ShimRequest {
    /// Close the write end of stdin.
    CloseStdin,
    /// Send all further output to the socket that comes with this request.
    Attach,
}

/// The serialized form of an [`Error`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireError {
    kind: String,
    /// The context chain, innermost first.
    #[serde(rename = "trail")]
    context: Vec<String>,
}

const KINDS: [(Kind, &str); 11] = [
    (Kind::NotFound, "not-found"),
    (Kind::Conflict, "conflict"),
    (Kind::Invalid, "invalid"),
    (Kind::Denied, "denied"),
    (Kind::Unavailable, "unavailable"),
    (Kind::Timeout, "timeout"),
    (Kind::Exhausted, "exhausted"),
    (Kind::Unsupported, "unsupported"),
    (Kind::Unchanged, "unchanged"),
    (Kind::Expired, "expired"),
    (Kind::Internal, "internal"),
];

impl From<&Error> for WireError {
    fn from(error: &Error) -> Self {
        let kind = KINDS.iter().find(|(kind, _)| *kind == error.kind());
        let mut context: Vec<String> = error.trail().map(truncate).collect();
        context.reverse();
        context.truncate(MAX_MESSAGES);
        Self {
            kind: kind.map_or("internal", |(_, name)| name).into(),
            context,
        }
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        let kind = KINDS.iter().find(|(_, name)| *name == error.kind);
        let kind = kind.map_or(Kind::Internal, |(kind, _)| *kind);
        let mut context = error.context.into_iter();
        let first = context.next().unwrap_or_else(|| "unknown error".into());
        context.fold(Error::new(kind, first), Error::within)
    }
}

/// Keeps at most [`MAX_MESSAGES`] warnings, truncated to fit into a packet.
pub(crate) fn truncate_warnings(warnings: &[String]) -> Vec<String> {
    let truncated = warnings.iter().map(|warning| truncate(warning));
    truncated.take(MAX_MESSAGES).collect()
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_MESSAGE_BYTES / 4) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

/// Two ends of a packet socket.
pub(crate) fn socket_pair() -> Result<(OwnedFd, OwnedFd)> {
    rustix::net::socketpair(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )
    .context(|| "create a socket pair")
}

/// Sends one message.
pub(crate) fn send<T: Serialize>(
    socket: impl AsFd,
    message: &T,
    fds: &[BorrowedFd<'_>],
) -> Result<()> {
    let bytes = serde_json::to_vec(message)?;
    if bytes.len() > MAX_PACKET_BYTES {
        return Err(Error::exhausted(format!(
            "message is too large: {} bytes, the limit is {MAX_PACKET_BYTES}",
            bytes.len()
        )));
    }
    send_packet(socket, &bytes, fds, SendFlags::empty())
        .context(|| "send a message to the peer process")
}

/// Sends one packet, which must not be empty because that would look like EOF.
pub(crate) fn send_packet(
    socket: impl AsFd,
    bytes: &[u8],
    fds: &[BorrowedFd<'_>],
    flags: SendFlags,
) -> Result<(), Errno> {
    debug_assert!(!bytes.is_empty() && fds.len() <= MAX_FDS);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(Errno::MSGSIZE);
    }
    let iov = [IoSlice::new(bytes)];
    loop {
        let flags = flags | SendFlags::NOSIGNAL;
        match rustix::net::sendmsg(&socket, &iov, &mut control, flags) {
            Err(Errno::INTR) => {}
            other => return other.map(drop),
        }
    }
}

/// A received packet and its descriptors.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) bytes: Vec<u8>,
    pub(crate) fds: Vec<OwnedFd>,
}

impl Packet {
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.bytes).context(|| "decode a message from the peer process")
    }
}

/// Receives one packet. Returns `None` if the peer has closed the socket.
pub(crate) fn receive(socket: impl AsFd) -> Result<Option<Packet>> {
    receive_packet(socket, RecvFlags::empty()).context(|| "receive a message from the peer process")
}

/// Like [`receive`], but takes flags and returns the raw errno, for callers that handle `EAGAIN`.
pub(crate) fn receive_packet(socket: impl AsFd, flags: RecvFlags) -> Result<Option<Packet>, Errno> {
    let mut bytes = vec![0; MAX_PACKET_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let message = loop {
        let mut iov = [IoSliceMut::new(&mut bytes)];
        let flags = flags | RecvFlags::CMSG_CLOEXEC;
        match rustix::net::recvmsg(&socket, &mut iov, &mut control, flags) {
            // ECONNRESET means that the peer exited with unread data. The kernel reports it once, and then
            // delivers the peer's remaining packets followed by EOF.
            Err(Errno::INTR | Errno::CONNRESET) => {}
            other => break other?,
        }
    };
    let mut fds = Vec::new();
    for ancillary in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = ancillary {
            fds.extend(received);
        }
    }
    if message
        .flags
        .intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC)
    {
        return Err(Errno::MSGSIZE);
    }
    if message.bytes == 0 {
        return Ok(None);
    }
    bytes.truncate(message.bytes);
    bytes.shrink_to_fit();
    Ok(Some(Packet { bytes, fds }))
}

/// Writes a start request into a sealed memfd.
pub(crate) fn encode_request(request: &StartRequestRef<'_>) -> Result<OwnedFd> {
    let bytes = serde_json::to_vec(request)?;
    if bytes.len() as u64 > MAX_REQUEST_BYTES {
        return Err(Error::exhausted(format!(
            "the container spec is too large: {} bytes, the limit is {MAX_REQUEST_BYTES}; use fewer or shorter arguments, environment variables and mounts",
            bytes.len()
        )));
    }
    let write = || -> Result<OwnedFd> {
        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let fd = rustix::fs::memfd_create(c"orc-order", flags)?;
        let mut file = std::fs::File::from(fd);
        file.write_all(&bytes)?;
        let fd = OwnedFd::from(file);
        let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
        rustix::fs::fcntl_add_seals(&fd, seals)?;
        Ok(fd)
    };
    let written = write().map_err(|error| error.with_kind(Kind::Unavailable));
    written.context(|| "encode the container spec")
}

/// Reads a start request from a memfd.
pub(crate) fn decode_request(fd: OwnedFd) -> Result<StartRequest> {
    let read = || -> Result<StartRequest> {
        use std::os::unix::fs::FileExt;
        let file = std::fs::File::from(fd);
        let size = file.metadata()?.len();
        if size > MAX_REQUEST_BYTES {
            return Err(Error::exhausted(format!(
                "larger than {MAX_REQUEST_BYTES} bytes"
            )));
        }
        let mut bytes = vec![0; size as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(serde_json::from_slice(&bytes)?)
    };
    read().context(|| "decode the container spec")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::ProcessSpec;

    #[test]
    fn errors_round_trip() {
        for (kind, _) in KINDS {
            let error = Error::new(kind, "no such file or directory")
                .within("exec `/bin/nope`")
                .within("start web");
            let decoded = Error::from(WireError::from(&error));
            assert_eq!(decoded.kind(), kind);
            assert_eq!(
                decoded.to_string(),
                "start web: exec `/bin/nope`: no such file or directory"
            );
        }
    }

    #[test]
    fn even_a_huge_error_fits_into_a_packet() {
        let (local, remote) = socket_pair().unwrap();
        let error = (0..100).fold(Error::internal("x".repeat(1 << 20)), |error, _| {
            error.within("é\u{1}".repeat(1 << 16))
        });
        send(&local, &Report::Failed(WireError::from(&error)), &[]).unwrap();
        let packet = receive(&remote).unwrap().unwrap();
        assert!(matches!(packet.parse().unwrap(), Report::Failed(_)));
    }

    #[test]
    fn passes_descriptors_and_detects_eof() {
        let (local, remote) = socket_pair().unwrap();
        let (read, write) = rustix::pipe::pipe().unwrap();
        send(&local, &ShimRequest::CloseStdin, &[write.as_fd()]).unwrap();
        drop(write);
        let packet = receive(&remote).unwrap().unwrap();
        assert_eq!(
            packet.parse::<ShimRequest>().unwrap(),
            ShimRequest::CloseStdin
        );
        rustix::io::write(&packet.fds[0], b"hi").unwrap();
        drop(packet);
        let mut bytes = [0; 8];
        assert_eq!(rustix::io::read(&read, &mut bytes).unwrap(), 2);
        drop(local);
        assert!(receive(&remote).unwrap().is_none());
    }

    #[test]
    fn receives_final_message_despite_connection_reset() {
        let (local, remote) = socket_pair().unwrap();
        send(&local, &ShimRequest::CloseStdin, &[]).unwrap();
        send(&remote, &ShimRequest::CloseStdin, &[]).unwrap();
        drop(remote);
        assert!(receive(&local).unwrap().is_some());
        assert!(receive(&local).unwrap().is_none());
    }

    #[test]
    fn rejects_malformed_and_oversized_packets() {
        let (local, remote) = socket_pair().unwrap();
        let empty = SendFlags::empty();
        send_packet(&local, b"{\"Nope\":1}", &[], empty).unwrap();
        let packet = receive(&remote).unwrap().unwrap();
        assert!(packet.parse::<ShimRequest>().is_err());
        send_packet(&local, &[b' '; MAX_PACKET_BYTES + 1], &[], empty).unwrap();
        assert!(receive(&remote).is_err());
        assert!(send(&local, &"x".repeat(MAX_PACKET_BYTES), &[]).is_err());
    }

    #[test]
    fn start_request_round_trips_and_is_bounded() {
        let exec = |arg: String| ExecSpec {
            process: ProcessSpec::new([arg]),
            stdio: Default::default(),
            cgroup: "/orc/x".into(),
        };
        let long = "y".repeat(1 << 20);
        let fd = encode_request(&StartRequestRef::Exec(&exec(long.clone()), "/".as_ref())).unwrap();
        assert!(
            rustix::io::pwrite(&fd, b"z", 0).is_err(),
            "the memfd should be sealed"
        );
        let StartRequest::Exec(decoded, _) = decode_request(fd).unwrap() else {
            panic!("expected an exec request");
        };
        assert_eq!(decoded.process.args, [long]);
        let error = encode_request(&StartRequestRef::Exec(
            &exec("y".repeat(17 << 20)),
            "/".as_ref(),
        ))
        .unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
    }
}
