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

use crate::kubelet::kernel::Counters;
use crate::kubelet::stats::{
    self, CpuStats, FsStats, MemoryStats, PodStats, Summary, SwapStats, Usage, VolumeStats,
};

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

    pub(super) async fn summary(&self) -> Result<Summary> {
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
        let rate = pods.iter().map(|pod| pod.usage.cpu.usage_nano_cores).sum();
        let all = Vec::from_iter(samples.into_values().flatten());
        let all_pods = stats::ContainerStats {
            name: "pods".into(),
            start_time: started.clone(),
            usage: totals(&all, rate, Some(machine.memory_bytes), now),
            rootfs: None,
            logs: None,
        };
        let node = stats::NodeStats {
            node_name: self.node.clone(),
            start_time: started,
            system_containers: vec![all_pods],
            usage: Usage {
                cpu: CpuStats {
                    time: time.clone(),
                    usage_nano_cores: usage.node.cpu_nanocores,
                    usage_core_nano_seconds: machine.cpu_ns,
                },
                memory: MemoryStats {
                    time: time.clone(),
                    available_bytes: Some(machine.memory_bytes - machine.working_set_bytes),
                    usage_bytes: machine.used_bytes,
                    working_set_bytes: machine.working_set_bytes,
                    rss_bytes: counters.anonymous_bytes,
                    page_faults: counters.page_faults,
                    major_page_faults: counters.major_page_faults,
                },
                swap: SwapStats {
                    time: time.clone(),
                    swap_available_bytes: Some(counters.free_swap_bytes),
                    swap_usage_bytes: counters.used_swap_bytes(),
                },
            },
            network: network(&self.engine.host_interfaces(), now),
            rlimit: stats::RlimitStats {
                time,
                maxpid: counters.max_threads,
                curproc: counters.threads,
            },
            fs: data_root.clone(),
            runtime: stats::RuntimeStats {
                image_fs: data_root.clone(),
                container_fs: data_root,
            },
        };
        Ok(Summary { node, pods })
    }

    /// `disk` describes the file system of the data root.
    async fn pod(
        &self,
        pod: &PodSnapshot,
        samples: &PodSamples,
        usage: &NodeUsage,
        disk: &FsStats,
    ) -> Option<PodStats> {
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
        let (mut containers, mut ephemeral, mut processes) = (Vec::new(), Vec::new(), 0);
        for sample in samples {
            let (engine, id) = (self.engine.clone(), sample.origin.id.clone());
            // The container may have been removed since.
            let Footprint {
                layer,
                logs,
                processes: count,
            } = blocking(move || engine.footprint(&id))
                .await
                .unwrap_or_default();
            containers.push(stats::ContainerStats {
                name: sample.origin.container.clone(),
                start_time: format_time(sample.started),
                usage: totals(
                    std::slice::from_ref(sample),
                    rate(sample),
                    limit(sample),
                    now,
                ),
                rootfs: Some(with_usage(disk, &[layer])),
                logs: Some(with_usage(disk, &[logs])),
            });
            ephemeral.extend([layer, logs]);
            processes += count;
        }
        let mut volumes = self.volumes(pod).await;
        for (name, volume, is_on_disk) in pod.own_volumes() {
            if let Some((fs, used)) = self.own_volume(volume, now).await {
                volumes.push(VolumeStats {
                    name: name.into(),
                    pvc_ref: None,
                    fs,
                });
                ephemeral.extend(is_on_disk.then_some(used));
            }
        }
        Some(PodStats {
            pod_ref: stats::PodReference {
                name: name.into(),
                namespace: namespace.into(),
                uid: uid.into(),
            },
            start_time: pod.object()["status"]["startTime"]
                .as_str()
                .map(str::to_owned),
            containers,
            usage: totals(samples, samples.iter().map(rate).sum(), pod_limit, now),
            network: network(&samples[0].stats.networks, now),
            volume: volumes,
            ephemeral_storage: with_usage(disk, &ephemeral),
            process_stats: stats::ProcessStats {
                process_count: processes,
            },
        })
    }

    async fn own_volume(&self, name: String, now: Time) -> Option<(FsStats, FileUsage)> {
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
    pub(super) async fn volumes(&self, pod: &PodSnapshot) -> Vec<VolumeStats> {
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
                && let Some(fs) = filesystem(path.into(), self.clock.now()).await
            {
                let claim = stats::PvcReference {
                    name: claim,
                    namespace: text(&pod.object()["metadata"], "namespace").into(),
                };
                volumes.push(VolumeStats {
                    name: name.into(),
                    pvc_ref: Some(claim),
                    fs,
                });
            }
        }
        volumes
    }
}

