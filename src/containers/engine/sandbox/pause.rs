//! The pause process of a sandbox whose containers share a PID namespace. The namespace dies with its PID 1,
//! so that must not belong to any of the containers (pid_namespaces(7)).
//!
//! It runs as a container without a record, image or command, under the sandbox's ID. No state is kept in
//! memory: it is looked up when needed, and started if it is not running.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use orc_base::{Context, Error, Id, Result, fs};
use orc_runtime::isolation::capability::Set;
use orc_runtime::spec::{ContainerSpec, Namespace, ProcessSpec, Rootfs};
use orc_runtime::{Adopted, signal};

use crate::core::{Core, blocking};

/// The UID of Kubernetes' `pause`, which images do not use.
const PAUSE_UID: u32 = 65_535;
/// The kubelet's value. It is below that of every container in the pod, because they would all die with this
/// process.
const OOM_SCORE_ADJ: i32 = -998;

/// Returns the sandbox's PID namespace, starting the pause process if needed. `scratch` holds its empty
/// rootfs.
pub(crate) async fn pid_namespace(core: &Core, id: &Id, scratch: &Path) -> Result<Namespace> {
    let _guard = core.pause_process_lock.lock().await;
    if core.sandboxes.get(id).is_none() {
        return Err(Error::conflict("the container's sandbox is being removed"));
    }
    let directory = core.store.dirs().run_container(id);
    fs::create_dir_all(&directory, 0o700)?;
    let shim = match core.runtime.adopt(&directory).await? {
        Adopted::Running(shim) => shim,
        Adopted::Exited(_) | Adopted::Lost => {
            clean_up(core, id).await?;
            let started = core.runtime.start(&prepare(core, id, scratch)?).await;
            started.context(|| "start the sandbox's pause process")?
        }
    };
    Ok(Namespace::Path(shim.namespace_path("pid")))
}

/// Kills the pause process and cleans up after it. Succeeds if there is none.
pub(crate) async fn stop(core: &Core, id: &Id) -> Result<()> {
    let guard = core.pause_process_lock.lock().await;
    let directory = core.store.dirs().run_container(id);
    if !directory.exists() {
        return Ok(());
    }
    // No new one can start, because the sandbox is being removed.
    drop(guard);
    if let Adopted::Running(shim) = core.runtime.adopt(&directory).await? {
        // It may have just exited.
        let _ = shim.signal(signal::KILL);
        shim.wait().await;
    }
    clean_up(core, id).await
}

async fn clean_up(core: &Core, id: &Id) -> Result<()> {
    let cgroup = core.runtime.cgroup(&core.cgroup_of(id))?;
    blocking(move || cgroup.remove()).await?;
    fs::remove_dir_all(&core.store.dirs().run_container(id))
}

/// Creates the directories of the pause process and returns its spec, which grants no privileges.
fn prepare(core: &Core, id: &Id, scratch: &Path) -> Result<ContainerSpec> {
    fs::remove_dir_all(scratch)?;
    let [lower, upper, work] = ["lower", "upper", "work"].map(|name| scratch.join(name));
    let state_dir = core.store.dirs().run_container(id);
    for directory in [&lower, &upper, &work, &state_dir] {
        fs::create_dir_all(directory, 0o700)?;
    }
    // This is the mode of `/`, where the process finds its program.
    std::fs::set_permissions(&upper, Permissions::from_mode(0o755))?;
    let rootfs = Rootfs {
        lowers: vec![lower],
        upper,
        work,
        readonly: true,
        volatile: true,
    };
    let mut process = ProcessSpec {
        // Without subordinate IDs, there is only root.
        user: orc_linux::userns::mapped_uid(PAUSE_UID)
            .map_or_else(String::new, |_| format!("{PAUSE_UID}:{PAUSE_UID}")),
        capabilities: Set::EMPTY,
        no_new_privs: true,
        ..ProcessSpec::new(None::<String>)
    };
    process.limits.oom_score_adj = Some(OOM_SCORE_ADJ);
    Ok(ContainerSpec {
        hostname: "pause".into(),
        init: true,
        ..ContainerSpec::new(id.clone(), rootfs, process, core.cgroup_of(id), state_dir)
    })
}
