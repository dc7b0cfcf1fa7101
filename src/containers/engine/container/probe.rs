//! Runs the probes of a container's health check, one at a time. It is idle between probes.
//!
//! A probe that the daemon could not run says nothing about the container, which then keeps its status.

use std::convert::Infallible;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::{Problem, has_overslept, supervise};
use orc_base::fs::Durability;
use orc_base::{Error, Kind, Result, Time};
use orc_host::container::Probe;
use orc_host::event::Origin;
use orc_host::exec::ExecSpec;
use tokio::io::AsyncReadExt;

use crate::container::handle::{ContainerHandle, Run};
use crate::container::health::{self, MAX_OUTPUT_BYTES, ProbeConfig};
use crate::container::lifecycle::Phase;
use crate::container::process_tree;
use crate::core::{Core, DeferredAction};
use crate::stdio::pipes::Reader;
use crate::stdio::run_exec::{self, exec_action};

/// How long to wait for a killed probe to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Probes a running container until the future is dropped. Without a health check it stays pending. An
/// adopted container continues from its stored health.
pub(crate) async fn run_health_checks(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    run: &Arc<Run>,
) -> Infallible {
    let check = container.record().effective.healthcheck.clone();
    let (Some(config), Phase::Running { started_at, .. }) = (
        check.as_ref().and_then(health::probe_config),
        container.phase(),
    ) else {
        return std::future::pending().await;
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
) -> Infallible {
    let mut health = container.state().health.unwrap_or_else(health::starting);
    container.set_health(Some(health.clone()));
    let mut problem = None;
    loop {
        let delay = health::next_probe_delay(&health, started_at, core.now(), config);
        tokio::time::sleep(delay).await;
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
        let changed = next.status != health.status;
        health = next;
        container.set_health(Some(health.clone()));
        if changed {
            core.emit(
                container,
                format!("health_status: {}", health.status.as_str()),
                &[],
            );
        }
        container.save_or_warn(&core.store, Durability::Process);
        if container.should_restart_unhealthy() {
            let _ = core
                .deferred
                .send(DeferredAction::Unhealthy(container.id().clone()));
            // Stop probing, so that the container is still unhealthy when it exits.
            return std::future::pending().await;
        }
    }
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
    let result = match execute(core, container, run, config).await {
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

/// Runs one probe. Returns its exit code (`None` if it timed out and was killed) and the start of its output.
async fn execute(
    core: &Core,
    container: &ContainerHandle,
    run: &Run,
    config: &ProbeConfig,
) -> Result<(Option<i32>, Vec<u8>)> {
    let exec_spec = ExecSpec {
        command: config.command.clone(),
        stdout: true,
        stderr: true,
        ..ExecSpec::default()
    };
    let mut exec = run_exec::spawn(core, container, run, &exec_spec).await?;
    let deadline = tokio::time::Instant::now() + config.timeout;
    let (stdout, stderr) = (exec.stdout.take(), exec.stderr.take());
    let mut output = Vec::new();
    let collect = collect_output(stdout, stderr, &mut output);
    let result = tokio::time::timeout_at(deadline, async {
        tokio::pin!(collect);
        tokio::select! {
            code = exec.wait() => {
                // The probe's own output is already in the pipes. Do not wait for output from its
                // descendants.
                let _ = tokio::time::timeout(Duration::from_millis(5), collect).await;
                code
            }
            _ = &mut collect => exec.wait().await,
        }
    })
    .await;
    match result {
        Ok(code) => Ok((Some(code), output)),
        Err(_) => {
            let was_stalled = has_overslept(deadline);
            process_tree::kill(core, container.id(), &exec).await;
            // A process in uninterruptible sleep cannot be killed; leave it to the kernel.
            let _ = tokio::time::timeout(KILL_TIMEOUT, exec.wait()).await;
            if was_stalled {
                return Err(Error::unavailable("the daemon was stalled"));
            }
            Ok((None, output))
        }
    }
}

/// Reads both streams to EOF, keeping only the start of the output.
async fn collect_output(
    stdout: Option<OwnedFd>,
    stderr: Option<OwnedFd>,
    output: &mut Vec<u8>,
) -> Result<()> {
    let mut stdout = stdout.map(Reader::new).transpose()?;
    let mut stderr = stderr.map(Reader::new).transpose()?;
    let (mut stdout_buffer, mut stderr_buffer) = ([0; 4096], [0; 4096]);
    while stdout.is_some() || stderr.is_some() {
        let (count, bytes, fd) = tokio::select! {
            count = read(&mut stdout, &mut stdout_buffer) => (count, &stdout_buffer, 1),
            count = read(&mut stderr, &mut stderr_buffer) => (count, &stderr_buffer, 2),
        };
        if count == 0 && fd == 1 {
            stdout = None;
        } else if count == 0 {
            stderr = None;
        }
        let remaining = (MAX_OUTPUT_BYTES + 1).saturating_sub(output.len());
        output.extend_from_slice(&bytes[..count.min(remaining)]);
    }
    Ok(())
}

async fn read(source: &mut Option<Reader>, buffer: &mut [u8]) -> usize {
    match source {
        Some(source) => source.read(buffer).await.unwrap_or(0),
        None => std::future::pending().await,
    }
}
