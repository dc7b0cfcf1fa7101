//! Logs in to registries. The daemon verifies the credentials; the client stores them in the user's Docker
//! `config.json` or its credential helper.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::image::Credentials;
use orc_notation::reference::{DEFAULT_REGISTRY, registry_host};
use orc_registry::credentials::config_file::{self, CredentialStore};
use orc_terminal::out;

/// The path of the user's `config.json`.
pub fn config_path() -> Result<PathBuf> {
    config_file::default_file().ok_or_else(|| {
        Error::invalid("cannot locate the credentials file: set DOCKER_CONFIG or HOME")
    })
}

/// Normalizes a server argument to the registry host used in image references.
pub fn registry(server: Option<&str>) -> String {
    match registry_host(server.unwrap_or_default()) {
        "" => DEFAULT_REGISTRY.into(),
        host => host.into(),
    }
}

/// Stores the credentials in `file` if the registry accepts them. Returns the registry's status line.
pub async fn log_in(
    host: &dyn Host,
    file: &Path,
    registry: &str,
    credentials: Credentials,
) -> Result<String> {
    let login = host.log_in(registry, &credentials).await?;
    if let Some(origin) = &login.token_service {
        out::note(&format!("Using token service {origin} for {registry}"));
    }
    let to_store = Credentials {
        identity_token: match login.identity_token.is_empty() {
            true => credentials.identity_token,
            false => login.identity_token,
        },
        ..credentials
    };
    let storage = config_file::save(file, registry, &to_store).await?;
    if storage == CredentialStore::File {
        out::warning(&format!(
            "the password is stored unencrypted in {}: configure a credential helper to avoid this",
            file.display()
        ));
    }
    Ok(login.status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_server_names() {
        for (server, expected) in [
            (None, "docker.io"),
            (Some("https://index.docker.io/v1/"), "docker.io"),
            (Some("localhost:5000"), "localhost:5000"),
            (Some("https://reg.example/"), "reg.example"),
        ] {
            assert_eq!(registry(server), expected);
        }
    }
}
