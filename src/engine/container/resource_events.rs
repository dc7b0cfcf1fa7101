//! The network and volume events that accompany the start and the exit of a container.

use orc_host::cluster::OVERLAY;
use orc_host::container::Mount;
use orc_host::event::Subject;

use crate::core::Core;
use crate::state::records::{Attachment, ContainerRecord};

/// Emits what precedes the container event `action` in Docker.
pub(crate) fn before(core: &Core, record: &ContainerRecord, action: &str) {
    let (network_action, volume_action) = match action {
        "start" => ("connect", "mount"),
        "die" => ("disconnect", "unmount"),
        _ => return,
    };
    for place in &record.places {
        endpoint(core, record, network_action, place);
    }
    for mount in &record.mounts {
        let Mount::Volume {
            name,
            target,
            read_only,
            ..
        } = mount
        else {
            continue;
        };
        let driver = core.volumes.get(name).unwrap_or_default().driver;
        let mut attributes = vec![("container", record.id.as_str()), ("driver", &driver)];
        if action == "start" {
            attributes.extend([
                ("destination", target.as_str()),
                ("propagation", ""),
                ("read/write", if *read_only { "false" } else { "true" }),
            ]);
        }
        core.say_of(Subject::Volume, volume_action, name, &attributes);
    }
}

/// Emits `connect` or `disconnect`.
pub(crate) fn endpoint(core: &Core, record: &ContainerRecord, action: &str, place: &Attachment) {
    let driver = if place.overlay.is_some() {
        OVERLAY.to_owned()
    } else {
        let network = core.networks.get(&place.network);
        network
            .map(|network| network.spec.driver)
            .unwrap_or_default()
    };
    let attributes = [
        ("name", place.network_name.as_str()),
        ("type", driver.as_str()),
        ("container", record.id.as_str()),
    ];
    core.say_of(Subject::Network, action, place.network_id(), &attributes);
}
