//! Keeps the data that a restore replaces, as a volume. Everything here blocks.

use std::path::Path;

use orc_base::{Result, fs};
use orc_host::volume::{LOCAL, VolumeSpec};

use crate::core::Core;
use crate::volume::replica::Replica;
use crate::volume::volume_data::check_import;

fn spec(name: &str) -> VolumeSpec {
    VolumeSpec {
        name: name.to_owned(),
        ..VolumeSpec::default()
    }
}

fn has_data(core: &Core, volume: &str) -> Result<bool> {
    core.volumes.get(volume).map_or(Ok(false), |volume| {
        Ok(!fs::list(volume.mountpoint.as_ref())?.is_empty())
    })
}

/// Atomically creates the volume `kept` with what `fill` writes, unless it has data.
pub(super) fn keep(core: &Core, kept: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if has_data(core, kept)? {
        return Ok(());
    }
    let replica = Replica::create(&core.store.dirs().volumes())?;
    fill(&replica.data())?;
    if core
        .volumes
        .local
        .install(&replica.directory, &spec(kept), core.now(), |old| {
            check_import(core, old, false)
        })?
    {
        core.emit_volume("create", kept, LOCAL);
    }
    Ok(())
}

/// Moves the data of a plain volume to `kept` without copying it, and leaves it empty.
pub(super) fn move_out(core: &Core, volume: &str, kept: &str) -> Result<()> {
    if has_data(core, kept)? {
        return Ok(());
    }
    // An undo needs it even if it is empty.
    keep(core, kept, |_| Ok(()))?;
    if !has_data(core, volume)? {
        return Ok(());
    }
    let directory = core.store.volume_dir(kept);
    core.volumes
        .local
        .install(&directory, &spec(volume), core.now(), |old| {
            check_import(core, old, true)
        })?;
    fs::sync_directory(&directory)
}
