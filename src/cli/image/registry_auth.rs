//! `--with-registry-auth`: whether a service carries the user's registry credentials to the nodes.

use std::time::Duration;

use clap::Args;
use orc_host::Host;
use orc_host::image::Credentials;

use crate::cli::user_settings;
use crate::ui::out;

/// How long a registry has to show that an image is public.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct RegistryAuth {
    /// Store your registry credentials in the cluster so that nodes can pull [default: only for
    /// private images]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Image")]
    with_registry_auth: Option<bool>,
}

impl RegistryAuth {
    /// Whether the flag was given.
    pub(crate) fn is_explicit(self) -> bool {
        self.with_registry_auth.is_some()
    }

    /// The credentials that the nodes get for `image`.
    pub(crate) async fn credentials(self, host: &dyn Host, image: &str) -> Option<Credentials> {
        if self.with_registry_auth == Some(false) {
            return None;
        }
        let stored = user_settings::credentials(image).await?;
        if !self.is_explicit() {
            if !is_private(host, image).await {
                return None;
            }
            out::note(&format!(
                "Storing your registry credentials for {image} in the cluster so that nodes can pull it"
            ));
        }
        Some(stored)
    }
}

/// Whether the image comes from a registry and cannot be read there anonymously.
async fn is_private(host: &dyn Host, image: &str) -> bool {
    if host
        .inspect_image(image)
        .await
        .is_ok_and(|local| local.digests.is_empty())
    {
        return false;
    }
    let anonymous = host.look_up_image(image, Some(Credentials::default()));
    !matches!(
        tokio::time::timeout(PROBE_TIMEOUT, anonymous).await,
        Ok(Ok(_))
    )
}
