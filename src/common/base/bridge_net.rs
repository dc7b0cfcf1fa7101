//! Access to the network namespace that contains the container bridges.
//!
//! For a root daemon that is the host's namespace, and these functions are pass-throughs. A rootless process
//! stays in the host's namespace, so that it reaches registries and publishes ports as its user would, and
//! uses these functions to reach the bridge namespace.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{OnceLock, mpsc};

use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::thread::{CapabilitySet, CapabilitySets, LinkNameSpaceType};
use tokio::net::{TcpSocket, TcpStream};

use crate::error::{Context, Result};

type Job = Box<dyn FnOnce() + Send>;

struct RootlessNetns {
    namespace: OwnedFd,
    /// A thread in the bridge namespace. It can still create sockets there after the process has dropped its
    /// capabilities.
    sockets: Worker,
    /// A thread that stays in the host's namespace, for use by threads that have left it.
    host: Worker,
}

static ROOTLESS_NETNS: OnceLock<RootlessNetns> = OnceLock::new();

struct Worker(mpsc::Sender<Job>);

impl Worker {
    fn start(name: &str) -> io::Result<Self> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let thread = std::thread::Builder::new().name(name.into());
        thread.spawn(move || jobs.into_iter().for_each(|job| job()))?;
        Ok(Self(sender))
    }

    fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = mpsc::sync_channel(1);
        let _ = self.0.send(Box::new(move || drop(done.send(work()))));
        result.recv().expect("the worker thread panicked")
    }
}

/// Sets the bridge namespace for the lifetime of the process. Must be called from the host's namespace.
pub fn set(namespace: OwnedFd) -> Result<()> {
    let netns = RootlessNetns {
        namespace,
        sockets: Worker::start("orc-bridge-net")?,
        host: Worker::start("orc-host-net")?,
    };
    let netns = ROOTLESS_NETNS.get_or_init(|| netns);
    netns.sockets.run(enter)?;
    // libc applies ID changes to all threads, and aborts if any of them lacks the capability.
    let retained = CapabilitySet::SETUID | CapabilitySet::SETGID;
    let sets = CapabilitySets {
        effective: retained,
        permitted: retained,
        inheritable: CapabilitySet::empty(),
    };
    [&netns.sockets, &netns.host]
        .into_iter()
        .try_for_each(
            |thread| Ok(thread.run(move || rustix::thread::set_capabilities(None, sets))?),
        )
}

/// Runs `work` in the host's namespace, even if the calling thread has entered the bridge namespace.
pub fn on_host<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match ROOTLESS_NETNS.get() {
        Some(netns) => netns.host.run(work),
        None => work(),
    }
}

/// Whether the bridges are outside the host's namespace, which means that the daemon is rootless.
pub fn is_separate() -> bool {
    ROOTLESS_NETNS.get().is_some()
}

/// Moves the calling thread into the bridge namespace, irreversibly.
pub fn enter() -> Result<()> {
    let Some(netns) = ROOTLESS_NETNS.get() else {
        return Ok(());
    };
    let kind = Some(LinkNameSpaceType::Network);
    rustix::thread::move_into_link_name_space(netns.namespace.as_fd(), kind)
        .context(|| "enter the rootless network namespace")
}

/// Runs `work` in the bridge namespace.
pub fn inside<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    if !is_separate() {
        return work();
    }
    let runtime = tokio::runtime::Handle::try_current().ok();
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            let _runtime = runtime.as_ref().map(tokio::runtime::Handle::enter);
            enter().and_then(|()| work())
        });
        let joined = thread?.join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Creates a non-blocking socket in the bridge namespace, with the address family of `address`.
pub fn socket(address: SocketAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let create = move || Ok(rustix::net::socket_with(family, kind, flags, None)?);
    match ROOTLESS_NETNS.get() {
        Some(netns) => netns.sockets.run(create),
        None => create(),
    }
}

/// Creates a TCP socket in the bridge namespace, to bind or connect to `address`.
pub fn tcp_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    socket(address, SocketType::STREAM).map(|socket| TcpSocket::from_std_stream(socket.into()))
}

/// Connects to a container.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    tcp_socket(address)?.connect(address).await
}
