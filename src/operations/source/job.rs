//! Runs a job in `orc source job`, which ends when its standard input closes. So it never outlives the daemon.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use orc_base::fs::{self, Durability};
use orc_base::task::blocking;
use orc_base::{Context, Error, Result, os};
use orc_compose::grants;
use orc_compose::load::sops;
use orc_docker_api::sources::{
    CHECKOUT_DIR, HOST_VARIABLE, Job, REPORT_FILE, Report, Secrets, Source, USER,
};
use orc_notation::git::Repository;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;

/// For fetches and for the project's lock, besides the release and its rollback.
const EXTRA_TIME: Duration = Duration::from_hours(1);
/// A helper of `git` or `ssh` may stay in the background with the pipe.
const DRAIN_TIME: Duration = Duration::from_secs(1);
const MAX_LINE_BYTES: u64 = 16 << 10;
const MAX_REPORT_BYTES: u64 = 4 << 20;
/// In the job's directory, while it runs.
const SSH_KEY: &str = "ssh-key";
const KNOWN_HOSTS: &str = "known-hosts";
const CREDENTIAL_HELPER: &str = r#"!f() { [ "$1" != get ] || printf 'username=%s\npassword=%s\n' "$SOURCE_USER" "$SOURCE_PASSWORD"; }; f"#;
/// A daemon that runs in a shell has that user's variables.
const CLIENT_VARIABLES: [&str; 5] = [
    "COMPOSE_",
    "ORC_CONTEXT",
    "ORC_ENV",
    "ORC_KUBECONFIG",
    "SUDO_USER",
];

/// What all jobs of a daemon share.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) socket: PathBuf,
    /// The variables that give `git` the daemon's proxies.
    pub(crate) proxies: Vec<(&'static str, String)>,
}

struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.0.into_iter().for_each(os::kill_group);
    }
}

/// Fails if the job ends without a report.
pub(crate) async fn run(runner: &Runner, job: &Job, output: impl FnMut(&str)) -> Result<Report> {
    fs::create_dir_all(&job.directory, 0o700)?;
    clean(job).await?;
    let limit = job.source.settings.timeout() * 2 + EXTRA_TIME;
    let report = tokio::time::timeout(limit, spawn(runner, job, output)).await;
    clean(job).await?;
    report
        .map_err(|_| Error::timeout(format!("the job did not end within {}s", limit.as_secs())))?
}

pub(crate) async fn clean(job: &Job) -> Result<()> {
    for name in [REPORT_FILE, SSH_KEY, KNOWN_HOSTS] {
        fs::remove_file(&job.directory.join(name))?;
    }
    let checkout = job.directory.join(CHECKOUT_DIR);
    blocking(move || fs::remove_dir_all(&checkout)).await
}

async fn spawn(runner: &Runner, job: &Job, mut output: impl FnMut(&str)) -> Result<Report> {
    let (reader, writer) = std::io::pipe()?;
    let mut child = command(runner, job)?
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()
        .context(|| "start the job")?;
    let (_group, mut stdin) = (ProcessGroup(child.id()), child.stdin.take());
    if let Some(stdin) = &mut stdin {
        stdin
            .write_all((serde_json::to_string(job)? + "\n").as_bytes())
            .await?;
    }
    let mut reader = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?);
    let copy = async {
        let mut line = Vec::new();
        while let Ok(1..) = (&mut reader)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
            .await
        {
            output(&String::from_utf8_lossy(&line));
            line.clear();
        }
    };
    tokio::select! {
        () = copy => {}
        () = async { _ = child.wait().await; tokio::time::sleep(DRAIN_TIME).await } => {}
    }
    let status = child.wait().await?;
    if !status.success() {
        return Err(Error::unavailable(format!("the job ended with {status}")));
    }
    Ok(Report {
        known_hosts: std::fs::read_to_string(job.directory.join(KNOWN_HOSTS)).ok(),
        ..fs::read_json(&job.directory.join(REPORT_FILE), MAX_REPORT_BYTES)?
    })
}

pub(crate) fn sops_variable(source: &Source, secrets: &Secrets) -> Option<(&'static str, String)> {
    let key = secrets.sops_key.clone();
    if source.settings.grants.contains(grants::SOPS) {
        Some(("SOPS_AGE_KEY", key?))
    } else {
        Some((sops::ONLY_KEY, key.unwrap_or_default()))
    }
}

/// Without credentials of its own, a source uses the Git and SSH settings of the daemon's user.
fn command(runner: &Runner, job: &Job) -> Result<Command> {
    let (mut command, secrets) = (Command::new("/proc/self/exe"), &job.secrets);
    let repository = job.source.settings.repository.parse::<Repository>()?;
    os::new_process_group(&mut command)
        .arg0("orc")
        .args([
            "--host",
            &format!("unix://{}", runner.socket.display()),
            "source",
            "job",
        ])
        .current_dir("/")
        .envs(sops_variable(&job.source, secrets))
        // An empty value would turn off Git's own `ALL_PROXY`.
        .envs(
            runner
                .proxies
                .iter()
                .filter(|(_, value)| !value.is_empty())
                .cloned(),
        )
        .env("USER", USER);
    for (name, _) in os::env_vars() {
        if CLIENT_VARIABLES
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            command.env_remove(name);
        }
    }
    if let Some(key) = &secrets.ssh_key {
        let known_hosts = secrets.known_hosts.as_deref();
        for (name, text) in [
            (SSH_KEY, key.as_str()),
            (KNOWN_HOSTS, known_hosts.unwrap_or_default()),
        ] {
            fs::write_atomic(
                &job.directory.join(name),
                text.as_bytes(),
                Durability::Process,
            )?;
        }
        let checking = if known_hosts.is_some() {
            "yes"
        } else {
            "accept-new"
        };
        command.env(HOST_VARIABLE, repository.host()).env("SOURCE_DIRECTORY", &job.directory).env("GIT_SSH_COMMAND", format!(
            "ssh -i \"$SOURCE_DIRECTORY/{SSH_KEY}\" -o \"UserKnownHostsFile='$SOURCE_DIRECTORY/{KNOWN_HOSTS}'\" \
             -o StrictHostKeyChecking={checking} -o HashKnownHosts=no -o IdentitiesOnly=yes -o BatchMode=yes \
             -o ControlPath=none -o ConnectTimeout=30 -o ServerAliveInterval=30"
        ));
    }
    if let Some(token) = &secrets.token {
        // Git binds a helper to its host, also across redirects. Submodules and LFS objects have other paths.
        let key = format!("credential.{}.helper", repository.origin());
        let (user, password) = token.split_once(':').unwrap_or(("x-access-token", token));
        command.envs([
            ("GIT_CONFIG_COUNT", "2"),
            // Otherwise the user's own helpers would answer first, or store the token.
            ("GIT_CONFIG_KEY_0", &key),
            ("GIT_CONFIG_VALUE_0", ""),
            ("GIT_CONFIG_KEY_1", &key),
            ("GIT_CONFIG_VALUE_1", CREDENTIAL_HELPER),
            ("SOURCE_USER", user),
            ("SOURCE_PASSWORD", password),
        ]);
    }
    Ok(command)
}
