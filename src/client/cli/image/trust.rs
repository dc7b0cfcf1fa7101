//! Docker's `--disable-content-trust` flag. It is accepted as long as it does not request signature
//! verification.

use clap::Args;
use orc_base::{Error, Result};
use orc_terminal::out;

use crate::client_flags::variable;

/// `--disable-content-trust`, which defaults to true as in Docker.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct TrustFlag {
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    disable_content_trust: Option<bool>,
}

impl TrustFlag {
    /// Fails instead of silently skipping a requested signature check.
    pub(crate) fn check(self) -> Result<()> {
        match self.disable_content_trust {
            Some(false) => Err(Error::unsupported(
                "`--disable-content-trust=false` is not supported: Notary signatures are not verified; pin the image by digest",
            )),
            None if variable("DOCKER_CONTENT_TRUST")
                .is_some_and(|value| value != "0" && value != "false") =>
            {
                out::warning(
                    "DOCKER_CONTENT_TRUST is ignored: Notary signatures are not verified; pin the image by digest",
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
