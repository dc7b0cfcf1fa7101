//! Builds the method, path, query and body of Kubernetes API requests. No I/O.

use bytes::Bytes;
use hyper::Method;
use orc_base::url;
use serde_json::{Map, Value, json};

use crate::kind::{ObjectKind, Subresource};
use crate::kinds;
use crate::object::Object;
use crate::objects::{
    DeleteOptions, FieldValidation, ListOptions, Patch, Propagation, Scope, Target, VersionMatch,
    WatchOptions, WriteOptions,
};
use crate::selector::{FieldSelector, LabelSelector};

/// An API request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApiRequest {
    pub(super) method: Method,
    /// Includes the query string.
    pub(super) path: String,
    pub(super) body: Bytes,
    /// Empty if there is no body.
    pub(super) content_type: &'static str,
    pub(super) accept: &'static str,
}

impl ApiRequest {
    /// A `GET` of an arbitrary path.
    pub(super) fn raw(path: &str, accept: &'static str) -> Self {
        Self {
            method: Method::GET,
            path: path.to_owned(),
            body: Bytes::new(),
            content_type: "",
            accept,
        }
    }

    /// A request for a collection.
    pub(super) fn for_scope(method: Method, scope: &Scope) -> Self {
        Self {
            method,
            path: collection_path(scope.kind, &scope.namespace),
            body: Bytes::new(),
            content_type: "",
            accept: JSON,
        }
    }

    /// A request for one object or its subresource.
    pub(super) fn for_target(method: Method, target: &Target) -> Self {
        let mut path = collection_path(target.kind, &target.namespace);
        path += &format!("/{}", url::encode(&target.name));
        if let Some(subresource) = target.subresource {
            path.push('/');
            path.push_str(subresource.name());
        }
        Self {
            method,
            path,
            body: Bytes::new(),
            content_type: "",
            accept: JSON,
        }
    }

    /// Appends a path segment that is not a [`Subresource`], such as `token`.
    pub(super) fn with_segment(mut self, name: &str) -> Self {
        self.path.push('/');
        self.path.push_str(name);
        self
    }

    /// Binds a pod to a node.
    pub(super) fn binding(namespace: &str, name: &str, uid: &str, node: &str) -> Self {
        let pods = kinds::by_kind("v1", "Pod").expect("Pod is a built-in kind");
        let target = Target::new(pods, namespace, name).with_subresource(Subresource::Binding);
        let mut body = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": { "name": name, "namespace": namespace },
            "target": { "apiVersion": "v1", "kind": "Node", "name": node },
        });
        if !uid.is_empty() {
            body["metadata"]["uid"] = uid.into();
        }
        Self::for_target(Method::POST, &target).with_body(&body, JSON)
    }

    /// Adds a query parameter, unless `value` is empty.
    pub(super) fn with_query(mut self, key: &str, value: &str) -> Self {
        if !value.is_empty() {
            url::append_parameter(&mut self.path, key, value);
        }
        self
    }

    fn with_body(mut self, body: &Value, content_type: &'static str) -> Self {
        self.body = body.to_string().into();
        self.content_type = content_type;
        self
    }

    fn with_selectors(self, labels: &LabelSelector, fields: &FieldSelector) -> Self {
        self.with_query("labelSelector", &labels.to_string())
            .with_query("fieldSelector", &fields.to_string())
    }

    fn with_version(self, version: &str, version_match: VersionMatch) -> Self {
        let version_match = match version_match {
            VersionMatch::Unset => "",
            VersionMatch::Exact => "Exact",
            VersionMatch::NotOlderThan => "NotOlderThan",
        };
        self.with_query("resourceVersion", version)
            .with_query("resourceVersionMatch", version_match)
    }

    pub(super) fn with_list_options(self, options: &ListOptions) -> Self {
        let limit = match options.limit {
            0 => String::new(),
            limit => limit.to_string(),
        };
        self.with_selectors(&options.labels, &options.fields)
            .with_version(&options.version, options.version_match)
            .with_query("limit", &limit)
            .with_query("continue", &options.continue_token)
    }

    pub(super) fn with_watch_options(self, options: &WatchOptions) -> Self {
        let initial = options
            .send_initial_events
            .map(|initial| initial.to_string());
        self.with_query("watch", "true")
            .with_selectors(&options.labels, &options.fields)
            .with_version(&options.version, options.version_match)
            .with_query(
                "allowWatchBookmarks",
                if options.bookmarks { "true" } else { "" },
            )
            .with_query("sendInitialEvents", &initial.unwrap_or_default())
    }

    pub(super) fn with_write_options(self, options: &WriteOptions) -> Self {
        let validation = match options.validation {
            FieldValidation::Ignore => "Ignore",
            FieldValidation::Warn => "Warn",
            FieldValidation::Strict => "Strict",
        };
        self.with_query("fieldManager", &options.manager)
            .with_query("fieldValidation", validation)
            .with_query("dryRun", if options.dry_run { "All" } else { "" })
            .with_query("force", if options.force { "true" } else { "" })
    }

    pub(super) fn with_object(mut self, object: &Object) -> Self {
        self.body = object.to_bytes().into();
        self.content_type = JSON;
        self
    }

    pub(super) fn with_patch(self, patch: &Patch) -> Self {
        match patch {
            Patch::Json(body) => self.with_body(body, "application/json-patch+json"),
            Patch::Merge(body) => self.with_body(body, "application/merge-patch+json"),
            Patch::Strategic(body) => {
                self.with_body(body, "application/strategic-merge-patch+json")
            }
            // JSON is valid YAML.
            Patch::Apply(body) => self.with_body(body, "application/apply-patch+yaml"),
        }
    }

    pub(super) fn with_delete_options(self, options: &DeleteOptions) -> Self {
        let mut body = Map::new();
        body.insert("apiVersion".into(), "v1".into());
        body.insert("kind".into(), "DeleteOptions".into());
        if let Some(grace) = options.grace_period_seconds {
            body.insert("gracePeriodSeconds".into(), grace.into());
        }
        if let Some(propagation) = options.propagation {
            let policy = match propagation {
                Propagation::Background => "Background",
                Propagation::Foreground => "Foreground",
                Propagation::Orphan => "Orphan",
            };
            body.insert("propagationPolicy".into(), policy.into());
        }
        let mut preconditions = Map::new();
        for (key, value) in [("uid", &options.uid), ("resourceVersion", &options.version)] {
            if let Some(value) = value {
                preconditions.insert(key.into(), value.as_str().into());
            }
        }
        if !preconditions.is_empty() {
            body.insert("preconditions".into(), preconditions.into());
        }
        if options.dry_run {
            body.insert("dryRun".into(), json!(["All"]));
        }
        self.with_body(&body.into(), JSON)
    }

    /// Whether the request may be retried when its outcome is unknown. That includes a `TokenRequest`,
    /// because a lost token changes nothing.
    pub(super) fn is_retryable(&self) -> bool {
        let makes_token = self.method == Method::POST && self.path.ends_with("/token");
        self.method == Method::GET || makes_token
    }
}

