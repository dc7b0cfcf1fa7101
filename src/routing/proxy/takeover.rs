//! Acquires the control socket: binds a new one, or takes over that of a running proxy along with its ports
//! and its table.
//!
//! The old proxy keeps serving until the new one confirms, so a failed upgrade changes nothing. The listening
//! sockets stay open throughout, so no connection is refused.

use std::io::{ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::ingress::table::RouteTable;
use rustix::fs::{Mode, OFlags};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, Interest};

use crate::protocol::{self, Command};

/// The time allowed for each side of a takeover.
const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_SOCKETS: usize = 16;
const ANCILLARY_BYTES: usize = rustix::cmsg_space!(ScmRights(MAX_SOCKETS));

/// The state that a proxy passes to its successor, besides its sockets.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Handover {
    pub(crate) table: RouteTable,
    /// 0 if the proxy never opened an internal listener.
    pub(crate) internal_port: u16,
}

pub(crate) struct AcquiredSockets {
    pub(crate) control: UnixListener,
    /// An `O_PATH` descriptor of the control socket, whose directory is unreadable without root.
    pub(crate) file: OwnedFd,
    pub(crate) listeners: Vec<OwnedFd>,
    pub(crate) handover: Handover,
    /// The connection to the old proxy, which waits for [`protocol::ACK`].
    pub(crate) predecessor: Option<UnixStream>,
}

/// Starts no thread, so that privileges can be dropped afterwards.
pub(crate) async fn acquire(path: &Path) -> Result<AcquiredSockets> {
    let on_timeout = |_| Err(Error::timeout(format!("no reply within {TIMEOUT:?}")));
    let inherited = tokio::time::timeout(TIMEOUT, take_over(path)).await;
    match inherited.unwrap_or_else(on_timeout) {
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unavailable) => {
            bind(path).context(|| format!("listen on {}", path.display()))
        }
        result => result.context(|| format!("replace the proxy at {}", path.display())),
    }
}

fn bind(path: &Path) -> Result<AcquiredSockets> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let control = UnixListener::bind(path)?;
    rustix::fs::chmod(path, Mode::RUSR | Mode::WUSR)?;
    Ok(AcquiredSockets {
        control,
        file: open_path(path)?,
        listeners: Vec::new(),
        handover: Handover::default(),
        predecessor: None,
    })
}

fn open_path(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

async fn take_over(path: &Path) -> Result<AcquiredSockets> {
    let mut stream = tokio::net::UnixStream::connect(path).await?;
    protocol::write(&mut stream, &Command::TakeOver).await?;
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let receive = || {
        let (mut byte, flags) = ([0], RecvFlags::CMSG_CLOEXEC);
        let data = &mut [IoSliceMut::new(&mut byte)];
        Ok(rustix::net::recvmsg(&stream, data, &mut ancillary, flags)?)
    };
    stream.async_io(Interest::READABLE, receive).await?;
    let mut sockets = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            sockets.extend(received);
        }
    }
    let handover = protocol::read_reply(&mut stream).await?;
    let control = sockets.pop();
    Ok(AcquiredSockets {
        control: control
            .ok_or_else(|| Error::internal("received no sockets"))?
            .into(),
        file: open_path(path)?,
        listeners: sockets,
        handover,
        predecessor: Some(stream.into_std()?),
    })
}

/// Returns once the successor is serving. The last of `sockets` is the control socket.
pub(crate) async fn hand_over(
    stream: &mut tokio::net::UnixStream,
    sockets: &[BorrowedFd<'_>],
    handover: &Handover,
) -> Result<()> {
    let exchange = async {
        let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(sockets));
        let data = [IoSlice::new(b" ")];
        rustix::net::sendmsg(&*stream, &data, &mut ancillary, SendFlags::NOSIGNAL)?;
        protocol::reply(stream, handover).await?;
        stream.read_u8().await?;
        Ok(())
    };
    let on_timeout = |_| {
        Err(Error::timeout(format!(
            "no confirmation within {TIMEOUT:?}"
        )))
    };
    let result = tokio::time::timeout(TIMEOUT, exchange).await;
    result.unwrap_or_else(on_timeout)
}
