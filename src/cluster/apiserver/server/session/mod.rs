//! `GET /orc/v1/namespaces/NAME/session`: upgrades a connection to the Docker API of one namespace.
//!
//! This crate authenticates the user and gives a [`Session`] to the [`Handler`] that serves the connection.
//! Each operation of the session is authorized, admitted and audited like a request of that user.

mod access;
mod adapter;
mod objects;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use orc_kube::kinds::{NAMESPACE, POD};
use orc_kube::streams::Connection;
use orc_kube::user::User;
use orc_kube::{Result, Status, Target};

use crate::auth::authenticator::Credential;
use crate::server::impersonation::Impersonation;
use crate::server::negotiate::ResponseFormat;
use crate::server::request::{Query, Resource};
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};
pub(super) use adapter::AdapterRoute;
pub use objects::Session;

/// Serves a connection. It is cancelled when the user loses access.
pub type Handler =
    Arc<dyn Fn(Arc<Session>, Box<dyn Connection>) -> BoxFuture<'static, ()> + Send + Sync>;

/// An authenticated request for a session.
pub(super) struct Handshake {
    pub(super) sender: User,
    pub(super) user: User,
    pub(super) credential: Credential,
    pub(super) impersonation: Option<Impersonation>,
    pub(super) upgrade: Option<OnUpgrade>,
}

/// The namespace, if this is the path of a session.
pub(super) fn namespace(path: &str) -> Option<&str> {
    let name = orc_kube::routes::SESSION.capture(path)?;
    orc_kube::names::label(name).is_empty().then_some(name)
}

impl Handshake {
    /// Returns the session, and the permission that it depends on. `adapter_uri` is as in [`Session`].
    pub(super) async fn open(
        self,
        state: &Arc<State>,
        namespace: &str,
        adapter_uri: Option<String>,
    ) -> Result<(Arc<Session>, Call)> {
        let session = Session {
            state: state.clone(),
            sender: self.sender,
            user: self.user.clone(),
            namespace: namespace.to_owned(),
            adapter_uri,
        };
        let pods = Target::new(&POD, namespace, "");
        // The status details let a client distinguish this error from that of a manager without the endpoint.
        let allowed = session.authorize("list", &pods, "").await;
        allowed.map_err(|status| status.with_object(&NAMESPACE, namespace))?;
        let call = Call {
            user: self.user,
            credential: self.credential,
            impersonation: self.impersonation,
            attributes: objects::attributes("list", &pods, ""),
            resource: Resource::default(),
            verb: "list",
            query: Query::default(),
            format: ResponseFormat::Plain,
            accepts_json: false,
            user_agent: String::new(),
            content_type: String::new(),
            now: state.now(),
            custom: None,
        };
        Ok((Arc::new(session), call))
    }

    pub(super) async fn accept(
        mut self,
        state: &Arc<State>,
        namespace: &str,
        handler: Handler,
    ) -> Result<Reply> {
        let upgrade = self.upgrade.take();
        let (session, call) = self.open(state, namespace, None).await?;
        let upgrade = upgrade.ok_or_else(|| Status::bad_request("Upgrade request required"))?;
        let (permit, state) = (state.stream_permit()?, state.clone());
        tokio::spawn(async move {
            let Ok(connection) = upgrade.await else {
                return;
            };
            tokio::select! {
                () = handler(session, Box::new(TokioIo::new(connection))) => {}
                () = state.until_revoked(&call) => {}
            }
            drop(permit);
        });
        let mut reply = response::text(101, "");
        reply
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        reply
            .headers_mut()
            .insert(UPGRADE, HeaderValue::from_static("tcp"));
        Ok(reply)
    }
}
