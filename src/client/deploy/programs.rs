//! Finds and runs the executables behind Compose providers and models, on the client's host.
//!
//! An executable is found by name only: first as the Docker plugin `docker-<name>`, then in `PATH`. It gets
//! the project's variables, an empty stdin and its own process group, which is terminated if its step is
//! cancelled. Processes that it leaves running after a successful exit are not touched, because a provider
//! may start a long-running server.

use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::EXE_SUFFIX;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use orc_base::units::format_duration;
use orc_base::{Context, Error, Result, os};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::provider::invocation::{Invocation, ProgramStatus, metadata_invocation};
use orc_compose::provider::metadata::Metadata;
use orc_compose::provider::{ProgramRunner, models};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

/// Generous, because the user can always interrupt the command.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time allowed for the `metadata` subcommand.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LINE_BYTES: usize = 64 << 10;
const MAX_OUTPUT_BYTES: usize = 16 << 20;
const MAX_STDERR_TAIL_BYTES: usize = 2 << 10;
/// How long output is still read after the process exits. Its children may hold the pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Docker's system-wide plugin directories, searched after the user's own.
pub const PLUGIN_DIRS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// Runs executables found on the client's host.
pub struct LocalPrograms;

impl ProgramRunner for LocalPrograms {
    fn run<'a>(
        &'a self,
        invocation: &'a Invocation,
        on_line: &'a mut (dyn FnMut(&str) -> Result<()> + Send),
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let path = find(&invocation.program, &invocation.environment).ok_or_else(|| {
                Error::not_found(format!("`{}` not found on this host", invocation.program))
            })?;
            run(&path, invocation, RUN_TIMEOUT, on_line).await
        })
    }
}

/// Caches provider metadata, so that a command queries each provider once.
static METADATA_CACHE: Mutex<BTreeMap<String, ProgramStatus>> = Mutex::const_new(BTreeMap::new());

/// Finds the project's provider and model executables, with their metadata.
pub(crate) async fn find_all(project: &Project) -> BTreeMap<String, ProgramStatus> {
    let services = || project.services.values().chain(project.disabled.values());
    let program = |service: &Service| Some(service.provider.as_ref()?.program.clone());
    let providers: BTreeSet<String> = services().filter_map(program).collect();
    let uses_models = services().any(|service| !service.models.is_empty());
    if providers.is_empty() && !uses_models {
        return BTreeMap::new();
    }
    let mut cache = METADATA_CACHE.lock().await;
    let unknown = providers.iter().filter(|name| !cache.contains_key(*name));
    let queried =
        join_all(unknown.map(async |name| (name.clone(), query_metadata(project, name).await)))
            .await;
    cache.extend(queried);
    let mut found = cache.clone();
    if uses_models {
        let is_installed = find(models::PROGRAM, &project.environment).is_some();
        let program = match is_installed {
            true => ProgramStatus::Found(None),
            false => ProgramStatus::Missing,
        };
        found.insert(models::PROGRAM.into(), program);
    }
    found
}

async fn query_metadata(project: &Project, name: &str) -> ProgramStatus {
    let invocation = metadata_invocation(project, name);
    let Some(path) = find(name, &invocation.environment) else {
        return ProgramStatus::Missing;
    };
    let mut output = String::new();
    let mut on_line = |line: &str| {
        output.push_str(line);
        output.push('\n');
        Ok(())
    };
    // A provider that does not implement `metadata` may print anything. It is then assumed to accept any
    // option.
    match run(&path, &invocation, METADATA_TIMEOUT, &mut on_line).await {
        Ok(()) => ProgramStatus::Found(Metadata::parse(&output)),
        Err(error) => {
            tracing::debug!(%error, program = name, "provider returned no metadata");
            ProgramStatus::Found(None)
        }
    }
}

