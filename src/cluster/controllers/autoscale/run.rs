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
use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::events::EventQueue;
use orc_reconcile::informer::kind_of;
use orc_reconcile::object::{ResourceExt, to_kube};
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::Ref;
use serde_json::{Value, json};

use crate::autoscale::custom::{self, MetricsApi, Reading};
use crate::autoscale::measure::{Tolerance, propose};
use crate::autoscale::policy::History;
use crate::autoscale::requests::{METRIC as REQUESTS_METRIC, RequestRates};
use crate::autoscale::scrape::Scraper;

const NAME: &str = "horizontal-pod-autoscaler";
const SYNC_INTERVAL: Duration = Duration::from_secs(5);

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
        histories: HashMap::new(),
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
            .histories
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
    histories: HashMap<String, (History, Scraper)>,
    /// The usage by node, cached for the current period.
    nodes: BTreeMap<String, NodeUsage>,
    events: EventQueue,
}

/// The autoscaler status under construction.
struct StatusBuilder {
    status: Value,
    conditions: Conditions,
    now: Time,
}

impl StatusBuilder {
    fn set_condition(&mut self, kind: &str, is_true: bool, reason: &str, message: &str) {
        self.conditions.set(
            ConditionUpdate {
                kind,
                status: if is_true { "True" } else { "False" },
                reason,
                message,
            },
            self.now,
        );
    }
}

