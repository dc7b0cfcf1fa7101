//! Reaches a daemon through the system's `ssh`, which runs `orc system dial-stdio` on its host.
//!
//! One `ssh` process carries all connections of a command in a [`Tunnel`]. So the user authenticates
//! once, and sshd's `MaxSessions` and `MaxStartups` do not limit how many logs can be followed.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Context, Error, Result, os};
use orc_docker_api::client::Dial;
use orc_docker_api::tunnel::{Tunnel, relay};
use orc_host::container::sandbox::Connection;
use orc_terminal::out;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::remote::address::SshAddress;

/// Includes the time that the user takes to answer ssh's prompts.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(300);
/// How long ssh may take to exit after it has closed its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The `ConnectTimeout` for a user who has set none.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long ssh may take to print its configuration.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(5);

/// Like `scp`, these turn off what a user configures for interactive logins.
const OPTIONS: [&str; 4] = [
    "ClearAllForwardings=yes",
    "PermitLocalCommand=no",
    "RemoteCommand=none",
    "ServerAliveInterval=30",
];

pub(crate) struct Ssh {
    url: String,
    address: SshAddress,
    connect_timeout: Duration,
    session: Mutex<Option<(Tunnel, Child)>>,
}

impl Ssh {
    pub(crate) fn new(url: &str, address: SshAddress, connect_timeout: Option<Duration>) -> Self {
        Self {
            url: url.to_owned(),
            address,
            connect_timeout: connect_timeout.unwrap_or(CONNECT_TIMEOUT),
            session: Mutex::default(),
        }
    }

    /// Returns the open tunnel, or starts a new one, which comes with a connection to the daemon.
    async fn tunnel(&self) -> Result<(Tunnel, Option<Box<dyn Connection>>)> {
        let mut session = self.session.lock().await;
        if let Some((tunnel, _)) = session.as_ref().filter(|(tunnel, _)| !tunnel.is_closed()) {
            return Ok((tunnel.clone(), None));
        }
        let (tunnel, connection, child) = self
            .start()
            .await
            .context(|| format!("connect to {self}"))?;
        *session = Some((tunnel.clone(), child));
        Ok((tunnel, connection))
    }

    async fn start(&self) -> Result<(Tunnel, Option<Box<dyn Connection>>, Child)> {
        let mut child = spawn(&mut self.command().await)?;
        let pipes = child.stdout.take().zip(child.stdin.take());
        let (output, input) = pipes.ok_or_else(|| Error::internal("ssh has no pipes"))?;
        match timeout(LOGIN_TIMEOUT, Tunnel::open(tokio::io::join(output, input))).await {
            Ok(Ok((tunnel, connection))) => return Ok((tunnel, connection, child)),
            Ok(Err(_)) => {}
            Err(_) => {
                let seconds = LOGIN_TIMEOUT.as_secs();
                return Err(Error::timeout(format!("no response within {seconds}s")));
            }
        }
        // `ssh` has already printed the cause to standard error.
        let status = timeout(EXIT_TIMEOUT, child.wait()).await;
        Err(Error::unavailable(match status.ok().and_then(|status| status.ok()?.code()) {
            Some(255) => "ssh could not connect or log in".to_owned(),
            Some(127) => "`orc` is not in the PATH of the remote user: install it with `orc context install CONTEXT`".to_owned(),
            Some(code @ 1..) => format!("`orc system dial-stdio` exited with status {code} on the remote host"),
            _ => "unexpected output from the remote host: its login scripts must not print anything".to_owned(),
        }))
    }

    async fn command(&self) -> Command {
        let mut command = command_with_timeout(&self.address, self.connect_timeout).await;
        // The remote user's current context must not redirect the connection to a third host.
        let daemon = match &self.address.socket {
            Some(socket) => format!("--host {}", quote(&format!("unix://{socket}"))),
            None => "--context default".to_owned(),
        };
        command.arg(format!("orc {daemon} system dial-stdio --multiplex"));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        // The connection must survive Ctrl-C, because the command may still have to stop containers.
        os::ignore_interrupt(&mut command);
        command
    }
}

