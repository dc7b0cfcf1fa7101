//! The daemon's side of user-space WireGuard: the TUN device, and starting and configuring [`super::process`].
//!
//! The device is persistent, so its route stays and drops packets while no process serves it. The daemon opens all
//! descriptors, so the process needs no privileges. One that stalls is killed, and then replaced like one that exited.

use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::net::UdpSocket;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::task::Tasks;
use orc_base::{Context, Error, Result, stall};
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::Device;
use super::process::{Configuration, SUBCOMMAND};
use crate::kernel::route::{self, Rtnetlink};

const SOCKET: &str = "wireguard.sock";
/// How long the process may take to start and acknowledge a configuration.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A process that is exiting may still hold the device and the port.
const MAX_OPEN_ATTEMPTS: usize = 50;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Holds the bursts that arrive while the process is not scheduled.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// How to start the user-space WireGuard process.
#[derive(Clone)]
pub struct Launcher {
    /// The directory of the control socket.
    pub directory: PathBuf,
    /// Runs [`super::process::run`] with these as its descriptors 0, 1 and 2, so that it outlives the daemon.
    pub spawn: Arc<dyn Fn([OwnedFd; 3]) -> Result<()> + Send + Sync>,
}

impl fmt::Debug for Launcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Launcher").field(&self.directory).finish()
    }
}

/// The daemon's handle on the process.
pub(crate) struct Userspace {
    launcher: Option<Launcher>,
    runtime: tokio::runtime::Handle,
    /// Notified when the process exits.
    exited: Arc<Notify>,
    watcher: Option<Tasks>,
}

impl Userspace {
    /// Must be called within a runtime.
    pub(crate) fn new(launcher: Option<Launcher>, exited: Arc<Notify>) -> Self {
        Self {
            launcher,
            runtime: tokio::runtime::Handle::current(),
            exited,
            watcher: None,
        }
    }

    /// Stops watching the process, which exits when its device is deleted.
    pub(crate) fn detach(&mut self) {
        if let (Some(_), Some(launcher)) = (self.watcher.take(), &self.launcher) {
            let _ = std::fs::remove_file(launcher.directory.join(SOCKET));
        }
    }

    /// Configures the running process, or starts one.
    pub(super) fn configure(&mut self, interface: &str, device: Device) -> Result<()> {
        let launcher = self.launcher.as_ref().ok_or_else(|| {
            Error::unsupported("this kernel has no WireGuard: run `modprobe wireguard`")
        })?;
        let directory = File::open(&launcher.directory)?;
        let socket = socket_path(&directory);
        let binary = std::fs::metadata("/proc/self/exe")?;
        let configuration = Configuration {
            program: (binary.dev(), binary.ino()),
            device,
        };
        let _runtime = self.runtime.enter();
        // It starts first, because the running process may have stalled already.
        let watcher = self.watcher.insert(Tasks::default());
        let watchdog = kill_when_stalled(directory.try_clone()?, Identity::new(interface)?);
        watcher.spawn("wireguard-watchdog", watchdog);
        let control = send(&socket, &configuration).or_else(|_| {
            start(launcher, &socket, interface, &configuration.device)?;
            send(&socket, &configuration).context(|| "configure the WireGuard process")
        })?;
        control.set_nonblocking(true)?;
        let mut control = tokio::net::UnixStream::from_std(control)?;
        let exited = self.exited.clone();
        watcher.spawn("wireguard-watch", async move {
            let _ = control.read(&mut [0]).await;
            exited.notify_one();
        });
        Ok(())
    }
}

/// The path of a socket is limited to 108 bytes.
fn socket_path(directory: &File) -> String {
    format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd())
}

/// Tells this daemon's process from others by its TUN device.
#[derive(Clone)]
struct Identity {
    namespace: PathBuf,
    /// A line of the device's `fdinfo`.
    interface: String,
}

impl Identity {
    fn new(interface: &str) -> Result<Self> {
        Ok(Self {
            namespace: std::fs::read_link("/proc/thread-self/ns/net")?,
            interface: format!("iff:\t{interface}"),
        })
    }

