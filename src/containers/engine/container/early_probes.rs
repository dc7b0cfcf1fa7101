//! Runs a known health check as soon as its container listens, between the regular probes.
//!
//! Probing sooner in general is wrong. The entrypoints of databases run a temporary server, on a Unix socket or on
//! loopback, that passes their checks. So nothing runs before there is a TCP listener outside loopback, and then only
//! a check of `known_checks.rs`. A failure leaves no trace, and the first success ends the early probes.

use std::time::Duration;

use orc_host::container::{EARLY_PROBES_LABEL, NetworkMode, Probe};
use orc_net::kernel::listeners::Listeners;
use tokio::time::{Instant, sleep_until};

use crate::container::handle::{ContainerHandle, Run};
use crate::container::health::{self, ProbeConfig};
use crate::container::known_checks::{self, Proof};
use crate::container::lifecycle::Phase;
use crate::container::probe_process::execute;
use crate::core::Core;

const FAST_POLL: Duration = Duration::from_millis(10);
const FAST_POLL_TIME: Duration = Duration::from_secs(2);
const SLOW_POLL: Duration = Duration::from_millis(100);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PROBES: u32 = 8;

pub(super) struct EarlyProbes<'a> {
    core: &'a Core,
    container: &'a ContainerHandle,
    config: &'a ProbeConfig,
    proof: Proof,
    began: Instant,
    /// When to look or probe next.
    next: Instant,
    /// Dropped once there is a listener.
    listeners: Option<Listeners>,
    count: u32,
}

impl<'a> EarlyProbes<'a> {
    /// `None` if the container is not eligible.
    pub(super) fn new(
        core: &'a Core,
        container: &'a ContainerHandle,
        config: &'a ProbeConfig,
    ) -> Option<Self> {
        let record = container.record();
        let start_interval = record.effective.healthcheck.as_ref()?.start_interval;
        if start_interval.is_some_and(|interval| !interval.is_zero()) {
            return None;
        }
        Some(Self {
            core,
            container,
            config,
            proof: known_checks::recognize(&config.command)?,
            began: Instant::now(),
            next: Instant::now(),
            listeners: Some(open_listeners(core, container)?),
            count: 0,
        })
    }

    /// Returns the first success before `due`, the time of the next regular probe. No probe runs beyond that.
    pub(super) async fn run_until(&mut self, due: Instant, run: &Run) -> Option<Probe> {
        while self.count < MAX_PROBES && self.next < due {
            sleep_until(self.next).await;
            let began = Instant::now();
            if !self.can_probe() {
                let is_new = self.began.elapsed() < FAST_POLL_TIME;
                self.next = began + if is_new { FAST_POLL } else { SLOW_POLL };
            } else if shares_network(self.core, self.container) {
                self.count = MAX_PROBES;
            } else if let Some(success) = self.probe(run, due - began).await {
                return Some(success);
            } else {
                self.next = Instant::now() + pause(self.count, began.elapsed());
                self.count += 1;
            }
        }
        None
    }

    fn can_probe(&mut self) -> bool {
        self.listeners
            .take_if(|listeners| listeners.any_outside_loopback().unwrap_or(false));
        self.listeners.is_none()
            && matches!(self.container.phase(), Phase::Running { paused: false, .. })
    }

    async fn probe(&self, run: &Run, time_left: Duration) -> Option<Probe> {
        let (core, config) = (self.core, self.config);
        let (start, timeout) = (core.now(), config.timeout.min(time_left));
        let result = execute(core, self.container, run, &config.command, timeout).await;
        let (code, output) = result.ok()?;
        let output = health::truncate_output(&output);
        self.proof.is_given(code?, &output).then(|| Probe {
            start,
            end: core.now(),
            exit_code: 0,
            output,
        })
    }
}

/// The pause after a probe that had `earlier` probes before it.
fn pause(earlier: u32, took: Duration) -> Duration {
    took.max(FIRST_PAUSE * (1 << earlier))
}

/// See [`orc_host::container::Details::is_listening`].
pub(crate) fn is_listening(core: &Core, container: &ContainerHandle) -> bool {
    open_listeners(core, container)
        .is_some_and(|mut listeners| listeners.are_accepting().unwrap_or(false))
        && !shares_network(core, container)
}

fn open_listeners(core: &Core, container: &ContainerHandle) -> Option<Listeners> {
    let record = container.record();
    if !record.spec.labels.contains_key(EARLY_PROBES_LABEL)
        || record.spec.network_mode != NetworkMode::Networks
    {
        return None;
    }
    let owner = record.sandbox.as_ref().unwrap_or(&record.id);
    Listeners::open(&core.net.namespace_path(owner))
        .inspect_err(|error| tracing::debug!(%error, "no early probes"))
        .ok()
}

/// Whether a listener may be that of another container.
fn shares_network(core: &Core, container: &ContainerHandle) -> bool {
    let sandbox = container.record().sandbox.clone();
    core.containers.all().iter().any(|other| {
        let record = other.record();
        let has_joined = match &record.spec.network_mode {
            NetworkMode::Container(name) => core
                .find(name)
                .is_ok_and(|owner| owner.id() == container.id()),
            _ => sandbox.is_some() && record.sandbox == sandbox,
        };
        has_joined && other.id() != container.id() && other.phase().may_have_process()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_and_are_no_shorter_than_the_probe() {
        let after = |took| (0..4).map(move |earlier| pause(earlier, took).as_millis());
        assert!(after(Duration::ZERO).eq([50, 100, 200, 400]));
        assert!(after(Duration::from_millis(150)).eq([150, 150, 200, 400]));
    }
}
