//! Opens a shell in a failed `RUN` step.
//!
//! The step's upper directory is never committed, and its cache mounts get a writable layer of their own, so the shell
//! changes nothing that outlasts the build.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_archive::linux::attributes::set_owner_and_mode;
use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::image::build::{BuildEvent, DebugShell};

use crate::executor::mounts::{Mounts, mount_scratch};
use crate::executor::shared::BuildState;
use crate::runner::{RunStep, StepMount};

/// A step's own program is preferred if it is one of these, as after `SHELL ["/bin/bash", "-c"]`.
const SHELL_NAMES: [&str; 5] = ["ash", "bash", "dash", "sh", "zsh"];
const FALLBACKS: [&str; 2] = ["/bin/sh", "sh"];

/// What a failed command leaves behind.
#[derive(Debug)]
pub(crate) struct FailedRun {
    pub(crate) step: RunStep,
    pub(crate) mounts: Mounts,
}

/// Returns when the shell has exited.
pub(crate) async fn open_shell(
    shared: &Arc<BuildState>,
    failed: Option<Box<FailedRun>>,
    shell: DebugShell,
) -> Result<()> {
    let failed = failed.ok_or_else(|| Error::invalid("no RUN command has failed"))?;
    let FailedRun { mut step, mounts } = *failed;
    for cache in &mounts.caches {
        let (shared, path) = (shared.clone(), cache.path());
        let shadow = blocking(move || shadow(&shared, &path)).await;
        let shadow = shadow.context(|| "protect a cache mount")?;
        for mount in &mut step.mounts {
            if let StepMount::Bind { source, .. } = mount
                && *source == cache.path()
            {
                source.clone_from(&shadow);
            }
        }
    }
    let is_shell = |program: &String| {
        let name = program.rsplit('/').next();
        name.is_some_and(|name| SHELL_NAMES.contains(&name))
    };
    let own = step.argv.first().cloned().filter(is_shell);
    let tty = shell.tty;
    let on_open = |exec| shared.events.report(BuildEvent::Shell { exec, tty });
    for program in own.into_iter().chain(FALLBACKS.map(String::from)) {
        (step.id, step.argv) = (Id::random(), vec![program]);
        match shared.runner.open_shell(&step, shell, &on_open).await {
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Denied) => {}
            result => return result,
        }
    }
    Err(Error::not_found(
        "the step has no /bin/sh, and no sh in its PATH: copy one in before it, or use a base image that has one",
    ))
}

/// A view of `directory` whose changes are discarded. Blocking.
fn shadow(shared: &BuildState, directory: &Path) -> Result<PathBuf> {
    let (path, meta) = (
        mount_scratch(shared, &[directory.to_owned()])?,
        directory.metadata()?,
    );
    let root = std::fs::File::open(&path)?;
    set_owner_and_mode(root, (meta.uid(), meta.gid()), meta.mode() & 0o7777)?;
    Ok(path)
}