/// The statistics of a file system, with the usage of some of its files instead of all.
fn with_usage(filesystem: &FsStats, parts: &[FileUsage]) -> FsStats {
    FsStats {
        used_bytes: parts.iter().map(|part| part.bytes).sum(),
        inodes_used: parts.iter().map(|part| part.inodes).sum(),
        ..filesystem.clone()
    }
}

/// Repeats the default interface at the top level.
fn network(interfaces: &BTreeMap<String, NetworkStats>, now: Time) -> Option<stats::NetworkStats> {
    let describe = |(name, counters): (&String, &NetworkStats)| stats::InterfaceStats {
        name: name.clone(),
        rx_bytes: counters.received_bytes,
        rx_errors: counters.receive_errors,
        tx_bytes: counters.sent_bytes,
        tx_errors: counters.send_errors,
    };
    let busiest = interfaces
        .iter()
        .max_by_key(|(_, counters)| counters.received_bytes);
    Some(stats::NetworkStats {
        time: format_time(now),
        default: describe(interfaces.get_key_value("eth0").or(busiest)?),
        interfaces: interfaces.iter().map(describe).collect(),
    })
}

/// The CPU, memory and swap of some containers. `rate` is in nanocores. Memory is available only below a limit.
fn totals(samples: &[ContainerStats], rate: u64, memory_limit: Option<u64>, now: Time) -> Usage {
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
    Usage {
        cpu: CpuStats {
            time: time.clone(),
            usage_nano_cores: rate,
            usage_core_nano_seconds: sum(&|stats| stats.cpu_ns),
        },
        memory: MemoryStats {
            time: time.clone(),
            available_bytes: memory_limit.map(|limit| limit.saturating_sub(working_set)),
            usage_bytes: sum(&|stats| stats.memory_bytes),
            working_set_bytes: working_set,
            rss_bytes: counter(["total_rss", "anon"]),
            page_faults: counter(["total_pgfault", "pgfault"]),
            major_page_faults: counter(["total_pgmajfault", "pgmajfault"]),
        },
        swap: SwapStats {
            time,
            swap_available_bytes: None,
            swap_usage_bytes: sum(&|stats| stats.swap_bytes),
        },
    }
}

/// A file server that is down blocks the call. Its path is then skipped until the call returns.
async fn filesystem(path: PathBuf, now: Time) -> Option<FsStats> {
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
    Some(FsStats {
        time: Some(format_time(now)),
        available_bytes: bytes(stat.f_bavail),
        capacity_bytes: bytes(stat.f_blocks),
        used_bytes: bytes(stat.f_blocks.saturating_sub(stat.f_bfree)),
        inodes: stat.f_files,
        inodes_free: stat.f_ffree,
        inodes_used: stat.f_files.saturating_sub(stat.f_ffree),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
        let limited = json!(totals(&samples, 0, Some(200), Time::EPOCH));
        assert_eq!(limited["memory"]["workingSetBytes"], 140);
        assert_eq!(limited["memory"]["availableBytes"], 60);
        assert_eq!(limited["swap"]["swapUsageBytes"], 8);
        assert_eq!(
            json!(totals(&samples, 0, None, Time::EPOCH))["memory"].get("availableBytes"),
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
            json!(network(&all.collect(), Time::EPOCH))["name"].clone()
        };
        assert_eq!(name(&[("dummy0", 9), ("eth0", 1)]), "eth0");
        assert_eq!(name(&[("dummy0", 0), ("ens3", 5), ("wg0", 1)]), "ens3");
        assert_eq!(name(&[]), Value::Null);
    }
}
