//! Measures the CPU and memory usage of this node and its pods on a manager's request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::network::cluster::{POD_CONTAINER, POD_UID};
use orc_kube::usage::{NodeUsage, Usage, UsageSource};
use orc_telemetry::machine::Machine;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// CPU usage is averaged since the last request, or over `MIN_WINDOW` if that was more than `MAX_WINDOW` ago.
const MIN_WINDOW: Duration = Duration::from_secs(1);
const MAX_WINDOW: Duration = Duration::from_secs(60);

pub(crate) struct UsageSampler {
    host: Arc<dyn Host>,
    last: Mutex<Option<(Sample, NodeUsage)>>,
}

/// Cumulative CPU time in nanoseconds, and memory in bytes.
type Counters = (u64, u64);

struct Sample {
    at: Instant,
    node: Counters,
    /// Pod UID, container name and counters, keyed by container ID.
    containers: HashMap<String, ([String; 2], Counters)>,
}

impl UsageSampler {
    pub(crate) fn new(host: Arc<dyn Host>) -> Self {
        Self {
            host,
            last: Mutex::default(),
        }
    }

    async fn sample(&self) -> Result<Sample> {
        let filter = ContainerFilter {
            labels: vec![(POD_UID.to_owned(), None)],
            ..ContainerFilter::default()
        };
        let mut containers = HashMap::new();
        for container in self.host.list_containers(&filter).await? {
            // The container may have exited in the meantime.
            if let Ok(stats) = self.host.stats(container.id.as_str()).await {
                let names = [POD_UID, POD_CONTAINER]
                    .map(|key| container.spec.labels.get(key).cloned().unwrap_or_default());
                containers.insert(
                    container.id.to_string(),
                    (
                        names,
                        (stats.cpu_ns.unwrap_or_default(), stats.memory_used_bytes()),
                    ),
                );
            }
        }
        let machine = Machine::read()?;
        Ok(Sample {
            at: Instant::now(),
            node: (machine.cpu_ns, machine.working_set_bytes),
            containers,
        })
    }
}

#[async_trait]
impl UsageSource for UsageSampler {
    async fn usage(&self, _: &str) -> Result<NodeUsage> {
        let mut last = self.last.lock().await;
        if let Some((_, usage)) = last
            .as_ref()
            .filter(|(sample, _)| sample.at.elapsed() < MIN_WINDOW)
        {
            return Ok(usage.clone());
        }
        let before = match last
            .take()
            .filter(|(sample, _)| sample.at.elapsed() < MAX_WINDOW)
        {
            Some((sample, _)) => sample,
            None => self.sample().await?,
        };
        tokio::time::sleep_until(before.at + MIN_WINDOW).await;
        let now = self.sample().await?;
        let window = now.at - before.at;
        let between = |(cpu_before, _): Counters, (cpu, memory_bytes): Counters| Usage {
            cpu_nanocores: (cpu.saturating_sub(cpu_before) as f64 / window.as_secs_f64()) as u64,
            memory_bytes,
        };
        let mut usage = NodeUsage {
            window_ms: window.as_millis() as u64,
            node: between(before.node, now.node),
            ..NodeUsage::default()
        };
        for (id, ([pod, name], counters)) in &now.containers {
            // A container that started within the window has no rate yet.
            if let Some((_, earlier)) = before.containers.get(id) {
                usage
                    .pods
                    .entry(pod.clone())
                    .or_default()
                    .insert(name.clone(), between(*earlier, *counters));
            }
        }
        *last = Some((now, usage.clone()));
        Ok(usage)
    }
}
