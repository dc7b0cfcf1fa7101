//! The master's event loop, which owns all state: it registers frameworks, and periodically sends status
//! updates and offers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::Clock;
use orc_base::duty::Duty;
use orc_kube::adapter::{Request, Response};
use orc_kube::kinds::{CONFIG_MAP, NODE, POD};
use orc_kube::{Object, Objects, Patch, Reason, Result, Scope, Status, Target, WatchEvent, Write};
use orc_swarm::keys::PART_OF;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::scheduler::calls::{CallContext, required, write, write_each};
use crate::scheduler::cluster::Cluster;
use crate::scheduler::framework::{
    FRAMEWORK, Framework, HEARTBEAT_INTERVAL, Subscription, name_prefix,
};
use crate::scheduler::offers;
use crate::scheduler::settings::Settings;
use crate::scheduler::support::subscription_warnings;
use crate::scheduler::wire::{Call, FrameworkInfo, Subscribe};
use crate::warnings::with_warnings;
use crate::{http, pods};

pub(super) const STREAM_ID: &str = "mesos-stream-id";

const TICK: Duration = Duration::from_millis(500);
const UPDATE_RETRY_INTERVAL: Duration = Duration::from_secs(10);
const REMOVED: &str = "Framework has been removed";

pub(super) type Message = (Request, Call, oneshot::Sender<Result<Response>>);

struct Master<'a> {
    objects: &'a dyn Objects,
    clock: &'a dyn Clock,
    settings: &'a Settings,
    cluster: Cluster,
    /// By ID.
    frameworks: BTreeMap<String, Framework>,
}

/// Returning closes all subscriptions, which schedulers take for a failover of the master.
pub(super) async fn run(
    objects: &dyn Objects,
    clock: &dyn Clock,
    settings: &Settings,
    mut calls: mpsc::Receiver<Message>,
) -> Result<()> {
    let (records, record_events) =
        pods::list_and_watch(objects, &CONFIG_MAP, &format!("{PART_OF}={FRAMEWORK}")).await?;
    let (nodes, node_events) = pods::list_and_watch(objects, &NODE, "").await?;
    let (pods, pod_events) = pods::list_and_watch(objects, &POD, "").await?;
    let frameworks = records
        .into_iter()
        .filter_map(|record| Some((record.uid().to_owned(), Framework::from_object(record)?)))
        .collect();
    let mut master = Master {
        objects,
        clock,
        settings,
        cluster: Cluster::default(),
        frameworks,
    };
    for object in nodes.into_iter().chain(pods) {
        master.cluster.apply(&WatchEvent::Added(object));
    }
    let mut events = stream::select_all([record_events, node_events, pod_events]);
    let mut duty = Duty::new("mesos", TICK);
    let mut due = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = sleep_until(due) => {
                master.tick(&mut duty).await;
                due = Instant::now() + TICK;
            }
            event = events.next() => match event {
                Some(event) => master.apply(&event?),
                None => return Ok(()),
            },
            Some((request, call, reply)) = calls.recv() => {
                // The scheduler may have given up.
                let _ = reply.send(master.handle(&request, call).await);
            }
        }
        master.frameworks.values_mut().for_each(Framework::flush);
    }
}

