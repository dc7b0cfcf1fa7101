//! Who asks a registry: the accounts in a pod's `imagePullSecrets`.
//!
//! Both forms of Docker's file are read: `.dockerconfigjson` and the older `.dockercfg`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_host::image::Credentials;
use orc_spec::reference::{registry_host, resolve_registry};
use serde_json::Value;

use crate::agent::lower::given::Data;

/// The accounts for the registry of an image, in the order of the secrets.
pub(crate) fn credentials<'s>(
    secrets: impl Iterator<Item = &'s Data>,
    image: &str,
) -> Vec<Credentials> {
    let registry = registry_host(resolve_registry(image).0);
    let mut found = Vec::new();
    for secret in secrets {
        let parse = |key: &str| serde_json::from_slice::<Value>(secret.0.get(key)?).ok();
        let new = parse(".dockerconfigjson").map(|file| file["auths"].clone());
        let accounts = new.or_else(|| parse(".dockercfg")).unwrap_or_default();
        let accounts = accounts.as_object().into_iter().flatten();
        let theirs = accounts.filter(|(server, _)| covers(registry_host(server), registry));
        found.extend(theirs.filter_map(|(_, account)| read(account)));
    }
    found
}

/// As in the kubelet, a wildcard stays within one label of the host name, and the ports must be equal.
fn covers(pattern: &str, registry: &str) -> bool {
    fn split(server: &str) -> (Vec<&str>, &str) {
        let (host, port) = server.split_once(':').unwrap_or((server, ""));
        (host.split('.').collect(), port)
    }
    let ((globs, wanted_port), (labels, port)) = (split(pattern), split(registry));
    pattern == registry
        || wanted_port == port
            && globs.len() == labels.len()
            && globs
                .iter()
                .zip(labels)
                .all(|(glob, label)| orc_spec::glob::matches(glob, label))
}

fn read(account: &Value) -> Option<Credentials> {
    let text = |key: &str| account[key].as_str().unwrap_or_default().to_owned();
    let mut credentials = Credentials {
        username: text("username"),
        password: text("password"),
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
    };
    let both = BASE64_STANDARD.decode(text("auth")).ok();
    let both = both.and_then(|both| String::from_utf8(both).ok());
    if let Some((username, password)) = both.as_deref().and_then(|both| both.split_once(':')) {
        credentials.username = username.to_owned();
        credentials.password = password.trim_end_matches('\0').to_owned();
    }
    (credentials != Credentials::default()).then_some(credentials)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_one_label() {
        for (pattern, registry, expected) in [
            ("*.kubernetes.io", "kubernetes.io", false),
            ("*.kubernetes.io", "abc.kubernetes.io", true),
            ("*.*.kubernetes.io", "abc.kubernetes.io", false),
            ("*.*.kubernetes.io", "abc.def.kubernetes.io", true),
            ("prefix.*.io", "prefix.kubernetes.io", true),
            ("*-good.kubernetes.io", "prefix-good.kubernetes.io", true),
            ("*.reg.example", "a.reg.example:5000", false),
            ("*.reg.example:5000", "a.reg.example:5000", true),
            ("[::1]:5000", "[::1]:5000", true),
        ] {
            assert_eq!(covers(pattern, registry), expected, "{pattern} {registry}");
        }
    }

    #[test]
    fn finds_the_account_of_the_registry() {
        let file = br#"{"auths":{"https://index.docker.io/v1/":{"auth":"bWU6c2VjcmV0"},"reg:5000":{"username":"u","password":"p"}}}"#;
        let secret = Data([(".dockerconfigjson".to_owned(), file.to_vec())].into());
        let of = |image| credentials([&secret].into_iter(), image);
        assert_eq!(
            (
                of("nginx")[0].username.as_str(),
                of("nginx")[0].password.as_str()
            ),
            ("me", "secret")
        );
        assert_eq!(of("reg:5000/a")[0].username, "u");
        assert!(of("ghcr.io/a/b").is_empty());
    }
}
