//! Measures the node, its pods and their volumes, in the format of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::task::blocking;
use orc_base::{Clock, Result, Time};
use orc_engine::{Engine, FileUsage, Footprint};
use orc_host::Volumes as _;
use orc_host::container::stats::{ContainerStats, NetworkStats, Stats};
use orc_kube::json::text;
use orc_kube::usage::{NodeUsage, UsageSource};
use orc_kube::{Quantity, format_time};
use orc_kubelet::{Agent, PodSnapshot, VolumeLocation};
use orc_telemetry::machine::Machine;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::kubelet::kernel::Counters;

const FILESYSTEM_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Sources {
    pub(crate) node: String,
    pub(crate) engine: Arc<Engine>,
    pub(crate) agent: Arc<Agent>,
    pub(crate) usage: Arc<dyn UsageSource>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The running containers, by the namespace and name of their pod.
pub(super) type PodSamples = BTreeMap<[String; 2], Vec<ContainerStats>>;

impl Sources {
    pub(super) async fn sample(&self) -> Result<(Machine, PodSamples)> {
        let engine = self.engine.clone();
        blocking(move || {
            let mut pods = PodSamples::new();
            for sample in engine
                .container_stats()
                .into_iter()
                .filter(|sample| !sample.origin.pod.is_empty())
            {
                pods.entry([sample.origin.namespace.clone(), sample.origin.pod.clone()])
                    .or_default()
                    .push(sample);
            }
            Ok((Machine::read()?, pods))
        })
        .await
    }

    pub(super) async fn summary(&self) -> Result<Value> {
        let usage = self.usage.usage(&self.node).await?;
        let ((machine, samples), now) = (self.sample().await?, self.clock.now());
        let (time, data_root) = (
            format_time(now),
            filesystem(self.engine.dirs().data().to_owned(), now).await,
        );
        let (pods, disk) = (self.agent.pods(), data_root.clone().unwrap_or_default());
        let pods = join_all(
            pods.iter()
                .map(|pod| self.pod(pod, &samples, &usage, &disk)),
        )
        .await;
        let pods = Vec::from_iter(pods.into_iter().flatten());
        let (counters, started) = (
            Counters::read(),
            format_time(Time::from_secs(machine.boot_time.cast_signed())),
        );
        let rate = pods
            .iter()
            .filter_map(|pod| pod["cpu"]["usageNanoCores"].as_u64())
            .sum();
        let all = Vec::from_iter(samples.into_values().flatten());
        let mut all_pods = totals(&all, rate, Some(machine.memory_bytes), now);
        (all_pods["name"], all_pods["startTime"]) = ("pods".into(), json!(started));
        let node = json!({
            "nodeName": self.node,
            "startTime": started,
            "systemContainers": [all_pods],
            "cpu": { "time": time, "usageNanoCores": usage.node.cpu_nanocores, "usageCoreNanoSeconds": machine.cpu_ns },
            "memory": {
                "time": time,
                "availableBytes": machine.memory_bytes - machine.working_set_bytes,
                "usageBytes": machine.used_bytes,
                "workingSetBytes": machine.working_set_bytes,
                "rssBytes": counters.anonymous_bytes,
                "pageFaults": counters.page_faults,
                "majorPageFaults": counters.major_page_faults,
            },
            "swap": { "time": time, "swapAvailableBytes": counters.free_swap_bytes, "swapUsageBytes": counters.used_swap_bytes() },
            "network": network(&self.engine.host_interfaces(), now),
            "rlimit": { "time": time, "maxpid": counters.max_threads, "curproc": counters.threads },
            "fs": data_root,
            "runtime": { "imageFs": data_root, "containerFs": data_root },
        });
        Ok(json!({ "node": node, "pods": pods }))
    }

    /// `disk` describes the file system of the data root.
    async fn pod(
        &self,
        pod: &PodSnapshot,
        samples: &PodSamples,
        usage: &NodeUsage,
        disk: &Value,
    ) -> Option<Value> {
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|field| text(&pod.object()["metadata"], field));
        let samples = samples.get(&[namespace, name].map(str::to_owned))?;
        let now = samples[0].stats.read_at;
        let rate = |sample: &ContainerStats| {
            let found = usage
                .pods
                .get(uid)
                .and_then(|pod| pod.get(&sample.origin.container));
            found.map_or(0, |usage| usage.cpu_nanocores)
        };
        let limit = |sample: &ContainerStats| {
            Some(sample.stats.memory_limit_bytes).filter(|bytes| *bytes != u64::MAX)
        };
        let own_limit = Quantity::from_json(&pod.object()["spec"]["resources"]["limits"]["memory"]);
        let own_limit = own_limit.map(|limit| limit.value().unsigned_abs());
        let pod_limit = own_limit.or_else(|| {
            samples
                .iter()
                .try_fold(0, |sum: u64, sample| sum.checked_add(limit(sample)?))
        });
        let mut summary = totals(samples, samples.iter().map(rate).sum(), pod_limit, now);
        summary["podRef"] = json!({ "name": name, "namespace": namespace, "uid": uid });
        summary["startTime"] = pod.object()["status"]["startTime"].clone();
        let (mut containers, mut ephemeral, mut processes) = (Vec::new(), Vec::new(), 0);
        for sample in samples {
            let mut container = totals(
                std::slice::from_ref(sample),
                rate(sample),
                limit(sample),
                now,
            );
            container["name"] = json!(sample.origin.container);
            container["startTime"] = json!(format_time(sample.started));
            let (engine, id) = (self.engine.clone(), sample.origin.id.clone());
            // The container may have been removed since.
            let Footprint {
                layer,
                logs,
                processes: count,
            } = blocking(move || engine.footprint(&id))
                .await
                .unwrap_or_default();
            (container["rootfs"], container["logs"]) =
                (with_usage(disk, &[layer]), with_usage(disk, &[logs]));
            containers.push(container);
            ephemeral.extend([layer, logs]);
            processes += count;
        }
        let mut volumes = self.volumes(pod).await;
        for (name, volume, is_on_disk) in pod.own_volumes() {
            if let Some((mut stats, used)) = self.own_volume(volume, now).await {
                stats["name"] = name.into();
                volumes.push(stats);
                ephemeral.extend(is_on_disk.then_some(used));
            }
        }
        summary["containers"] = containers.into();
        summary["network"] = network(&samples[0].stats.networks, now);
        summary["volume"] = volumes.into();
        summary["ephemeral-storage"] = with_usage(disk, &ephemeral);
        summary["process_stats"] = json!({ "process_count": processes });
        summary.as_object_mut()?.retain(|_, value| !value.is_null());
        Some(summary)
    }

    async fn own_volume(&self, name: String, now: Time) -> Option<(Value, FileUsage)> {
        let (engine, path) = (
            self.engine.clone(),
            self.engine.inspect_volume(&name).await.ok()?.mountpoint,
        );
        let used = blocking(move || engine.volume_usage(&name)).await.ok()?;
        Some((
            with_usage(&filesystem(path.into(), now).await?, &[used]),
            used,
        ))
    }

    /// The file system of each claim that the pod has mounted.
    pub(super) async fn volumes(&self, pod: &PodSnapshot) -> Vec<Value> {
        let mut volumes = Vec::new();
        for (name, claim, location) in pod.claims() {
            let path = match location {
                VolumeLocation::Path(path) => Ok(path.to_owned()),
                VolumeLocation::Volume(volume) => self
                    .engine
                    .inspect_volume(volume)
                    .await
                    .map(|volume| volume.mountpoint),
            };
            if let Ok(path) = path
                && let Some(mut volume) = filesystem(path.into(), self.clock.now()).await
            {
                volume["name"] = name.into();
                volume["pvcRef"] =
                    json!({ "name": claim, "namespace": pod.object()["metadata"]["namespace"] });
                volumes.push(volume);
            }
        }
        volumes
    }
}

