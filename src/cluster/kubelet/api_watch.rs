//! Watches the API for Services and for the pods that are bound to this node, and passes pod changes to their
//! workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use orc_base::Result;
use orc_base::duty::Duty;
use orc_kube::kinds::{POD, SERVICE};
use orc_kube::pod_rules::is_static;
use orc_kube::{FieldSelector, Object};
use orc_reconcile::informer::{CacheUpdate, Informers, WatchSpec};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::reference::{Kind, Ref};
use serde::Deserialize as _;
use serde_json::Value;

use crate::desired::DesiredPod;
use crate::pod_state::DesiredState;
use crate::pod_workers::PodWorkers;
use crate::shared::Shared;

/// The maximum delay before reconnecting to the API server.
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// Never returns. While the API is unreachable, pods keep running with their last known spec.
pub(crate) async fn watch(shared: Arc<Shared>, pods: Arc<PodWorkers>) {
    Duty::new("pod-watch", MAX_RECONNECT_DELAY)
        .repeat(|| watch_once(&shared, &pods))
        .await;
}

async fn watch_once(shared: &Shared, pods: &PodWorkers) -> Result<()> {
    let objects = &*shared.deps.objects;
    let node_pods = WatchSpec {
        object_kind: &POD,
        fields: FieldSelector::equal("spec.nodeName", &shared.deps.node),
    };
    let mut pod_uids = PodUids::default();
    pods.disk_limited.lock().clear();
    shared.static_pods.lock().mirrors.clear();
    // Services come first, so that a pod's first container gets their environment variables.
    let watched = vec![WatchSpec::all(&SERVICE), node_pods];
    let on_object = |kind, object| pod_uids.apply(shared, pods, CacheUpdate::Upsert(kind, object));
    let mut informers = Informers::open(objects, watched, on_object).await?;
    let uids = pod_uids.uids();
    let mirrors = shared.static_pods.lock().mirrors.clone();
    shared
        .allocations
        .retain(|uid| uids.contains(uid) || mirrors.values().any(|mirror| mirror.uid() == uid));
    pods.retain(|uid| is_static(uid) || uids.contains(uid));
    loop {
        let event = informers.wait().await;
        for update in informers.read(objects, event).await? {
            pod_uids.apply(shared, pods, update);
        }
    }
}

/// The UID of each pod by namespace and name. A missed deletion is detected when a new pod takes the name.
#[derive(Default)]
struct PodUids(BTreeMap<(String, String), String>);

impl PodUids {
    fn uids(&self) -> BTreeSet<String> {
        self.0.values().cloned().collect()
    }

    fn apply(&mut self, shared: &Shared, pods: &PodWorkers, update: CacheUpdate) {
        match update {
            CacheUpdate::Upsert(kind, object) if kind == Kind::of::<Pod>() => {
                self.on_pod_changed(shared, pods, object);
            }
            CacheUpdate::Upsert(_, object) => match Service::deserialize(&object) {
                Ok(service) => {
                    let (namespace, name) =
                        (service.namespace().to_owned(), service.name().to_owned());
                    shared.set_service(&namespace, &name, Some(service));
                }
                Err(error) => tracing::warn!(%error, "ignoring a service that cannot be decoded"),
            },
            CacheUpdate::Deleted { target, uid } if target.kind == Kind::of::<Pod>() => {
                self.on_pod_deleted(shared, pods, &target, !uid.is_empty());
                let name = (target.namespace, target.name);
                let mirror = shared
                    .static_pods
                    .change(|state| state.mirrors.remove(&name));
                if let Some(mirror) = mirror {
                    shared.allocations.release(mirror.uid());
                }
            }
            CacheUpdate::Deleted { target, .. } => {
                shared.set_service(&target.namespace, &target.name, None);
            }
        }
    }

    fn on_pod_changed(&mut self, shared: &Shared, pods: &PodWorkers, object: Value) {
        let desired = match DesiredPod::from_object(object) {
            Ok(desired) => Arc::new(desired),
            Err(error) => return tracing::warn!(%error, "ignoring a pod that cannot be decoded"),
        };
        let uid = desired.pod.uid().to_owned();
        let name = (
            desired.pod.namespace().to_owned(),
            desired.pod.name().to_owned(),
        );
        shared.allocations.observe(&desired);
        if is_static(&uid) {
            self.on_pod_deleted(shared, pods, &Ref::new::<Pod>(&name.0, &name.1), false);
            let mirror = Object::from_value(desired.object.clone()).unwrap_or_default();
            shared
                .static_pods
                .change(|state| state.mirrors.insert(name, mirror));
            return;
        }
        pods.disk_limited.update(&name, &desired);
        let old_uid = self.0.insert(name, uid.clone());
        if let Some(old_uid) = old_uid.filter(|old_uid| *old_uid != uid) {
            shared.allocations.release(&old_uid);
            let since = shared.now();
            pods.send_if_present(&old_uid, |inbox| {
                inbox.desired = Some(DesiredState::Gone {
                    since,
                    is_deleted: false,
                });
            });
        }
        pods.send(&uid, |inbox| {
            inbox.desired = Some(DesiredState::Pod(desired));
        });
    }

    fn on_pod_deleted(
        &mut self,
        shared: &Shared,
        pods: &PodWorkers,
        target: &Ref,
        is_deleted: bool,
    ) {
        let name = (target.namespace.clone(), target.name.clone());
        pods.disk_limited.lock().remove(&name);
        if let Some(uid) = self.0.remove(&name) {
            shared.allocations.release(&uid);
            let since = shared.now();
            pods.send_if_present(&uid, |inbox| {
                inbox.desired = Some(DesiredState::Gone { since, is_deleted });
            });
        }
    }
}