/// The path of the executable called `name`.
fn find(name: &str, environment: &BTreeMap<String, String>) -> Option<PathBuf> {
    let plugin = match name.starts_with("docker-") {
        true => name.to_owned(),
        false => format!("docker-{name}"),
    };
    let variable = |name: &str| environment.get(name).filter(|value| !value.is_empty());
    let config = variable("DOCKER_CONFIG").map(PathBuf::from).or_else(|| {
        let home = variable("HOME")?;
        Some(Path::new(home).join(".docker"))
    });
    let plugins = config
        .map(|config| config.join("cli-plugins"))
        .into_iter()
        .chain(PLUGIN_DIRS.map(PathBuf::from));
    let path = environment.get("PATH").map_or("", String::as_str);
    // A relative `PATH` entry would run an executable from the current directory.
    let directories = std::env::split_paths(path).filter(|directory| directory.is_absolute());
    let candidates = plugins.map(|directory| directory.join(format!("{plugin}{EXE_SUFFIX}")));
    let mut candidates = candidates
        .chain(directories.map(|directory| directory.join(format!("{name}{EXE_SUFFIX}"))));
    candidates.find(|file| is_executable(file))
}

pub fn is_executable(file: &Path) -> bool {
    std::fs::metadata(file)
        .is_ok_and(|metadata| metadata.is_file() && os::mode(&metadata) & 0o111 != 0)
}

/// Runs an executable to completion, and passes each line of its stdout to `on_line`.
async fn run(
    path: &Path,
    invocation: &Invocation,
    timeout: Duration,
    on_line: &mut (dyn FnMut(&str) -> Result<()> + Send),
) -> Result<()> {
    let mut child = os::new_process_group(&mut Command::new(path))
        .args(&invocation.arguments)
        .env_clear()
        .envs(&invocation.environment)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context(|| format!("start {}", path.display()))?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let mut running = ChildGuard { child };
    let mut stderr_tail = StderrTail::default();
    let status = tokio::time::timeout(timeout, async {
        let reading =
            async { tokio::try_join!(read_lines(stdout, on_line), stderr_tail.read_from(stderr)) };
        tokio::pin!(reading);
        tokio::select! {
            read_result = &mut reading => {
                read_result?;
                running.child.wait().await.context(|| "wait for the process")
            }
            status = running.child.wait() => {
                if let Ok(read_result) = tokio::time::timeout(DRAIN_TIMEOUT, reading).await {
                    read_result?;
                }
                status.context(|| "wait for the process")
            }
        }
    });
    let status = status.await.map_err(|_| {
        Error::timeout(format!(
            "process did not exit within {}",
            format_duration(timeout)
        ))
    })??;
    check_status(status, &stderr_tail)
}

fn check_status(status: ExitStatus, stderr_tail: &StderrTail) -> Result<()> {
    if status.success() {
        return Ok(());
    }
    let stderr_tail = stderr_tail.text();
    Err(Error::conflict(match stderr_tail.is_empty() {
        true => format!("process failed ({status})"),
        false => format!("process failed ({status}): {stderr_tail}"),
    }))
}

