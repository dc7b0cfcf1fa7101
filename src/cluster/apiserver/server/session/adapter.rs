//! Passes requests to an [`Adapter`], each with a session of its own.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::HeaderMap;
use hyper::body::{Body, Frame};
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;
use orc_base::route::Route;
use orc_kube::Result;
use orc_kube::adapter::{Adapter, Permission, Request};

use crate::auth::authenticator::{Credential, Token};
use crate::auth::decision::Attributes;
use crate::server::body;
use crate::server::response::Reply;
use crate::server::session::objects::Session;
use crate::server::state::{Call, State};

/// The adapter and namespace that a path selects.
pub(in crate::server) struct AdapterRoute<'a> {
    adapter: &'a dyn Adapter,
    pub(in crate::server) namespace: String,
    path: Vec<String>,
}

impl<'a> AdapterRoute<'a> {
    pub(in crate::server) fn find(adapters: &'a [Arc<dyn Adapter>], path: &str) -> Option<Self> {
        if adapters.is_empty() {
            return None;
        }
        let path = orc_base::url::decode(path).ok()?;
        let segments = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
        let (namespace, path) = match &segments[..] {
            ["orc", "v1", "namespaces", namespace, rest @ ..] => (*namespace, rest),
            all => ("default", all),
        };
        let adapter = adapters.iter().find(|adapter| adapter.serves(path))?;
        orc_kube::names::label(namespace).is_empty().then(|| Self {
            adapter: &**adapter,
            namespace: namespace.to_owned(),
            path: path.iter().map(|segment| (*segment).to_owned()).collect(),
        })
    }

    /// A token in one of the forms that Mesos and Marathon clients send: `token=TOKEN`, or the password of
    /// basic authentication.
    pub(in crate::server) fn credential(headers: &HeaderMap) -> Option<Credential> {
        let (scheme, value) = headers
            .get(AUTHORIZATION)?
            .to_str()
            .ok()?
            .split_once([' ', '='])?;
        let token = match scheme.to_ascii_lowercase().as_str() {
            "token" => value.to_owned(),
            "basic" => {
                let pair = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
                // The name of a service account has colons, but no token does.
                pair.rsplit_once(':')?.1.to_owned()
            }
            _ => return None,
        };
        (!token.is_empty()).then_some(Credential::Token(Token(token)))
    }

    /// The adapter's route for this method, and the name in the path.
    fn declared(&self, method: &str) -> Option<(&'static Route, String)> {
        let path = format!("/{}", self.path.join("/"));
        self.adapter
            .routes()
            .iter()
            .filter(|route| route.method == method)
            .find_map(|route| Some((route, route.capture(&path)?.to_owned())))
    }

    pub(in crate::server) async fn handle<B>(
        self,
        state: Arc<State>,
        (session, call): (Arc<Session>, Call),
        head: Parts,
        body: B,
    ) -> Result<Reply>
    where
        B: Body,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (route, name) = self.declared(head.method.as_str()).unzip();
        if let Some(route) = route {
            session.require_access(route.access).await?;
        }
        let permit = state.stream_permit()?;
        let limit = route.map_or(0, Route::max_bytes);
        let body = if limit == 0 {
            Bytes::new()
        } else {
            body::read_up_to(body, limit).await?
        };
        let request = Request {
            head,
            path: self.path,
            route,
            name: name.unwrap_or_default(),
            body,
            user: session.user().to_owned(),
            namespace: self.namespace,
            objects: session.clone(),
            authorize: Box::new(move |permission| Box::pin(authorize(session.clone(), permission))),
        };
        let revoked = async move {
            state.until_revoked(&call).await;
            drop(permit);
        };
        Ok(self.adapter.handle(request).await.map(|body| {
            let frames = body.take_until(revoked).map(|data| Ok(Frame::data(data)));
            StreamBody::new(frames).boxed_unsync()
        }))
    }
}

async fn authorize(session: Arc<Session>, permission: Permission) -> Result<()> {
    let access = Attributes {
        verb: permission.verb.to_owned(),
        group: permission.group.to_owned(),
        resource: permission.resource.to_owned(),
        namespace: session.namespace().to_owned(),
        name: permission.name,
        ..Attributes::default()
    };
    session.perform(access, async { Ok(()) }).await
}
