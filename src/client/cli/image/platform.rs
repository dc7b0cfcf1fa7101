//! The `--platform` flag of commands on local images. A local image has a single platform, so the flag only
//! verifies it.

use clap::Args;
use orc_base::Result;
use orc_host::Host;

/// The selected platforms. If there are none, any platform matches.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PlatformFlag {
    /// Require the image to match this platform
    #[arg(long, value_name = "OS/ARCH", value_delimiter = ',')]
    platform: Vec<String>,
}

impl PlatformFlag {
    pub(crate) async fn check(&self, host: &dyn Host, images: &[String]) -> Result<()> {
        orc_commands::image::check_platform(host, images, &self.platform).await
    }
}
