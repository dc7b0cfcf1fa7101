//! Registry credentials.
//!
//! Secrets are never printed: `Debug` shows only the username. `config_file` and `helper` store credentials;
//! the `client` module decides which hosts may receive them.

pub mod config_file;
pub(crate) mod helper;
pub(crate) mod helper_path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use orc_host::image::Credentials;

/// The value of an `Authorization: Basic` header.
pub(crate) fn basic_auth(credentials: &Credentials) -> String {
    let pair = format!("{}:{}", credentials.username, credentials.password);
    format!("Basic {}", STANDARD.encode(pair))
}

/// The strings that must be redacted from errors and logs.
pub(crate) fn secrets(credentials: &Credentials) -> Vec<String> {
    let mut secrets = vec![
        credentials.password.clone(),
        credentials.identity_token.clone(),
        credentials.registry_token.clone(),
        basic_auth(credentials).replacen("Basic ", "", 1),
    ];
    secrets.retain(|secret| !secret.is_empty());
    secrets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_omits_secrets() {
        let mut credentials = Credentials::basic("ann", "s3cr3t");
        credentials.identity_token = "t0ken".into();
        assert_eq!(format!("{credentials:?}"), "Credentials(ann)");
        assert_eq!(secrets(&credentials).len(), 3);
    }
}
