//! A host that is being provisioned, by running `host.sh` on it as root, locally or over SSH.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use orc_base::{Context, Error, Result};
use orc_host::swarm::{Membership, Node, NodeState};
use orc_terminal::{escape, out};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::provision::binary::Binary;
use crate::remote::address::SshAddress;
use crate::remote::ssh;

const SCRIPT: &str = include_str!("host.sh");
const AS_ROOT: &str = r#"[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@""#;
/// Includes ssh's prompts, and an upload over a slow link.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The node labels that hold its SSH login.
pub(super) const SSH_LABELS: [&str; 3] = ["orc.ssh.user", "orc.ssh.host", "orc.ssh.port"];

/// The parts of a login that are valid label values. The user's SSH configuration has to supply the others.
pub(super) fn labels(login: &SshAddress) -> impl Iterator<Item = (String, String)> + use<> {
    let values = [
        login.user.clone(),
        Some(login.host.clone()),
        login.port.map(|port| port.to_string()),
    ];
    let is_valid = |value: &String| {
        value.len() < 64
            && value.trim_matches(['.', '_', '-']) == value
            && value
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    SSH_LABELS
        .into_iter()
        .zip(values)
        .filter_map(move |(key, value)| Some((key.to_owned(), value.filter(is_valid)?)))
}

/// The `key=value` output of the script's `probe` command.
pub(super) struct HostFacts(BTreeMap<String, String>);

impl HostFacts {
    pub(super) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub(super) fn has_binary(&self, binary: &Binary) -> bool {
        self.get("digest") == binary.digest.hex()
    }

    pub(super) fn require_linux(&self) -> Result<()> {
        let system = self.get("system");
        if system.starts_with("Linux ") {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "the daemon needs Linux, but this host runs `{system}`"
        )))
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        !matches!(self.get("state"), "" | "inactive")
    }

    /// The output of `uname -m`.
    pub(super) fn architecture(&self) -> &str {
        self.get("system").rsplit(' ').next().unwrap_or_default()
    }

    /// Also compares the address: IDs are derived from names, so a node of another cluster can have the same
    /// ID.
    pub(super) fn is_node(&self, node: &Node) -> bool {
        self.get("id") == node.id && self.get("address").parse().ok() == node.address
    }
}

/// `None` is the local host. Other hosts are reached through `ssh`, with the user's configuration and known
/// hosts.
pub(super) struct TargetHost(pub(super) Option<SshAddress>);

impl TargetHost {
    pub(super) async fn probe(&self) -> Result<HostFacts> {
        let output = self.run(&["probe"], b"").await;
        let output =
            output.context(|| "check the host, as root or through sudo without a password")?;
        let pairs = output.lines().filter_map(|line| line.split_once('='));
        Ok(HostFacts(
            pairs
                .map(|(key, value)| (key.to_owned(), escape::line(value).to_string()))
                .collect(),
        ))
    }

    pub(super) async fn install(&self, binary: &Binary) -> Result<()> {
        self.run(&["install", binary.digest.hex()], &binary.bytes)
            .await
            .map(drop)
            .context(|| "install orc")
    }

    /// Installs the binary unless the host has it, and starts its daemon as a service.
    pub(super) async fn set_up(
        &self,
        name: &str,
        facts: &HostFacts,
        binary: &Binary,
    ) -> Result<()> {
        if !facts.has_binary(binary) {
            out::note(&format!("Installing orc on {name}"));
            self.install(binary).await?;
        }
        self.restart(true).await?;
        if facts.get("systemd").is_empty() {
            out::warning(&format!(
                "{name} does not run systemd: configure its init system to run `orc daemon run` at boot"
            ));
        }
        Ok(())
    }

    /// Lets a login with sudo use the daemon's socket.
    pub(super) async fn admit_login(&self) -> Result<()> {
        self.run(&["admit"], b"")
            .await
            .map(drop)
            .context(|| "add the user to the group orc")
    }

