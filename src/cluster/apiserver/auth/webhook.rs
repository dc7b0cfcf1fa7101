//! The webhook authorizer, consulted for requests that no other authorizer allows.

use std::collections::HashMap;
use std::time::Duration;

use orc_kube::user::User;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::auth::decision::Attributes;
use crate::outbound::{Endpoint, Outbound};

const TIMEOUT: Duration = Duration::from_secs(10);
const CACHE_TTL: Duration = Duration::from_secs(30);
const MAX_CACHED: usize = 8192;

pub(crate) struct WebhookAuthorizer {
    endpoint: Endpoint,
    outbound: Outbound,
    decisions: Mutex<HashMap<String, (Instant, bool)>>,
}

impl WebhookAuthorizer {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            outbound: Outbound::default(),
            decisions: Mutex::default(),
        }
    }

    /// Fails closed if the webhook is unreachable.
    pub(crate) async fn allows(&self, user: &User, attributes: &Attributes) -> bool {
        let mut spec = json!({ "user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
        if attributes.resource.is_empty() {
            spec["nonResourceAttributes"] =
                json!({ "verb": attributes.verb, "path": attributes.path });
        } else {
            spec["resourceAttributes"] = json!({
                "verb": attributes.verb, "group": attributes.group, "resource": attributes.resource,
                "subresource": attributes.subresource, "namespace": attributes.namespace, "name": attributes.name,
            });
        }
        let decisions = || self.decisions.lock();
        let key = spec.to_string();
        let cached = decisions().get(&key).copied();
        if let Some((_, allowed)) = cached.filter(|(cached_at, _)| cached_at.elapsed() < CACHE_TTL)
        {
            return allowed;
        }
        let review = json!({ "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec });
        match self
            .outbound
            .post_json(&self.endpoint, &review, TIMEOUT)
            .await
        {
            Ok(response) => {
                let allowed =
                    response["status"]["allowed"] == true && response["status"]["denied"] != true;
                let mut decisions = decisions();
                if decisions.len() >= MAX_CACHED {
                    decisions.clear();
                }
                decisions.insert(key, (Instant::now(), allowed));
                allowed
            }
            Err(error) => {
                tracing::warn!(%error, "the authorization webhook failed");
                false
            }
        }
    }
}
