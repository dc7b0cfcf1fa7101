//! A validated build request, and the receiver of a build's events.

use std::sync::Arc;

use orc_base::{Error, Result};
use orc_host::image::Credentials;
use orc_host::image::build::{BuildEvent, BuildSpec, MAX_SECRET_BYTES};
use orc_host::image::build_session::BuildSession;
use orc_notation::reference::Reference;
use orc_registry::oci::platform::Platform;

const MAX_PLATFORMS: usize = 32;

/// A [`BuildSpec`] with its tags and platforms parsed and the size of its secrets checked.
#[derive(Debug, Clone)]
pub struct Request {
    pub(crate) spec: BuildSpec,
    pub(crate) tags: Vec<Reference>,
    pub(crate) platforms: Vec<Platform>,
    pub(crate) session: Option<Arc<dyn BuildSession>>,
}

impl Request {
    /// Validates `spec`. This is separate from the build so that the API can still answer with an
    /// error status.
    pub fn new(spec: BuildSpec) -> Result<Self> {
        let tags = spec.tags.iter().map(|tag| Reference::parse(tag));
        let tags = tags.collect::<Result<_>>()?;
        let mut platforms = Vec::new();
        for text in spec
            .platform
            .iter()
            .flat_map(|list| list.split_terminator(','))
        {
            let platform: Platform = text.trim().parse()?;
            if !platforms.contains(&platform) {
                platforms.push(platform);
            }
            if platforms.len() > MAX_PLATFORMS {
                return Err(Error::exhausted(format!(
                    "too many platforms (limit {MAX_PLATFORMS})"
                )));
            }
        }
        if let Some(secret) = spec
            .secrets
            .iter()
            .find(|s| s.value.len() > MAX_SECRET_BYTES)
        {
            return Err(Error::exhausted(format!(
                "secret {} is too large: {} bytes, the limit is {MAX_SECRET_BYTES}",
                secret.id,
                secret.value.len()
            )));
        }
        Ok(Self {
            spec,
            tags,
            platforms,
            session: None,
        })
    }

    /// Lets the build request files, secrets and credentials from its client.
    #[must_use]
    pub fn with_session(self, session: Option<Arc<dyn BuildSession>>) -> Self {
        Self { session, ..self }
    }

    /// The credentials for a registry, from the spec or from the session.
    pub(crate) async fn credentials(&self, registry: &str) -> Option<Credentials> {
        match self.spec.credentials.get(registry) {
            Some(credentials) => Some(credentials.clone()),
            None => self.session.as_ref()?.credentials(registry).await,
        }
    }

    /// The value of a secret, from the spec or from the session.
    pub(crate) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let from_spec = self.spec.secrets.iter().find(|secret| secret.id == id);
        match (from_spec, &self.session) {
            (Some(secret), _) => Ok(Some(secret.value.clone())),
            (None, Some(session)) => session.secret(id).await,
            (None, None) => Ok(None),
        }
    }

    /// The tags that the image will get.
    pub fn tags(&self) -> &[Reference] {
        &self.tags
    }
}

/// Receives the events of a build. It is called from any thread and must not block for long.
pub trait Events: Send + Sync {
    fn report(&self, event: BuildEvent);
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;
    use orc_host::image::build::Secret;

    use super::*;

    #[test]
    fn validates_tags_platform_and_secrets() {
        let request = |tag: &str, platform: &str, secret_bytes| {
            Request::new(BuildSpec {
                tags: vec![tag.into()],
                platform: Some(platform.into()),
                secrets: vec![Secret {
                    id: "token".into(),
                    value: vec![0; secret_bytes],
                }],
                ..BuildSpec::default()
            })
        };
        let valid = request("app", "", MAX_SECRET_BYTES).unwrap();
        assert_eq!(valid.tags[0].familiar(), "app:latest");
        assert!(valid.platforms.is_empty());
        let several = request("app", "linux/amd64,linux/386,linux/x86_64", 0).unwrap();
        assert_eq!(several.platforms.len(), 2);
        for (invalid, kind) in [
            (request("a b", "", 0), Kind::Invalid),
            (request("app", "a/b/c/d", 0), Kind::Invalid),
            (request("app", "", MAX_SECRET_BYTES + 1), Kind::Exhausted),
        ] {
            assert_eq!(invalid.unwrap_err().kind(), kind);
        }
    }
}
