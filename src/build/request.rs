//! A validated build request, and the receiver of a build's events.

use orc_base::{Error, Result};
use orc_host::image_build::{BuildEvent, BuildSpec, MAX_SECRET};
use orc_image::oci::platform::Platform;
use orc_spec::reference::Reference;

/// A [`BuildSpec`] with its tags and platform parsed and the size of its secrets checked.
#[derive(Debug)]
pub struct Request {
    pub(crate) spec: BuildSpec,
    pub(crate) tags: Vec<Reference>,
    pub(crate) platform: Option<Platform>,
}

impl Request {
    /// Validates `spec`. This is separate from the build so that the API can still answer with an
    /// error status.
    pub fn new(spec: BuildSpec) -> Result<Self> {
        let tags = spec.tags.iter().map(|tag| Reference::parse(tag));
        let tags = tags.collect::<Result<_>>()?;
        let platform = spec.platform.as_deref().filter(|text| !text.is_empty());
        let platform = platform.map(str::parse).transpose()?;
        if let Some(secret) = spec.secrets.iter().find(|s| s.value.len() > MAX_SECRET) {
            return Err(Error::exhausted(format!(
                "secret {} is too large: {} bytes, the limit is {MAX_SECRET}",
                secret.id,
                secret.value.len()
            )));
        }
        Ok(Self {
            spec,
            tags,
            platform,
        })
    }

    /// The tags that the image will get.
    pub fn tags(&self) -> &[Reference] {
        &self.tags
    }
}

/// Takes the events of a build, from any thread, and never for long.
pub trait Events: Send + Sync {
    /// Something happened.
    fn report(&self, event: BuildEvent);
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;
    use orc_host::image_build::Secret;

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
        let valid = request("app", "", MAX_SECRET).unwrap();
        assert_eq!(valid.tags[0].familiar(), "app:latest");
        assert_eq!(valid.platform, None);
        for (invalid, kind) in [
            (request("a b", "", 0), Kind::Invalid),
            (request("app", "a/b/c/d", 0), Kind::Invalid),
            (request("app", "", MAX_SECRET + 1), Kind::Exhausted),
        ] {
            assert_eq!(invalid.unwrap_err().kind(), kind);
        }
    }
}
