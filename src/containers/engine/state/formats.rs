//! Checks at startup that no file was written by a newer orc.
//!
//! Recovery removes or rebuilds files that it cannot read, so this check runs first and aborts the startup.

use std::path::PathBuf;

use orc_base::dirs::Dirs;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::image::pulls;
use crate::state::records::FORMAT;
use crate::state::store::{CLUSTER_FORMAT, MAX_CLUSTER_BYTES};

/// Versions the directory layout, and the files that are too small for a header of their own.
const DATA_ROOT: Format = Format {
    name: "data root",
    version: 1,
};

/// `format.json` of the data root.
#[derive(Serialize, Deserialize)]
struct DataRootFormat {
    /// The framing of container logs, which have no header because they are rotated.
    logs: u32,
}

/// Fails with `Unsupported`, naming the file, if any has a newer format. Otherwise records the data root's
/// version.
pub(crate) fn check(dirs: &Dirs) -> Result<()> {
    let root_file = dirs.data().join("format.json");
    DATA_ROOT.check_file(&root_file, MAX_CLUSTER_BYTES)?;
    let root: Option<DataRootFormat> = fs::read_json(&root_file, MAX_CLUSTER_BYTES).ok();
    let logs = orc_runtime::log::FORMAT;
    logs.check(root.as_ref().map_or(1, |root| root.logs))
        .context(|| root_file.display().to_string())?;

    let record = |name| Format {
        name,
        version: FORMAT,
    };
    let file_in_each = |directory: PathBuf, file: &str| -> Result<Vec<PathBuf>> {
        let entries = fs::list(&directory)?.into_iter();
        Ok(entries.map(|entry| entry.join(file)).collect())
    };
    let (images, shims) = (dirs.images(), dirs.run().join("containers"));
    let files = [
        (
            record("container"),
            file_in_each(dirs.containers(), "container.json")?,
        ),
        (
            record("container state"),
            file_in_each(dirs.containers(), "state.json")?,
        ),
        (record("network"), fs::list(&dirs.networks())?),
        (
            record("volume"),
            file_in_each(dirs.volumes(), "volume.json")?,
        ),
        (
            record("sandbox"),
            file_in_each(dirs.sandboxes(), "sandbox.json")?,
        ),
        (
            orc_runtime::SHIM_FORMAT,
            file_in_each(shims.clone(), "run.json")?,
        ),
        (orc_runtime::SHIM_FORMAT, file_in_each(shims, "exit.json")?),
        (
            orc_image::store::layers::FORMAT,
            file_in_each(images.join("layers"), "facts.json")?,
        ),
        (
            orc_image::store::cache_records::FORMAT,
            vec![images.join("cache.json")],
        ),
        (pulls::FORMAT, vec![dirs.data().join(pulls::FILE)]),
        (CLUSTER_FORMAT, vec![dirs.run().join("cluster.json")]),
    ];
    for (format, paths) in files {
        for path in paths {
            format.check_file(&path, MAX_CLUSTER_BYTES)?;
        }
    }

    if root.is_none() {
        let root = DataRootFormat { logs: logs.version };
        // A full disk must not keep the daemon from starting.
        if let Err(error) = DATA_ROOT.write(&root_file, &root, Durability::Process) {
            tracing::warn!("{error}");
        }
    }
    Ok(())
}
