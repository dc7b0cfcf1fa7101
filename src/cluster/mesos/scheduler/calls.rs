//! The calls of a subscribed framework. Launches and kills use the caller's permissions.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use orc_base::Time;
use orc_kube::kinds::POD;
use orc_kube::{Object, Objects, Result, Scope, Status, Write, WriteOptions};
use orc_marathon::input::ensure;

use crate::pods;
use crate::scheduler::cluster::Cluster;
use crate::scheduler::framework::{Offer, Subscription, seconds};
use crate::scheduler::launch;
use crate::scheduler::task::Update;
use crate::scheduler::wire::{Accept, Call, DurationInfo, FrameworkInfo, Id, Roles, TaskCall};

const DEFAULT_REFUSE_SECONDS: f64 = 5.0;
const MAX_CONCURRENT_WRITES: usize = 32;

pub(super) async fn write(objects: &dyn Objects, write: Write) -> Result<Object> {
    let written = objects
        .transact(vec![write], &WriteOptions::by("mesos"))
        .await;
    Ok(written.map_err(|error| error.status)?.remove(0).object)
}

/// Performs independent writes, and returns their results in order.
pub(super) async fn write_each(objects: &dyn Objects, writes: Vec<Write>) -> Vec<Result<Object>> {
    let pending = Vec::from_iter(writes.into_iter().map(|each| write(objects, each)));
    stream::iter(pending)
        .buffered(MAX_CONCURRENT_WRITES)
        .collect()
        .await
}

pub(super) fn required<T>(field: Option<T>, name: &str) -> Result<T> {
    field.ok_or_else(|| Status::bad_request(format!("Expecting '{name}' to be present")))
}

pub(super) struct CallContext<'a> {
    pub(super) caller: &'a dyn Objects,
    pub(super) objects: &'a dyn Objects,
    pub(super) cluster: &'a mut Cluster,
    pub(super) owner: &'a Object,
    pub(super) info: &'a FrameworkInfo,
    pub(super) subscription: &'a mut Subscription,
    pub(super) now: Time,
}

