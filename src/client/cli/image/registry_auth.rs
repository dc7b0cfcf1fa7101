//! `--with-registry-auth`: whether the user's registry credentials are sent to the nodes with a service.

use clap::Args;
use orc_commands::settings;
use orc_compose::stack::logins;
use orc_host::Host;
use orc_host::image::Credentials;

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct RegistryAuth {
    /// Store your registry credentials in the cluster so that nodes can pull [default: only for
    /// private images]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Image")]
    pub(crate) with_registry_auth: Option<bool>,
}

impl RegistryAuth {
    /// Whether the flag was given.
    pub(crate) fn is_explicit(self) -> bool {
        self.with_registry_auth.is_some()
    }

    /// The credentials to send to the nodes for `image`.
    pub(crate) async fn credentials(self, host: &dyn Host, image: &str) -> Option<Credentials> {
        let stored = settings::credentials(image);
        logins::for_nodes(
            host,
            image,
            self.with_registry_auth,
            stored,
            &orc_deploy::submit::Terminal,
        )
        .await
    }
}
