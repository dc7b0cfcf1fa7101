//! The HTTP upgrade to WebSocket or SPDY that starts a stream.

use std::future::Future;

use http_body_util::{BodyExt as _, Empty};
use hyper::header::{CONNECTION, HeaderMap, HeaderValue, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use orc_kube::{Result, Status};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use crate::server::response::Reply;
use crate::server::state::State;

/// A negotiated upgrade.
pub(super) struct Handshake {
    pub(super) protocol: &'static str,
    /// `false` means SPDY.
    pub(super) is_websocket: bool,
    reply: Reply,
    upgrade: OnUpgrade,
}

impl Handshake {
    /// Picks the first supported subprotocol that the client offers. An empty string in the supported list
    /// matches a client that offers none.
    pub(super) fn new(
        headers: &HeaderMap,
        upgrade: Option<OnUpgrade>,
        websocket: &[&'static str],
        spdy: &[&'static str],
    ) -> Result<Self> {
        let header_tokens = |name: &str| -> Vec<&str> {
            let lines = headers
                .get_all(name)
                .into_iter()
                .filter_map(|value| value.to_str().ok());
            lines
                .flat_map(|line| line.split(','))
                .map(str::trim)
                .collect()
        };
        let has = |name: &str, wanted: &str| {
            header_tokens(name)
                .iter()
                .any(|token| token.eq_ignore_ascii_case(wanted))
        };
        let key = header_tokens("sec-websocket-key")
            .pop()
            .filter(|key| key.len() == 24);
        let key = key.filter(|_| has("upgrade", "websocket") && has("sec-websocket-version", "13"));
        let is_valid_upgrade =
            has("connection", "upgrade") && (key.is_some() || has("upgrade", "SPDY/3.1"));
        let Some(upgrade) = upgrade.filter(|_| is_valid_upgrade) else {
            return Err(Status::bad_request(
                "Upgrade request required: this endpoint uses WebSocket (RFC 6455, version 13) or SPDY/3.1",
            ));
        };
        let (name, header, supported) = match key {
            Some(_) => ("websocket", "sec-websocket-protocol", websocket),
            None => ("SPDY/3.1", "x-stream-protocol-version", spdy),
        };
        let offered = header_tokens(header);
        let protocol = supported.iter().find(|supported| {
            offered.contains(supported) || supported.is_empty() && offered.is_empty()
        });
        let protocol = protocol.ok_or_else(|| {
            Status::bad_request(format!(
                "the {name} subprotocol must be one of: {}",
                supported.join(", ").trim_end_matches(", ")
            ))
        })?;
        let mut reply = Response::new(Empty::new().boxed_unsync());
        *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let reply_headers = reply.headers_mut();
        reply_headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        reply_headers.insert(UPGRADE, HeaderValue::from_static(name));
        if let Some(key) = key {
            reply_headers.insert(
                "sec-websocket-accept",
                HeaderValue::from_str(&derive_accept_key(key.as_bytes())).expect("base64 is ASCII"),
            );
        }
        if !protocol.is_empty() {
            reply_headers.insert(header, HeaderValue::from_static(protocol));
        }
        Ok(Self {
            protocol,
            is_websocket: key.is_some(),
            reply,
            upgrade,
        })
    }

    /// Returns the 101 response. `serve` receives the connection once that response has been sent.
    pub(super) fn accept<F>(
        self,
        state: &State,
        serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) -> Result<Reply>
    where
        F: Future<Output = orc_base::Result<()>> + Send,
    {
        let permit = state.stream_permit()?;
        tokio::spawn(async move {
            let _permit = permit;
            let Ok(upgraded) = self.upgrade.await else {
                return;
            };
            if let Err(error) = serve(TokioIo::new(upgraded)).await {
                tracing::debug!("stream closed: {error}");
            }
        });
        Ok(self.reply)
    }
}
