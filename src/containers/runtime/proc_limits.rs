//! Makes tools such as `free` and `top` see the container's limits instead of the host's resources.
//!
//! The shim forks a server that provides a few `/proc` files through FUSE and emulates sysinfo(2) through
//! seccomp notifications. The server does not depend on the daemon, and exits when the container's last mount
//! is gone.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use orc_base::{Context, Error, Result};
use rustix::event::{PollFd, PollFlags};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{FsOpenFlags, fsconfig_set_flag, fsopen};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::cgroup::Cgroup;
use crate::proc_limits::files::ProcFs;
pub(crate) use crate::proc_limits::view::FILES;
use crate::proc_limits::view::View;
use crate::rootfs::mount::{NODEV, NOEXEC, NOSUID, RDONLY, create_mount};
use crate::seccomp;
use crate::shim::state::StateDir;
use crate::shim::wire;
use crate::sys::linux::{self, SingleThreaded};
use crate::sys::notify::handle_sysinfo;

mod files;
mod view;

/// A socket in the state directory. Each process that starts in the container sends its seccomp listener to
/// it.
const SOCKET: &str = "proc.sock";

/// Starts the server. Returns a detached mount with the [`FILES`], each under the last component of its path.
pub(crate) fn serve(
    single_threaded: &SingleThreaded,
    cgroup: &Cgroup,
    state: &StateDir,
    label: Option<&str>,
) -> Result<OwnedFd> {
    let device = rustix::fs::open("/dev/fuse", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty());
    let device = device.map_err(|errno| {
        Error::unsupported(format!(
            "`--proc-limits` needs FUSE: open /dev/fuse: {}; run `modprobe fuse`",
            Error::from(errno)
        ))
    })?;
    let context = fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_flag(&context, "allow_other")?;
    let mut options = vec![
        ("fd", device.as_raw_fd().to_string()),
        ("rootmode", "40000".into()),
        ("user_id", "0".into()),
        ("group_id", "0".into()),
    ];
    options.extend(label.map(|label| ("context", label.to_owned())));
    let mount = create_mount(&context, &options, NOSUID | NODEV | NOEXEC | RDONLY)
        .context(|| "mount FUSE")?;
    let socket = datagram_socket()?;
    orc_base::fs::remove_file(&state.path().join(SOCKET))?;
    state.with_socket_address(SOCKET, |address| rustix::net::bind(&socket, address))?;
    if linux::fork(single_threaded)
        .context(|| "fork the server of /proc")?
        .is_none()
    {
        linux::exit(run(single_threaded, &device, &socket, cgroup).map_or(1, |()| 0));
    }
    Ok(mount)
}

fn run(
    single_threaded: &SingleThreaded,
    device: &OwnedFd,
    socket: &OwnedFd,
    cgroup: &Cgroup,
) -> Result<()> {
    let _ = rustix::thread::set_name(c"orc-proc");
    // Close the inherited descriptors, in particular the one that would keep its own mount alive.
    rustix::stdio::dup2_stdin(device)?;
    rustix::stdio::dup2_stdout(socket)?;
    linux::close_from(single_threaded, 3)?;
    let view = Arc::new(View::new(cgroup.clone()));
    let device = rustix::stdio::stdin().try_clone_to_owned()?;
    let session = fuser::Session::from_fd(
        ProcFs::new(view.clone()),
        device,
        fuser::SessionACL::All,
        Default::default(),
    )?;
    std::thread::Builder::new().spawn(move || serve_sysinfo(&view))?;
    Ok(session.run()?)
}

fn serve_sysinfo(view: &View) -> Result<()> {
    let (socket, mut listeners) = (rustix::stdio::stdout(), Vec::<OwnedFd>::new());
    loop {
        let fds = listeners.iter().map(AsFd::as_fd).chain([socket]);
        let mut fds: Vec<_> = fds
            .map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN))
            .collect();
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut fds, None))?;
        let mut events = Vec::from_iter(fds.iter().map(PollFd::revents)).into_iter();
        listeners.retain(|listener| {
            let events = events.next().unwrap_or(PollFlags::empty());
            if events.contains(PollFlags::IN) {
                handle_sysinfo(listener.as_fd(), |info| view.sysinfo(info));
            }
            !events.contains(PollFlags::HUP)
        });
        if events.any(|events| !events.is_empty()) {
            listeners.extend(
                wire::receive(socket)?
                    .into_iter()
                    .flat_map(|packet| packet.fds),
            );
        }
    }
}

/// A connection to the server, for a process that is about to start in the container.
pub(crate) struct Client(OwnedFd);

impl Client {
    /// Must be called while host paths are still reachable.
    pub(crate) fn connect(state_dir: &Path) -> Result<Self> {
        let socket = datagram_socket()?;
        let connect = |address: &_| rustix::net::connect(&socket, address);
        let connected = StateDir::new(state_dir).with_socket_address(SOCKET, connect);
        connected.context(|| "connect to the server of /proc")?;
        Ok(Self(socket))
    }

    /// Redirects sysinfo(2) to the server for this process and its children.
    pub(crate) fn redirect_sysinfo(&self) -> Result<()> {
        match linux::install_notifying_filter(&seccomp::sysinfo_notify_filter()) {
            Ok(listener) => wire::send(&self.0, &(), &[listener.as_fd()]),
            // A process can have only one listener, and this daemon runs in a container that already has one.
            Err(rustix::io::Errno::BUSY) => Ok(()),
            Err(errno) => Err(errno).context(|| "redirect sysinfo"),
        }
    }
}

fn datagram_socket() -> Result<OwnedFd> {
    rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        None,
    )
    .context(|| "create a socket")
}