    /// With `enable`, also enables the daemon as a system service.
    pub(super) async fn restart(&self, enable: bool) -> Result<()> {
        let mode = if enable { "enable" } else { "keep" };
        self.run(&["restart", mode], b"")
            .await
            .map(drop)
            .context(|| "restart the daemon")
    }

    /// Runs orc on the host. `secret` is passed on standard input, which keeps it out of process lists.
    pub(super) async fn run_orc(&self, arguments: &[&str], secret: &str) -> Result<String> {
        let input = format!("{secret}\n");
        self.run(&[&["run"], arguments].concat(), input.as_bytes())
            .await
    }

    async fn run(&self, arguments: &[&str], input: &[u8]) -> Result<String> {
        let words = ["sh", "-c", AS_ROOT, "sh", "sh", "-c", SCRIPT, "sh"]
            .iter()
            .chain(arguments);
        let line = Vec::from_iter(words.map(|word| ssh::quote(word))).join(" ");
        let mut command = match &self.0 {
            Some(address) => ssh::command(address).await,
            None => Command::new("sh"),
        };
        command.args(self.0.is_none().then_some("-c")).arg(line);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut child = ssh::spawn(&mut command)?;
        let (output, stderr) = (read(child.stdout.take()), read(child.stderr.take()));
        let stdin = child.stdin.take();
        let write = async {
            if let Some(mut stdin) = stdin {
                // If the command stops reading, its exit status reports why.
                let _ = stdin.write_all(input).await;
                let _ = stdin.flush().await;
            }
            Ok(())
        };
        let result = timeout(STEP_TIMEOUT, async {
            tokio::try_join!(write, output, stderr, child.wait())
        })
        .await;
        let ((), output, stderr, status) = result.map_err(|_| {
            Error::timeout(format!("no response within {}s", STEP_TIMEOUT.as_secs()))
        })??;
        if status.success() {
            return Ok(output);
        }
        let lines = Vec::from_iter(
            stderr
                .lines()
                .map(|line| escape::line(line.trim_start_matches("orc: ")).to_string()),
        );
        Err(Error::unavailable(if lines.is_empty() {
            status.to_string()
        } else {
            lines.join(" ")
        }))
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Waits until the cluster lists the node as ready with `version`. A manager must also serve requests itself.
pub(super) async fn wait_until_ready(
    membership: &dyn Membership,
    host: &TargetHost,
    name: &str,
    version: &str,
    max_wait: Duration,
) -> Result<Node> {
    let check = async || {
        let node = membership
            .nodes()
            .await?
            .into_iter()
            .find(|node| node.name == name);
        let node = node.ok_or_else(|| Error::not_found("the cluster does not list it"))?;
        if node.state != NodeState::Ready || node.engine_version != version {
            return Err(Error::unavailable(format!(
                "it has not reported as ready with version {version}"
            )));
        }
        // A node counts as ready until its heartbeat expires.
        let state = host
            .run_orc(
                &[
                    "info",
                    "--format",
                    "{{.Swarm.Error}} {{.Swarm.LocalNodeState}}",
                ],
                "",
            )
            .await?;
        if !state.trim_end().ends_with(" active") {
            return Err(Error::unavailable(escape::line(state.trim()).to_string()));
        }
        if node.spec.is_manager {
            host.run_orc(&["node", "ls", "--quiet"], "").await?;
        }
        Ok(node)
    };
    let (deadline, mut last_error) = (Instant::now() + max_wait, Error::timeout("no response"));
    while let Ok(checked) = timeout_at(deadline, check()).await {
        match checked {
            Ok(node) => return Ok(node),
            Err(error) => last_error = error,
        }
        if timeout_at(deadline, sleep(POLL_INTERVAL)).await.is_err() {
            break;
        }
    }
    Err(Error::timeout(format!(
        "not ready after {}s: {last_error}: run `orc doctor` on it",
        max_wait.as_secs()
    )))
}
