//! Probes the health of the members' addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderValue};
use orc_base::Result;
use orc_host::ingress::federation::{Health, SERVER_NAME, TOKEN_HEADER};
use tokio::sync::watch;

use crate::certificates::transport::{get, request_error};
use crate::federation::credentials::Credentials;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_FAILURES: u32 = 3;

/// Each address is `None` until it has responded or has failed [`MAX_FAILURES`] times.
pub(super) type Results = BTreeMap<SocketAddr, Option<Result<Health, String>>>;

pub(super) async fn run(
    address: SocketAddr,
    credentials: Credentials,
    results: watch::Sender<Results>,
) {
    let mut failures = 0_u32;
    loop {
        let result = probe(address, &credentials)
            .await
            .map_err(|error| error.to_string());
        failures = if result.is_ok() {
            0
        } else {
            failures.saturating_add(1)
        };
        if result.is_ok() || failures >= MAX_FAILURES {
            results.send_modify(|all| drop(all.insert(address, Some(result))));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Uses a new connection, as a client would.
async fn probe(address: SocketAddr, credentials: &Credentials) -> Result<Health> {
    let roots = orc_tls::certificates(credentials.certificate.chain.as_bytes())?;
    let mut headers = HeaderMap::new();
    headers.insert(
        TOKEN_HEADER,
        HeaderValue::from_str(&credentials.token).map_err(request_error)?,
    );
    let client = orc_tls::http::client(orc_tls::client(orc_tls::Trust::Roots(roots), None))
        .no_proxy()
        .resolve(SERVER_NAME, address)
        .timeout(TIMEOUT)
        .default_headers(headers);
    let (body, _) = get(
        &client.build().map_err(request_error)?,
        &format!("https://{SERVER_NAME}:{}/", address.port()),
    )
    .await?;
    Ok(serde_json::from_value(body)?)
}