impl Master<'_> {
    fn apply(&mut self, event: &WatchEvent) {
        self.cluster.apply(event);
        let WatchEvent::Deleted(object) = event else {
            return;
        };
        if object.kind() == NODE.kind {
            for subscription in self
                .frameworks
                .values_mut()
                .flat_map(|framework| &mut framework.subscription)
            {
                subscription.send("FAILURE", json!({ "agent_id": { "value": object.name() } }));
            }
        } else if let Some(subscription) = self
            .frameworks
            .remove(object.uid())
            .and_then(|framework| framework.subscription)
        {
            subscription.fail(REMOVED);
        }
    }

    async fn tick(&mut self, duty: &mut Duty) {
        let mut written = Ok(());
        for result in write_each(self.objects, self.pending_writes()).await {
            match result {
                Ok(object) if object.kind() == POD.kind => self.cluster.set_pod(&object),
                Ok(record) => drop(self.frameworks.remove(record.uid())),
                Err(error) => written = Err(error.into()),
            }
        }
        duty.report(written);
        if self
            .frameworks
            .values()
            .any(|framework| framework.subscription.is_some())
        {
            self.send_updates();
            offers::round(&self.cluster, &mut self.frameworks, self.settings);
        }
    }

    /// The garbage collector deletes the pods of a deleted framework.
    fn pending_writes(&self) -> Vec<Write> {
        let now = self.clock.now();
        let expired = self.frameworks.values().filter(|framework| {
            framework.subscription.is_none() && framework.deadline <= Instant::now()
        });
        let tasks = self.cluster.tasks().filter_map(|(task, _)| {
            let framework = self
                .frameworks
                .get(&task.framework)
                .filter(|framework| task.belongs_to(&framework.object));
            let is_node_ready = self
                .cluster
                .nodes
                .get(&task.record.agent)
                .map(pods::is_ready);
            task.next_write(
                framework.map(|framework| &framework.info),
                is_node_ready,
                now,
            )
        });
        expired
            .map(|framework| pods::deletion(&CONFIG_MAP, &framework.object, None))
            .chain(tasks)
            .collect()
    }

    fn send_updates(&mut self) {
        for Framework {
            object,
            subscription,
            ..
        } in self.frameworks.values_mut()
        {
            let Some(subscription) = subscription else {
                continue;
            };
            subscription
                .sent_updates
                .retain(|_, sent| sent.elapsed() < UPDATE_RETRY_INTERVAL);
            for (id, task) in self.cluster.tasks_of(object) {
                if let Some(update) = &task.record.update
                    && let Some(uuid) = &update.uuid
                    && !subscription.sent_updates.contains_key(uuid)
                {
                    subscription
                        .sent_updates
                        .insert(uuid.clone(), Instant::now());
                    subscription.send("UPDATE", update.to_json(id, Some(task)));
                }
            }
        }
    }

    /// `None` if the request's namespace has no such framework.
    fn check_access(&self, request: &Request, id: &str) -> Result<Option<&Framework>> {
        match self
            .frameworks
            .get(id)
            .filter(|framework| framework.object.namespace() == request.namespace)
        {
            Some(framework) if framework.user() != request.user => Err(Status::new(
                Reason::Forbidden,
                "the framework belongs to another user",
            )),
            found => Ok(found),
        }
    }

    async fn handle(&mut self, request: &Request, call: Call) -> Result<Response> {
        if call.kind == "SUBSCRIBE" {
            return self
                .subscribe(request, required(call.subscribe, "subscribe")?)
                .await;
        }
        let id = required(call.framework_id.clone(), "framework_id")?.value;
        self.check_access(request, &id)?
            .ok_or_else(|| Status::bad_request("Framework cannot be found"))?;
        let Some(Framework {
            object,
            info,
            subscription: Some(subscription),
            ..
        }) = self.frameworks.get_mut(&id)
        else {
            return Err(Status::new(
                Reason::Forbidden,
                "Framework is not subscribed",
            ));
        };
        if request.header(STREAM_ID) != subscription.stream_id {
            return Err(Status::bad_request(
                "the Mesos-Stream-Id header is missing, or is not that of the current subscription",
            ));
        }
        let mut warnings = Vec::new();
        if call.kind == "TEARDOWN" {
            write(&*request.objects, pods::deletion(&CONFIG_MAP, object, None)).await?;
            self.frameworks.remove(&id);
        } else {
            let mut context = CallContext {
                caller: &*request.objects,
                objects: self.objects,
                cluster: &mut self.cluster,
                owner: object,
                info,
                subscription,
                now: self.clock.now(),
            };
            context.handle(call).await?;
            warnings = context.subscription.take_warnings(context.owner.name());
        }
        Ok(with_warnings(http::text(202, ""), &warnings))
    }

    async fn subscribe(&mut self, request: &Request, call: Subscribe) -> Result<Response> {
        let warnings = subscription_warnings(&call);
        let (mut subscription, mut receiver) = Subscription::new(call.suppressed_roles);
        let body = stream::poll_fn(move |context| receiver.poll_recv(context));
        let response = http::with_header(
            http::streaming(200, http::JSON, body),
            STREAM_ID,
            &subscription.stream_id,
        );
        let Some(change) = self.registration(request, &call.framework_info)? else {
            subscription.fail(REMOVED);
            return Ok(response);
        };
        let object = write(&*request.objects, change).await?;
        let id = object.uid().to_owned();
        subscription.warn(&warnings);
        let response = with_warnings(response, &subscription.take_warnings(object.name()));
        subscription.send("SUBSCRIBED", json!({ "framework_id": { "value": id }, "heartbeat_interval_seconds": HEARTBEAT_INTERVAL.as_secs() }));
        let framework = Framework {
            object,
            info: call.framework_info,
            subscription: Some(subscription),
            deadline: Instant::now(),
        };
        if let Some(previous) = self
            .frameworks
            .insert(id, framework)
            .and_then(|framework| framework.subscription)
        {
            previous.fail("Framework failed over");
        }
        Ok(response)
    }

    /// Creates or updates the ConfigMap. `None` if the framework has an ID that is unknown.
    fn registration(&self, request: &Request, info: &FrameworkInfo) -> Result<Option<Write>> {
        let data = json!({ "info": json!(info).to_string(), "user": request.user });
        if let Some(id) = info.id.as_ref().filter(|id| !id.value.is_empty()) {
            return Ok(self
                .check_access(request, &id.value)?
                .map(|framework| Write::Patch {
                    target: Target::for_object(&CONFIG_MAP, &framework.object),
                    patch: Patch::Merge(json!({ "data": data })),
                }));
        }
        let mut object = Object::new("v1", CONFIG_MAP.kind, &request.namespace, "");
        object.set(&["metadata", "generateName"], name_prefix(&info.name));
        object.set(&["metadata", "labels", PART_OF], FRAMEWORK);
        object.set(&["data"], data);
        Ok(Some(Write::Create {
            scope: Scope::namespaced(&CONFIG_MAP, &request.namespace),
            object,
        }))
    }
}
