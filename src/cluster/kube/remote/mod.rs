//! A Kubernetes API client: implements [`Objects`] over HTTPS, with failover between the cluster's members.
//!
//! Workers, the CLI and every other non-manager use it. `request` builds requests, `response` decodes
//! responses, `watch_stream` decodes watch events, and `connection` keeps one HTTP/2 connection to the first
//! member that accepts it.
//!
//! An interrupted read is retried on another member. An interrupted write may have been applied, so it fails
//! with `Timeout` and the caller must check.

mod connection;
mod request;
mod response;
mod watch_stream;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use http_body_util::BodyExt as _;
use hyper::Method;
use rustls::ClientConfig;

use crate::kinds::SERVICE_ACCOUNT;
use crate::object::Object;
use crate::objects::{
    DeleteOptions, Deleted, List, ListOptions, Objects, Patch, Scope, Target, TransactionError,
    Watch, WatchOptions, Write, WriteOptions, Written,
};
use crate::pki::workload;
use crate::remote::connection::FailoverClient;
use crate::remote::request::ApiRequest;
use crate::status::{Reason, Result, Status};

pub use connection::Member;

/// An [`Objects`] client for a remote cluster.
#[derive(Debug)]
pub struct RemoteObjects(FailoverClient);

impl RemoteObjects {
    /// A client for the first of `members` that responds, authenticated by `tls`. It connects on the first
    /// call.
    pub fn new(members: Vec<Member>, tls: ClientConfig) -> Self {
        Self(FailoverClient::new(members, tls))
    }

    /// Sends a bearer token with each request. Fails with `Invalid` if the token is malformed.
    pub fn with_token(self, token: &str) -> orc_base::Result<Self> {
        Ok(Self(self.0.with_token(token)?))
    }

    /// Replaces the list of members. An open connection stays in use.
    pub fn set_members(&self, members: Vec<Member>) {
        self.0.set_members(members);
    }

    /// Sets how long a member may be unresponsive before the connection is dropped.
    pub fn set_idle_timeout(&self, timeout: Duration) {
        self.0.set_idle_timeout(timeout);
    }

    /// Sends a `TokenRequest` for a service account and returns the response.
    pub async fn request_token(
        &self,
        namespace: &str,
        account: &str,
        request: &Object,
    ) -> Result<Object> {
        let account = Target::new(&SERVICE_ACCOUNT, namespace, account);
        let call = ApiRequest::for_target(Method::POST, &account).with_segment("token");
        self.0
            .call(&call.with_object(request))
            .await?
            .object()
            .await
    }

    /// Requests the certificate of a pod's identity volume.
    pub async fn request_identity(
        &self,
        request: &workload::SigningRequest,
    ) -> orc_base::Result<orc_identity::Svid> {
        let svid = self
            .post(
                crate::routes::IDENTITY.pattern,
                serde_json::to_value(request)?,
            )
            .await?;
        Ok(serde_json::from_value(svid.into_value())?)
    }

    /// Posts JSON to a path that is not of a stored kind.
    pub async fn post(&self, path: &str, body: serde_json::Value) -> Result<Object> {
        let call = ApiRequest {
            method: Method::POST,
            ..ApiRequest::raw(path, "application/json")
        };
        self.0
            .call(&call.with_object(&Object::from_value(body)?))
            .await?
            .object()
            .await
    }

    /// Streams the body of a `GET` of `target`, which is an encoded path and query.
    pub async fn get_raw(
        &self,
        target: &str,
        accept: &'static str,
    ) -> Result<impl Stream<Item = Result<Bytes>> + use<>> {
        let body = self.0.call(&ApiRequest::raw(target, accept)).await?.body;
        Ok(body
            .into_data_stream()
            .map_err(|error| response::bad_response(&error.to_string())))
    }

    async fn send_write(&self, call: ApiRequest) -> Result<Written> {
        let response = self.0.call(&call).await?;
        let warnings = response.warnings();
        let created = response.status == 201;
        Ok(Written {
            object: response.object().await?,
            created,
            warnings,
        })
    }
}

#[async_trait]
impl Objects for RemoteObjects {
    async fn get(&self, target: &Target, version: &str) -> Result<Object> {
        let call =
            ApiRequest::for_target(Method::GET, target).with_query("resourceVersion", version);
        self.0.call(&call).await?.object().await
    }

    async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List> {
        let call = ApiRequest::for_scope(Method::GET, scope).with_list_options(options);
        self.0.call(&call).await?.list(scope.kind).await
    }

    async fn watch(&self, scope: &Scope, options: &WatchOptions) -> Result<Watch> {
        let call = ApiRequest::for_scope(Method::GET, scope).with_watch_options(options);
        Ok(watch_stream::watch(self.0.call(&call).await?))
    }

    async fn create(
        &self,
        scope: &Scope,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        let call = ApiRequest::for_scope(Method::POST, scope).with_object(&object);
        self.send_write(call.with_write_options(options)).await
    }

    async fn update(
        &self,
        target: &Target,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        let call = ApiRequest::for_target(Method::PUT, target).with_object(&object);
        self.send_write(call.with_write_options(options)).await
    }

    async fn patch(
        &self,
        target: &Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written> {
        let call = ApiRequest::for_target(Method::PATCH, target).with_patch(patch);
        self.send_write(call.with_write_options(options)).await
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Deleted> {
        let call = ApiRequest::for_target(Method::DELETE, target).with_delete_options(options);
        self.0.call(&call).await?.deleted(target).await
    }

    async fn delete_collection(
        &self,
        scope: &Scope,
        list_options: &ListOptions,
        options: &DeleteOptions,
    ) -> Result<List> {
        let call = ApiRequest::for_scope(Method::DELETE, scope).with_list_options(list_options);
        let response = self.0.call(&call.with_delete_options(options)).await?;
        response.list(scope.kind).await
    }

    /// Supports at most one write, because the Kubernetes API has no transactions. Only managers can do more.
    async fn transact(
        &self,
        mut writes: Vec<Write>,
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Written>, TransactionError> {
        let error = |index, status| TransactionError { index, status };
        let Some(write) = writes.pop() else {
            return Ok(Vec::new());
        };
        if !writes.is_empty() {
            let status = Status::new(
                Reason::MethodNotAllowed,
                "transactions with multiple writes are only supported on a manager",
            );
            return Err(error(None, status));
        }
        let written = match write {
            Write::Create { scope, object } => self.create(&scope, object, options).await,
            Write::Update { target, object } => self.update(&target, object, options).await,
            Write::Patch { target, patch } => self.patch(&target, &patch, options).await,
            Write::Bind {
                namespace,
                name,
                uid,
                node,
            } => {
                let call = ApiRequest::binding(&namespace, &name, &uid, &node);
                self.send_write(call.with_write_options(options)).await
            }
            Write::Delete { target, options } => {
                self.delete(&target, &options).await.map(into_written)
            }
        };
        written
            .map(|result| vec![result])
            .map_err(|status| error(Some(0), status))
    }
}

fn into_written(deleted: Deleted) -> Written {
    let (Deleted::Gone(object) | Deleted::Marked(object)) = deleted;
    Written {
        object,
        created: false,
        warnings: Vec::new(),
    }
}
