//! Measures the node, its pods and their volumes, in the format of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::task::blocking;
use orc_base::{Clock, Result, Time};
use orc_engine::Engine;
use orc_host::Volumes as _;
use orc_host::container::stats::{ContainerStats, Stats};
use orc_kube::format_time;
use orc_kube::json::text;
use orc_kube::usage::{NodeUsage, UsageSource};
use orc_kubelet::{Agent, PodSnapshot, VolumeLocation};
use orc_telemetry::machine::Machine;
use serde_json::{Value, json};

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
        let pods = self.agent.pods();
        let pods = join_all(pods.iter().map(|pod| self.pod(pod, &samples, &usage))).await;
        let (time, data_root) = (
            format_time(now),
            filesystem(self.engine.dirs().data().to_owned(), now).await,
        );
        let node = json!({
            "nodeName": self.node,
            "startTime": format_time(Time::from_secs(machine.boot_time.cast_signed())),
            "cpu": { "time": time, "usageNanoCores": usage.node.cpu_nanocores, "usageCoreNanoSeconds": machine.cpu_ns },
            "memory": {
                "time": time,
                "availableBytes": machine.memory_bytes - machine.working_set_bytes,
                "usageBytes": machine.used_bytes,
                "workingSetBytes": machine.working_set_bytes,
            },
            "fs": data_root,
            "runtime": { "imageFs": data_root, "containerFs": data_root },
        });
        Ok(json!({ "node": node, "pods": Vec::from_iter(pods.into_iter().flatten()) }))
    }

    async fn pod(
        &self,
        pod: &PodSnapshot,
        samples: &PodSamples,
        usage: &NodeUsage,
    ) -> Option<Value> {
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|field| text(&pod.object()["metadata"], field));
        let samples = samples.get(&[namespace, name].map(str::to_owned))?;
        let rate = |sample: &ContainerStats| {
            Some(
                usage
                    .pods
                    .get(uid)?
                    .get(&sample.origin.container)?
                    .cpu_nanocores,
            )
        };
        let mut summary = totals(samples, rate);
        summary["podRef"] = json!({ "name": name, "namespace": namespace, "uid": uid });
        summary["startTime"] = pod.object()["status"]["startTime"].clone();
        summary["containers"] = samples
            .chunks(1)
            .map(|sample| {
                let mut container = totals(sample, rate);
                container["name"] = json!(sample[0].origin.container);
                container["startTime"] = json!(format_time(sample[0].started));
                container
            })
            .collect();
        let interfaces = Vec::from_iter(samples[0].stats.networks.iter().map(|(name, counters)| {
            json!({ "name": name, "rxBytes": counters.received_bytes, "rxErrors": counters.receive_errors, "txBytes": counters.sent_bytes, "txErrors": counters.send_errors })
        }));
        if let Some(first) = interfaces.first() {
            summary["network"] = first.clone();
            summary["network"]["time"] = summary["cpu"]["time"].clone();
            summary["network"]["interfaces"] = interfaces.into();
        }
        summary["volume"] = self.volumes(pod).await.into();
        Some(summary)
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

fn totals(samples: &[ContainerStats], rate: impl Fn(&ContainerStats) -> Option<u64>) -> Value {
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
    let time = format_time(samples[0].stats.read_at);
    json!({
        "cpu": { "time": time, "usageNanoCores": samples.iter().filter_map(rate).sum::<u64>(), "usageCoreNanoSeconds": sum(&|stats| stats.cpu_ns) },
        "memory": {
            "time": time,
            "usageBytes": sum(&|stats| stats.memory_bytes),
            "workingSetBytes": sum(&|stats| Some(stats.memory_used_bytes())),
            "rssBytes": counter(["total_rss", "anon"]),
            "pageFaults": counter(["total_pgfault", "pgfault"]),
            "majorPageFaults": counter(["total_pgmajfault", "pgmajfault"]),
        },
    })
}

/// A file server that is down blocks the call. Its path is then skipped until the call returns.
async fn filesystem(path: PathBuf, now: Time) -> Option<Value> {
    static STUCK: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let stuck = || STUCK.lock().unwrap_or_else(PoisonError::into_inner);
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
