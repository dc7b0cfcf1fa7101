//! Runs the probes of a container's health check, one at a time. It is idle between probes.
//!
//! A probe that the daemon could not run says nothing about the container, which then keeps its status.

use std::sync::Arc;

use orc_base::duty::{Problem, supervise};
use orc_base::fs::Durability;
use orc_base::{Kind, Result, Time};
use orc_host::container::{HealthStatus, Probe};
use orc_host::event::Origin;
use tokio::time::Instant;

use crate::container::early_probes::EarlyProbes;
use crate::container::handle::{ContainerHandle, Run};
use crate::container::health::{self, ProbeConfig};
use crate::container::lifecycle::Phase;
use crate::container::probe_process::execute;
use crate::core::{Core, DeferredAction};
use crate::stdio::run_exec::exec_action;

/// Probes a running container until the future is dropped. Without a health check it stays pending. An
/// adopted container continues from its stored health.
pub(crate) async fn run_health_checks(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    run: &Arc<Run>,
) -> ! {
    let check = container.record().effective.healthcheck.clone();
    let (Some(config), Phase::Running { started_at, .. }) = (
        check.as_ref().and_then(health::probe_config),
        container.phase(),
    ) else {
        std::future::pending::<!>().await;
    };
    supervise("health-probes", || {
        probe_repeatedly(core, container, run, &config, started_at)
    })
    .await
}

async fn probe_repeatedly(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    run: &Run,
    config: &ProbeConfig,
    started_at: Time,
) -> ! {
    let stored = container.state();
    let mut health = stored.health.unwrap_or_else(health::starting);
    let mut is_early = stored.early_success.is_some();
    container.set_health(health.clone(), stored.early_success);
    let mut early = EarlyProbes::new(core, container, config).filter(|_| !is_early);
    let mut problem = None;
    loop {
        let due =
            Instant::now() + health::next_probe_delay(&health, started_at, core.now(), config);
        early.take_if(|_| health.status != HealthStatus::Starting);
        if let Some(probes) = &mut early
            && let Some(success) = probes.run_until(due, run).await
        {
            (early, is_early) = (None, true);
            container.set_health(health.clone(), Some(success));
            announce(core, container, HealthStatus::Healthy);
            container.save_or_warn(&core.store, Durability::Process);
        }
        tokio::time::sleep_until(due).await;
        if !matches!(container.phase(), Phase::Running { paused: false, .. }) {
            continue;
        }
        let probe = match run_once(core, container, run, config).await {
            Ok(probe) => probe,
            Err(error) => {
                let error =
                    error.within("health checks cannot run, so containers keep their last status");
                problem.get_or_insert_with(|| Problem::raise("health-probes", "", error));
                continue;
            }
        };
        problem = None;
        let next = health::apply_probe(&health, probe, started_at, config);
        let changed = std::mem::take(&mut is_early) || next.status != health.status;
        health = next;
        container.set_health(health.clone(), None);
        if changed {
            announce(core, container, health.status);
        }
        container.save_or_warn(&core.store, Durability::Process);
        if container.should_restart_unhealthy() {
            let _ = core
                .deferred
                .send(DeferredAction::Unhealthy(container.id().clone()));
            // Stop probing, so that the container is still unhealthy when it exits.
            std::future::pending::<!>().await;
        }
    }
}

fn announce(core: &Core, container: &ContainerHandle, status: HealthStatus) {
    core.emit(
        container,
        format!("health_status: {}", status.as_str()),
        &[],
    );
}

/// Fails if the daemon could not run the probe.
async fn run_once(
    core: &Arc<Core>,
    container: &ContainerHandle,
    run: &Run,
    config: &ProbeConfig,
) -> Result<Probe> {
    let start = core.now();
    let id = [("execID", orc_base::Id::random().to_string())];
    for name in ["exec_create", "exec_start"] {
        core.emit_from(
            Origin::Probe,
            container,
            exec_action(name, &config.command),
            &id,
        );
    }
    let result = match execute(core, container, run, &config.command, config.timeout).await {
        Ok((Some(code), output)) => Ok((code, health::truncate_output(&output))),
        Ok((None, output)) => {
            let limit = orc_base::units::format_duration(config.timeout);
            let output = health::truncate_output(&output);
            let text = format!("Health check exceeded timeout ({limit}): {output}");
            Ok((-1, text))
        }
        Err(error) if error.kind() == Kind::Unavailable => Err(error),
        Err(error) => Ok((-1, error.to_string())),
    };
    let exit_code = result.as_ref().map_or(-1, |(code, _)| *code);
    core.emit_from(
        Origin::Probe,
        container,
        "exec_die",
        &[id[0].clone(), ("exitCode", exit_code.to_string())],
    );
    Ok(Probe {
        start,
        end: core.now(),
        exit_code,
        output: result?.1,
    })
}
