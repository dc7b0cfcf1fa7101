//! Keeps a task off an outdated volume. The cluster has no record of volumes on a file server, so a node keeps
//! them when their service changes or is removed, and the engine reuses a volume whatever its options.

use std::collections::BTreeMap;

use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::{ContainerSpec, Mount};
use orc_host::swarm::volumes::is_local;

/// The server and the directory that driver options name.
fn location(options: &BTreeMap<String, String>) -> (Option<&str>, Option<&String>) {
    let mut flags = options.get("o").into_iter().flat_map(|all| all.split(','));
    let server = flags.find_map(|flag| flag.strip_prefix("addr="));
    (server, options.get("device"))
}

/// Removes the volumes that have other options than `spec`, which loses no data. Fails if one that must stay
/// would give the container another directory.
pub(super) async fn renew(host: &dyn Host, node: &str, spec: &ContainerSpec) -> Result<()> {
    for mount in &spec.mounts {
        let (name, options) = match mount {
            Mount::Volume { name, options, .. } if !name.is_empty() && !is_local(options) => {
                (name, options)
            }
            _ => continue,
        };
        let existing = match host.inspect_volume(name).await {
            Err(error) if error.kind() == Kind::NotFound => continue,
            found => found?.options,
        };
        if existing == *options {
            continue;
        }
        if !is_local(&existing) {
            match host.remove_volume(name, false).await {
                Err(error) if error.kind() == Kind::Conflict => {}
                Err(error) if error.kind() != Kind::NotFound => return Err(error),
                _ => continue,
            }
        }
        if location(&existing) != location(options) {
            return Err(Error::conflict(format!(
                "volume {name} exists on node {node} with its data elsewhere: give the service's volume a new name, or remove that one"
            )));
        }
    }
    Ok(())
}
