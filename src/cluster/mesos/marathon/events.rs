//! `/v2/events`: server-sent events, derived from the subscriber's own watches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::Clock;
use orc_kube::adapter::Request;
use orc_kube::kinds::{DEPLOYMENT, POD, SERVICE};
use orc_kube::{Object, WatchEvent};
use orc_marathon::lower::APP;
use serde_json::{Value, json};

use crate::marathon::context::{Result, parameters};
use crate::marathon::state::{StoredApp, is_rolled_out, timestamp};
use crate::marathon::view::{self, merged};
use crate::{http, pods};

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn subscribe(request: &Request, clock: Arc<dyn Clock>) -> Result {
    let mut tracker = Tracker::default();
    let mut watches = Vec::new();
    for kind in [&SERVICE, &DEPLOYMENT, &POD] {
        let (objects, watch) = pods::list_and_watch(&*request.objects, kind, APP).await?;
        objects
            .into_iter()
            .for_each(|object| tracker.apply(&WatchEvent::Added(object)));
        watches.push(watch);
    }
    tracker.events = vec![(
        "event_stream_attached",
        json!({ "remoteAddress": request.user }),
    )];
    let batches = stream::unfold(
        (tracker, stream::select_all(watches)),
        async |(mut tracker, mut watches)| {
            while tracker.events.is_empty()
                && let Ok(event) = tokio::time::timeout(KEEPALIVE_INTERVAL, watches.next()).await
            {
                tracker.apply(&event?.ok()?);
            }
            Some((std::mem::take(&mut tracker.events), (tracker, watches)))
        },
    );
    let wanted = parameters(request, "event_type");
    let body = batches.map(move |events| {
        let mut text = String::from("\r\n");
        for (kind, fields) in events {
            if wanted.is_empty() || wanted.iter().any(|name| name == kind) {
                let event = merged(
                    fields,
                    json!({ "eventType": kind, "timestamp": timestamp(clock.now()) }),
                );
                text += &format!("event: {kind}\r\ndata: {event}\r\n\r\n");
            }
        }
        text.into()
    });
    Ok(http::streaming(200, "text/event-stream", body))
}

/// All maps are by object name.
#[derive(Default)]
struct Tracker {
    apps: BTreeMap<String, StoredApp>,
    services: BTreeMap<String, Object>,
    tasks: BTreeMap<String, TaskState>,
    events: Vec<(&'static str, Value)>,
}

#[derive(Default)]
struct TaskState {
    /// The fields of its events. They outlive the app.
    fields: Value,
    status: &'static str,
    health: Option<bool>,
    restarts: u64,
}

impl Tracker {
    fn apply(&mut self, event: &WatchEvent) {
        let (object, exists) = (event.object(), !matches!(event, WatchEvent::Deleted(_)));
        match object.kind() {
            "Deployment" => self.app_changed(object, exists),
            "Pod" => self.task_changed(object, exists),
            _ if exists => drop(self.services.insert(object.name().into(), object.clone())),
            _ => drop(self.services.remove(object.name())),
        }
    }

    /// The deployment of the app with this name, unless another app is in it too. Only then can a change to the
    /// app start or end it.
    fn sole_deployment(&self, name: &str) -> BTreeMap<String, Value> {
        let is_shared = |id: &str| {
            self.apps.iter().any(|(other, stored)| {
                other != name && stored.step.as_ref().is_some_and(|step| step.id == id)
            })
        };
        let stored = self.apps.get(name);
        let part = stored.and_then(|stored| Some((stored, stored.step.as_ref()?)));
        view::deployments(part.into_iter().filter(|(_, step)| !is_shared(&step.id)))
    }

    fn app_changed(&mut self, workload: &Object, exists: bool) {
        let before = self.sole_deployment(workload.name());
        let old = self.apps.remove(workload.name());
        if let Some(new) = StoredApp::new(workload.clone()).filter(|_| exists) {
            if old
                .as_ref()
                .is_none_or(|old| old.history.version != new.history.version)
            {
                self.events.push(("api_post_event", json!({ "uri": format!("/v2/apps{}", new.app.id), "appDefinition": view::definition(&new) })));
            }
            self.apps.insert(workload.name().into(), new);
        } else if let Some(old) = &old {
            self.events
                .push(("app_terminated_event", json!({ "appId": old.app.id })));
            self.events
                .push(("deployment_success", json!({ "id": workload.uid() })));
        }
        let after = self.sole_deployment(workload.name());
        let end = if old.is_some_and(|old| is_rolled_out(&old.workload)) {
            "deployment_success"
        } else {
            "deployment_failed"
        };
        for (kind, these, others) in [(end, &before, &after), ("deployment_info", &after, &before)]
        {
            for (id, deployment) in these.iter().filter(|(id, _)| !others.contains_key(*id)) {
                // Marathon no longer sends the groups, but the Python client requires their fields.
                let (root, steps) = (json!({ "id": "/" }), &deployment["steps"]);
                let plan = json!({ "id": id, "version": deployment["version"], "steps": steps, "original": root, "target": root });
                self.events.push((
                    kind,
                    json!({ "id": id, "plan": plan, "currentStep": steps[0] }),
                ));
            }
        }
    }

    fn task_changed(&mut self, pod: &Object, exists: bool) {
        let old = self.tasks.remove(pod.name()).unwrap_or_default();
        let fields = match self.apps.values_mut().find(|stored| stored.owns(pod)) {
            _ if pod.text(&["spec", "nodeName"]).is_empty() => return,
            Some(stored) => {
                stored.services = self
                    .services
                    .values()
                    .filter(|service| stored.owns(service))
                    .cloned()
                    .collect();
                let task = view::task(stored, pod);
                let fields = json!({ "taskId": task["id"], "instanceId": task["id"], "ports": task["ports"], "ipAddresses": task["ipAddresses"] });
                merged(view::task_origin(stored, pod), fields)
            }
            None if old.fields.is_null() => return,
            None => old.fields,
        };
        let new = TaskState {
            fields,
            status: if exists && !pods::is_terminated(pod) {
                view::task_state(pod)
            } else {
                "TASK_KILLED"
            },
            health: pods::health(pod).filter(|_| !pod.is_being_deleted()),
            restarts: pods::container_status(pod)["restartCount"]
                .as_u64()
                .unwrap_or(0),
        };
        let mut emit = |kind, more| self.events.push((kind, merged(new.fields.clone(), more)));
        if new.restarts > old.restarts {
            emit(
                "status_update_event",
                json!({ "taskStatus": "TASK_FAILED" }),
            );
        }
        if (new.status, new.restarts) != (old.status, old.restarts) {
            emit("status_update_event", json!({ "taskStatus": new.status }));
        }
        if new.health.is_some() && new.health.unwrap_or(false) != old.health.unwrap_or(false) {
            emit(
                "health_status_changed_event",
                json!({ "alive": new.health }),
            );
        }
        if exists {
            self.tasks.insert(pod.name().into(), new);
        }
    }
}
