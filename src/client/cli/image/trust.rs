//! Docker Content Trust. orc neither verifies nor creates Notary signatures, so it refuses whatever needs one.
//!
//! As in Docker, the setting covers `run`, `create`, `pull`, `push`, `build` and the image of a service, and an image
//! that is named by its digest or ID needs no signature.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::build::base_images;
use orc_host::Host;
use orc_host::image::build::BuildSpec;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::client_flags::variable;

/// `--disable-content-trust`. Without it, `DOCKER_CONTENT_TRUST` decides.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct TrustFlag {
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    disable_content_trust: Option<bool>,
}

impl TrustFlag {
    fn is_enabled(self) -> bool {
        match self.disable_content_trust {
            Some(is_disabled) => !is_disabled,
            None => variable("DOCKER_CONTENT_TRUST").is_some_and(|value| is_true(&value)),
        }
    }

    /// Fails if using `image` requires a signature check.
    pub(crate) fn check(self, image: &str) -> Result<()> {
        if !self.is_enabled() || is_pinned(image)? {
            return Ok(());
        }
        Err(refusal(&format!(
            "verify the signature of {image}: name the image by its digest, NAME@sha256:…"
        )))
    }

    /// Fails if a push has to be signed.
    pub(crate) fn check_push(self) -> Result<()> {
        Error::all(
            self.is_enabled()
                .then(|| refusal("sign an image: push it with a tool that can")),
        )
    }

    /// Checks the images that a build uses.
    pub(crate) async fn check_build(self, host: &dyn Host, spec: &BuildSpec) -> Result<()> {
        if !self.is_enabled() {
            return Ok(());
        }
        let images = base_images::used(spec, &host.info().await?.architecture).ok_or_else(|| {
            refusal("tell which images this build uses: build a valid Dockerfile from a local directory")
        })?;
        images.iter().try_for_each(|image| self.check(image))
    }
}

/// Docker takes every value for true that Go does not read as false.
fn is_true(value: &str) -> bool {
    !matches!(value, "0" | "f" | "F" | "false" | "FALSE" | "False")
}

fn is_pinned(image: &str) -> Result<bool> {
    let hex = image.strip_prefix("sha256:").unwrap_or(image);
    Ok(Digest::parse(&format!("sha256:{hex}")).is_ok()
        || Reference::parse(image)?.digest().is_some())
}

fn refusal(text: &str) -> Error {
    Error::unsupported(format!(
        "content trust is enabled, but orc cannot {text}, or set DOCKER_CONTENT_TRUST=0"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_digest_or_a_full_id_needs_no_signature() {
        let [enabled, disabled] = [false, true].map(|value| TrustFlag {
            disable_content_trust: Some(value),
        });
        let hex = "1f".repeat(32);
        for prefix in ["", "sha256:", "app@sha256:", "h:5000/app:1@sha256:"] {
            enabled.check(&format!("{prefix}{hex}")).unwrap();
        }
        for image in ["app", "app:1", "h:5000/app", &hex[..12]] {
            assert!(enabled.check(image).is_err(), "{image}");
            disabled.check(image).unwrap();
        }
        assert!(enabled.check_push().is_err() && disabled.check_push().is_ok());
        assert!(is_true("1") && is_true("no") && !is_true("False"));
    }
}
