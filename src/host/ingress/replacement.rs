//! The containers of a canary update on one host.
//!
//! The client creates a replacement for each replica, under a temporary name, before it starts the first one. They
//! are the durable record of the update, from which the daemon finishes it or rolls it back if the client is lost.

use orc_base::{Kind, Result};

use crate::Host;
use crate::container::{Container, RemoveOptions};

/// The label of a replacement, with the value [`RESUMABLE`] or [`ATTENDED`].
pub const LABEL: &str = "orc.dev/canary-update";
/// The daemon can finish the update.
pub const RESUMABLE: &str = "resumable";
/// The service has hooks, which only the client runs.
pub const ATTENDED: &str = "attended";

/// A name without the prefix that Compose gives a replacement: the short ID of the container that it replaces.
pub fn final_name(name: &str) -> &str {
    match name.split_once('_') {
        Some((id, rest)) if id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            rest
        }
        _ => name,
    }
}

/// Whether it belongs to a canary update and has not yet taken the place of its replica.
pub fn is_pending(container: &Container) -> bool {
    container.spec.labels.contains_key(LABEL) && final_name(&container.name) != container.name
}

/// Whether `new` was created to replace `old`, and still has its temporary name.
pub fn replaces(new: &Container, old: &Container) -> bool {
    let prefix = new.name.split_once('_').map(|(prefix, _)| prefix);
    prefix.is_some() && prefix == old.id.get(..12)
}

/// Removes a replacement and its own anonymous volumes. Those that it took over are mounted by name, and stay.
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
