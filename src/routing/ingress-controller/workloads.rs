//! Traffic-driven decisions about Deployments: canary analysis, and scaling to and from zero.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context as _, Error, Result, Time};
use orc_host::ingress::CanaryState;
use orc_host::ingress::settings::{CANARY, Canary, IDLE_TIMEOUT, PositiveDuration};
use orc_host::ingress::table::RouteTable;
use orc_host::ingress::traffic::UpstreamTraffic;
use orc_ingress::{Activity, CanaryAnalysis, CanaryGroup};
use orc_kube::annotation::or_warn;
use orc_kube::json::from_yaml;
use orc_kube::kinds::{DEPLOYMENT, POD, REPLICA_SET};
use orc_kube::{LabelSelector, ListOptions, Object, Objects, Scope, Target};
use orc_swarm::keys::{CANARY_STATE, CANARY_TESTING, IDLE_REPLICAS};
use serde_json::{Value, json};

use crate::endpoints::{selects, upstream_prefix};
use crate::nodes::Shared;
use crate::view::{Canaries, View};

/// Merge patches, each conditional on the observed `resourceVersion`.
pub(super) type Patches = Vec<(Target, Value)>;

#[derive(Default)]
pub(super) struct Workloads {
    /// Keyed by canary group ID. Pod UIDs are never removed, because an EndpointSlice may still list them.
    analyses: BTreeMap<String, (CanaryAnalysis, BTreeSet<String>)>,
    /// Keyed by Deployment UID.
    activity: BTreeMap<String, Activity>,
}

pub(super) fn canary(deployment: &Object) -> Result<Option<Canary>> {
    let parse = |text| Canary::parse(&from_yaml(text).map_err(Error::invalid)?);
    deployment
        .annotation(CANARY)
        .map(parse)
        .transpose()
        .context(|| format!("annotation {CANARY}"))
}

pub(super) fn idle_timeout(deployment: &Object) -> Result<Option<PositiveDuration>> {
    deployment
        .annotation(IDLE_TIMEOUT)
        .map(str::parse)
        .transpose()
        .context(|| format!("annotation {IDLE_TIMEOUT}"))
}

/// The traffic of the matching upstreams on all nodes.
fn traffic(shared: &Shared, matches: impl Fn(&str) -> bool) -> Vec<UpstreamTraffic> {
    let reports = shared.reports();
    let all = reports
        .values()
        .flat_map(|report| &report.traffic.upstreams);
    all.filter(|(name, _)| matches(name))
        .map(|(_, traffic)| traffic.clone())
        .collect()
}

fn patch(
    kind: &'static orc_kube::ObjectKind,
    object: &Object,
    (key, value): (&str, Value),
    spec: &Value,
) -> (Target, Value) {
    let metadata = json!({ "resourceVersion": object.resource_version(), "annotations": Value::from_iter([(key, value)]) });
    (
        Target::for_object(kind, object),
        json!({ "metadata": metadata, "spec": spec }),
    )
}

