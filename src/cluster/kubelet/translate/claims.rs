//! Translates the uses of claims other than `volumeMounts`: block devices, and the named volumes of tasks.

use orc_base::{Error, Result};
use orc_host::container::{Device, Mount};
use orc_host::swarm::claims::{CLAIM_DRIVER, claim_name};
use orc_reconcile::volume::claims;

use crate::desired::{DesiredPod, PodContainer};
use crate::translate::volumes::{Backing, Claims, engine_volume};

pub(super) fn devices(container: &PodContainer, backings: &Claims) -> Result<Vec<Device>> {
    let all = container.spec.volume_devices.iter().flatten();
    all.map(|device| match backings.get(&device.name) {
        Some(Backing::Device { path, read_only }) => Ok(Device {
            source: path.clone(),
            target: device.device_path.clone(),
            permissions: if *read_only { "r" } else { "rwm" }.to_owned(),
        }),
        _ => Err(Error::invalid(format!(
            "volume {:?} is in volumeDevices, but is not a claim with the volumeMode Block",
            device.name
        ))),
    })
    .collect()
}

/// Points a task's mount of a storage class to the volume behind its claim.
pub(super) fn resolve(desired: &DesiredPod, backings: &Claims, mount: &mut Mount) -> Result<()> {
    if let Mount::Volume {
        name,
        driver,
        options,
        labels,
        read_only,
        ..
    } = mount
        && driver == CLAIM_DRIVER
    {
        let (pod, claim) = (&desired.pod, claim_name(name));
        let (volume, backing) = claims::volumes(pod)
            .find(|volume| claims::claim_name(pod, volume).is_some_and(|used| used == claim))
            .and_then(|volume| backings.get_key_value(&volume.name))
            .ok_or_else(|| {
                Error::unsupported(format!(
                    "the pod has no claim for volume {name}: upgrade all managers, and deploy again"
                ))
            })?;
        *read_only |= backing.is_read_only();
        let spec = engine_volume(desired, volume, backing.clone())?;
        (*name, *driver, *options, *labels) = (spec.name, spec.driver, spec.options, spec.labels);
    }
    Ok(())
}
