//! Converts registry logins, proxy settings and manifest lookups to and from the Docker API.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use orc_base::{Error, Result};
use orc_host::image::Credentials;
use orc_host::image::registry::RemoteManifest;
use orc_host::system::proxy::Proxies;
use orc_notation::reference::{DEFAULT_REGISTRY, registry_host};

use crate::convert::image;
use crate::wire;

/// The header with a client's proxy settings: base64url of JSON, like `X-Registry-Auth`.
pub(crate) const PROXY_HEADER: &str = "x-orc-proxy";

pub(crate) fn proxies_to_header(proxies: &Proxies) -> Result<String> {
    Ok(URL_SAFE.encode(serde_json::to_vec(proxies)?))
}

/// The error does not quote the header, which may hold a password.
pub(crate) fn proxies_from_header(header: &str) -> Result<Proxies> {
    let json = URL_SAFE.decode(header).unwrap_or_default();
    serde_json::from_slice(&json).map_err(|_| {
        Error::invalid("invalid `X-Orc-Proxy` header: expected a base64url-encoded JSON object with `http_proxy`, `https_proxy` and `no_proxy`")
    })
}

/// Returns the registry and the credentials of a login request.
pub(crate) fn login_from_wire(request: wire::image::Auth) -> Result<(String, Credentials)> {
    let registry = normalize_registry(&request.serveraddress);
    match image::credentials_from_wire(request, "request body")? {
        Some(credentials) => Ok((registry, credentials)),
        None => Err(Error::invalid(
            "login requires `username` and `password`, or `identitytoken`",
        )),
    }
}

pub(crate) fn login_to_wire(registry: &str, credentials: &Credentials) -> wire::image::Auth {
    wire::image::Auth {
        username: credentials.username.clone(),
        password: credentials.password.clone(),
        identitytoken: credentials.identity_token.clone(),
        registrytoken: credentials.registry_token.clone(),
        serveraddress: registry.to_owned(),
        ..wire::image::Auth::default()
    }
}

/// Reduces a server address, such as `https://index.docker.io/v1/`, to the registry host as it appears in
/// image references.
fn normalize_registry(address: &str) -> String {
    match registry_host(address) {
        "" => DEFAULT_REGISTRY.into(),
        host => host.into(),
    }
}

pub(crate) fn manifest_to_wire(manifest: RemoteManifest) -> wire::registry::Distribution {
    let platform = |text: &String| {
        let mut parts = text.splitn(3, '/').map(str::to_owned);
        wire::registry::Platform {
            os: parts.next().unwrap_or_default(),
            architecture: parts.next().unwrap_or_default(),
            variant: parts.next().unwrap_or_default(),
        }
    };
    wire::registry::Distribution {
        platforms: manifest.platforms.iter().map(platform).collect(),
        descriptor: wire::registry::Descriptor {
            media_type: manifest.media_type,
            digest: manifest.digest,
            size: manifest.size_bytes,
        },
    }
}

pub(crate) fn manifest_from_wire(reply: wire::registry::Distribution) -> RemoteManifest {
    let platform = |platform: wire::registry::Platform| {
        let parts = [platform.os, platform.architecture, platform.variant];
        let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join("/")
    };
    RemoteManifest {
        digest: reply.descriptor.digest,
        media_type: reply.descriptor.media_type,
        size_bytes: reply.descriptor.size,
        platforms: reply.platforms.into_iter().map(platform).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_addresses_are_normalized() {
        for (address, registry) in [
            ("", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("localhost:5000", "localhost:5000"),
            ("https://reg.example/v2/", "reg.example"),
            ("http://reg.example:80", "reg.example:80"),
        ] {
            assert_eq!(normalize_registry(address), registry, "{address}");
        }
    }

    #[test]
    fn manifest_round_trips() {
        let manifest = RemoteManifest {
            digest: "sha256:00".into(),
            media_type: "x/index".into(),
            size_bytes: 7,
            platforms: vec!["linux/amd64".into(), "linux/arm/v7".into()],
        };
        assert_eq!(
            manifest_from_wire(manifest_to_wire(manifest.clone())),
            manifest
        );
    }

    #[test]
    fn login_round_trips() {
        let credentials = Credentials {
            username: "ann".into(),
            password: "s3cr3t".into(),
            ..Credentials::default()
        };
        let (registry, back) = login_from_wire(login_to_wire("x.example", &credentials)).unwrap();
        assert_eq!((registry.as_str(), back), ("x.example", credentials));
        let none = login_from_wire(wire::image::Auth::default());
        assert!(none.unwrap_err().to_string().contains("`username`"));
    }
}
