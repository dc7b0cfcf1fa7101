//! The network and volume events that accompany the start and the exit of a container.

use orc_host::container::Mount;
use orc_host::event::Subject;
use orc_host::network::cluster::OVERLAY;

use crate::core::Core;
use crate::state::records::{Attachment, ContainerRecord};

/// Emits the events that Docker sends before the container event `action`.
pub(crate) fn emit_before(core: &Core, record: &ContainerRecord, action: &str) {
    let (network_action, volume_action) = match action {
        "start" => ("connect", "mount"),
        "die" => ("disconnect", "unmount"),
        _ => return,
    };
    for attachment in &record.attachments {
        emit_network_event(core, record, network_action, attachment);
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
        core.emit_for(Subject::Volume, volume_action, name, &attributes);
    }
}

/// Emits `connect` or `disconnect`.
pub(crate) fn emit_network_event(
    core: &Core,
    record: &ContainerRecord,
    action: &str,
    attachment: &Attachment,
) {
    let driver = if attachment.overlay.is_some() {
        OVERLAY.to_owned()
    } else {
        let network = core.networks.get(&attachment.network);
        network
            .map(|network| network.spec.driver)
            .unwrap_or_default()
    };
    let attributes = [
        ("name", attachment.network_name.as_str()),
        ("type", driver.as_str()),
        ("container", record.id.as_str()),
    ];
    core.emit_for(
        Subject::Network,
        action,
        attachment.network_id(),
        &attributes,
    );
}
