//! Follows the cluster: which pods this node is to run, and which services they can find.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use orc_base::Result;
use orc_kube::kinds::{POD, SERVICE};
use orc_kube::pod_rules::is_static;
use orc_kube::{FieldSelector, Object};
use serde::Deserialize as _;
use serde_json::Value;

use crate::agent::known::Wanted;
use crate::agent::pods::Pods;
use crate::agent::shared::Shared;
use crate::agent::unit::DesiredPod;
use crate::informer::{CacheUpdate, Followed, Informers};
use crate::object::Facts;
use crate::reference::{Kind, Ref};

/// How long to wait before the cluster is asked again that did not answer, first and at most.
const AGAIN: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Follows the cluster for good. While it cannot be reached, pods go on as they were wanted last.
pub(crate) async fn follow(shared: Arc<Shared>, pods: Arc<Pods>) {
    let mut pause = AGAIN.0;
    loop {
        let begun = shared.now();
        if let Err(error) = follow_once(&shared, &pods).await {
            tracing::warn!(%error, "cannot reach the API server; existing pods keep running");
        }
        if shared.now().since(begun) > AGAIN.1 {
            pause = AGAIN.0;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(AGAIN.1);
    }
}

async fn follow_once(shared: &Shared, pods: &Pods) -> Result<()> {
    let objects = &*shared.parts.objects;
    let own = Followed {
        row: &POD,
        fields: FieldSelector::equal("spec.nodeName", &shared.parts.node),
    };
    let mut names = Names::default();
    pods.limited.lock().clear();
    shared.statics.lock().mirrors.clear();
    // Services first, so that the first container of a pod knows them.
    let followed = vec![Followed::all(&SERVICE), own];
    let learn = |kind, object| names.take(shared, pods, CacheUpdate::Is(kind, object));
    let mut informers = Informers::open(objects, followed, learn).await?;
    let uids = names.uids();
    pods.keep(|uid| is_static(uid) || uids.contains(uid));
    loop {
        let event = informers.wait().await;
        for news in informers.read(objects, event).await? {
            names.take(shared, pods, news);
        }
    }
}

/// Which pod has a name now: deletions that nobody saw are known by the next pod of that name.
#[derive(Default)]
struct Names(BTreeMap<(String, String), String>);

impl Names {
    fn uids(&self) -> BTreeSet<String> {
        self.0.values().cloned().collect()
    }

    fn take(&mut self, shared: &Shared, pods: &Pods, news: CacheUpdate) {
        match news {
            CacheUpdate::Is(kind, object) if kind == Kind::of::<Pod>() => {
                self.pod(shared, pods, object);
            }
            CacheUpdate::Is(_, object) => match Service::deserialize(&object) {
                Ok(service) => {
                    let (namespace, name) =
                        (service.namespace().to_owned(), service.name().to_owned());
                    shared.set_service(&namespace, &name, Some(service));
                }
                Err(error) => tracing::warn!(%error, "ignoring a service that cannot be decoded"),
            },
            CacheUpdate::Gone { target, uid } if target.kind == Kind::of::<Pod>() => {
                self.gone(shared, pods, &target, !uid.is_empty());
                let name = (target.namespace, target.name);
                shared.statics.change(|state| state.mirrors.remove(&name));
            }
            CacheUpdate::Gone { target, .. } => {
                shared.set_service(&target.namespace, &target.name, None);
            }
        }
    }

    fn pod(&mut self, shared: &Shared, pods: &Pods, object: Value) {
        let wish = match DesiredPod::read(object) {
            Ok(wish) => Arc::new(wish),
            Err(error) => return tracing::warn!(%error, "ignoring a pod that cannot be decoded"),
        };
        let uid = wish.pod.uid().to_owned();
        let name = (wish.pod.namespace().to_owned(), wish.pod.name().to_owned());
        if is_static(&uid) {
            self.gone(shared, pods, &Ref::to::<Pod>(&name.0, &name.1), false);
            let mirror = Object::from_value(wish.object.clone()).unwrap_or_default();
            shared
                .statics
                .change(|state| state.mirrors.insert(name, mirror));
            return;
        }
        pods.limited.update(&name, &wish);
        let before = self.0.insert(name, uid.clone());
        if let Some(before) = before.filter(|before| *before != uid) {
            let since = shared.now();
            pods.hint(&before, |mail| {
                mail.wanted = Some(Wanted::Gone {
                    since,
                    is_deleted: false,
                });
            });
        }
        pods.tell(&uid, |mail| mail.wanted = Some(Wanted::Pod(wish)));
    }

    fn gone(&mut self, shared: &Shared, pods: &Pods, target: &Ref, is_deleted: bool) {
        let name = (target.namespace.clone(), target.name.clone());
        pods.limited.lock().remove(&name);
        if let Some(uid) = self.0.remove(&name) {
            let since = shared.now();
            pods.hint(&uid, |mail| {
                mail.wanted = Some(Wanted::Gone { since, is_deleted });
            });
        }
    }
}
