//! The kubelet's metrics that are computed for each scrape.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use orc_base::Result;
use orc_host::container::stats::ContainerStats;
use orc_kube::json::text;
use orc_kubelet::PodSnapshot;

use crate::kubelet::containers::pod_containers;
use crate::kubelet::kernel::Counters;
use crate::kubelet::summary::Sources;

/// Samples in the text format, by metric. `prometheus-client` cannot write the timestamps that metrics-server requires.
#[derive(Default)]
struct Exposition {
    metrics: BTreeMap<String, String>,
    timestamp: String,
}

impl Exposition {
    fn add(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        let kind = if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        let escape = |value: &str| {
            value
                .replace('\\', r"\\")
                .replace('"', "\\\"")
                .replace('\n', r"\n")
        };
        let mut labels = Vec::from_iter(
            labels
                .iter()
                .map(|(key, value)| format!("{key}=\"{}\"", escape(value))),
        )
        .join(",");
        if !labels.is_empty() {
            labels = format!("{{{labels}}}");
        }
        let text = self
            .metrics
            .entry(name.to_owned())
            .or_insert_with(|| format!("# TYPE {name} {kind}\n"));
        *text += &format!("{name}{labels} {value}{}\n", self.timestamp);
    }

    fn add_usage(
        &mut self,
        subject: &str,
        labels: &[(&str, &str)],
        [cpu_ns, memory_bytes, swap_bytes]: [u64; 3],
    ) {
        self.add(
            &format!("{subject}_cpu_usage_seconds_total"),
            labels,
            cpu_ns as f64 / 1e9,
        );
        self.add(
            &format!("{subject}_memory_working_set_bytes"),
            labels,
            memory_bytes as f64,
        );
        self.add(
            &format!("{subject}_swap_usage_bytes"),
            labels,
            swap_bytes as f64,
        );
    }

    fn finish(self) -> String {
        self.metrics.into_values().collect()
    }
}

/// What `/metrics` has in addition to the daemon's metrics.
pub(super) async fn node(sources: &Sources) -> Result<String> {
    let mut output = Exposition::default();
    output.add("kubelet_node_name", &[("node", &sources.node)], 1.0);
    let containers = pod_containers(&*sources.engine).await?;
    for state in ["created", "exited", "running"] {
        let count = containers
            .iter()
            .filter(|container| container.state.as_str() == state)
            .count();
        output.add(
            "kubelet_running_containers",
            &[("container_state", state)],
            count as f64,
        );
    }
    let pods = sources.agent.pods();
    let volumes = join_all(pods.iter().map(|pod| sources.volumes(pod))).await;
    // Several pods can mount one claim.
    let claims = BTreeMap::from_iter(volumes.iter().flatten().filter_map(|volume| {
        let claim = volume.pvc_ref.as_ref()?;
        Some(([claim.namespace.as_str(), claim.name.as_str()], &volume.fs))
    }));
    for ([namespace, claim], fs) in claims {
        for (name, value) in [
            ("available_bytes", fs.available_bytes),
            ("capacity_bytes", fs.capacity_bytes),
            ("used_bytes", fs.used_bytes),
            ("inodes", fs.inodes),
            ("inodes_free", fs.inodes_free),
            ("inodes_used", fs.inodes_used),
        ] {
            output.add(
                &format!("kubelet_volume_stats_{name}"),
                &[("namespace", namespace), ("persistentvolumeclaim", claim)],
                value as f64,
            );
        }
    }
    Ok(output.finish())
}

pub(super) fn probes(pods: &[PodSnapshot]) -> String {
    let mut output = Exposition::default();
    for pod in pods {
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|field| text(&pod.object()["metadata"], field));
        for ((container, kind, has_succeeded), count) in &*pod.probes {
            let result = if *has_succeeded {
                "successful"
            } else {
                "failed"
            };
            let labels = [
                ("container", &**container),
                ("namespace", namespace),
                ("pod", name),
                ("pod_uid", uid),
                ("probe_type", kind),
                ("result", result),
            ];
            output.add("prober_probe_total", &labels, *count as f64);
        }
    }
    output.finish()
}

pub(super) async fn resource(sources: &Sources) -> Result<String> {
    let (machine, pods) = sources.sample().await?;
    let mut output = Exposition::default();
    output.add("resource_scrape_error", &[], 0.0);
    output.timestamp = format!(" {}", sources.clock.now().nanos() / 1_000_000);
    output.add_usage(
        "node",
        &[],
        [
            machine.cpu_ns,
            machine.working_set_bytes,
            Counters::read().used_swap_bytes(),
        ],
    );
    let usage = |sample: &ContainerStats| {
        [
            sample.stats.cpu_ns.unwrap_or_default(),
            sample.stats.memory_used_bytes(),
            sample.stats.swap_bytes.unwrap_or_default(),
        ]
    };
    for ([namespace, pod], samples) in &pods {
        let total = samples.iter().map(usage).fold([0; 3], |sum, next| {
            std::array::from_fn(|index| sum[index] + next[index])
        });
        output.add_usage("pod", &[("namespace", namespace), ("pod", pod)], total);
        for sample in samples {
            let labels = [
                ("container", &*sample.origin.container),
                ("namespace", namespace),
                ("pod", pod),
            ];
            output.add_usage("container", &labels, usage(sample));
            output.add(
                "container_start_time_seconds",
                &labels,
                sample.started.nanos() as f64 / 1e9,
            );
        }
    }
    Ok(output.finish())
}
