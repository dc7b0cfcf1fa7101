//! A harness that runs the real docker CLI against a test server. Tests fail if the CLI is not installed.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::tests::support::Server;

pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The docker CLI, pointed at a test server.
pub(crate) struct Docker<'a> {
    server: &'a Server,
    pub(crate) config: tempfile::TempDir,
}

pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl<'a> Docker<'a> {
    /// Panics if the docker CLI is missing. `make deps-test` installs it.
    pub(crate) async fn new(server: &'a Server) -> Self {
        let found = Command::new("docker").arg("--version").output().await;
        let found = found.is_ok_and(|output| output.status.success());
        assert!(found, "`docker` is not installed: run `make deps-test`");
        Self {
            server,
            config: tempfile::tempdir().unwrap(),
        }
    }

    /// Builds a command without spawning it.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env(
                "DOCKER_HOST",
                format!("unix://{}", self.server.socket.display()),
            )
            .env("DOCKER_CONFIG", self.config.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    /// Runs a command to completion.
    pub(crate) async fn run(&self, args: &[&str]) -> CommandOutput {
        let output = tokio::time::timeout(COMMAND_TIMEOUT, self.command(args).output()).await;
        decode_output(
            &output
                .unwrap_or_else(|_| panic!("docker {args:?} timed out"))
                .unwrap(),
        )
    }

    /// Runs a command with `input` on its stdin, followed by EOF.
    pub(crate) async fn run_with_stdin(&self, args: &[&str], input: &[u8]) -> CommandOutput {
        let mut child = self.command(args).stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input).await.unwrap();
        drop(stdin);
        let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await;
        decode_output(
            &output
                .unwrap_or_else(|_| panic!("docker {args:?} timed out"))
                .unwrap(),
        )
    }

    /// Asserts that the command succeeds, and returns its stdout.
    pub(crate) async fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args).await;
        assert_eq!(
            output.code, 0,
            "docker {args:?}: {}{}",
            output.stdout, output.stderr
        );
        output.stdout
    }

    /// Asserts that the command exits with `code` and prints `message` to stderr.
    pub(crate) async fn assert_fails(&self, args: &[&str], code: i32, message: &str) {
        let output = self.run(args).await;
        assert_eq!(
            output.code, code,
            "docker {args:?}: {}{}",
            output.stdout, output.stderr
        );
        assert!(
            output.stderr.contains(message),
            "docker {args:?}: {}",
            output.stderr
        );
    }
}

pub(crate) fn decode_output(output: &Output) -> CommandOutput {
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
