//! Measures the pods of each autoscaler, and scales its target.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use orc_base::duty::Duty;
use orc_base::{Clock, Context as _, Error, Result, Time};
use orc_host::swarm::autoscale::Autoscale;
use orc_kube::json::{items, text};
use orc_kube::kinds::{self, AUTOSCALER, CRD, POD};
use orc_kube::streams::NodeStreams;
use orc_kube::usage::{self, NodeUsage, UsageSource, pod_node};
use orc_kube::{
    LabelSelector, ListOptions, Object, ObjectKind, Objects, Patch, Scope, Subresource, Target,
    WriteOptions,
};
use orc_reconcile::events::EventQueue;
use orc_reconcile::object::{ResourceExt, to_kube};
use serde_json::{Value, json};

use crate::autoscale::custom::{self, MetricsApi, Reading};
use crate::autoscale::measure::{Tolerance, propose};
use crate::autoscale::policy::History;
use crate::autoscale::report::{ABLE_TO_SCALE, Report, SCALING_ACTIVE};
use crate::autoscale::requests::{METRIC as REQUESTS_METRIC, RequestRates};
use crate::autoscale::scrape::Scraper;

const NAME: &str = "horizontal-pod-autoscaler";
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// How often the warnings of an autoscaler are repeated while its conditions stay the same.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub struct MetricSources<'a> {
    pub usage: &'a dyn UsageSource,
    pub rates: &'a RequestRates,
    pub pods: &'a dyn NodeStreams,
    pub adapters: MetricsApi<'a>,
}

/// The settings of `x-orc-autoscale` on a Deployment.
pub(crate) fn label_settings(deployment: &impl ResourceExt) -> Option<Autoscale> {
    Autoscale::from_labels(deployment.labels().iter().chain(deployment.annotations())).ok()?
}

/// Reconciles all autoscalers periodically. Returns only on an error.
pub async fn autoscale(
    objects: &dyn Objects,
    sources: MetricSources<'_>,
    clock: &dyn Clock,
) -> Result<()> {
    let mut autoscaler = Autoscaler {
        objects,
        sources,
        states: HashMap::new(),
        nodes: BTreeMap::new(),
        events: EventQueue::default(),
    };
    let mut duty = Duty::new("autoscaler", SYNC_INTERVAL);
    loop {
        tokio::time::sleep(SYNC_INTERVAL).await;
        let scalers = objects
            .list(&Scope::all(&AUTOSCALER), &ListOptions::default())
            .await?
            .items;
        autoscaler
            .states
            .retain(|uid, _| scalers.iter().any(|hpa| hpa.uid() == uid));
        autoscaler.nodes.clear();
        let mut result = Ok(());
        for hpa in scalers {
            let updated = autoscaler.reconcile(&hpa, clock.now()).await;
            result = result.and(updated.context(|| format!("update {hpa}")));
        }
        duty.report(result);
        while autoscaler.events.flush(objects).await {}
    }
}

struct Autoscaler<'a> {
    objects: &'a dyn Objects,
    sources: MetricSources<'a>,
    /// By the UID of the autoscaler.
    states: HashMap<String, State>,
    /// The usage by node, cached for the current period.
    nodes: BTreeMap<String, NodeUsage>,
    events: EventQueue,
}

/// What the leader remembers about one autoscaler.
#[derive(Default)]
struct State {
    history: History,
    scraper: Scraper,
    /// The namespace and selector of the target's pods.
    pods: Option<(String, LabelSelector)>,
    warned_at: Option<Time>,
}

