//! Restarts the Compose services that share the namespaces of a container which has restarted.
//!
//! Each start creates new namespaces. A dependent container would stay in the old network namespace, which
//! has only `lo`, or in the old IPC or UTS namespace. In a shared PID namespace, the kernel kills it when the
//! owner exits.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::{Error, Result, Time};
use orc_host::container::stop::StopOptions;
use orc_host::container::{NamespaceMode, NetworkMode};

use crate::container::dependencies::service_of;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::container::{schedule, stop};
use crate::core::Core;

/// An owner that crashes sooner does not restart its dependents.
const MIN_UPTIME: Duration = Duration::from_secs(1);
/// The command that holds the project's lock may itself be waiting for a dependent to become healthy.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time between the exits of an owner and of a container that the kernel killed with it.
const MAX_EXIT_GAP: Duration = Duration::from_secs(2);
const EXIT_KILLED: i32 = 137;
const EXIT_START_FAILED: i32 = 125;

/// `last_exit` is the time at which the owner's previous run exited.
pub(crate) async fn restart_dependents(
    core: &Arc<Core>,
    owner: &ContainerHandle,
    last_exit: Option<Time>,
) -> Result<()> {
    let owner_record = owner.record();
    let Some((project, _)) = service_of(&owner_record) else {
        return Ok(());
    };
    let is_owner = |name: &str| {
        core.find(name)
            .is_ok_and(|container| container.id() == owner.id())
    };
    let joins =
        |mode: &NamespaceMode| matches!(mode, NamespaceMode::Container(name) if is_owner(name));
    let mut dependents = core.containers.all();
    dependents.retain(|container| {
        let record = container.record();
        let spec = &record.spec;
        let shares = matches!(&spec.network_mode, NetworkMode::Container(name) if is_owner(name))
            || [&spec.ipc, &spec.pid, &spec.uts].into_iter().any(joins);
        shares && service_of(&record).is_some() && !schedule::is_scheduled(&record)
    });
    if dependents.is_empty() {
        return Ok(());
    }
    tokio::time::sleep(MIN_UPTIME).await;
    // A Compose command restarts the dependents itself, with their hooks, so let it finish.
    drop(tokio::time::timeout(LOCK_TIMEOUT, core.project_lock(project).lock_owned()).await);
    let rejoin = async |container: &Arc<ContainerHandle>| {
        let _guard = container.op_lock.lock().await;
        let Phase::Running {
            started_at: owner_started_at,
            ..
        } = owner.phase()
        else {
            return Ok(());
        };
        let lifecycle = container.state().lifecycle;
        let needs_restart = match lifecycle.phase {
            Phase::Running {
                started_at, paused, ..
            } => !paused && started_at < owner_started_at,
            Phase::Exited { exit } if exit.code == EXIT_KILLED && exit.error.is_none() => {
                joins(&container.record().spec.pid)
                    && last_exit.is_some_and(|end| end.since(exit.finished_at) < MAX_EXIT_GAP)
            }
            // The owner exited again during the last attempt.
            Phase::Exited { exit } => exit.code == EXIT_START_FAILED && exit.error.is_some(),
            _ => false,
        };
        if !needs_restart || lifecycle.manually_stopped || core.closing.load(Ordering::Relaxed) {
            return Ok(());
        }
        tracing::info!(container = %container.record().name, owner = %owner.record().name, "restarting to rejoin shared namespaces");
        stop::restart_locked(core, container, &StopOptions::default()).await
    };
    Error::all(
        join_all(dependents.iter().map(rejoin))
            .await
            .into_iter()
            .filter_map(Result::err),
    )
}
