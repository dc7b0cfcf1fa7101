//! Reads the secrets and locates the SSH agents of a build.

use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, fs, os};
use orc_host::image::build::{MAX_SECRET_BYTES, Secret, SshAgent};
use orc_notation::flags::build::{self as parse, SecretSource};
use orc_notation::flags::mount::absolute;

/// Reads the value of one `--secret`.
pub fn read_secret(text: &str, directory: &Path) -> Result<Secret> {
    let (id, from) = parse::parse_secret(text, directory)?;
    let file = |path: &Path| {
        fs::read_limited(path, MAX_SECRET_BYTES as u64).context(|| format!("secret {id}"))
    };
    let value = match &from {
        SecretSource::File(path) => file(path)?,
        SecretSource::Env(name) => read_variable(&id, name)?,
        SecretSource::EnvOrFile(name) => match std::env::var_os(name) {
            Some(_) => read_variable(&id, name)?,
            None => file(&absolute(name, directory))?,
        },
    };
    Ok(Secret { id, value })
}

fn read_variable(id: &str, name: &str) -> Result<Vec<u8>> {
    let value = std::env::var_os(name).ok_or_else(|| {
        Error::not_found(format!(
            "secret {id}: environment variable `{name}` is not set"
        ))
    })?;
    let value = value.into_encoded_bytes();
    match value.len() <= MAX_SECRET_BYTES {
        true => Ok(value),
        false => Err(Error::exhausted(format!(
            "secret {id} is too large: {} bytes, the limit is {MAX_SECRET_BYTES}",
            value.len()
        ))),
    }
}

/// Finds the socket of one `--ssh`.
pub fn find_ssh_agent(text: &str, directory: &Path) -> Result<SshAgent> {
    let (id, socket) = parse::parse_ssh(text, directory)?;
    let socket = match socket {
        Some(socket) => socket,
        None => std::env::var_os("SSH_AUTH_SOCK")
            .filter(|socket| !socket.is_empty())
            .map(PathBuf::from)
            .ok_or_else(|| {
                Error::not_found(format!(
                    "`--ssh {text}`: no ssh-agent found (SSH_AUTH_SOCK is not set)"
                ))
            })?,
    };
    let metadata = socket
        .metadata()
        .context(|| format!("`--ssh {text}`: {}", socket.display()))?;
    match os::is_socket(&metadata) {
        true => Ok(SshAgent { id, socket }),
        false => Err(Error::unsupported(format!(
            "`--ssh {text}`: {} is not an SSH agent socket: add the key to an ssh-agent and pass its socket",
            socket.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_secret_files_with_a_size_limit() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("key"), b"value").unwrap();
        let read = read_secret("id=k,src=key", dir.path()).unwrap();
        assert_eq!((read.id.as_str(), &read.value[..]), ("k", &b"value"[..]));
        assert!(read_secret("id=k,env=ORC_TEST_SURELY_NOT_SET", dir.path()).is_err());
        std::fs::write(dir.path().join("large"), vec![0; MAX_SECRET_BYTES + 1]).unwrap();
        let error = read_secret("id=k,src=large", dir.path()).unwrap_err();
        assert!(error.to_string().contains("secret k"), "{error}");
    }
}