impl Workloads {
    /// Finds the pods of all canaries, and promotes or fails those under test.
    pub(super) async fn evaluate_canaries(
        &mut self,
        objects: &dyn Objects,
        view: &mut View,
        shared: &Shared,
        now: Time,
    ) -> Result<Patches> {
        let (mut previous, mut patches) = (std::mem::take(&mut self.analyses), Patches::new());
        let mut found = BTreeMap::<String, Canaries>::new();
        for replica_set in view.all(REPLICA_SET.kind) {
            let deployment = replica_set
                .controller()
                .and_then(|owner| view.get(DEPLOYMENT.kind, replica_set.namespace(), &owner.name));
            let Some((deployment, settings)) =
                deployment.and_then(|deployment| Some((deployment, canary(deployment).ok()??)))
            else {
                continue;
            };
            let id = format!(
                "{}.{}",
                replica_set.name(),
                replica_set
                    .annotation("deployment.kubernetes.io/revision")
                    .unwrap_or_default()
            );
            let key = format!("{}/{id}", replica_set.namespace());
            let (mut analysis, mut pods) = previous.remove(&key).unwrap_or_default();
            let canaries = found.entry(deployment.uid().to_owned()).or_default();
            if replica_set.number(&["spec", "replicas"]) > Some(0) {
                let current = pods_of(objects, replica_set).await?;
                pods.extend(current.iter().map(|pod| pod.uid().to_owned()));
                let state = replica_set.annotation(CANARY_STATE).unwrap_or_default();
                if state == CANARY_TESTING {
                    let (namespace, suffix) =
                        (format!(".{}:", replica_set.namespace()), format!("#{id}"));
                    let traffic = traffic(shared, |name| {
                        name.contains(&namespace) && name.ends_with(&suffix)
                    });
                    analysis.evaluate(settings, traffic.iter(), current.iter().any(is_proven), now);
                    let verdict = match &analysis.state {
                        CanaryState::Testing(_) => None,
                        CanaryState::Promoted => Some(Value::Null),
                        CanaryState::Failed(reason) => Some(reason.as_str().into()),
                    };
                    patches.extend(verdict.map(|verdict| {
                        patch(
                            &REPLICA_SET,
                            replica_set,
                            (CANARY_STATE, verdict),
                            &json!({}),
                        )
                    }));
                } else {
                    analysis.state = CanaryState::Failed(state.to_owned());
                }
                let group = CanaryGroup {
                    id,
                    weight: settings.weight.0,
                    state: analysis.state.clone(),
                    ready: Vec::new(),
                };
                canaries.current = Some((group, pods.clone()));
            }
            canaries.all.extend(pods.iter().cloned());
            self.analyses.insert(key, (analysis, pods));
        }
        view.canaries = found;
        Ok(patches)
    }

    /// Scales idle Deployments to zero, and back up when a request is waiting or no route could wake them.
    pub(super) fn scale(
        &mut self,
        view: &View,
        table: &RouteTable,
        shared: &Shared,
        now: Time,
    ) -> Patches {
        let (mut previous, mut patches) = (std::mem::take(&mut self.activity), Patches::new());
        for deployment in view.all(DEPLOYMENT.kind) {
            let services = view
                .in_namespace("Service", deployment.namespace())
                .filter(|service| selects(service, deployment));
            let prefixes: Vec<String> = services
                .map(|service| upstream_prefix(service.namespace(), service.name()))
                .collect();
            let is_own = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
            let timeout = idle_timeout(deployment)
                .ok()
                .flatten()
                .filter(|_| table.upstreams.keys().any(|name| is_own(name)));
            let replicas = deployment.number(&["spec", "replicas"]).unwrap_or(1);
            let count = |field| deployment.number(&["status", field]).unwrap_or(0);
            let is_steady =
                count("readyReplicas") > 0 && count("updatedReplicas") == count("replicas");
            let mut activity = previous
                .remove(deployment.uid())
                .unwrap_or(Activity::new(now));
            let idle = activity.observe(
                traffic(shared, is_own).iter(),
                is_steady && replicas > 0,
                now,
            );
            self.activity.insert(deployment.uid().to_owned(), activity);
            let change = match IDLE_REPLICAS.get(deployment).transpose() {
                Some(_) if replicas > 0 => Some((Value::Null, replicas)),
                Some(saved) if activity.has_waiting_requests || timeout.is_none() => {
                    Some((Value::Null, or_warn(saved.map(Some)).unwrap_or(1).into()))
                }
                None if timeout.is_some_and(|timeout| idle >= timeout.0) => {
                    Some((replicas.to_string().into(), 0))
                }
                _ => None,
            };
            patches.extend(change.map(|(saved, replicas)| {
                patch(
                    &DEPLOYMENT,
                    deployment,
                    (IDLE_REPLICAS.name, saved),
                    &json!({ "replicas": replicas }),
                )
            }));
        }
        patches
    }
}

async fn pods_of(objects: &dyn Objects, replica_set: &Object) -> Result<Vec<Object>> {
    let labels =
        LabelSelector::from_labels(&replica_set.string_map(&["spec", "selector", "matchLabels"]));
    let options = ListOptions {
        labels,
        version: "0".into(),
        ..ListOptions::default()
    };
    let pods = objects
        .list(&Scope::namespaced(&POD, replica_set.namespace()), &options)
        .await?;
    Ok(pods.items)
}

/// Whether a pod is ready, and not only by an early probe.
fn is_proven(pod: &Object) -> bool {
    pod.list(&["status", "conditions"]).iter().any(|condition| {
        condition["type"] == "Ready"
            && condition["status"] == "True"
            && condition["reason"] != orc_swarm::keys::EARLY_PROBE
    })
}
