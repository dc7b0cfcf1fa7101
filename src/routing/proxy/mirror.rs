//! Sends a copy of a request to another upstream. The original never waits for it.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use orc_host::ingress::table::Policy;

use crate::attempt::OutboundRequest;
use crate::forward::Forwarder;
use crate::replay::ReplayBody;
use crate::state::State;

/// Covers both receiving the original's body and the whole mirrored exchange.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);

/// The copy is sent once the original's body is complete.
pub(crate) fn start(state: &Arc<State>, upstream: &str, original: &OutboundRequest) {
    let (Ok(permit), None) = (state.mirrors.clone().try_acquire_owned(), &original.upgrade) else {
        return;
    };
    let (state, upstream, body) = (state.clone(), upstream.to_owned(), original.body.copy());
    let mut request = OutboundRequest {
        source_ip: original.source_ip,
        method: original.method.clone(),
        target: original.target.clone(),
        headers: original.headers.clone(),
        body: ReplayBody::default(),
        is_grpc: original.is_grpc,
        upgrade: None,
        hints: None,
        original: None,
        was_sent: false.into(),
    };
    tokio::spawn(tokio::time::timeout(MIRROR_TIMEOUT, async move {
        let (_permit, policy) = (permit, Policy::default());
        request.body = body.await.ok()?;
        let mut forwarded = Forwarder::for_upstream(&state, &upstream, &policy, &request)?
            .run()
            .await
            .ok()?;
        // Reading to the end keeps the connection usable.
        while let Some(Ok(_)) = forwarded.response.frame().await {}
        drop(forwarded);
        Some(())
    }));
}
