//! Runs Docker credential helpers (`docker-credential-…`): `get`, `list`, `store` and `erase`.
//!
//! `helper_path` decides which executable may be run. A helper's output size and run time are bounded.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use orc_base::{Context, Error, Result};
use orc_host::image::Credentials;

use crate::client::errors::sanitize;
use crate::credentials::helper_path::Helper;
use crate::credentials::secrets;

const MAX_HELPER_BYTES: u64 = 64 << 10;
/// The username that marks the secret as an identity token.
const TOKEN_USERNAME: &str = "<token>";
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for EOF on stderr, which an agent started by the helper may keep open.
const STDERR_GRACE: Duration = Duration::from_millis(200);

/// Returns the credentials for `server`, or `None` if the helper has none.
pub(crate) async fn get(program: &Helper, server: &str) -> Result<Option<Credentials>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Reply {
        #[serde(default, alias = "username")]
        username: String,
        #[serde(alias = "secret")]
        secret: String,
    }

    let Some(output) = run(program, "get", server.as_bytes(), &[]).await? else {
        return Ok(None);
    };
    let reply: Reply = serde_json::from_slice(&output)
        .map_err(|_| Error::invalid("the credential helper returned invalid JSON"))?;
    Ok(Some(match reply.username.as_str() {
        TOKEN_USERNAME => Credentials {
            identity_token: reply.secret,
            ..Credentials::default()
        },
        _ => Credentials::basic(reply.username, reply.secret),
    }))
}

/// The servers that the helper has credentials for.
pub(crate) async fn list(program: &Helper) -> Result<Vec<String>> {
    let output = run(program, "list", b"", &[]).await?.unwrap_or_default();
    let users: BTreeMap<String, String> = serde_json::from_slice(&output)?;
    Ok(users.into_keys().collect())
}

pub(crate) async fn store(program: &Helper, server: &str, credentials: &Credentials) -> Result<()> {
    let (username, secret) = match credentials.identity_token.as_str() {
        "" => (credentials.username.as_str(), &credentials.password),
        _ => (TOKEN_USERNAME, &credentials.identity_token),
    };
    let input = json!({"ServerURL": server, "Username": username, "Secret": secret});
    run(
        program,
        "store",
        input.to_string().as_bytes(),
        &secrets(credentials),
    )
    .await
    .map(drop)
}

/// Erases the credentials for `server`. Succeeds if there are none.
pub(crate) async fn erase(program: &Helper, server: &str) -> Result<()> {
    run(program, "erase", server.as_bytes(), &[])
        .await
        .map(drop)
}

/// Returns the helper's stdout, or `None` if it reports that the credentials were not found.
async fn run(
    program: &Helper,
    action: &str,
    input: &[u8],
    secrets: &[String],
) -> Result<Option<Vec<u8>>> {
    let path = program.locate()?;
    let call = spawn_and_wait(&path, action, input, secrets);
    let result = tokio::time::timeout(HELPER_TIMEOUT, call).await;
    let result = result.unwrap_or_else(|_| {
        Err(Error::timeout(format!(
            "timed out after {}s",
            HELPER_TIMEOUT.as_secs()
        )))
    });
    result.context(|| format!("run {}", path.display()))
}

async fn spawn_and_wait(
    program: &Path,
    action: &str,
    input: &[u8],
    secrets: &[String],
) -> Result<Option<Vec<u8>>> {
    let mut child = tokio::process::Command::new(program)
        .arg(action)
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the helper does not read its input, its exit status reports the failure.
        let _ = stdin.write_all(input).await;
    }
    let mut errors = Vec::new();
    let stderr = child.stderr.take();
    let mut read_errors = Box::pin(async {
        if let Some(stderr) = stderr {
            let mut limited = stderr.take(MAX_HELPER_BYTES);
            while let Ok(1..) = limited.read_buf(&mut errors).await {}
            let _ = tokio::io::copy(limited.get_mut(), &mut tokio::io::sink()).await;
        }
    });
    let mut exit = std::pin::pin!(wait(child));
    let (status, output) = tokio::select! {
        () = &mut read_errors => exit.await?,
        exited = &mut exit => {
            let _ = tokio::time::timeout(STDERR_GRACE, &mut read_errors).await;
            exited?
        }
    };
    drop(read_errors);
    if status.success() {
        return Ok(Some(output));
    }
    // The protocol puts errors on stdout; gcloud and shell scripts use stderr. JSON output is dropped because
    // it may hold a secret.
    let output = String::from_utf8_lossy(&output);
    let output = output.split('{').next().unwrap_or_default().trim();
    let message = format!("{output} {}", String::from_utf8_lossy(&errors));
    if message.contains("credentials not found") {
        return Ok(None);
    }
    Err(Error::denied(match sanitize(&message, secrets).as_str() {
        "" => format!("failed with {status}"),
        message => format!("{message} ({status})"),
    }))
}