impl CallContext<'_> {
    pub(super) async fn handle(&mut self, call: Call) -> Result<()> {
        match call.kind.as_str() {
            "ACCEPT" => self.accept(required(call.accept, "accept")?).await?,
            "DECLINE" => {
                let decline = required(call.decline, "decline")?;
                for offer in self.take_offers(&decline.offer_ids) {
                    self.refuse(offer, decline.filters.refuse_seconds);
                }
            }
            "REVIVE" => {
                let roles = self.roles(call.revive)?;
                self.subscription
                    .suppressed
                    .retain(|role| !roles.contains(role));
                self.subscription
                    .filters
                    .retain(|filter| !roles.contains(&filter.role));
            }
            "SUPPRESS" => {
                let roles = self.roles(call.suppress)?;
                self.subscription.suppressed.extend(roles);
            }
            "KILL" => self.kill(required(call.kill, "kill")?).await?,
            "ACKNOWLEDGE" => {
                self.acknowledge(required(call.acknowledge, "acknowledge")?)
                    .await?;
            }
            "RECONCILE" => self.reconcile(&required(call.reconcile, "reconcile")?.tasks),
            // Mesos' allocator ignores it too.
            "REQUEST" => {}
            other => {
                return Err(Status::bad_request(format!(
                    "the call {other:?} is not supported"
                )));
            }
        }
        Ok(())
    }

    /// An empty list means all roles.
    fn roles(&self, given: Option<Roles>) -> Result<Vec<String>> {
        let (given, own) = (given.unwrap_or_default().roles, self.info.roles());
        match given.iter().find(|role| !own.contains(&role.as_str())) {
            Some(role) => Err(Status::bad_request(format!(
                "the framework is not subscribed to role {role:?}"
            ))),
            None if given.is_empty() => Ok(own.into_iter().map(str::to_owned).collect()),
            None => Ok(given),
        }
    }

    fn take_offers(&mut self, ids: &[Id]) -> Vec<Offer> {
        ids.iter()
            .filter_map(|id| self.subscription.offers.remove(&id.value))
            .collect()
    }

    /// `None` unless all offers are outstanding, and have the same agent and role.
    fn merge_offers(&mut self, ids: &[Id]) -> Option<Offer> {
        let mut offers = Some(self.take_offers(ids)).filter(|offers| offers.len() == ids.len())?;
        let last = offers.pop()?;
        offers.into_iter().try_fold(last, |mut merged, offer| {
            merged.scalars = merged.scalars + offer.scalars;
            merged.ports.extend(offer.ports);
            (merged.agent == offer.agent && merged.role == offer.role).then_some(merged)
        })
    }

    fn refuse(&mut self, offer: Offer, duration: Option<f64>) {
        let duration = duration
            .filter(|seconds| *seconds >= 0.0)
            .unwrap_or(DEFAULT_REFUSE_SECONDS);
        self.subscription.refuse(offer, seconds(duration));
    }

    /// Reports a task that has no pod.
    fn reject(&mut self, id: &str, state: &str, reason: &str, message: &str) {
        self.subscription.send(
            "UPDATE",
            Update::new(state, reason, message, self.now).to_json(id, None),
        );
    }

    async fn accept(&mut self, accept: Accept) -> Result<()> {
        if let Some(operation) = accept
            .operations
            .iter()
            .find(|operation| operation.kind != "LAUNCH")
        {
            return Err(Status::bad_request(format!(
                "the operation {:?} is not supported",
                operation.kind
            )));
        }
        accept
            .check_size()
            .map_err(|error| Status::bad_request(error.to_string()))?;
        let mut offer = self.merge_offers(&accept.offer_ids);
        let mut taken = BTreeSet::from_iter(
            self.cluster
                .tasks_of(self.owner)
                .into_keys()
                .map(str::to_owned),
        );
        let (mut ids, mut writes) = (Vec::new(), Vec::new());
        for task in accept
            .operations
            .into_iter()
            .flat_map(|operation| operation.launch.task_infos)
        {
            let id = task.task_id.value.clone();
            let Some(offer) = &mut offer else {
                let message =
                    "the offers are no longer valid, or are from different agents or roles";
                self.reject(
                    &id,
                    self.info.or_lost("TASK_DROPPED"),
                    "REASON_INVALID_OFFERS",
                    message,
                );
                continue;
            };
            match ensure(taken.insert(id.clone()), "task_id", "duplicate ID")
                .and_then(|()| launch::pod(task, self.owner, self.info, offer))
            {
                Ok((pod, size, warnings)) => {
                    self.subscription.warn(&warnings);
                    self.subscription.last_task_size = Some(size);
                    ids.push(id);
                    writes.push(Write::Create {
                        scope: Scope::namespaced(&POD, self.owner.namespace()),
                        object: Object::from_typed(&pod)?,
                    });
                }
                Err(error) => {
                    self.reject(&id, "TASK_ERROR", "REASON_TASK_INVALID", &error.to_string());
                }
            }
        }
        for (id, result) in ids.iter().zip(write_each(self.caller, writes).await) {
            match result {
                Ok(pod) => self.cluster.set_pod(&pod),
                Err(status) => {
                    let (state, reason) = match status.code() {
                        403 => ("TASK_ERROR", "REASON_TASK_UNAUTHORIZED"),
                        400 | 413 | 422 => ("TASK_ERROR", "REASON_TASK_INVALID"),
                        // The write may yet commit.
                        _ => (
                            self.info.or_lost("TASK_UNKNOWN"),
                            "REASON_MASTER_DISCONNECTED",
                        ),
                    };
                    self.reject(id, state, reason, status.message());
                }
            }
        }
        if let Some(unused) = offer {
            self.refuse(unused, accept.filters.refuse_seconds);
        }
        Ok(())
    }

    async fn kill(&mut self, call: TaskCall) -> Result<()> {
        let pod = self
            .cluster
            .tasks_of(self.owner)
            .get(call.task_id.value.as_str())
            .map(|task| task.pod.clone());
        match pod {
            None => self.reconcile(&[call]),
            Some(pod) if pods::is_terminated(&pod) => {}
            Some(pod) => {
                let grace = call.kill_policy.grace_period.map(DurationInfo::seconds);
                write(self.caller, pods::deletion(&POD, &pod, grace)).await?;
            }
        }
        Ok(())
    }

    async fn acknowledge(&mut self, call: TaskCall) -> Result<()> {
        let uuid = required(call.uuid, "acknowledge.uuid")?;
        let change = self
            .cluster
            .tasks_of(self.owner)
            .get(call.task_id.value.as_str())
            .and_then(|task| {
                let mut update = task.record.update.clone()?;
                (update.uuid.take()? == uuid).then(|| task.store(update))
            });
        if let Some(change) = change {
            self.cluster.set_pod(&write(self.objects, change).await?);
        }
        Ok(())
    }

    /// An empty list means all tasks.
    fn reconcile(&mut self, requested: &[TaskCall]) {
        let tasks = self.cluster.tasks_of(self.owner);
        let all = tasks.keys().copied().filter(|_| requested.is_empty());
        for id in requested
            .iter()
            .map(|task| task.task_id.value.as_str())
            .chain(all)
        {
            let task = tasks.get(id).copied();
            let last = task.and_then(|task| task.record.update.as_ref());
            let state = match (task, last) {
                (None, _) => self.info.or_lost("TASK_UNKNOWN"),
                (_, None) => "TASK_STAGING",
                (_, Some(last)) => &last.state,
            };
            let mut update = Update::new(state, "REASON_RECONCILIATION", "", self.now);
            update.healthy = last.and_then(|last| last.healthy);
            self.subscription.send("UPDATE", update.to_json(id, task));
        }
    }
}
