//! `run` and `create`: create a container, and optionally start it in the foreground or background.

use clap::{ArgAction, Args};
use orc_base::{Error, Result};
use orc_commands::cidfile::CidFile;
use orc_commands::exit::{DAEMON_ERROR, OK, OrExit, Outcome};
use orc_commands::settings;
use orc_commands::stdio::{self, StdioOptions};
use orc_commands::{attach, container, ufw};
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode};
use orc_notation::flags::verbatim::RunFlags;
use orc_terminal::out;

use crate::container::flags::CreateFlags;
use crate::container::spec;
use crate::container::targets::own_name;
use crate::session::Session;

/// The valid values of `--attach`.
const STREAMS: [&str; 6] = ["stdin", "stdout", "stderr", "STDIN", "STDOUT", "STDERR"];

/// Run a command in a new container
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc run --rm -it busybox sh                 open a shell in a new container\n  \
    orc run -d --name web -p 8080:80 nginx      run a web server in the background\n  \
    orc run --rm -v ./data:/data busybox ls /data")]
pub(crate) struct Run {
    /// Run in the background and print the container ID
    #[arg(short, long)]
    detach: bool,
    /// Attach only to stdin, stdout or stderr
    #[arg(short, long, value_name = "STREAM", value_parser = STREAMS)]
    attach: Vec<String>,
    /// Forward received signals to the container's process
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = ArgAction::Set)]
    sig_proxy: bool,
    /// Key sequence for detaching from the container
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<String>,
    #[command(flatten)]
    flags: CreateFlags,
}

/// Create a container without starting it
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Streams to attach when the container starts: stdin, stdout or stderr
    #[arg(short, long, value_name = "STREAM", value_parser = STREAMS)]
    attach: Vec<String>,
    #[command(flatten)]
    flags: CreateFlags,
}

impl Create {
    /// Prints the container ID.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let stdin = self
            .attach
            .iter()
            .any(|name| name.eq_ignore_ascii_case("stdin"));
        let spec = self
            .flags
            .spec(stdin, Some(&self.attach))
            .or_exit(DAEMON_ERROR)?;
        out::line(&self.flags.create(session, &spec).await?);
        Ok(OK)
    }
}

impl Run {
    /// Exits with the container's exit code.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let streams = (!self.detach).then_some(&self.attach[..]);
        let spec = self
            .flags
            .spec(!self.detach, streams)
            .or_exit(DAEMON_ERROR)?;
        if self.detach && !self.attach.is_empty() {
            return Err(Error::invalid("`-d` conflicts with `-a`").into());
        }
        let keys = settings::detach_keys(self.detach_keys.as_deref()).or_exit(DAEMON_ERROR)?;
        let attaches = |stream: &str| {
            self.attach.is_empty()
                || self
                    .attach
                    .iter()
                    .any(|attaches| attaches.eq_ignore_ascii_case(stream))
        };
        let options = StdioOptions {
            stdin: spec.open_stdin && attaches("stdin"),
            stdout: attaches("stdout"),
            stderr: attaches("stderr"),
            tty: spec.tty,
            detach: keys,
            sig_proxy: self.sig_proxy,
        };
        if !self.detach {
            stdio::check_tty(&options)?;
        }
        let id = self
            .flags
            .create(session, &spec)
            .await
            .or_exit(DAEMON_ERROR)?;
        let host = session.host().await?;
        if !self.detach {
            return attach::start_attached(host, &id, &spec, options).await;
        }
        let started = container::start(&*host, &id, spec.auto_remove).await;
        if started.is_ok() && spec.publishes_ports() {
            ufw::warn(&*host, Some(&id)).await;
        }
        // Docker prints the ID even if the container does not start.
        out::line(&id);
        started.map(|()| OK)
    }
}

/// See [`own_name`].
fn with_own_names(session: &Session, mut spec: ContainerSpec) -> Result<ContainerSpec> {
    let mut names = Vec::from_iter(spec.volumes_from.iter_mut().map(|from| &mut from.container));
    if let NetworkMode::Container(name) = &mut spec.network_mode {
        names.push(name);
    }
    for mode in [&mut spec.pid, &mut spec.ipc] {
        if let NamespaceMode::Container(name) = mode {
            names.push(name);
        }
    }
    for name in names {
        *name = own_name(session, name)?;
    }
    Ok(spec)
}

impl CreateFlags {
    /// `streams` are the values of `--attach`, or `None` with `--detach`.
    fn spec(&self, attached: bool, streams: Option<&[String]>) -> Result<ContainerSpec> {
        let mut spec = spec::spec(self, attached, &crate::env_files::environment()?)?;
        let attaches = |name: &str, by_default: bool| {
            streams.is_some_and(|streams| {
                (by_default && streams.is_empty())
                    || streams
                        .iter()
                        .any(|stream| stream.eq_ignore_ascii_case(name))
            })
        };
        let flags = RunFlags {
            attach: [
                attaches("stdin", self.interactive),
                attaches("stdout", true),
                attaches("stderr", true),
            ],
            volumes: &self.volume,
            tmpfs: &self.tmpfs,
            security_opt: &self.security_opt,
            ipc: self.ipc.as_deref().unwrap_or_default(),
        };
        flags.record(&mut spec)?;
        Ok(spec)
    }

    /// Creates the container and writes `--cidfile`. Returns the ID.
    async fn create(&self, session: &Session, spec: &ContainerSpec) -> Result<String> {
        let cidfile = self.cidfile.as_deref().map(CidFile::reserve).transpose()?;
        let (host, name) = (session.host().await?, self.name.as_deref());
        let spec = &with_own_names(session, spec.clone())?;
        let id = container::create(&*host, name, spec, self.pull.into(), self.quiet).await?;
        if let Some(file) = cidfile {
            file.write(&id)?;
        }
        Ok(id)
    }
}
