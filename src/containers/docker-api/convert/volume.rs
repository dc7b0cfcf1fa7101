//! Converts volumes to and from the Docker API's JSON.

use orc_base::{Context, Error, Kind, Result};
use orc_host::volume::{Volume, VolumeSpec};

use crate::convert::mapping::{decode, encode, mapping};
use crate::convert::unsupported::is_zero_value;
use crate::wire::volume as wire;

mapping! {
    Volume => wire::Volume {
        name => name,
        driver => driver,
        options => options,
        labels => labels,
        mountpoint => mountpoint,
        created => created_at,
        anonymous => orc_anonymous,
    } except {
        global, status,
    }
}

mapping! {
    VolumeSpec => wire::CreateBody {
        name => name,
        driver => driver,
        options => driver_opts,
        labels => labels,
    }
}

/// The output of `docker volume inspect`.
pub(crate) fn to_wire(volume: &Volume, extended: bool) -> wire::Volume {
    wire::Volume {
        scope: if volume.global { "global" } else { "local" }.into(),
        status: volume.status.clone(),
        orc_anonymous: extended && volume.anonymous,
        ..encode(volume)
    }
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(volume: &wire::Volume) -> Result<Volume> {
    decode(volume)
        .map(|mapped| Volume {
            global: volume.scope == "global",
            status: volume.status.clone(),
            ..mapped
        })
        .map_err(|error| error.with_kind(Kind::Internal))
        .context(|| format!("read volume {}", volume.name))
}

/// The body of a volume create request.
pub(crate) fn create_body(spec: &VolumeSpec) -> wire::CreateBody {
    encode(spec)
}

/// The inverse of [`create_body`].
pub(crate) fn spec(create_body: &wire::CreateBody) -> Result<VolumeSpec> {
    if !create_body.cluster_volume_spec.iter().all(is_zero_value) {
        return Err(Error::unsupported(
            "`ClusterVolumeSpec` is not supported: give the volume a storage class with `x-orc-storage`",
        ));
    }
    decode(create_body)
}
