//! Reads registry credentials from a pod's `imagePullSecrets`.
//!
//! Both formats are supported: `.dockerconfigjson` and the legacy `.dockercfg`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_host::image::Credentials;
use orc_notation::reference::{registry_host, resolve_registry};
use serde_json::Value;

use crate::translate::inputs::SourceData;

/// The credentials that match the image's registry, in the order of the Secrets.
pub(crate) fn credentials<'s>(
    secrets: impl Iterator<Item = &'s SourceData>,
    image: &str,
) -> Vec<Credentials> {
    let registry = registry_host(resolve_registry(image).0);
    let mut found = Vec::new();
    for secret in secrets {
        let parse = |key: &str| serde_json::from_slice::<Value>(secret.entries.get(key)?).ok();
        let config_auths = parse(".dockerconfigjson").map(|file| file["auths"].clone());
        let auths = config_auths
            .or_else(|| parse(".dockercfg"))
            .unwrap_or_default();
        let auths = auths.as_object().into_iter().flatten();
        let matching =
            auths.filter(|(server, _)| matches_registry(registry_host(server), registry));
        found.extend(matching.filter_map(|(_, auth)| parse_auth(auth)));
    }
    found
}

/// As in the kubelet, a wildcard stays within one label of the host name, and the ports must be equal.
fn matches_registry(pattern: &str, registry: &str) -> bool {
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
                .all(|(glob, label)| orc_notation::glob::matches(glob, label))
}

fn parse_auth(auth: &Value) -> Option<Credentials> {
    let text = |key: &str| auth[key].as_str().unwrap_or_default().to_owned();
    let mut credentials = Credentials {
        username: text("username"),
        password: text("password"),
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
    };
    let decoded = BASE64_STANDARD.decode(text("auth")).ok();
    let decoded = decoded.and_then(|decoded| String::from_utf8(decoded).ok());
    if let Some((username, password)) = decoded
        .as_deref()
        .and_then(|decoded| decoded.split_once(':'))
    {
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
            assert_eq!(
                matches_registry(pattern, registry),
                expected,
                "{pattern} {registry}"
            );
        }
    }

    #[test]
    fn finds_credentials_by_registry() {
        let file = br#"{"auths":{"https://index.docker.io/v1/":{"auth":"bWU6c2VjcmV0"},"reg:5000":{"username":"u","password":"p"}}}"#;
        let secret = SourceData {
            entries: [(".dockerconfigjson".to_owned(), file.to_vec())].into(),
            ..SourceData::default()
        };
        let for_image = |image| credentials([&secret].into_iter(), image);
        assert_eq!(
            (
                for_image("nginx")[0].username.as_str(),
                for_image("nginx")[0].password.as_str()
            ),
            ("me", "secret")
        );
        assert_eq!(for_image("reg:5000/a")[0].username, "u");
        assert!(for_image("ghcr.io/a/b").is_empty());
    }
}