/// The statistics of a file system, with the usage of some of its files instead of all.
fn with_usage(filesystem: &Value, parts: &[FileUsage]) -> Value {
    let mut stats = filesystem.clone();
    stats["usedBytes"] = parts.iter().map(|part| part.bytes).sum::<u64>().into();
    stats["inodesUsed"] = parts.iter().map(|part| part.inodes).sum::<u64>().into();
    stats
}

/// Repeats the default interface at the top level. Null if there is none.
fn network(interfaces: &BTreeMap<String, NetworkStats>, now: Time) -> Value {
    let describe = |(name, counters): (&String, &NetworkStats)| json!({ "name": name, "rxBytes": counters.received_bytes, "rxErrors": counters.receive_errors, "txBytes": counters.sent_bytes, "txErrors": counters.send_errors });
    let busiest = interfaces
        .iter()
        .max_by_key(|(_, counters)| counters.received_bytes);
    let Some(mut network) = interfaces.get_key_value("eth0").or(busiest).map(describe) else {
        return Value::Null;
    };
    network["time"] = json!(format_time(now));
    network["interfaces"] = interfaces.iter().map(describe).collect();
    network
}

/// The CPU, memory and swap of some containers. `rate` is in nanocores. Memory is available only below a limit.
fn totals(samples: &[ContainerStats], rate: u64, memory_limit: Option<u64>, now: Time) -> Value {
    let sum = |read: &dyn Fn(&Stats) -> Option<u64>| {
        samples
            .iter()
            .filter_map(|sample| read(&sample.stats))
            .sum::<u64>()
    };
    let counter = |names: [&str; 2]| {
        sum(&|stats| {
            names
                .iter()
                .find_map(|name| stats.memory_counters.get(*name).copied())
        })
    };
    let (time, working_set) = (
        format_time(now),
        sum(&|stats| Some(stats.memory_used_bytes())),
    );
    let mut totals = json!({
        "swap": { "time": time, "swapUsageBytes": sum(&|stats| stats.swap_bytes) },
        "cpu": { "time": time, "usageNanoCores": rate, "usageCoreNanoSeconds": sum(&|stats| stats.cpu_ns) },
        "memory": {
            "time": time,
            "usageBytes": sum(&|stats| stats.memory_bytes),
            "workingSetBytes": working_set,
            "rssBytes": counter(["total_rss", "anon"]),
            "pageFaults": counter(["total_pgfault", "pgfault"]),
            "majorPageFaults": counter(["total_pgmajfault", "pgmajfault"]),
        },
    });
    if let Some(limit) = memory_limit {
        totals["memory"]["availableBytes"] = limit.saturating_sub(working_set).into();
    }
    totals
}