impl Autoscaler<'_> {
    fn state(&mut self, hpa: &Object) -> &mut State {
        self.states.entry(hpa.uid().to_owned()).or_default()
    }

    async fn reconcile(&mut self, hpa: &Object, now: Time) -> Result<()> {
        let mut report = Report::new(hpa, now);
        self.state(hpa).pods = None;
        match self.get_scale(hpa).await {
            Ok((target, scale)) => self.scale(hpa, &target, &scale, &mut report).await,
            Err(error) => report.fail(
                ABLE_TO_SCALE,
                "FailedGetScale",
                "FailedGetScale",
                error.to_string(),
            ),
        }
        let (patch, has_changed) = report.patch();
        let warned_at = &mut self.state(hpa).warned_at;
        let warns = has_changed || warned_at.is_none_or(|at| now.since(at) >= WARNING_INTERVAL);
        if warns {
            *warned_at = Some(now);
        }
        for event in report
            .events
            .into_iter()
            .filter(|event| warns || !event.warning)
        {
            self.events.push(NAME, event, now);
        }
        let target = Target::for_object(&AUTOSCALER, hpa).with_subresource(Subresource::Status);
        self.objects
            .patch(&target, &Patch::Merge(patch), &WriteOptions::by(NAME))
            .await?;
        Ok(())
    }

    async fn get_scale(&mut self, hpa: &Object) -> Result<(Target, Object)> {
        let reference = hpa.get(&["spec", "scaleTargetRef"]);
        let target = Target::new(
            self.kind(reference).await?,
            hpa.namespace(),
            text(reference, "name"),
        )
        .with_subresource(Subresource::Scale);
        let scale = self.objects.get(&target, "").await?;
        Ok((target, scale))
    }

    async fn scale(
        &mut self,
        hpa: &Object,
        target: &Target,
        scale: &Object,
        report: &mut Report<'_>,
    ) {
        report.condition(
            ABLE_TO_SCALE,
            true,
            "SucceededGetScale",
            "the target's scale was read",
        );
        let replicas = scale.number(&["spec", "replicas"]).unwrap_or_default();
        report.status["currentReplicas"] = replicas.into();
        let Some((desired, reason)) = self.decide(hpa, scale, replicas, report).await else {
            return;
        };
        if desired != replicas {
            let patch = Patch::Merge(json!({ "spec": { "replicas": desired } }));
            let message = format!("New size: {desired}; reason: {reason}");
            if let Err(error) = self
                .objects
                .patch(target, &patch, &WriteOptions::by(NAME))
                .await
            {
                let message = format!("{message}; error: {}", error.message());
                return report.fail(ABLE_TO_SCALE, "FailedUpdateScale", "FailedRescale", message);
            }
            self.state(hpa)
                .history
                .changes
                .push((report.now, desired - replicas));
            report.status["lastScaleTime"] = json!(to_kube(report.now));
            report.condition(
                ABLE_TO_SCALE,
                true,
                "SucceededRescale",
                &format!("the target was scaled to {desired}"),
            );
            report.event(false, "SuccessfulRescale", message);
        }
        report.status["desiredReplicas"] = desired.into();
    }

    /// The replica count to set, and why. `None` if the metrics do not tell.
    async fn decide(
        &mut self,
        hpa: &Object,
        scale: &Object,
        replicas: i64,
        report: &mut Report<'_>,
    ) -> Option<(i64, String)> {
        let spec = hpa.get(&["spec"]);
        let [min, max] =
            ["minReplicas", "maxReplicas"].map(|field| spec[field].as_i64().unwrap_or(1));
        if replicas == 0 {
            let message = "scaling is disabled since the replica count of the target is zero";
            report.condition(SCALING_ACTIVE, false, "ScalingDisabled", message);
            report.status["currentMetrics"] = Value::Null;
            return Some((0, String::new()));
        } else if replicas > max {
            return Some((
                max,
                "Current number of replicas above Spec.MaxReplicas".to_owned(),
            ));
        } else if replicas < min {
            return Some((
                min,
                "Current number of replicas below Spec.MinReplicas".to_owned(),
            ));
        }
        let (proposed, metric) = match self.propose(hpa, scale, replicas, report).await {
            Ok(proposal) => proposal,
            Err(message) => {
                report.event(true, "FailedComputeMetricsReplicas", message);
                return None;
            }
        };
        let history = &mut self.state(hpa).history;
        let stable = history.stabilize(&spec["behavior"], replicas, proposed, report.now);
        let allowed = history.limit_rate(&spec["behavior"], replicas, stable, report.now);
        let desired = allowed.min(max).max(min);
        report.stabilized(proposed, stable);
        report.limited(stable, desired, [min, max]);
        let reason = if desired > replicas {
            format!("{metric} above target")
        } else {
            "All metrics below target".to_owned()
        };
        Some((desired, reason))
    }

    /// The target's pods. Fails if another autoscaler also scales some of them, because the two would compete.
    async fn pods(
        &mut self,
        hpa: &Object,
        scale: &Object,
        report: &mut Report<'_>,
    ) -> Result<Vec<Object>, String> {
        let mut fail = |reason, event_reason, message: String| {
            report.fail(SCALING_ACTIVE, reason, event_reason, message.clone());
            Err(message)
        };
        let labels = match LabelSelector::parse(scale.text(&["status", "selector"])) {
            Ok(labels) if !labels.is_empty() => labels,
            Ok(_) => {
                return fail(
                    "InvalidSelector",
                    "SelectorRequired",
                    "the target's scale has no selector".to_owned(),
                );
            }
            Err(error) => return fail("InvalidSelector", "InvalidSelector", error.to_string()),
        };
        self.state(hpa).pods = Some((hpa.namespace().to_owned(), labels.clone()));
        let options = ListOptions {
            labels,
            ..ListOptions::default()
        };
        let scope = Scope::namespaced(&POD, hpa.namespace());
        let pods = self.objects.list(&scope, &options).await;
        let pods = pods.map_err(|error| error.message().to_owned())?.items;
        let selections = self.states.values().filter_map(|state| state.pods.as_ref());
        let competing = selections.filter(|(namespace, labels)| {
            namespace == hpa.namespace() && pods.iter().any(|pod| labels.matches(&pod.labels()))
        });
        if competing.count() > 1 {
            let message = "the target's pods are controlled by multiple HPAs".to_owned();
            return fail("AmbiguousSelector", "AmbiguousSelector", message);
        }
        Ok(pods)
    }

    /// The highest proposal, and its metric. A metric that fails prevents scaling down.
    async fn propose(
        &mut self,
        hpa: &Object,
        scale: &Object,
        replicas: i64,
        report: &mut Report<'_>,
    ) -> Result<(i64, String), String> {
        report.status["currentMetrics"] = Value::Null;
        let pods = self.pods(hpa, scale, report).await?;
        let unknown = pods
            .iter()
            .map(pod_node)
            .filter(|node| !self.nodes.contains_key(*node))
            .collect();
        self.nodes
            .extend(usage::collect_usage(self.sources.usage, unknown).await);
        let tolerance = Tolerance::new(hpa.get(&["spec", "behavior"]));
        let (mut highest, mut failure, mut current) = (None, None, Vec::new());
        for metric in items(hpa.get(&["spec"]), "metrics") {
            let kind = text(metric, "type");
            let outcome = match kind {
                "Pods" | "Object" | "External" => {
                    match self.read(hpa, scale, metric, &pods).await {
                        Ok(reading) => {
                            custom::propose(metric, &reading, replicas, &pods, tolerance)
                        }
                        Err(error) => Err(format!(
                            "unable to get metric {}: {error}",
                            custom::source(metric)["metric"]["name"]
                        )),
                    }
                }
                _ => propose(metric, replicas, &pods, &self.nodes, tolerance, report.now),
            };
            match outcome {
                Ok((proposed, status)) => {
                    highest = highest.max(Some((proposed, describe(metric))));
                    current.push(status);
                }
                Err(message) => {
                    let reason = format!("FailedGet{kind}Metric");
                    report.event(true, &reason, message.clone());
                    failure.get_or_insert((reason, message));
                    current.push(json!({ "type": "" }));
                }
            }
        }
        report.status["currentMetrics"] = current.into();
        match highest.filter(|(proposed, _)| failure.is_none() || *proposed >= replicas) {
            Some((proposed, metric)) => {
                let message = format!("the replica count was computed from {metric}");
                report.condition(SCALING_ACTIVE, true, "ValidMetricFound", &message);
                Ok((proposed, metric))
            }
            None => {
                let (reason, message) = failure.ok_or("the autoscaler has no metrics")?;
                report.condition(SCALING_ACTIVE, false, &reason, &message);
                Err(message)
            }
        }
    }

    async fn read(
        &mut self,
        hpa: &Object,
        scale: &Object,
        metric: &Value,
        pods: &[Object],
    ) -> Result<Reading> {
        let (source, kind) = (custom::source(metric), text(metric, "type"));
        let name = text(&source["metric"], "name");
        let is_rate = kind != "External" && name == REQUESTS_METRIC;
        if is_rate && let Some(total) = self.sources.rates.total(metric, pods) {
            return Ok(Reading::Total(total));
        }
        if kind == "Pods" && hpa.text(&["spec", "scaleTargetRef", "kind"]) == "Deployment" {
            let deployment: Deployment = self
                .objects
                .get(
                    &Target::new(&kinds::DEPLOYMENT, hpa.namespace(), scale.name()),
                    "0",
                )
                .await?
                .to()?;
            if let Some(scraped) = label_settings(&deployment)
                .and_then(|settings| settings.metric)
                .filter(|scraped| scraped.selector.name == name)
            {
                let streams = self.sources.pods;
                return self.state(hpa).scraper.read(streams, &scraped, pods).await;
            }
        }
        let described = if kind == "Object" {
            Some(self.kind(&source["describedObject"]).await?)
        } else {
            None
        };
        let fetched = custom::fetch(
            self.sources.adapters,
            metric,
            hpa.namespace(),
            scale.text(&["status", "selector"]),
            described,
        )
        .await;
        fetched.map_err(|error| {
            if is_rate {
                error.within("no route leads to the target")
            } else {
                error
            }
        })
    }

    async fn kind(&mut self, reference: &Value) -> Result<&'static ObjectKind> {
        let (api_version, name) = (text(reference, "apiVersion"), text(reference, "kind"));
        // Any version will do, also one that is no longer served.
        let group = api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let is_named = |kind: &&ObjectKind| kind.kind == name && kind.group == group;
        if let Some(kind) = kinds::stored().find(is_named) {
            return Ok(kind);
        }
        let definitions = self
            .objects
            .list(&Scope::all(&CRD), &ListOptions::default())
            .await?
            .items;
        let kinds = definitions
            .iter()
            .flat_map(|definition| orc_kube::custom::versions(definition.get(&["spec"])))
            .map(|version| version.kind);
        let found = kinds
            .filter(is_named)
            .max_by_key(|kind| kind.api_version() == api_version);
        found.ok_or_else(|| {
            Error::not_found(format!(
                "no matches for kind {name:?} in version {api_version:?}"
            ))
        })
    }
}

/// How conditions and Events name a metric.
fn describe(metric: &Value) -> String {
    let (source, scope) = match text(metric, "type") {
        "Resource" => (&metric["resource"], ""),
        "ContainerResource" => (&metric["containerResource"], " container"),
        kind => {
            let name = text(&custom::source(metric)["metric"], "name");
            return format!("{} metric {name}", kind.to_lowercase());
        }
    };
    let name = text(source, "name");
    if source["target"]["averageUtilization"].is_null() {
        format!("{name} resource")
    } else {
        format!("{name}{scope} resource utilization (percentage of request)")
    }
}
