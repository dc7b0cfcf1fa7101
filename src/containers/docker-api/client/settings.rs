//! The user's settings that a client adds to its requests: registry credentials and proxies.
//!
//! They are applied here, once, so that no command that pulls, builds or creates can omit them.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::{Result, os};
use orc_host::container::ContainerSpec;
use orc_host::container::isolation::UserNamespace;
use orc_host::image::Credentials;
use orc_host::image::build::BuildSpec;
use orc_host::system::proxy::Proxies;

use crate::client::request::ApiRequest;
use crate::convert::image::auth_to_header;
use crate::convert::registry::{PROXY_HEADER, proxies_to_header};

/// Supplies the values that a request does not set itself.
#[async_trait]
pub trait Settings: Send + Sync {
    /// The stored credentials for the registry of an image.
    async fn credentials(&self, _image: &str) -> Option<Credentials> {
        None
    }

    /// The stored credentials that a build on a daemon of this architecture may need, by registry.
    async fn build_credentials(
        &self,
        _spec: &BuildSpec,
        _architecture: &str,
    ) -> BTreeMap<String, Credentials> {
        BTreeMap::new()
    }

    /// The proxies that the daemon uses for this client's requests.
    fn proxies(&self) -> Proxies {
        Proxies::default()
    }

    /// The proxy variables to set in containers and builds.
    fn proxy_variables(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// The user and group of `keep-id`.
    fn user_ids(&self) -> (u32, u32) {
        let (uid, gid) = os::effective_ids();
        let sudo = |name| {
            std::env::var(name)
                .ok()?
                .parse()
                .ok()
                .filter(|_| os::is_root())
        };
        (
            sudo("SUDO_UID").unwrap_or(uid),
            sudo("SUDO_GID").unwrap_or(gid),
        )
    }
}

/// For a client that does not act for a user, such as one that connects two nodes.
pub(super) struct NoSettings;

impl Settings for NoSettings {}

impl dyn Settings {
    /// Adds proxy settings to a request that makes the daemon download or upload.
    pub(super) fn add_proxies(&self, request: ApiRequest) -> Result<ApiRequest> {
        Ok(request.header(PROXY_HEADER, proxies_to_header(&self.proxies())?))
    }

    /// Adds credentials and proxy settings to a request that accesses the registry of `image`.
    pub(super) async fn add_registry_auth(
        &self,
        request: ApiRequest,
        image: &str,
        mut credentials: Option<Credentials>,
    ) -> Result<ApiRequest> {
        if credentials.is_none() {
            credentials = self.credentials(image).await;
        }
        self.add_proxies(with_credentials(request, credentials.as_ref())?)
    }

    pub(super) fn apply_to_container(&self, mut spec: ContainerSpec) -> ContainerSpec {
        if let UserNamespace::KeepId(keep) = &mut spec.userns {
            let (uid, gid) = self.user_ids();
            (keep.host_uid, keep.host_gid) =
                (keep.host_uid.or(Some(uid)), keep.host_gid.or(Some(gid)));
        }
        for (name, value) in self.proxy_variables() {
            if !spec
                .env
                .iter()
                .any(|entry| entry.split('=').next() == Some(&name))
            {
                spec.env.push(format!("{name}={value}"));
            }
        }
        spec
    }

    pub(super) async fn apply_to_build(
        &self,
        mut spec: BuildSpec,
        architecture: &str,
    ) -> BuildSpec {
        // The builder treats both spellings of a proxy argument as one.
        let mut variables = self.proxy_variables();
        variables.retain(|(name, _)| !spec.args.keys().any(|arg| arg.eq_ignore_ascii_case(name)));
        spec.args.extend(variables);
        for (registry, credentials) in self.build_credentials(&spec, architecture).await {
            spec.credentials.entry(registry).or_insert(credentials);
        }
        spec
    }
}

pub(super) fn with_credentials(
    request: ApiRequest,
    credentials: Option<&Credentials>,
) -> Result<ApiRequest> {
    Ok(match credentials {
        Some(credentials) => request.header("x-registry-auth", auth_to_header(credentials)?),
        None => request,
    })
}
