//! Keeps containers off the volumes that another node may have taken over.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::{ContainerSpec, Mount};

use crate::config::Settings;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn check(settings: &Settings, spec: &ContainerSpec) -> Result<()> {
    let mut receiver = settings.held_volumes.clone();
    for mount in &spec.mounts {
        let Mount::Volume { name, .. } = mount else {
            continue;
        };
        let reason = async {
            let held = receiver.wait_for(Option::is_some).await.ok()?;
            Some(held.as_ref()?.get(name).cloned())
        };
        let reason = tokio::time::timeout(TIMEOUT, reason).await.ok().flatten();
        let unknown = || Error::unavailable("the manager has not checked its standby copies yet");
        if let Some(reason) = reason.ok_or_else(unknown)? {
            return Err(Error::conflict(format!("volume {name}: {reason}")));
        }
    }
    Ok(())
}