/// The `ssh` command line without the remote command.
pub(crate) async fn command(address: &SshAddress) -> Command {
    command_with_timeout(address, CONNECT_TIMEOUT).await
}

async fn command_with_timeout(address: &SshAddress, connect_timeout: Duration) -> Command {
    // Windows' OpenSSH before 8.5 always waits for the whole timeout.
    if !cfg!(windows)
        && let Some(config) = effective_config(address).await
        && needs_timeout(&config, orc_terminal::terminal::stderr_is_terminal())
    {
        let option = format!("ConnectTimeout={}", connect_timeout.as_secs());
        return command_with(&["-o", &option], address);
    }
    command_with(&[], address)
}

/// The user's settings for this host. `ssh -G` does not connect.
async fn effective_config(address: &SshAddress) -> Option<String> {
    let mut command = command_with(&["-G"], address);
    // A wrapper that ignores `-G` must not open a shell.
    command.arg("true").stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(CONFIG_TIMEOUT, command.output()).await.ok()?.ok()?;
    String::from_utf8(output.stdout).ok()
}

/// A timeout would override the user's own, and would run while they answer the prompts of a jump host.
fn needs_timeout(config: &str, is_interactive: bool) -> bool {
    let has = |setting: &str| config.lines().any(|line| line.starts_with(setting));
    let may_prompt = is_interactive && (has("proxyjump ") || has("proxycommand "));
    has("connecttimeout none") && !may_prompt
}

fn command_with(flags: &[&str], address: &SshAddress) -> Command {
    let SshAddress {
        user, host, port, ..
    } = address;
    let mut command = Command::new("ssh");
    command.args(flags).arg("-T");
    for option in OPTIONS {
        command.args(["-o", option]);
    }
    if let Some(user) = user {
        command.args(["-l", user.as_str()]);
    }
    if let Some(port) = port {
        command.arg("-p").arg(port.to_string());
    }
    command.args(["--", host.as_str()]);
    command
}

pub(crate) fn spawn(command: &mut Command) -> Result<Child> {
    command.spawn().map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            Error::unavailable("ssh is not installed: install the OpenSSH client")
        }
        _ => Error::from(error).within("run ssh"),
    })
}

/// Quotes one argument for the remote user's shell.
pub(crate) fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[async_trait]
impl Dial for Ssh {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let connection = match self.tunnel().await? {
            (_, Some(connection)) => Ok(connection),
            (tunnel, None) => tunnel.connect(None).await,
        };
        connection.context(|| format!("connect to {self}"))
    }

    fn is_remote(&self) -> bool {
        true
    }

    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        let (tunnel, _) = self.tunnel().await?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.context(|| format!("listen on loopback to forward {address}"))?;
        let local = listener.local_addr()?;
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                match tunnel.connect(Some(address)).await {
                    Ok(server) => {
                        let _ = client.set_nodelay(true);
                        tokio::spawn(relay(client, server));
                    }
                    Err(error) => out::warning(&format!("forward a connection over SSH: {error}")),
                }
            }
        });
        Ok(local)
    }
}

impl fmt::Display for Ssh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

#[test]
fn only_the_settings_for_interactive_logins_are_overridden() {
    let command = command_with(&[], &"ann@prod.example".parse().unwrap());
    let line = format!("{:?}", command.as_std());
    for option in [
        "RemoteCommand=none",
        "ClearAllForwardings=yes",
        "PermitLocalCommand=no",
    ] {
        assert!(line.contains(option), "{line}");
    }
    assert!(!line.contains("ConnectTimeout"), "{line}");
}

#[test]
fn the_default_timeout_yields_to_the_user() {
    for (config, in_script, at_terminal) in [
        ("proxyusefdpass no\nconnecttimeout none", true, true),
        ("connecttimeout 90", false, false),
        ("connecttimeout none\nproxyjump gate", true, false),
        ("connecttimeout none\nproxycommand login %h", true, false),
        ("", false, false),
    ] {
        assert_eq!(needs_timeout(config, false), in_script, "{config}");
        assert_eq!(needs_timeout(config, true), at_terminal, "{config}");
    }
}