/// If dropped before the process exits, terminates its process group, and kills it after `GRACE_PERIOD`.
struct ChildGuard {
    child: Child,
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // `id` returns `None` once the process has been reaped.
        let Some(pid) = self.child.id() else {
            return;
        };
        os::terminate_group(pid);
        let started_at = std::time::Instant::now();
        while started_at.elapsed() < GRACE_PERIOD {
            if !matches!(self.child.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        os::kill_group(pid);
    }
}

async fn read_lines(
    stdout: Option<impl AsyncRead + Unpin>,
    on_line: &mut (dyn FnMut(&str) -> Result<()> + Send),
) -> Result<()> {
    let Some(mut stdout) = stdout else {
        return Ok(());
    };
    let mut line = Vec::new();
    let mut chunk = [0; 8 << 10];
    let mut total = 0;
    loop {
        let read = stdout
            .read(&mut chunk)
            .await
            .context(|| "read standard output")?;
        total += read;
        if total > MAX_OUTPUT_BYTES {
            return Err(Error::exhausted(format!(
                "output exceeds {} MiB",
                MAX_OUTPUT_BYTES >> 20
            )));
        }
        for byte in &chunk[..read] {
            match byte {
                b'\n' => {
                    on_line(&String::from_utf8_lossy(&line))?;
                    line.clear();
                }
                byte => line.push(*byte),
            }
            if line.len() > MAX_LINE_BYTES {
                return Err(Error::exhausted(format!(
                    "an output line exceeds {} KiB",
                    MAX_LINE_BYTES >> 10
                )));
            }
        }
        if read == 0 {
            return match line.is_empty() {
                true => Ok(()),
                false => on_line(&String::from_utf8_lossy(&line)),
            };
        }
    }
}

/// The last `MAX_STDERR_TAIL_BYTES` of a process's stderr.
#[derive(Default)]
struct StderrTail(Vec<u8>);

impl StderrTail {
    async fn read_from(&mut self, stderr: Option<impl AsyncRead + Unpin>) -> Result<()> {
        let Some(mut stderr) = stderr else {
            return Ok(());
        };
        let mut chunk = [0; 4 << 10];
        loop {
            let read = stderr.read(&mut chunk).await;
            let read = read.context(|| "read standard error")?;
            if read == 0 {
                return Ok(());
            }
            self.0.extend_from_slice(&chunk[..read]);
            let surplus = self.0.len().saturating_sub(MAX_STDERR_TAIL_BYTES);
            self.0.drain(..surplus);
        }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn invocation(script: &str) -> Invocation {
        Invocation {
            program: "sh".into(),
            arguments: vec!["-c".into(), script.into()],
            environment: [("GREETING".to_owned(), "hello".to_owned())].into(),
        }
    }

    /// Returns a script's output lines and its result.
    async fn run_script(script: &str, timeout: Duration) -> (Vec<String>, Result<()>) {
        let mut lines = Vec::new();
        let mut on_line = |line: &str| {
            lines.push(line.to_owned());
            match line {
                "stop" => Err(Error::conflict("told to")),
                _ => Ok(()),
            }
        };
        let result = run(
            Path::new("/bin/sh"),
            &invocation(script),
            timeout,
            &mut on_line,
        )
        .await;
        (lines, result)
    }

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn streams_stdout_and_reports_stderr_on_failure() {
        let (lines, result) = run_script("echo $GREETING $HOME; printf end", TIMEOUT).await;
        assert_eq!(lines, ["hello", "end"]);
        result.unwrap();
        let (_, result) = run_script("echo why >&2; exit 3", TIMEOUT).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains("3") && error.contains("why"), "{error}");
    }

    #[tokio::test]
    async fn background_children_do_not_delay_exit() {
        let script = "echo one; (sleep 20; echo late) & exit 0";
        let (lines, result) = run_script(script, TIMEOUT).await;
        result.unwrap();
        assert_eq!(lines, ["one"]);
    }

    #[tokio::test]
    async fn enforces_timeout_and_output_limits() {
        let (_, result) = run_script("exec sleep 60", Duration::from_millis(100)).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("did not exit within")
        );
        let (_, result) = run_script("head -c 100000 /dev/zero; sleep 60", TIMEOUT).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("an output line exceeds")
        );
        let (_, result) = run_script("yes", TIMEOUT).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("output exceeds 16 MiB")
        );
        let (_, result) = run_script("trap '' TERM; echo stop; sleep 60", TIMEOUT).await;
        assert!(result.unwrap_err().to_string().contains("told to"));
    }

    #[test]
    fn prefers_docker_plugin_over_path() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        std::fs::create_dir_all(at("docker/cli-plugins")).unwrap();
        std::fs::create_dir_all(at("bin")).unwrap();
        let create = |path: &str, mode: u32| {
            std::fs::write(at(path), "").unwrap();
            std::fs::set_permissions(at(path), std::fs::Permissions::from_mode(mode)).unwrap();
        };
        create("bin/cloud", 0o755);
        create("bin/data", 0o644);
        let mut environment = BTreeMap::from([
            ("PATH".to_owned(), format!("bin:{}", at("bin").display())),
            (
                "DOCKER_CONFIG".to_owned(),
                at("docker").display().to_string(),
            ),
        ]);
        assert_eq!(find("cloud", &environment), Some(at("bin/cloud")));
        assert_eq!(find("data", &environment), None);
        create("docker/cli-plugins/docker-cloud", 0o755);
        let plugin = at("docker/cli-plugins/docker-cloud");
        assert_eq!(find("cloud", &environment), Some(plugin));
        environment.remove("DOCKER_CONFIG");
        environment.insert("PATH".to_owned(), "bin:.".to_owned());
        assert_eq!(find("cloud", &environment), None);
    }
}
