//! [`Containers`]: the container operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::container::stats::Stats;
use crate::container::stop::StopOptions;
use crate::container::update::ContainerUpdate;
use crate::container::{
    Container, ContainerFilter, ContainerSpec, Created, Exit, RemoveOptions, Top, WaitFor,
};
use crate::stream::{Attached, Begin, LogLine, LogOptions, Stream, TerminalSize};

/// The lifecycle, output and state of containers.
#[async_trait]
pub trait Containers: Send + Sync {
    /// Creates a container from a local image, with its anonymous volumes and writable layer, without
    /// starting it. Fails with `NotFound` if the image is missing; the caller decides whether to pull.
    async fn create_container(&self, name: Option<&str>, spec: &ContainerSpec) -> Result<Created>;

    /// Starts a container and returns once its process has been executed. Fails with `NotFound` if the
    /// executable is not in the image, and with `Denied` if it is not executable. Nothing is left running
    /// after a failure.
    async fn start_container(&self, name: &str) -> Result<()>;

    /// Sends the stop signal, then SIGKILL after the grace period. Fails with `Invalid` for an unknown
    /// signal.
    async fn stop_container(&self, name: &str, options: &StopOptions) -> Result<()>;

    /// Sends `signal` (`TERM`, `SIGTERM` or `15`; default `SIGKILL`) to the container's init process.
    async fn kill_container(&self, name: &str, signal: Option<&str>) -> Result<()>;

    /// Stops the container if it is running, then starts it. A container in a sandbox is reported as running
    /// throughout.
    async fn restart_container(&self, name: &str, options: &StopOptions) -> Result<()>;

    /// Freezes all processes of the container.
    async fn pause_container(&self, name: &str) -> Result<()>;

    async fn unpause_container(&self, name: &str) -> Result<()>;

    async fn rename_container(&self, name: &str, new_name: &str) -> Result<()>;

    /// Updates the limits and the restart policy, immediately if the container is running. Returns warnings
    /// about settings that were not applied. A failed update changes nothing.
    async fn update_container(&self, name: &str, update: &ContainerUpdate) -> Result<Vec<String>>;

    /// Removes a stopped container, or a running one with `force`, and optionally its anonymous volumes.
    async fn remove_container(&self, name: &str, options: RemoveOptions) -> Result<()>;

    async fn inspect_container(&self, name: &str) -> Result<Container>;

    /// The containers that match, newest first.
    async fn list_containers(&self, filter: &ContainerFilter) -> Result<Vec<Container>>;

    /// Waits for the container to exit. With [`WaitFor::NotRunning`], returns immediately if it is not
    /// running.
    async fn wait_container(&self, name: &str, until: WaitFor) -> Result<Exit>;

    /// Streams the container's stdout and stderr as lines.
    async fn logs(&self, name: &str, options: &LogOptions) -> Result<Stream<LogLine>>;

    /// The last 4 KiB that the container wrote to the file named by [`ContainerSpec::last_words`], or an
    /// empty string.
    async fn termination_message(&self, name: &str) -> Result<String> {
        let _ = name;
        Ok(String::new())
    }

    /// Attaches to the container's output, and to its input if it has `open_stdin`. Call this before
    /// [`crate::Containers::start_container`] to miss no output. The stream waits for a created container to
    /// start, and ends when the container stops. With `Begin::Start`, the stream of an exited container ends
    /// after its existing output. The container blocks while the stream is not read, and output that cannot be
    /// delivered is an error.
    async fn attach_container(&self, name: &str, from: Begin) -> Result<Attached>;

    /// Resizes the container's terminal.
    async fn resize_container(&self, name: &str, size: TerminalSize) -> Result<()>;

    /// The processes of a running container.
    async fn top(&self, name: &str) -> Result<Top>;

    /// The processes of a running container as the host's `ps` lists them with `arguments`.
    async fn top_with_ps_args(&self, name: &str, arguments: &str) -> Result<Top> {
        let _ = (name, arguments);
        Err(Error::unsupported("this host cannot run ps"))
    }

    /// The current resource usage of a container. Fails with `Conflict` if it is not running.
    async fn stats(&self, name: &str) -> Result<Stats>;
}