/// A file server that is down blocks the call. Its path is then skipped until the call returns.
async fn filesystem(path: PathBuf, now: Time) -> Option<Value> {
    static STUCK: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let stuck = || STUCK.lock();
    if stuck().contains(&path) {
        return None;
    }
    let measured = tokio::spawn(async move {
        let copy = path.clone();
        let mut call = tokio::task::spawn_blocking(move || rustix::fs::statvfs(copy));
        if let Ok(result) = tokio::time::timeout(FILESYSTEM_TIMEOUT, &mut call).await {
            return result.ok()?.ok();
        }
        stuck().insert(path.clone());
        let _ = call.await;
        stuck().remove(&path);
        None
    });
    let stat = tokio::time::timeout(FILESYSTEM_TIMEOUT, measured)
        .await
        .ok()?
        .ok()??;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Some(json!({
        "time": format_time(now),
        "availableBytes": bytes(stat.f_bavail),
        "capacityBytes": bytes(stat.f_blocks),
        "usedBytes": bytes(stat.f_blocks.saturating_sub(stat.f_bfree)),
        "inodes": stat.f_files,
        "inodesFree": stat.f_ffree,
        "inodesUsed": stat.f_files.saturating_sub(stat.f_ffree),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_available_only_below_a_limit() {
        let stats = Stats {
            memory_bytes: Some(100),
            memory_inactive_file_bytes: Some(30),
            swap_bytes: Some(4),
            ..Stats::default()
        };
        let samples = vec![
            ContainerStats {
                stats,
                ..ContainerStats::default()
            };
            2
        ];
        let limited = totals(&samples, 0, Some(200), Time::EPOCH);
        assert_eq!(limited["memory"]["workingSetBytes"], 140);
        assert_eq!(limited["memory"]["availableBytes"], 60);
        assert_eq!(limited["swap"]["swapUsageBytes"], 8);
        assert_eq!(
            totals(&samples, 0, None, Time::EPOCH)["memory"].get("availableBytes"),
            None
        );
    }

    #[test]
    fn default_interface_is_eth0_or_the_busiest() {
        let name = |all: &[(&str, u64)]| {
            let all = all.iter().map(|&(name, received_bytes)| {
                (
                    name.to_owned(),
                    NetworkStats {
                        received_bytes,
                        ..NetworkStats::default()
                    },
                )
            });
            network(&all.collect(), Time::EPOCH)["name"].clone()
        };
        assert_eq!(name(&[("dummy0", 9), ("eth0", 1)]), "eth0");
        assert_eq!(name(&[("dummy0", 0), ("ens3", 5), ("wg0", 1)]), "ens3");
        assert_eq!(name(&[]), Value::Null);
    }
}