/// Returns the exit status and stdout.
async fn wait(mut child: tokio::process::Child) -> Result<(ExitStatus, Vec<u8>)> {
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        let mut limited = stdout.take(MAX_HELPER_BYTES + 1);
        limited.read_to_end(&mut output).await?;
    }
    if output.len() as u64 > MAX_HELPER_BYTES {
        return Err(Error::exhausted(format!(
            "output exceeds {MAX_HELPER_BYTES} bytes"
        )));
    }
    Ok((child.wait().await?, output))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use orc_base::Kind;

    use super::*;

    /// Creates a helper that runs `script`.
    fn helper(script: &str, mode: u32) -> (tempfile::TempDir, Helper) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("docker-credential-fake");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
        (dir, Helper::Path(path))
    }

    #[tokio::test]
    async fn store_get_erase_round_trip() {
        let script = "d=${0%/*}; case $1 in
            store) cat > $d/kept;;
            get) read s; [ -e $d/kept ] || { echo credentials not found in native keychain; exit 1; }; cat $d/kept;;
            erase) rm $d/kept;; esac";
        let (_dir, program) = helper(script, 0o755);
        assert_eq!(get(&program, "x.example").await.unwrap(), None);
        let ann = Credentials::basic("ann", "s3cr3t");
        store(&program, "x.example", &ann).await.unwrap();
        assert_eq!(get(&program, "x.example").await.unwrap(), Some(ann));
        let token = Credentials {
            identity_token: "refresh".into(),
            ..Credentials::default()
        };
        store(&program, "x.example", &token).await.unwrap();
        assert_eq!(get(&program, "x.example").await.unwrap(), Some(token));
        erase(&program, "x.example").await.unwrap();
        assert_eq!(get(&program, "x.example").await.unwrap(), None);
    }

    #[tokio::test]
    async fn rejects_helper_writable_by_others() {
        let (dir, program) = helper("touch ${0%/*}/ran", 0o777);
        assert_eq!(get(&program, "x").await.unwrap_err().kind(), Kind::Denied);
        let Helper::Path(path) = &program else {
            unreachable!()
        };
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
        assert_eq!(get(&program, "x").await.unwrap_err().kind(), Kind::Denied);
        rustix::fs::chown(dir.path(), Some(rustix::fs::Uid::from_raw(1000)), None).unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        assert_eq!(get(&program, "x").await.unwrap_err().kind(), Kind::Denied);
        rustix::fs::chown(dir.path(), Some(rustix::fs::Uid::ROOT), None).unwrap();
        let relative = Helper::Path("docker-credential-fake".into());
        assert_eq!(get(&relative, "x").await.unwrap_err().kind(), Kind::Denied);
        assert!(!dir.path().join("ran").exists());
    }

    #[tokio::test]
    async fn invalid_output_is_rejected_and_not_quoted() {
        for (script, kind) in [
            ("echo s3cr3t", Kind::Invalid),
            ("echo '{\"Username\": 1}'", Kind::Invalid),
            ("echo '{\"Secret\": \"s3cr3t\"}'; exit 3", Kind::Denied),
            ("cat /dev/zero", Kind::Exhausted),
        ] {
            let (_dir, program) = helper(script, 0o755);
            let error = get(&program, "x").await.unwrap_err();
            assert_eq!(error.kind(), kind, "{script}: {error}");
            assert!(!error.to_string().contains("s3cr3t"), "{error}");
        }
    }
}