impl Autoscaler<'_> {
    async fn reconcile(&mut self, hpa: &Object, now: Time) -> Result<()> {
        let conditions = Conditions::new(hpa.get(&["status", "conditions"]).as_array());
        let mut status = StatusBuilder {
            status: json!({ "observedGeneration": hpa.generation() }),
            conditions,
            now,
        };
        match self.scale(hpa, &mut status).await {
            Ok(()) => status.set_condition(
                "AbleToScale",
                true,
                "ReadyForNewScale",
                "the target can be scaled",
            ),
            Err(error) => {
                status.set_condition("AbleToScale", false, "FailedGetScale", &error.to_string());
            }
        }
        status.status["conditions"] = status.conditions.to_json();
        let target = Target::for_object(&AUTOSCALER, hpa).with_subresource(Subresource::Status);
        self.objects
            .patch(
                &target,
                &Patch::Merge(json!({ "status": status.status })),
                &WriteOptions::by(NAME),
            )
            .await?;
        Ok(())
    }

    async fn scale(&mut self, hpa: &Object, status: &mut StatusBuilder) -> Result<()> {
        let spec = hpa.get(&["spec"]);
        let reference = &spec["scaleTargetRef"];
        let target = Target::new(
            self.kind(reference).await?,
            hpa.namespace(),
            text(reference, "name"),
        )
        .with_subresource(Subresource::Scale);
        let mut scale = self.objects.get(&target, "").await?;
        let replicas = scale.number(&["spec", "replicas"]).unwrap_or_default();
        (
            status.status["currentReplicas"],
            status.status["desiredReplicas"],
        ) = (replicas.into(), replicas.into());
        if replicas == 0 {
            status.set_condition(
                "ScalingActive",
                false,
                "ScalingDisabled",
                "scaling is disabled since the replica count of the target is zero",
            );
            return Ok(());
        }
        let proposed = self.propose(hpa, &scale, replicas, status).await?;
        let (history, _) = self.histories.entry(hpa.uid().to_owned()).or_default();
        let limited = history.limit(&spec["behavior"], replicas, proposed, status.now);
        let [min, max] =
            ["minReplicas", "maxReplicas"].map(|field| spec[field].as_i64().unwrap_or(1));
        let desired = limited.min(max).max(min);
        match limited.cmp(&desired) {
            std::cmp::Ordering::Less => status.set_condition(
                "ScalingLimited",
                true,
                "TooFewReplicas",
                "the desired replica count is less than the minimum replica count",
            ),
            std::cmp::Ordering::Greater => status.set_condition(
                "ScalingLimited",
                true,
                "TooManyReplicas",
                "the desired replica count is more than the maximum replica count",
            ),
            std::cmp::Ordering::Equal => status.set_condition(
                "ScalingLimited",
                false,
                "DesiredWithinRange",
                "the desired count is within the acceptable range",
            ),
        }
        status.status["desiredReplicas"] = desired.into();
        if desired != replicas {
            scale.set(&["spec", "replicas"], desired);
            self.objects
                .update(&target, scale, &WriteOptions::by(NAME))
                .await?;
            history.changes.push((status.now, desired - replicas));
            status.status["lastScaleTime"] = json!(to_kube(status.now));
            let about = Ref {
                kind: kind_of(&AUTOSCALER),
                namespace: hpa.namespace().to_owned(),
                name: hpa.name().to_owned(),
            };
            let (reason, message) = (
                "SuccessfulRescale".to_owned(),
                format!("New size: {desired}"),
            );
            self.events.push(
                NAME,
                EventSpec {
                    involved: about,
                    uid: hpa.uid().to_owned(),
                    warning: false,
                    reason,
                    message,
                },
                status.now,
            );
        }
        Ok(())
    }

    /// The highest proposal. A metric that fails prevents scaling down.
    async fn propose(
        &mut self,
        hpa: &Object,
        scale: &Object,
        replicas: i64,
        status: &mut StatusBuilder,
    ) -> Result<i64> {
        let labels = LabelSelector::parse(scale.text(&["status", "selector"]))?;
        if labels.is_empty() {
            return Err(Error::invalid("the target's scale has no selector"));
        }
        let options = ListOptions {
            labels,
            ..ListOptions::default()
        };
        let pods = self
            .objects
            .list(&Scope::namespaced(&POD, hpa.namespace()), &options)
            .await?
            .items;
        let unknown = pods
            .iter()
            .map(pod_node)
            .filter(|node| !self.nodes.contains_key(*node))
            .collect();
        self.nodes
            .extend(usage::collect_usage(self.sources.usage, unknown).await);
        let (metrics, tolerance) = (
            items(hpa.get(&["spec"]), "metrics"),
            Tolerance::new(hpa.get(&["spec", "behavior"])),
        );
        let mut outcomes = Vec::new();
        for metric in metrics {
            outcomes.push(match text(metric, "type") {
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
                _ => propose(metric, replicas, &pods, &self.nodes, tolerance),
            });
        }
        match outcomes
            .iter()
            .zip(metrics)
            .find_map(|(outcome, metric)| Some((outcome.as_ref().err()?, text(metric, "type"))))
        {
            Some((message, kind)) => {
                status.set_condition(
                    "ScalingActive",
                    false,
                    &format!("FailedGet{kind}Metric"),
                    message,
                );
            }
            None => status.set_condition(
                "ScalingActive",
                true,
                "ValidMetricFound",
                "the replica count was computed from all metrics",
            ),
        }
        let (proposals, current): (Vec<i64>, Vec<Value>) = outcomes
            .into_iter()
            .map(|outcome| outcome.unwrap_or((replicas, json!({ "type": "" }))))
            .unzip();
        status.status["currentMetrics"] = current.into();
        Ok(proposals.into_iter().max().unwrap_or(replicas))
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
                let (_, scraper) = self.histories.entry(hpa.uid().to_owned()).or_default();
                return scraper.read(self.sources.pods, &scraped, pods).await;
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
        if let Some(kind) = kinds::by_kind(
            if api_version.is_empty() {
                "v1"
            } else {
                api_version
            },
            name,
        ) {
            return Ok(kind);
        }
        let definitions = self
            .objects
            .list(&Scope::all(&CRD), &ListOptions::default())
            .await?
            .items;
        let mut kinds = definitions
            .iter()
            .flat_map(|definition| orc_kube::custom::versions(definition.get(&["spec"])))
            .map(|version| version.kind);
        let found = kinds.find(|kind| kind.kind == name && kind.api_version() == api_version);
        found.ok_or_else(|| {
            Error::not_found(format!(
                "no matches for kind {name:?} in version {api_version:?}"
            ))
        })
    }
}