    fn matches(&self, process: &Path) -> bool {
        let device = std::fs::read_to_string(process.join("fdinfo/0")).unwrap_or_default();
        device.lines().any(|line| line == self.interface)
            && std::fs::read_link(process.join("ns/net")).is_ok_and(|own| own == self.namespace)
    }
}

async fn kill_when_stalled(directory: File, identity: Identity) {
    let find = move || stall::find(&[SUBCOMMAND], |process| identity.matches(process));
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        // The process closes a connection that has no configuration, in the loop that also moves the packets.
        let ping = async {
            let mut stream = tokio::net::UnixStream::connect(socket_path(&directory)).await?;
            stream.shutdown().await?;
            stream.read(&mut [0]).await
        };
        stall::kill_unless_answered("the WireGuard process", ping, find.clone(), drop).await;
    }
}

/// Returns the connection, which stays open as long as the process runs.
fn send(socket: &str, configuration: &Configuration) -> Result<UnixStream> {
    let mut control = UnixStream::connect(socket)?;
    control.set_read_timeout(Some(REPLY_TIMEOUT))?;
    control.set_write_timeout(Some(REPLY_TIMEOUT))?;
    let mut line = serde_json::to_vec(configuration)?;
    line.push(b'\n');
    control.write_all(&line)?;
    control.read_exact(&mut [0])?;
    Ok(control)
}

fn start(launcher: &Launcher, socket: &str, interface: &str, device: &Device) -> Result<()> {
    let open = || -> Result<_> {
        let udp = UdpSocket::bind((device.address, device.port))
            .context(|| format!("listen on UDP port {}", device.port))?;
        Ok((attach_tun(interface)?, udp))
    };
    let mut tries = 1..MAX_OPEN_ATTEMPTS;
    let (tun, udp) = loop {
        match open() {
            Err(_) if tries.next().is_some() => std::thread::sleep(OPEN_RETRY_DELAY),
            opened => break opened?,
        }
    };
    // These fail in a user namespace, where the default size is used.
    let _ = sockopt::set_socket_recv_buffer_size_force(&udp, SOCKET_BUFFER_BYTES);
    let _ = sockopt::set_socket_send_buffer_size_force(&udp, SOCKET_BUFFER_BYTES);
    // As in the kernel's WireGuard, routers may fragment the outer packets.
    sockopt::set_ip_mtu_discover(&udp, sockopt::Ipv4PathMtuDiscovery::DONT)?;
    orc_base::fs::remove_file(socket.as_ref())?;
    let listener = UnixListener::bind(socket).context(|| format!("create {SOCKET}"))?;
    std::fs::set_permissions(socket, PermissionsExt::from_mode(0o600))?;
    (launcher.spawn)([tun.into(), udp.into(), listener.into()])
        .context(|| "start the WireGuard process")
}

/// Creates the device. It becomes persistent only once it has its owner tag.
pub(super) fn create_tun(routes: &mut Rtnetlink, name: &str, alias: &str) -> Result<()> {
    let tun = attach_tun(name)?;
    routes.apply(vec![route::set_alias(name, alias)])?;
    // SAFETY: TUNSETPERSIST takes its argument by value.
    if unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETPERSIST, 1_usize) } < 0 {
        return Err(std::io::Error::last_os_error().into());
    }
    Ok(())
}

pub(super) fn open_tun_driver() -> Result<File> {
    let opened = File::options().read(true).write(true).open("/dev/net/tun");
    opened.context(|| "open /dev/net/tun")
}

fn attach_tun(name: &str) -> Result<File> {
    let tun = open_tun_driver()?;
    // SAFETY: `ifreq` is plain data, for which all zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name[..libc::IFNAMSIZ - 1]
        .iter_mut()
        .zip(name.bytes())
    {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF reads and writes one `ifreq`, which outlives the call.
    if unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 {
        return Err(std::io::Error::last_os_error()).context(|| format!("attach to {name}"));
    }
    Ok(tun)
}
