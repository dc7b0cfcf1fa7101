//! The API aggregation layer: discovery and health checks of extension API servers, and the ConfigMap with
//! which they authenticate managers.
//!
//! A manager proxies a request with its node certificate, and passes the user in `X-Remote-*` headers.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_kube::json::has;
use orc_kube::kinds::{API_SERVICE, CONFIG_MAP, CRD, KINDS, NODE};
use orc_kube::pki::identity::{ADMIN_GROUP, NODE_PREFIX};
use orc_kube::user::User;
use orc_kube::{
    Object, Objects as _, Patch, Subresource, Target, WriteOptions, format_time, node_keys,
};
use orc_store::Consistency;
use reqwest::{Method, RequestBuilder};
use rustls::client::ResolvesClientCert;
use serde_json::{Value, json};

use crate::local::LocalObjects;
use crate::outbound::{Endpoint, Outbound, read_json};

/// orc serves this group itself, even if a metrics-server chart registers an APIService for it.
pub(crate) const METRICS_GROUP: &str = "metrics.k8s.io";
const TIMEOUT: Duration = Duration::from_secs(5);

/// The client for extension API servers.
pub struct Aggregator {
    objects: Arc<LocalObjects>,
    outbound: Outbound,
}

fn is_remote(api: &Object) -> bool {
    let group = api.text(&["spec", "group"]);
    has(api.get(&["spec"]), "service")
        && group != METRICS_GROUP
        && !KINDS.iter().any(|kind| kind.group == group)
}

impl Aggregator {
    /// `certificate` is this manager's client certificate.
    pub fn new(
        objects: Arc<LocalObjects>,
        certificate: Option<Arc<dyn ResolvesClientCert>>,
    ) -> Self {
        Self {
            objects,
            outbound: Outbound::with_certificate(certificate),
        }
    }

    /// The APIServices that are backed by an external server.
    pub(crate) async fn remote_services(&self) -> orc_kube::Result<Vec<Object>> {
        let mut all = self
            .objects
            .context
            .list_stored(&API_SERVICE, "", Consistency::Local)
            .await?;
        all.retain(is_remote);
        Ok(all)
    }

    /// Builds a request on behalf of `user`. `path` includes the query.
    pub(crate) async fn request(
        &self,
        api: &Object,
        method: Method,
        path: &str,
        user: &User,
    ) -> Result<RequestBuilder> {
        let mut endpoint = Endpoint::from_config(&*self.objects, api.get(&["spec"])).await?;
        endpoint.url += path.trim_start_matches('/');
        let mut request = self
            .outbound
            .request(method, &endpoint)?
            .header("x-remote-user", user.name.as_bytes());
        for group in &user.groups {
            request = request.header("x-remote-group", group.as_bytes());
        }
        for (key, values) in &user.extra {
            for value in values {
                request = request.header(
                    format!("x-remote-extra-{}", orc_base::url::encode(key)),
                    value.as_bytes(),
                );
            }
        }
        Ok(request)
    }

    /// The `APIResourceList` of an APIService.
    pub(crate) async fn resources(&self, api: &Object) -> Result<Value> {
        self.get(api, "").await
    }

    /// Reads a path below the latest version of a group, as the control plane.
    pub async fn get_from_group(&self, group: &str, path: &str) -> Result<Value> {
        let all = self.remote_services().await?;
        let api = all
            .iter()
            .filter(|api| api.text(&["spec", "group"]) == group)
            .max_by_key(|api| api.name());
        let api = api.ok_or_else(|| Error::not_found(format!("no APIService serves {group}")))?;
        self.get(api, &format!("/{path}")).await
    }

    async fn get(&self, api: &Object, suffix: &str) -> Result<Value> {
        let path = format!(
            "/apis/{}/{}{suffix}",
            api.text(&["spec", "group"]),
            api.text(&["spec", "version"])
        );
        let user = User::new("system:kube-aggregator", &[ADMIN_GROUP.to_owned()]);
        read_json(
            self.request(api, Method::GET, &path, &user).await?,
            &path,
            TIMEOUT,
        )
        .await
    }

    /// Publishes the CA bundle `roots`, updates each APIService's `Available` condition, and establishes the
    /// CustomResourceDefinitions whose names have become free. The leader calls this periodically.
    pub async fn reconcile(&self, roots: &str, now: Time) -> Result<()> {
        let definitions = self.objects.context.definitions().await?;
        for waiting in definitions
            .iter()
            .filter(|definition| !definition.is_established)
        {
            // Admission sets the status.
            let target = Target::new(&CRD, "", &waiting.storage_version().kind.group_resource());
            let (patch, options) = (Patch::Merge(json!({})), WriteOptions::by("orc"));
            if let Err(status) = self.objects.patch(&target, &patch, &options).await {
                tracing::warn!(
                    definition = target.name,
                    "cannot check the names again: {status}"
                );
            }
        }
        let all = self
            .objects
            .context
            .list_stored(&API_SERVICE, "", Consistency::Local)
            .await?;
        if all.is_empty() {
            return Ok(());
        }
        self.publish_auth_config(roots).await?;
        for api in all {
            let probed = if is_remote(&api) {
                self.resources(&api).await.map(|_| "Passed")
            } else {
                Ok("Local")
            };
            let (status, reason) = probed
                .as_ref()
                .map_or(("False", "FailedDiscoveryCheck"), |reason| ("True", reason));
            let message = probed
                .as_ref()
                .err()
                .map_or_else(|| "all checks passed".to_owned(), Error::to_string);
            let mut conditions = api.list(&["status", "conditions"]).iter();
            let old = conditions.find(|condition| condition["type"] == "Available");
            if old.is_none_or(|old| old["status"] != status || old["message"] != message) {
                let condition = json!({ "type": "Available", "status": status, "reason": reason, "message": message, "lastTransitionTime": format_time(now) });
                let patch = Patch::Strategic(json!({ "status": { "conditions": [condition] } }));
                let target =
                    Target::for_object(&API_SERVICE, &api).with_subresource(Subresource::Status);
                self.objects
                    .patch(&target, &patch, &WriteOptions::by("orc"))
                    .await?;
            }
        }
        Ok(())
    }

    async fn publish_auth_config(&self, roots: &str) -> Result<()> {
        let nodes = self
            .objects
            .context
            .list_stored(&NODE, "", Consistency::Local)
            .await?;
        let managers = nodes
            .iter()
            .filter(|node| node.label(node_keys::MANAGER).is_some());
        let names: Vec<String> = managers
            .map(|node| format!("{NODE_PREFIX}{}", node.name()))
            .collect();
        // An empty list would let any certificate of the cluster impersonate any user.
        if names.is_empty() {
            return Ok(());
        }
        let mut map = Object::new(
            "v1",
            "ConfigMap",
            "kube-system",
            "extension-apiserver-authentication",
        );
        map.set(
            &["data"],
            json!({
                "client-ca-file": roots,
                "requestheader-client-ca-file": roots,
                "requestheader-allowed-names": json!(names).to_string(),
                "requestheader-username-headers": r#"["X-Remote-User"]"#,
                "requestheader-group-headers": r#"["X-Remote-Group"]"#,
                "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
            }),
        );
        let options = WriteOptions {
            force: true,
            ..WriteOptions::by("orc")
        };
        let target = Target::for_object(&CONFIG_MAP, &map);
        Ok(self
            .objects
            .patch(&target, &Patch::Apply(map.into_value()), &options)
            .await
            .map(drop)?)
    }
}
