//! Volumes: Docker's JSON of them, and back.

use orc_base::{Context, Kind, Result};
use orc_host::volume::{Volume, VolumeSpec};

use crate::convert::mapping::{decode, encode, mapping};
use crate::convert::unsupported::{self, Section};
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

/// What `docker volume inspect` prints.
pub(crate) fn to_wire(volume: &Volume, extended: bool) -> wire::Volume {
    wire::Volume {
        scope: "local".into(),
        orc_anonymous: extended && volume.anonymous,
        ..encode(volume)
    }
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(volume: &wire::Volume) -> Result<Volume> {
    decode(volume)
        .map_err(|error| error.with_kind(Kind::Internal))
        .context(|| format!("read volume {}", volume.name))
}

/// The body that asks for a volume.
pub(crate) fn body(spec: &VolumeSpec) -> wire::CreateBody {
    encode(spec)
}

/// The inverse of [`body`].
pub(crate) fn spec(body: &wire::CreateBody) -> Result<VolumeSpec> {
    unsupported::refuse_all(Section::Other("Volume"), &body.other)?;
    decode(body)
}
