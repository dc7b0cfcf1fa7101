//! Replacement containers of a canary update on a single host.
//!
//! Before it starts the first one, the client creates a replacement for every replica under a temporary name.
//! These containers are the durable record from which the daemon finishes or rolls back the update if the
//! client disconnects.

use orc_base::{Kind, Result};

use crate::Host;
use crate::container::{Container, RemoveOptions};

/// The label of a replacement, with the value [`RESUMABLE`] or [`CLIENT_DRIVEN`].
pub const LABEL: &str = "orc.dev/canary-update";
/// The daemon can finish the update.
pub const RESUMABLE: &str = "resumable";
/// The service has hooks, which only the client runs.
pub const CLIENT_DRIVEN: &str = "attended";

/// Strips the prefix that Compose gives a replacement's name: the short ID of the container it replaces.
pub fn final_name(name: &str) -> &str {
    match name.split_once('_') {
        Some((id, rest)) if id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            rest
        }
        _ => name,
    }
}

/// Whether the container belongs to a canary update and has not yet replaced its replica.
pub fn is_pending(container: &Container) -> bool {
    container.spec.labels.contains_key(LABEL) && final_name(&container.name) != container.name
}

/// Whether `new` was created to replace `old`, and still has its temporary name.
pub fn replaces(new: &Container, old: &Container) -> bool {
    let prefix = new.name.split_once('_').map(|(prefix, _)| prefix);
    prefix.is_some() && prefix == old.id.get(..12)
}

/// Removes a replacement and its own anonymous volumes. Inherited volumes are mounted by name and are kept.
pub async fn discard(host: &dyn Host, container: &str) -> Result<()> {
    let options = RemoveOptions {
        force: true,
        volumes: true,
    };
    match host.remove_container(container, options).await {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        removed => removed,
    }
}