const JSON: &str = "application/json";

fn collection_path(kind: &ObjectKind, namespace: &str) -> String {
    let mut path = match kind.group {
        "" => format!("/api/{}", kind.version),
        group => format!("/apis/{group}/{}", kind.version),
    };
    if !namespace.is_empty() {
        path += &format!("/namespaces/{}", url::encode(namespace));
    }
    path.push('/');
    path.push_str(kind.plural);
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(group: &str, kind: &str) -> &'static ObjectKind {
        let version = if group.is_empty() { "v1" } else { "apps/v1" };
        kinds::by_kind(version, kind).unwrap()
    }

    #[test]
    fn requests_follow_the_kubernetes_api() {
        let pods = Scope::namespaced(kind("", "Pod"), "shop");
        let options = ListOptions {
            labels: LabelSelector::parse("app in (a,b)").unwrap(),
            fields: FieldSelector::equal("spec.nodeName", "n1"),
            version: "7".into(),
            version_match: VersionMatch::NotOlderThan,
            limit: 500,
            continue_token: "a/b".into(),
            unconverted: false,
        };
        assert_eq!(
            ApiRequest::for_scope(Method::GET, &pods)
                .with_list_options(&options)
                .path,
            "/api/v1/namespaces/shop/pods?labelSelector=app%20in%20%28a%2Cb%29\
             &fieldSelector=spec.nodeName%3Dn1&resourceVersion=7&resourceVersionMatch=NotOlderThan\
             &limit=500&continue=a%2Fb"
        );
        let web = Target::new(kind("apps", "Deployment"), "shop", "web");
        let scale = web.clone().with_subresource(Subresource::Scale);
        assert_eq!(
            ApiRequest::for_target(Method::GET, &scale).path,
            "/apis/apps/v1/namespaces/shop/deployments/web/scale"
        );
        let nodes = Scope::all(kind("", "Node"));
        let watch = WatchOptions {
            bookmarks: true,
            send_initial_events: Some(false),
            ..WatchOptions::default()
        };
        assert_eq!(
            ApiRequest::for_scope(Method::GET, &nodes)
                .with_watch_options(&watch)
                .path,
            "/api/v1/nodes?watch=true&allowWatchBookmarks=true&sendInitialEvents=false"
        );
        let mut write = WriteOptions::by("me");
        write.dry_run = true;
        let patch =
            ApiRequest::for_target(Method::PATCH, &web).with_patch(&Patch::Merge(json!({"a": 1})));
        let patch = patch.with_write_options(&write);
        assert_eq!(
            (patch.path.as_str(), patch.content_type, &patch.body[..]),
            (
                "/apis/apps/v1/namespaces/shop/deployments/web?fieldManager=me&fieldValidation=Warn&dryRun=All",
                "application/merge-patch+json",
                &b"{\"a\":1}"[..]
            )
        );
        let delete = DeleteOptions {
            grace_period_seconds: Some(0),
            propagation: Some(Propagation::Foreground),
            uid: Some("u".into()),
            ..DeleteOptions::default()
        };
        let delete = ApiRequest::for_target(Method::DELETE, &web).with_delete_options(&delete);
        let body: Value = serde_json::from_slice(&delete.body).unwrap();
        assert_eq!(
            body,
            json!({
                "apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0,
                "propagationPolicy": "Foreground", "preconditions": {"uid": "u"},
            })
        );
    }

    #[test]
    fn names_are_percent_encoded() {
        let target = Target::new(kind("", "ConfigMap"), "a", "../b?c");
        assert_eq!(
            ApiRequest::for_target(Method::GET, &target).path,
            "/api/v1/namespaces/a/configmaps/..%2Fb%3Fc"
        );
    }
}
